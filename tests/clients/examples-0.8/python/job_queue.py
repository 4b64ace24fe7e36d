"""A job queue: `job_queue.py [URL...]` works until the queue is empty."""

import random
import re
import sys
from contextlib import suppress

from raftkv import Check, Client, ConditionFailed, Op, Prefix, Record


def result_of(job: Record) -> Op:
    if re.fullmatch("[0-9]{1,6}", job.text):
        return Op.increment("sum", int(job.text) ** 2)
    return Op.put(f"failed/{job.key}", "not a number below a million")


def work(client: Client) -> None:
    with client.mirror(Prefix("queue/")) as queue:
        for view in queue:
            if not view:
                return
            if free := [key for key in view if not key.endswith("/claim") and f"{key}/claim" not in view]:
                job = view[random.choice(free)]
                claim = f"{job.key}/claim"
                with suppress(ConditionFailed):
                    taken = client.transact(
                        when=[Check.exists(job.key), Check.absent(claim)], then=[Op.put(claim, "", ttl=10)]
                    )
                    client.transact(
                        when=[Check.create_revision(claim, "=", taken.revision)],
                        then=[result_of(job), Op.delete(job.key), Op.delete(claim)],
                    )


if __name__ == "__main__":
    work(Client(sys.argv[1:] or None, timeout=30))

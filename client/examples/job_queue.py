"""A job queue: `job_queue.py [URL...]` works until the queue is empty. It needs client/examples/raftkv_http.py."""

import re
import sys
import time

from raftkv_http import Client, Json


def result_of(job: str, value: str) -> Json:
    if re.fullmatch("[0-9]{1,6}", value):
        return {"increment": {"key": "sum", "by": int(value) ** 2}}
    return {"put": {"key": f"failed/{job}", "value": "not a number below a million"}}


def work(client: Client) -> None:
    while records := client.call("GET", "/v1/kv?prefix=queue/")["kvs"]:
        queue = {record["key"]: record.get("value", "") for record in records}
        for job, value in queue.items():
            claim = f"{job}/claim"
            if job.endswith("/claim") or claim in queue:
                continue
            take = {
                "compare": [{"key": job, "exists": True}, {"key": claim, "exists": False}],
                "then": [{"put": {"key": claim, "value": "", "ttl_seconds": 10}}],
            }
            taken = client.call("POST", "/v1/txn", take)
            if taken["succeeded"]:
                finish = {
                    "compare": [{"key": claim, "create_revision": taken["revision"]}],
                    "then": [result_of(job, value), {"delete": {"key": job}}, {"delete": {"key": claim}}],
                }
                client.call("POST", "/v1/txn", finish)
        time.sleep(0.1)


if __name__ == "__main__":
    work(Client(sys.argv[1:]))

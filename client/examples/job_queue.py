"""A job queue: `job_queue.py [URL...]` works until the queue is empty. It needs client/examples/raftkv_http.py."""

import sys
import time

from raftkv_http import Client


def work(client: Client) -> None:
    while records := client.call("GET", "/v1/kv?prefix=queue/")["kvs"]:
        queue = {record["key"]: record["value"] for record in records}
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
                result = {"increment": {"key": "sum", "by": int(value) ** 2}}
                finish = {
                    "compare": [{"key": claim, "create_revision": taken["revision"]}],
                    "then": [result, {"delete": {"key": job}}, {"delete": {"key": claim}}],
                }
                client.call("POST", "/v1/txn", finish)
        time.sleep(0.1)


if __name__ == "__main__":
    work(Client(sys.argv[1:]))

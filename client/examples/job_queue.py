"""Works until the queue is empty: python3 job_queue.py http://localhost:8080 [MORE NODES]"""
import http.client, json, os, sys, time, urllib.error, urllib.request, uuid

NODES = sys.argv[1:] or ["http://localhost:8080"]

def call(path, body=None):
    """Tries the nodes in turn. All attempts have one Idempotency-Key, so a write is applied once."""
    headers = {"Idempotency-Key": str(uuid.uuid4())} if body else {}
    if token := os.environ.get("KVCTL_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    for node in NODES * 20:
        request = urllib.request.Request(node + path, body and json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=10) as answer:
                return json.load(answer)
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code < 500 and error.code != 429:
                sys.exit(error.read().decode())
            time.sleep(0.25)
    sys.exit("no node is available")

while queue := {kv["key"]: kv["value"] for kv in call("/v1/kv?prefix=queue/")["kvs"]}:
    for job, value in queue.items():
        claim = job + "/claim"
        if job.endswith("/claim") or claim in queue:
            continue
        taken = call("/v1/txn", {
            "compare": [{"key": job, "exists": True}, {"key": claim, "exists": False}],
            "then": [{"put": {"key": claim, "value": "", "ttl_seconds": 10}}]})
        if taken["succeeded"]:
            call("/v1/txn", {
                "compare": [{"key": claim, "create_revision": taken["revision"]}],
                "then": [{"increment": {"key": "sum", "by": int(value) ** 2}},
                         {"delete": {"key": job}}, {"delete": {"key": claim}}]})
    time.sleep(0.1)

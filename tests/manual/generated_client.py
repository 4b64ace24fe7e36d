"""Makes the calls of docs/start/tutorial.md at a new node, with a client that is generated from its /openapi.json.

Each answer is also validated against that description.
"""

import json
import sys
from itertools import islice

import httpx
import schemathesis
from raftkv_api import Client
from raftkv_api.api.history import get_history
from raftkv_api.api.history import undo as run_undo
from raftkv_api.api.keys import delete_range, get_key, list_keys, run_transaction, set_key, watch
from raftkv_api.api.leases import grant_lease, renew_lease, revoke_lease
from raftkv_api.api.node import get_status
from raftkv_api.models import Compare, Grant, Operation, OperationPut, Set, Txn, Undo

url = sys.argv[1]
description = schemathesis.openapi.from_url(f"{url}/openapi.json")


def validate(answer: httpx.Response) -> None:
    if answer.headers["content-type"] != "text/event-stream":
        answer.read()
        description.find_operation_by_path(answer.request.method, answer.request.url.path).validate_response(answer)


client = Client(url, httpx_args={"event_hooks": {"response": [validate]}})


def put(**fields):
    return set_key.sync(client=client, body=Set(**fields))


def get(key):
    return get_key.sync(client=client, key=key)


def listing(prefix):
    return {record.key: record.value for record in list_keys.sync(client=client, prefix=prefix).kvs}


def grant():
    return grant_lease.sync(client=client, body=Grant(ttl_seconds=600)).id


def keys():
    assert get_status.sync(client=client).ready
    assert put(key="app/colour", value="blue").revision == 2
    assert get("app/colour").value == "blue"
    assert put(key="app/size", value="large").revision == 3
    assert listing("app/") == {"app/colour": "blue", "app/size": "large"}
    assert put(key="app/colour", value="green", if_revision=2).revision == 4
    assert put(key="app/colour", value="red", if_revision=2).code == "revision_mismatch"


def leases():
    lease = grant()
    assert put(key="workers/anna", value="10.0.0.7", lease=lease).revision == 5
    assert renew_lease.sync(lease, client=client).ttl_seconds == 600
    assert revoke_lease.sync(lease, client=client).deleted == 1
    assert get("workers/anna").code == "key_not_found"


def watches():
    # The generated function waits for the end of the answer, so only its request is used.
    request = watch._get_kwargs(prefix="app/", start_revision=7)
    with client.get_httpx_client().stream(**request) as stream:
        assert put(key="app/colour", value="yellow").revision == 7
        data = (json.loads(line.removeprefix("data: ")) for line in stream.iter_lines() if line.startswith("data: "))
        progress, change = islice(data, 2)
    assert (progress["revision"], change["mod_revision"], change["value"]) == (6, 7, "yellow")


def locks():
    lease = grant()
    token = put(key=f"report/{lease}", value="", lease=lease).revision
    assert list(listing("report/")) == [f"report/{lease}"]
    guarded = Txn(
        compare=[Compare(key=f"report/{lease}", create_revision=token)],
        then=[Operation(put=OperationPut(key="app/report", value="done"))],
    )
    assert run_transaction.sync(client=client, body=guarded).succeeded
    revoke_lease.sync(lease, client=client)
    assert not run_transaction.sync(client=client, body=guarded).succeeded


def undo():
    before = listing("app/")
    deletion = delete_range.sync(client=client, prefix="app/")
    assert deletion.deleted == 3
    changes = get_history.sync(client=client, key="app/colour", limit=2).changes
    assert changes[0].deleted and changes[1].value == "yellow"
    back = Undo(prefix="app/", to_revision=deletion.revision - 1, apply=True)
    assert run_undo.sync(client=client, body=back).restored == 3
    assert listing("app/") == before


for step in [keys, leases, watches, locks, undo]:
    step()

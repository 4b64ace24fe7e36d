"""An undo: fixes its revisions, and then sends its pages. With fixed revisions, a page is safe to repeat."""

from .._errors import Error, OutcomeUnknown
from .._http import Query, Request
from .._keys import Json, from_json, to_json, to_key
from .._records import Undone
from .transport import AsyncTransport

_SKIPPED = ("conflict", "leased", "expired")


async def revisions_of(
    transport: AsyncTransport, fields: dict[str, bytes], start: Query, until_revision: int | None
) -> Json:
    """`start` has the older state in the parameters of a diff. Without it, the last change of the key is meant."""
    if fields and any(value is not None for value in start.values()):
        query = {**fields, **start, "to_revision": until_revision, "limit": 1}
        diff = await transport.call(Request("GET", "/v1/diff", query))
        return {"to_revision": diff["from_revision"], "until_revision": diff["to_revision"]}
    if "key" not in fields:
        raise ValueError("an undo needs revisions, a key, or a Prefix with to_revision or ago")
    body = to_json(fields) | {"until_revision": until_revision}
    dry_run = await transport.call(Request("POST", "/v1/undo", body=body))
    return {"to_revision": dry_run["to_revision"], "until_revision": dry_run["until_revision"]}


async def run_undo(transport: AsyncTransport, fields: dict[str, bytes], changes: Json, options: Json) -> Undone:
    actions: dict[str, str] = {}
    unrestored: list[str] = []
    written: list[str] = []
    body = to_json(fields) | changes | options
    while True:
        try:
            page = await transport.call(Request("POST", "/v1/undo", body=body, is_repeatable_write=options["apply"]))
        except Error as error:
            if not (error.maybe_applied or options["apply"] and "cursor" in body):
                raise
            cure = "repeat it with " + " and ".join(f"{name}={value!r}" for name, value in changes.items())
            raise OutcomeUnknown(f"the undo may be incomplete; {cure}: {error}", error.code) from error
        for entry in page["keys"]:
            key = to_key(from_json(entry, "key"))
            actions[key] = entry["action"]
            # A node of 0.8 does not tell which of the skipped keys count.
            if entry.get("unrestored", "unrestored" not in page and entry["action"] in _SKIPPED):
                unrestored.append(key)
        if "revisions_written" in page:
            written.append(page["revisions_written"])
        if page["cursor"] is None:
            return Undone(
                applied=page["applied"],
                to_revision=page["to_revision"],
                until_revision=page["until_revision"],
                revision=page["revision"],
                actions=actions,
                unrestored=unrestored,
                revisions_written=",".join(written),
                atomic=page.get("atomic", "cursor" not in body),
                limited=page.get("limited", False),
            )
        body = body | {"cursor": page["cursor"]}

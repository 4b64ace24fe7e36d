"""An undo: finds its two revisions, and then sends its pages. With both revisions fixed, a page is safe to repeat."""

from .._errors import Error, OutcomeUnknown, Refused
from .._http import Query, Request
from .._keys import Json, from_json, to_json, to_key
from .._records import Undone
from .transport import AsyncTransport


async def revisions_of(
    transport: AsyncTransport, fields: dict[str, bytes], start: Query, until_revision: int | None
) -> tuple[int, int]:
    """`start` has the older state in the parameters of a diff. Without it, the last change of the key is meant."""
    if any(value is not None for value in start.values()):
        query = {**fields, **start, "to_revision": until_revision, "limit": 1}
        diff = await transport.call(Request("GET", "/v1/diff", query))
        return diff["from_revision"], diff["to_revision"]
    if "key" not in fields:
        raise ValueError("the undo of a prefix needs to_revision or ago")
    query = {**fields, "revision": until_revision}
    pages = [page async for page in transport.pages("/v1/history", "changes", query, 1)]
    if not pages[-1]["changes"]:
        raise Refused(f"history has no change of the key {to_key(fields['key'])!r}", "key_not_found")
    revision = pages[-1]["changes"][0]["revision"]
    return revision - 1, revision


async def run_undo(transport: AsyncTransport, fields: dict[str, bytes], options: Json) -> Undone:
    actions: dict[str, str] = {}
    body, to, until = to_json(fields) | options, options["to_revision"], options["until_revision"]
    while True:
        try:
            page = await transport.call(Request("POST", "/v1/undo", body=body, is_repeatable_write=options["apply"]))
        except Error as error:
            if not (error.maybe_applied or options["apply"] and "cursor" in body):
                raise
            cure = f"repeat it with to_revision={to} and until_revision={until}"
            raise OutcomeUnknown(f"the undo may be incomplete; {cure}: {error}", error.code) from error
        actions |= {to_key(from_json(key, "key")): key["action"] for key in page["keys"]}
        if page["cursor"] is None:
            return Undone(page["applied"], to, until, page["revision"], actions)
        body = body | {"cursor": page["cursor"]}

"""What each blocking host does for a request. The client is used at import, which can be before a fork."""

import os

from raftkv import Client, Prefix

PREFIX = os.environ["PREFIX"]
client = Client(timeout=60)
settings = client.mirror(Prefix(f"{PREFIX}settings/"))
client.increment(f"{PREFIX}imports")


def work():
    """Adds 1 to a number in two steps, which is right only under the lock."""
    with client.lock(f"{PREFIX}lock", ttl=30) as lock:
        number = client.get_json(f"{PREFIX}number", 0) + 1
        client.set_json(f"{PREFIX}number", number, guard=lock.token)
    return {"number": number, "colour": settings.get_json(f"{PREFIX}settings/colour"), "process": os.getpid()}

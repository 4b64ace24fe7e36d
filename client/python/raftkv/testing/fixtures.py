"""Fixtures for pytest, which finds them when the package is installed."""

import os
from collections.abc import Iterator

import pytest

from .._blocking.client import Client
from ._node import Node


@pytest.fixture
def raftkv_node() -> Iterator[Node]:
    """A new, empty node. During the test, `Client()` and `kvctl` connect to it instead of a real cluster."""
    with Node() as node, pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("KVCTL_")]:
            patch.delenv(name)
        patch.setenv("KVCTL_ENDPOINTS", node.url)
        yield node


@pytest.fixture
def raftkv_client(raftkv_node: Node) -> Client:
    """A blocking client of `raftkv_node`."""
    return raftkv_node.client()

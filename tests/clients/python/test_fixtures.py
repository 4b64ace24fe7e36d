"""Tests of `raftkv.testing`. They run with variables that point to another cluster and to a missing authority."""

import os
import socket
from urllib.parse import urlsplit

import pytest
from raftkv import Client, Closed, Prefix
from raftkv.testing import Node


@pytest.mark.parametrize("round", [1, 2])
def test_each_test_has_an_empty_node_which_a_default_client_finds(raftkv_client, round):
    assert raftkv_client.count(Prefix("")) == 0
    key = os.environ["PREFIX"] + "a"
    with Client() as client:
        client.set(key, "1")
    assert raftkv_client.get(key).text == "1"


def test_a_closed_node_is_gone():
    with Node() as node:
        (client := node.client()).set("a", "1")
    with pytest.raises(Closed):
        client.get("a")
    url = urlsplit(node.url)
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((url.hostname, url.port))


def test_a_wrong_flag_is_named():
    with pytest.raises(RuntimeError, match="--no-such-flag"):
        Node(flags=["--no-such-flag"])


def test_a_missing_server_is_named(monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(FileNotFoundError, match="not on the PATH"):
        Node()

"""A real node for the tests of an application. With pytest, use the fixtures `raftkv_node` and `raftkv_client`."""

from ._node import Node

__all__ = ["Node"]

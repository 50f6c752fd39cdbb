"""Equivalent HTTP compare-and-set requests for Fencepost and etcd."""

from base64 import b64encode
from collections.abc import Sequence
from typing import Protocol

import msgspec

from bench.support import wire
from bench.support.cells import CompareAndSet, encode


class Codec(Protocol):
    """One system's request and response format."""

    def request(self, ops: Sequence[CompareAndSet]) -> bytes:
        """Encode an HTTP request that creates these cells."""
        ...

    def accepted(self, response: wire.Response, ops: int) -> bool:
        """Whether all operations succeeded."""
        ...


class Fencepost:
    """The format of `bench.support.voter`: the command as the body, and one response byte per operation."""

    def __init__(self, token: str) -> None:
        """Prepare the headers for msgpack requests with this bearer token."""
        self._headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/msgpack"}

    def request(self, ops: Sequence[CompareAndSet]) -> bytes:
        """Return a raw HTTP request that proposes `ops` as one command."""
        return wire.request("/bench/cells", encode(ops), self._headers)

    def accepted(self, response: wire.Response, ops: int) -> bool:
        """Return whether all `ops` operations succeeded."""
        return response.body == b"\x01" * ops


class Etcd:
    """etcd's JSON gateway: one transaction that puts the keys if none exists."""

    def request(self, ops: Sequence[CompareAndSet]) -> bytes:
        """Return a raw HTTP request for one transaction that creates all the keys if none exists."""
        keys = [b64encode(op.key).decode() for op in ops]
        compare = [{"key": key, "target": "CREATE", "create_revision": "0"} for key in keys]
        put = [
            {"request_put": {"key": key, "value": b64encode(op.value).decode()}}
            for key, op in zip(keys, ops, strict=True)
        ]
        body = msgspec.json.encode({"compare": compare, "success": put})
        return wire.request("/v3/kv/txn", body, {"Content-Type": "application/json"})

    def accepted(self, response: wire.Response, ops: int) -> bool:
        """Whether the transaction, which is atomic, succeeded."""
        del ops
        return b'"succeeded":true' in response.body

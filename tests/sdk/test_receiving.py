"""The receiver SDK rejects invalid requests, and applies each occurrence's effect once across crashes."""

import sqlite3
import threading
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest
from fencepost_webhooks import SCHEMA, NoTransaction, Refused, once, verify
from hypothesis import given
from hypothesis import strategies as st
from standardwebhooks import Webhook

NEW, OLD = (f"whsec_{b64encode(word * 32).decode()}" for word in (b"n", b"o"))
KEY = "a1" * 32


def headers(body: bytes, secret: str = NEW, *, key: str = KEY, ago_s: int = 0) -> dict[str, str]:
    at = datetime.fromtimestamp(int(time.time()) - ago_s, UTC)
    signature = Webhook(secret).sign(key, at, body)
    stamp = str(int(at.timestamp()))
    return {
        "Webhook-Id": key,
        "webhook-timestamp": stamp,
        "WEBHOOK-SIGNATURE": signature,
        "X-Idempotency-Key": "b2" * 32,
    }


def test_a_valid_request_returns_the_signed_key() -> None:
    for body in (b"{}", b"\xff not text"):
        assert verify(body, headers(body), NEW) == KEY
        assert verify(body, headers(body, OLD), [NEW, OLD]) == KEY


@pytest.mark.parametrize(
    "alter",
    [
        lambda given: given | {"Webhook-Id": "c3" * 32},
        lambda given: given | {"webhook-timestamp": "1"},
        lambda given: {name: value for name, value in given.items() if name != "WEBHOOK-SIGNATURE"},
        lambda _: headers(b"other"),
        lambda _: headers(b"{}", OLD),
        lambda _: headers(b"{}", ago_s=600),
        lambda _: headers(b"{}", ago_s=-600),
        lambda _: headers(b"{}", key="'); DROP TABLE booking --"),
    ],
)
def test_an_invalid_request_is_rejected(alter: Callable[[dict[str, str]], dict[str, str]]) -> None:
    with pytest.raises(Refused):
        verify(b"{}", alter(headers(b"{}")), NEW)


@given(st.dictionaries(st.sampled_from(["webhook-id", "webhook-timestamp", "webhook-signature"]), st.text()))
def test_arbitrary_headers_raise_only_refused(odd: dict[str, str]) -> None:
    with pytest.raises(Refused):
        verify(b"{}", {name.lower(): value for name, value in headers(b"{}").items()} | {"webhook-id": "x"} | odd, NEW)


@pytest.fixture
def database(tmp_path: Path) -> Path:
    path = tmp_path / "receiver.db"
    with closing(sqlite3.connect(path)) as db, db:
        db.execute(SCHEMA)
        db.execute("CREATE TABLE booking (body TEXT)")
    return path


def bookings(path: Path) -> int:
    with closing(sqlite3.connect(path)) as db:
        return int(db.execute("SELECT COUNT(*) FROM booking").fetchone()[0])


def driver(path: Path, *, dies: bool = False) -> bool:
    with closing(sqlite3.connect(path, timeout=60)) as db, db:
        first = once(db, KEY)
        if first:
            db.execute("INSERT INTO booking VALUES ('x')")
        if dies:
            raise ConnectionError("the process ends before its commit")
        return first


def test_work_is_done_once_and_a_rollback_releases_the_key(database: Path) -> None:
    with pytest.raises(ConnectionError):
        driver(database, dies=True)
    assert bookings(database) == 0
    assert [driver(database), driver(database), driver(database)] == [True, False, False]
    assert bookings(database) == 1


def test_only_one_of_several_concurrent_requests_does_the_work(database: Path) -> None:
    together = threading.Barrier(8)
    firsts = []

    def request() -> None:
        together.wait()
        firsts.append(driver(database))

    threads = [threading.Thread(target=request) for _ in range(8)]
    for each in threads:
        each.start()
    for each in threads:
        each.join()
    assert sorted(firsts) == [False] * 7 + [True]
    assert bookings(database) == 1


def test_an_autocommit_connection_is_rejected_before_any_write(database: Path) -> None:
    with closing(sqlite3.connect(database, isolation_level=None)) as db:
        with pytest.raises(NoTransaction):
            once(db, KEY)
        db.execute("BEGIN")
        assert once(db, KEY)
        db.execute("COMMIT")
        with pytest.raises(ValueError, match="invalid idempotency key"):
            once(db, "x")

"""Credentials that the voters share: who may hold one, for how long, and what the trail says of it."""

from typing import Any

import pytest

from fencepost.runner.checkpoint.apply import credentials as rules
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Credential
from fencepost.runner.checkpoint.tables import credentials
from fencepost.runner.credentials import principals_by_digest
from tests.rigs.checkpoint import HOUR_MS, Book, owned_book

OPERATORS = ("operator", "worker")
FIRST, SECOND, THIRD, OTHERS = ("a" * 64, "b" * 64, "c" * 64, "d" * 64)
DAY_MS = 24 * HOUR_MS


@pytest.fixture
def book() -> Book:
    return owned_book()


def add(book: Book, name: str = "web3", invitation: str = "1" * 64, **changes: Any) -> OpResult:
    values = {"role": "worker", "namespaces": None, "pools": ("gpu",), "invitation": invitation}
    return book.do(AddCredential(book.operation(), name, **{**values, **changes}))


def rotate(book: Book, invitation: str = "2" * 64, name: str = "web3", by: tuple[str, ...] = OPERATORS) -> OpResult:
    return book.do(RotateCredential(book.operation(), name, invitation, by))


def revoke(book: Book, name: str = "web3", *, older: bool = False, by: tuple[str, ...] = OPERATORS) -> OpResult:
    return book.do(RevokeCredential(book.operation(), name, older, by))


def join(book: Book, digest: str = FIRST, invitation: str = "1" * 64, host: str = "h1") -> OpResult:
    return book.do(JoinCredential(book.operation(principal="web3"), invitation, digest, host))


def row(book: Book, name: str = "web3") -> Credential:
    found = credentials.by_name(book.db, name)
    assert found is not None
    return found


def accepted(book: Book) -> set[str]:
    """Return the digests whose holders a voter takes for a worker now."""
    known = principals_by_digest(credentials.list_all(book.db), book.now_ms)
    return {digest.hex() for digest, who in known.items() if who.role == "worker"}


def trail(book: Book) -> list[tuple[str, str, str]]:
    rows = book.db.execute(
        "SELECT actor, op, to_state FROM events WHERE fact ->> 'code' = 'credential' ORDER BY revision"
    )
    return [tuple(each) for each in rows]


def test_the_first_host_with_an_invitation_holds_the_credential(book: Book) -> None:
    assert add(book).kind == "done"
    assert accepted(book) == set(), "an invitation is no credential"
    assert join(book).kind == "done"
    assert accepted(book) == {FIRST}
    assert join(book).again, "its answer may have been lost"
    assert (join(book, SECOND, host="h2").reason, join(book, THIRD).reason) == ("invitation_used", "invitation_used")
    assert accepted(book) == {FIRST}
    assert trail(book) == [("alice", "add", "invited"), ("web3", "join", "joined"), ("web3", "join", "contested")]


def test_an_invitation_ends_after_an_hour(book: Book) -> None:
    add(book)
    book.now_ms += HOUR_MS
    assert join(book).reason == "invitation_ended"
    assert rotate(book).kind == "done"
    assert join(book).reason == "no_such_invitation", "the newest one alone counts"
    assert join(book, invitation="2" * 64).kind == "done"


def test_a_renewed_value_leaves_the_one_before_for_a_day(book: Book) -> None:
    add(book)
    join(book)
    rotate(book)
    assert accepted(book) == {FIRST}, "nothing changes before somebody joins"
    join(book, SECOND, "2" * 64)
    assert accepted(book) == {FIRST, SECOND}
    rotate(book, "3" * 64)
    join(book, THIRD, "3" * 64)
    assert accepted(book) == {SECOND, THIRD}, "never more than two"
    book.now_ms += DAY_MS
    assert accepted(book) == {THIRD}


def test_the_older_value_can_be_ended_alone(book: Book) -> None:
    add(book)
    join(book)
    rotate(book)
    join(book, SECOND, "2" * 64)
    assert revoke(book, older=True).detail == {"credential": "web3", "had_older": True}
    assert accepted(book) == {SECOND}


def test_a_revoked_credential_is_gone_with_its_invitation(book: Book) -> None:
    add(book)
    join(book)
    rotate(book)
    assert revoke(book).detail["open_attempts"] == 0
    assert principals_by_digest(credentials.list_all(book.db), book.now_ms) == {}
    assert join(book, SECOND, "2" * 64).reason == "no_such_invitation"
    assert revoke(book).reason == "no_such_credential"
    assert add(book).kind == "done", "the name is free again"


def test_whoever_is_revoked_does_not_come_back_through_what_they_handed_out(book: Book) -> None:
    add(book, "boss", OTHERS, role="operator", pools=None)
    add(book, "web3")
    join(book)
    for name, invitation in (("back", "2" * 64), ("back2", "3" * 64)):
        made = AddCredential(book.operation(principal="boss"), name, "operator", None, None, invitation)
        assert book.do(made).kind == "done"
    assert book.do(JoinCredential(book.operation(principal="back2"), "3" * 64, SECOND, "h2")).kind == "done"
    assert book.do(RotateCredential(book.operation(principal="boss"), "web3", "4" * 64, OPERATORS)).kind == "done"
    assert book.do(RotateCredential(book.operation(principal="boss"), "boss", "5" * 64, OPERATORS)).kind == "done"
    detail = revoke(book, "boss").detail
    assert credentials.by_name(book.db, "boss") is None
    assert (detail["uninvited"], detail["let_in"]) == (["back", "web3"], ["back2", "web3"])
    tries = ("back", "2" * 64), ("web3", "4" * 64)
    for name, invitation in tries:
        joining = JoinCredential(book.operation(principal=name), invitation, THIRD, "h3")
        assert book.do(joining).reason == "invitation_ended"
    assert accepted(book) == {FIRST}, "what others let in goes on"
    assert [each for each in trail(book) if each[2] in {"revoked", "uninvited"}] == [
        ("alice", "revoke", "revoked"),
        ("alice", "revoke", "uninvited"),
        ("alice", "revoke", "uninvited"),
    ]


def test_nobody_takes_away_or_renews_what_they_could_not_hand_out(book: Book) -> None:
    add(book, "rita", role="recovery", pools=None)
    assert rotate(book, name="rita").reason == revoke(book, "rita").reason == "role_not_yours"
    assert revoke(book, "rita", by=("recovery",)).kind == "done"


def test_nobody_takes_the_value_of_somebody_else(book: Book) -> None:
    add(book)
    join(book)
    add(book, "web4", OTHERS)
    op = JoinCredential(book.operation(principal="web4"), OTHERS, FIRST, "h2")
    assert book.do(op).reason == "value_taken"
    assert row(book, "web4").digest is None


def test_what_cannot_be_added(book: Book, monkeypatch: pytest.MonkeyPatch) -> None:
    assert add(book, "no name").reason == add(book, pools=("no name",)).reason == "bad_name"
    assert add(book).kind == "done"
    assert add(book).reason == "credential_exists"
    monkeypatch.setattr(rules, "MAX_CREDENTIALS", 1)
    assert add(book, "web4").reason == "too_many_credentials"


def test_what_the_worker_of_a_revoked_credential_has_open_is_told(book: Book) -> None:
    add(book, "w1")
    book.admitted()
    assert revoke(book, "w1").detail["open_attempts"] == 1

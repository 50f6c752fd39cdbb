"""Replicated credentials: who may hold one, their expiry and their audit events."""

from typing import Any

import pytest

from fencepost.runner.checkpoint.apply.access import credentials as rules
from fencepost.runner.checkpoint.credential_record import Credential
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
    SetWorkerPools,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.credentials import principals_by_digest
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, owned_checkpoint

OPERATORS = ("operator", "worker")
FIRST, SECOND, THIRD, OTHERS = ("a" * 64, "b" * 64, "c" * 64, "d" * 64)
DAY_MS = 24 * HOUR_MS


@pytest.fixture
def driver() -> CheckpointDriver:
    return owned_checkpoint()


def add(driver: CheckpointDriver, name: str = "web3", invitation: str = "1" * 64, **changes: Any) -> OpResult:
    values = {"role": "worker", "namespaces": None, "pools": ("gpu",), "invitation": invitation}
    return driver.do(AddCredential(driver.operation(), name, **{**values, **changes}))


def rotate(
    driver: CheckpointDriver, invitation: str = "2" * 64, name: str = "web3", by: tuple[str, ...] = OPERATORS
) -> OpResult:
    return driver.do(RotateCredential(driver.operation(), name, invitation, by))


def revoke(
    driver: CheckpointDriver, name: str = "web3", *, older: bool = False, by: tuple[str, ...] = OPERATORS
) -> OpResult:
    return driver.do(RevokeCredential(driver.operation(), name, older, by))


def join(driver: CheckpointDriver, digest: str = FIRST, invitation: str = "1" * 64, host: str = "h1") -> OpResult:
    return driver.do(JoinCredential(driver.operation(principal="web3"), invitation, digest, host))


def row(driver: CheckpointDriver, name: str = "web3") -> Credential:
    found = credentials.by_name(driver.db, name)
    assert found is not None
    return found


def accepted(driver: CheckpointDriver) -> set[str]:
    """Return the digests whose holders a voter takes for a worker now."""
    known = principals_by_digest(credentials.list_all(driver.db), driver.now_ms)
    return {digest.hex() for digest, who in known.items() if who.role == "worker"}


def trail(driver: CheckpointDriver) -> list[tuple[str, str, str]]:
    rows = driver.db.execute(
        "SELECT actor, op, to_state FROM events WHERE fact ->> 'code' = 'credential' ORDER BY revision"
    )
    return [tuple(each) for each in rows]


def test_the_first_host_with_an_invitation_holds_the_credential(driver: CheckpointDriver) -> None:
    assert add(driver).kind == "done"
    assert accepted(driver) == set(), "an invitation cannot be used as a token"
    assert join(driver).kind == "done"
    assert accepted(driver) == {FIRST}
    assert join(driver).again, "a repeated join succeeds"
    assert (join(driver, SECOND, host="h2").reason, join(driver, THIRD).reason) == (
        "invitation_used",
        "invitation_used",
    )
    assert accepted(driver) == {FIRST}
    assert trail(driver) == [("alice", "add", "invited"), ("web3", "join", "joined"), ("web3", "join", "contested")]


def test_an_invitation_expires_after_an_hour(driver: CheckpointDriver) -> None:
    add(driver)
    driver.now_ms += HOUR_MS
    assert join(driver).reason == "invitation_ended"
    assert rotate(driver).kind == "done"
    assert join(driver).reason == "no_such_invitation", "only the newest invitation is valid"
    assert join(driver, invitation="2" * 64).kind == "done"


def test_the_previous_token_stays_valid_for_a_day_after_rotation(driver: CheckpointDriver) -> None:
    add(driver)
    join(driver)
    rotate(driver)
    assert accepted(driver) == {FIRST}, "the token changes only when the invitation is used"
    join(driver, SECOND, "2" * 64)
    assert accepted(driver) == {FIRST, SECOND}
    rotate(driver, "3" * 64)
    join(driver, THIRD, "3" * 64)
    assert accepted(driver) == {SECOND, THIRD}, "at most two tokens are valid"
    driver.now_ms += DAY_MS
    assert accepted(driver) == {THIRD}


def test_the_previous_token_can_be_revoked_alone(driver: CheckpointDriver) -> None:
    add(driver)
    join(driver)
    rotate(driver)
    join(driver, SECOND, "2" * 64)
    assert revoke(driver, older=True).detail == {"credential": "web3", "had_older": True}
    assert accepted(driver) == {SECOND}


def test_a_revoked_credential_is_gone_with_its_invitation(driver: CheckpointDriver) -> None:
    add(driver)
    join(driver)
    rotate(driver)
    assert revoke(driver).detail["open_attempts"] == 0
    assert principals_by_digest(credentials.list_all(driver.db), driver.now_ms) == {}
    assert join(driver, SECOND, "2" * 64).reason == "no_such_invitation"
    assert revoke(driver).reason == "no_such_credential"
    assert add(driver).kind == "done", "a revoked name can be reused"


def test_revoking_a_credential_cancels_its_pending_invitations(driver: CheckpointDriver) -> None:
    add(driver, "boss", OTHERS, role="operator", pools=None)
    add(driver, "web3")
    join(driver)
    for name, invitation in (("back", "2" * 64), ("back2", "3" * 64)):
        made = AddCredential(driver.operation(principal="boss"), name, "operator", None, None, invitation)
        assert driver.do(made).kind == "done"
    assert driver.do(JoinCredential(driver.operation(principal="back2"), "3" * 64, SECOND, "h2")).kind == "done"
    assert driver.do(RotateCredential(driver.operation(principal="boss"), "web3", "4" * 64, OPERATORS)).kind == "done"
    assert driver.do(RotateCredential(driver.operation(principal="boss"), "boss", "5" * 64, OPERATORS)).kind == "done"
    detail = revoke(driver, "boss").detail
    assert credentials.by_name(driver.db, "boss") is None
    assert (detail["uninvited"], detail["let_in"]) == (["back", "web3"], ["back2", "web3"])
    tries = ("back", "2" * 64), ("web3", "4" * 64)
    for name, invitation in tries:
        joining = JoinCredential(driver.operation(principal=name), invitation, THIRD, "h3")
        assert driver.do(joining).reason == "invitation_ended"
    assert accepted(driver) == {FIRST}, "tokens of other credentials stay valid"
    assert [each for each in trail(driver) if each[2] in {"revoked", "uninvited"}] == [
        ("alice", "revoke", "revoked"),
        ("alice", "revoke", "uninvited"),
        ("alice", "revoke", "uninvited"),
    ]


def test_rotate_and_revoke_require_the_right_to_grant_the_role(driver: CheckpointDriver) -> None:
    add(driver, "rita", role="recovery", pools=None)
    assert rotate(driver, name="rita").reason == revoke(driver, "rita").reason == "role_not_yours"
    assert revoke(driver, "rita", by=("recovery",)).kind == "done"


def test_a_token_of_another_credential_cannot_be_reused(driver: CheckpointDriver) -> None:
    add(driver)
    join(driver)
    add(driver, "web4", OTHERS)
    op = JoinCredential(driver.operation(principal="web4"), OTHERS, FIRST, "h2")
    assert driver.do(op).reason == "value_taken"
    assert row(driver, "web4").digest is None


def test_invalid_credentials_cannot_be_added(driver: CheckpointDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    assert add(driver, "no name").reason == add(driver, pools=("no name",)).reason == "bad_name"
    assert add(driver).kind == "done"
    assert add(driver).reason == "credential_exists"
    monkeypatch.setattr(rules, "MAX_CREDENTIALS", 1)
    assert add(driver, "web4").reason == "too_many_credentials"


def test_revoke_reports_the_workers_open_attempts(driver: CheckpointDriver) -> None:
    add(driver, "w1")
    driver.admitted()
    assert revoke(driver, "w1").detail["open_attempts"] == 1


@pytest.mark.parametrize(
    ("name", "pools", "refusal", "stored"),
    [
        ("web3", ("a", "b"), None, ("a", "b")),
        ("web3", ("a", "not a name"), "bad_name", ("gpu",)),
        ("anna", ("a",), "not_a_worker", ("gpu",)),
        ("web4", ("a",), "no_such_credential", ("gpu",)),
    ],
)
def test_changing_pools_changes_nothing_else_of_a_worker(driver, name, pools, refusal, stored):
    add(driver)
    join(driver)
    add(driver, "anna", "2" * 64, role="operator", pools=None)
    result = driver.do(SetWorkerPools(driver.operation(), name, pools, OPERATORS))
    assert (result.kind, result.reason or None) == ("refused" if refusal else "done", refusal)
    worker = credentials.by_name(driver.db, "web3")
    assert (worker.pools, worker.digest, credentials.by_name(driver.db, "anna").pools) == (stored, FIRST, None)

"""Listeners follow the credentials in the checkpoint. A revoked caller gets no access and affects no other caller."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from hashlib import sha256

import pytest

from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.problem import Problem
from fencepost.runner.checkpoint.apply.access import credentials
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
)
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.credentials import CredentialSync
from fencepost.runner.workers.registry import IncarnationRefused
from tests.support.clock import simulate
from tests.support.leader import FollowerView
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter

SECRET, VALUE, NEWER = b"an-invitation-of-w1", b"a-value-of-worker-w1", b"a-newer-value-of-w1"
OWN = Principal("olga", "operator")
keys = map(str, range(1_000))


def digest(token: bytes) -> str:
    return sha256(token).hexdigest()


def named(bearers: Authenticator, token: bytes) -> str | None:
    found = bearers.authenticate([b"Bearer " + token])
    return None if found is None else f"{found.name} {found.role}"


def sync_of(one, bearers):
    async def last_index():
        return one.node.status().last_index

    return CredentialSync(
        node=one.node, memory=one.log.machine, clock=one.clock, bearers=bearers, leader_last_index=last_index
    )


@asynccontextmanager
async def following(one: Voter) -> AsyncIterator[Authenticator]:
    bearers = Authenticator([(OWN, b"a-value-of-olga-0001")])
    shared = sync_of(one, bearers)
    task = asyncio.create_task(shared.run())
    async with running(one):
        await shared.loaded.wait()
        yield bearers
        task.cancel()


async def do(one: Voter, op: type, *values: object, by: str = "olga") -> None:
    answer = await one.runner.submit(op(Operation(by, f"key {next(keys)}", "d"), *values))
    assert answer.kind == "done", answer
    await asyncio.sleep(0.01)


async def joined(one: Voter, name: str = "w1", value: bytes = VALUE) -> None:
    await do(one, AddCredential, name, "worker", None, ("default",), digest(SECRET))
    await do(one, JoinCredential, digest(SECRET), digest(value), "h1", by=name)


def test_listeners_see_added_and_revoked_credentials_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "ROTATION_GRACE_MS", 5_000)

    async def scenario() -> None:
        one = voter()
        async with following(one) as bearers:
            assert named(bearers, VALUE) is None
            await joined(one)
            assert (named(bearers, SECRET), named(bearers, VALUE)) == ("w1 invited", "w1 worker")
            await do(one, RotateCredential, "w1", digest(b"another"), ("worker",))
            await do(one, JoinCredential, digest(b"another"), digest(NEWER), "h1", by="w1")
            assert named(bearers, VALUE) == named(bearers, NEWER) == "w1 worker"
            await asyncio.sleep(5)
            assert (named(bearers, VALUE), named(bearers, NEWER)) == (None, "w1 worker")
            await do(one, RevokeCredential, "w1", False, ("worker",))
            assert named(bearers, NEWER) is None
            assert named(bearers, b"a-value-of-olga-0001") == "olga operator"

    simulate(scenario)


def test_an_expired_token_stays_expired_when_the_clock_goes_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "ROTATION_GRACE_MS", 5_000)

    async def scenario() -> None:
        one = voter()
        async with following(one) as bearers:
            await joined(one)
            await do(one, RotateCredential, "w1", digest(b"another"), ("worker",))
            await do(one, JoinCredential, digest(b"another"), digest(NEWER), "h1", by="w1")
            await asyncio.sleep(60)
            one.clock.step_ms -= 58_000
            await do(one, AddCredential, "w2", "worker", None, ("default",), digest(b"of-w2"))
            assert (named(bearers, VALUE), named(bearers, NEWER)) == (None, "w1 worker")
            again = Authenticator([])
            restarted = sync_of(one, again)
            task = asyncio.create_task(restarted.run())
            await restarted.loaded.wait()
            assert (named(again, VALUE), named(again, NEWER)) == (None, "w1 worker")
            task.cancel()

    simulate(scenario)


def test_a_file_credential_overrides_a_replicated_one_of_the_same_name() -> None:
    async def scenario() -> None:
        one = voter()
        async with following(one) as bearers:
            await joined(one)
            bearers.set_local([(Principal("w1", "operator"), b"a-value-in-the-files")])
            assert (named(bearers, VALUE), named(bearers, b"a-value-in-the-files")) == (None, "w1 operator")
            bearers.set_local([(OWN, b"a-value-of-olga-0001")])
            assert named(bearers, VALUE) == "w1 worker"

    simulate(scenario)


def test_a_revoked_worker_gets_no_more_work_and_does_not_block_others() -> None:
    async def scenario() -> None:
        one = voter()
        async with following(one):
            await joined(one)
            await one.apply(tick("a", 3_600), tick("b", 3_600))
            worker, other = FakeWorker(one), FakeWorker(one, name="w2", ledger="l2")
            await trigger_run(one, "ta", "a")
            claim = await worker.launched()
            held = asyncio.create_task(worker.poll(5.0))
            await asyncio.sleep(0.1)
            began_s = one.clock.mono_s()
            await do(one, RevokeCredential, "w1", False, ("worker",))
            assert (await held).claims == []
            assert one.clock.mono_s() - began_s < 1, "its poll is not held any longer"
            second = await trigger_run(one, "tb", "b")
            assert (await other.claim()).binding.run_id == second
            while one.states().count("Unknown") == 0:
                await other.poll(1.0)
            lost = next(each for each in one.attempts() if each.run_id == claim.binding.run_id)
            assert (lost.state.value, lost.reason) == ("Unknown", "worker_out_of_contact")

    simulate(scenario)


@pytest.mark.parametrize(("ledger", "life"), [("l1", 2**53 - 1), ("a-ledger-of-the-thief", 1)])
def test_a_revoked_stolen_token_does_not_lock_out_the_real_worker(ledger: str, life: int) -> None:
    """The right host has joined anew; its worker was started again, so it is another life with a lower number."""

    async def scenario() -> None:
        one = voter()
        async with following(one):
            await joined(one)
            thief = FakeWorker(one, incarnation="thief", ledger=ledger, life=life)
            held = asyncio.create_task(thief.poll(5.0))
            await asyncio.sleep(0.1)
            right = FakeWorker(one, incarnation="right", life=7)
            with pytest.raises(IncarnationRefused):
                await right.poll()
            await do(one, RotateCredential, "w1", digest(b"another"), ("worker",))
            await do(one, JoinCredential, digest(b"another"), digest(NEWER), "h1", by="w1")
            await do(one, RevokeCredential, "w1", True, ("worker",))
            assert (await held).claims == []
            await right.poll()
            assert [each.incarnation for each in one.runner.workers()] == ["right"]

    simulate(scenario)


def test_revoking_the_previous_token_does_not_disturb_a_running_worker() -> None:
    async def scenario() -> None:
        one = voter()
        async with following(one):
            await joined(one)
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one)
            claim = await worker.launched()
            for _ in range(10):  # the owner is older than the longest silence that it bears
                await worker.poll(5.0)
                await asyncio.sleep(5)
            before = one.attempts()
            await do(one, RevokeCredential, "w1", True, ("worker",))
            await asyncio.sleep(10)
            assert one.attempts() == before
            assert (await worker.report(worker.finish(claim))).kind == "recorded"
            worker.drop(claim)
            await trigger_run(one, "t2")
            assert (await worker.claim()).binding.run_id != claim.binding.run_id

    simulate(scenario)


@pytest.mark.parametrize(
    ("token", "lag_s", "leader_index", "expected"),
    [(VALUE, 1, 2, "w1"), (NEWER, 1, 2, None), (VALUE, 9, 2, 503), (VALUE, 1, None, 503), (b"", 1, None, None)],
)
def test_a_lagging_follower_never_calls_a_new_token_invalid(token, lag_s, leader_index, expected):
    async def scenario():
        one, view, bearers = voter(), FollowerView(), Authenticator([])
        view.read = one.node.read
        CredentialSync(
            node=view,
            memory=one.log.machine,
            clock=one.clock,
            bearers=bearers,
            leader_last_index=lambda: asyncio.sleep(0, leader_index),
        )
        async with running(one):
            request = asyncio.create_task(bearers.authenticate_with_refresh([b"Bearer " + token]))
            await asyncio.sleep(lag_s)
            await joined(one)
            view.change(applied_index=2)
            try:
                result = getattr(await request, "name", None)
            except Problem as problem:
                result = problem.status
            assert result == expected

    simulate(scenario)

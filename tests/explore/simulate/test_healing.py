"""A simulated cluster becomes quiescent after its faults, so that late activity is not reported as a violation."""

from typing import Any

import pytest

from fencepost.cluster.snapshot.sender import SnapshotSender
from fencepost.worker.protocol import Claim
from tests.explore.simulate import healing
from tests.explore.simulate.engine import FOR_EVER_S, Behaviour
from tests.explore.simulate.operators import FRESH, Operators
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.views import Read, ViewChecker
from tests.explore.simulate.world import World


def test_healing_also_stops_endless_jobs_that_start_late(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    begun: list[Any] = []

    def behaviour_of(_: World, claim: Claim) -> Behaviour:
        begun.append(claim.schedule)
        return Behaviour(lasts_s=FOR_EVER_S, stop_delay_s=None) if len(begun) > 1 else Behaviour()

    async def compare(views: ViewChecker, _: Read) -> None:
        """Let a run begin while people ask, as it does when the end of lost work comes to light only then."""
        people = Operators(views._world, views._world.network.hosts["desk"].lifetime)
        assert await people.change("/v1/trigger", {"namespace": "acme", "name": FRESH})

    monkeypatch.setattr(World, "behaviour_of", behaviour_of)
    monkeypatch.setattr(ViewChecker, "compare", compare)
    with logs_silenced():
        ended = run_plan(Plan(seed=1))
    assert begun == [FRESH, FRESH]
    assert not ended.violations


def test_a_voter_that_never_recovers_its_tables_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SnapshotSender, "send_chunks", lambda *_: None)
    monkeypatch.setattr(healing, "STOPS", 0)
    monkeypatch.setattr(healing, "SETTLE_S", 3.0)
    with logs_silenced():
        ended = run_plan(Plan(seed=1, actions=(Action(0.8, "apply", (0,)), Action(6.0, "rot", ("node2", 0.1)))))
    assert len(ended.violations) == 1
    assert "no rest after healing: node2 has applied 1 of" in ended.violations[0]

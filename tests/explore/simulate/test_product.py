"""Fixed seeds and saved plans. Any violation fails."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests import promises
from tests.explore.simulate import overload, simulate
from tests.explore.simulate.alerts.oracle import Oracle as AlertOracle
from tests.explore.simulate.backlog.oracle import Oracle as BacklogOracle
from tests.explore.simulate.careless.bank import Bank
from tests.explore.simulate.chains.oracle import Oracle as ChainOracle
from tests.explore.simulate.dates.oracle import Oracle as DateOracle
from tests.explore.simulate.delays.oracle import Oracle as DelayOracle
from tests.explore.simulate.edits.oracle import Oracle as EditOracle
from tests.explore.simulate.groups.oracle import Oracle as GroupOracle
from tests.explore.simulate.jobs.oracle import Oracle as JobOracle
from tests.explore.simulate.operations.oracle import Oracle as OperationsOracle
from tests.explore.simulate.pairs.oracle import Oracle as PairOracle
from tests.explore.simulate.paydays.bank import Bank as PaydayBank
from tests.explore.simulate.plan import Plan, draw
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.recoveries.bank import Bank as RecoveryBank
from tests.explore.simulate.retimings.oracle import Oracle as RetimingOracle
from tests.explore.simulate.reverts.oracle import Oracle as RevertOracle
from tests.explore.simulate.scenario import DRAW, run_plan
from tests.explore.simulate.shrink import kind_of, shrink
from tests.explore.simulate.volumes.oracle import Oracle as VolumeOracle

SEEDS = (2, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in (10, 49)))
LONG = ("bursts", "backlog", "groups", "alerts", "overload", "dates", "careless", "paydays", "recoveries")
SAVED_PLANS = [pytest.param(path, id=path.stem) for path in sorted(simulate.REGRESSIONS.glob("*.json"))]
PLANTED_IN = {
    "operations": OperationsOracle,
    "jobs": JobOracle,
    "backlog": BacklogOracle,
    "groups": GroupOracle,
    "alerts": AlertOracle,
    "edits": EditOracle,
    "chains": ChainOracle,
    "retimings": RetimingOracle,
    "delays": DelayOracle,
    "dates": DateOracle,
    "careless": Bank,
    "paydays": PaydayBank,
    "recoveries": RecoveryBank,
    "reverts": RevertOracle,
    "pairs": PairOracle,
    "volumes": VolumeOracle,
}
ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("seed", SEEDS)
def test_fixed_seeds_violate_nothing(seed: int) -> None:
    with logs_silenced():
        ended = run_plan(draw(seed))
    assert not ended.violations, ended.plan.to_json()
    assert ended.world.checker.submissions, "nothing was launched: this shows nothing"


def replay_saved(path):
    with logs_silenced():
        return run_plan(Plan.from_json(path.read_text(encoding="utf-8"))).violations


@pytest.mark.parametrize("path", SAVED_PLANS)
def test_saved_plans_violate_nothing(path: Path) -> None:
    assert replay_saved(path) == []


def test_a_change_to_a_hidden_run_is_a_violation(monkeypatch):
    monkeypatch.setattr("fencepost.runner.management.api.access.permissions.visible_run", lambda *_: None)
    violations = replay_saved(simulate.REGRESSIONS / "a_hidden_run_is_refused_under_the_key.json")
    assert any("beyond a credential" in each for each in violations)


def test_a_retry_may_add_only_the_documented_hint_to_its_detail(monkeypatch):
    monkeypatch.setattr("tests.explore.simulate.responses.STORED_HINT", " Another sentence.")
    violations = replay_saved(simulate.REGRESSIONS / "stored_404_is_retried.json")
    assert any("was answered" in each for each in violations)


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=[pytest.mark.exhaustive] * (kind in LONG)) for kind in DRAW])
def test_a_failing_seed_is_saved_as_a_plan_that_fails_the_same_way(kind, tmp_path, monkeypatch, capsys):
    if kind in {"faults", "adoption", "bursts"}:
        monkeypatch.setattr(promises, "check_slots", lambda usage: [f"planted at {usage}"])
    elif kind == "overload":
        monkeypatch.setattr(overload, "RECOVERY_S", 0)
        monkeypatch.setattr(overload, "LOAD_S", 2)
        monkeypatch.setattr(promises, "check_occurrences", lambda *_: ["planted"])
    else:
        monkeypatch.setattr(
            PLANTED_IN[kind], "launched", lambda oracle, *args, **_: oracle._report(f"planted at {args}")
        )
    assert simulate.main(["1", "2", f"--kind={kind}", "--jobs=1", f"--save={tmp_path}"]) == 1
    (saved,) = tmp_path.iterdir()
    printed = capsys.readouterr().out
    assert saved.read_text() in printed
    assert f"seed 2: {replay_saved(saved)[0][:600]}" in printed


@pytest.mark.parametrize("seeds", [("18", "2"), pytest.param(("29", "24"), marks=pytest.mark.exhaustive)], ids="-".join)
def test_a_seed_replays_exactly_regardless_of_earlier_runs(seeds) -> None:
    program = """if True:
        import sys
        from tests.explore.simulate.plan import draw
        from tests.explore.simulate.quiet import quiet
        from tests.explore.simulate.scenario import run_plan
        quiet()
        for seed in map(int, sys.argv[1:]):
            transcript = run_plan(draw(seed)).transcript
        print(*transcript, sep="\\n")
    """
    env = {**os.environ, "PYTHONHASHSEED": "0", "PYTHONPATH": str(ROOT)}
    runs = [
        subprocess.Popen([sys.executable, "-c", program, *each], stdout=subprocess.PIPE, cwd=ROOT, env=env)
        for each in (seeds[1:], seeds)
    ]
    one, two = (run.communicate()[0] for run in runs)
    assert b"submit" in one
    assert one == two


def test_a_failing_plan_shrinks_to_the_necessary_actions() -> None:
    plan = draw(8)
    needed = {plan.actions[1], plan.actions[7]}
    tried: list[Plan] = []

    def fails(some: Plan, kind: str) -> bool:
        tried.append(some)
        return kind == "kind" and needed <= set(some.actions)

    assert set(shrink(plan, "kind", fails).actions) == needed
    assert len(tried) < 3 * len(plan.actions)


def test_a_plan_round_trips_through_json() -> None:
    for seed in range(50):
        plan = draw(seed)
        assert Plan.from_json(plan.to_json()) == Plan.from_json(json.dumps(json.loads(plan.to_json())))
        assert str(Plan.from_json(plan.to_json()).actions) == str(plan.actions)


def test_violations_are_grouped_by_kind() -> None:
    one = kind_of("('018bcff4-b9e0-8dd1-8236-698e256e4f17', 1) was submitted twice: worker1, worker2b")
    two = kind_of("('018bcff4-ffff-8dd1-8236-698e256e4f17', 12) was submitted twice: worker3, worker1")
    assert one == two
    assert one != kind_of("('018bcff4-b9e0-8dd1-8236-698e256e4f17', 1) is Succeeded, its work None")

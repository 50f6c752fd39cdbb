"""Fixed seeds and saved plans. Any violation fails."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.explore.simulate.plan import Plan, draw
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.shrink import kind_of, shrink

SEEDS = (2, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (10, 49)))
REGRESSIONS = sorted((Path(__file__).parent / "regressions").glob("*.json"))
ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("seed", SEEDS)
def test_fixed_seeds_violate_nothing(seed: int) -> None:
    with logs_silenced():
        ended = run_plan(draw(seed))
    assert not ended.violations, ended.plan.to_json()
    assert ended.world.checker.submissions, "nothing was launched: this shows nothing"


def saved_plans():
    for path in REGRESSIONS:
        is_slow = Plan.from_json(path.read_text(encoding="utf-8")).kind == "faults"
        yield pytest.param(path, id=path.stem, marks=[pytest.mark.slow] if is_slow else [])


@pytest.mark.parametrize("path", list(saved_plans()))
@pytest.mark.slow
def test_saved_plans_violate_nothing(path: Path) -> None:
    with logs_silenced():
        ended = run_plan(Plan.from_json(path.read_text(encoding="utf-8")))
    assert not ended.violations, f"{path}: {ended.violations[:3]}"


@pytest.mark.slow  # it tells three long stories
def test_a_seed_replays_exactly_regardless_of_earlier_runs() -> None:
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
        subprocess.Popen([sys.executable, "-c", program, *seeds], stdout=subprocess.PIPE, cwd=ROOT, env=env)
        for seeds in (["24"], ["29", "24"])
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

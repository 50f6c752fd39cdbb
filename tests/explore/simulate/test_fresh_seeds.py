"""New random seeds on every CI run. Any violation fails, and its plan is printed so that it can be saved."""

import os
import subprocess
import sys
from pathlib import Path
from random import SystemRandom

import pytest

from tests.explore.simulate import simulate
from tests.explore.simulate.operations.cluster import Worker
from tests.explore.simulate.plan import Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

ROOT = Path(__file__).parents[3]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("kind", "seeds"), [("faults", 20), ("operations", 60)])
def test_fresh_seeds_violate_nothing(record_property, tmp_path, kind, seeds):
    first = SystemRandom().randrange(10**9)
    record_property("fresh seeds", f"{seeds} {kind} seeds from {first}")
    options = (str(seeds), str(first), f"--kind={kind}", "--jobs=1", f"--save={tmp_path}")
    env = {**os.environ, "PYTHONHASHSEED": "0"}  # makes a replay exact
    done = subprocess.run(
        [sys.executable, "-m", simulate.__name__, *options],
        cwd=ROOT,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_violation_fails_the_run_and_saves_a_plan_that_replays(tmp_path, monkeypatch, capsys):
    execute = Worker._execute

    async def execute_twice(worker, claim):
        launch = (claim.schedule, claim.scheduled_for, claim.idempotency_key, claim.binding.run_id, ())
        worker._oracle.launched(*launch)
        await execute(worker, claim)

    monkeypatch.setattr(Worker, "_execute", execute_twice)
    assert simulate.main(["1", "7", "--kind=operations", "--jobs=1", f"--save={tmp_path}"]) == 1
    saved = (tmp_path / "operations-7.json").read_text()
    assert saved in capsys.readouterr().out
    with logs_silenced():
        assert run_plan(Plan.from_json(saved)).violations[0].startswith("rule 2: launched again")

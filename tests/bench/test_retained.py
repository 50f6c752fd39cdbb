"""The benchmark's copied runs behave like real ones."""

from contextlib import closing
from pathlib import Path

from bench.scenarios.retained import STEPS, CheckpointDriver, _measure_round, fill
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.tables import queries
from tests.support.history import read_history


def test_a_filled_checkpoint_is_consistent_and_accepts_new_runs(tmp_path: Path) -> None:
    with closing(open_writer(tmp_path / "a.db", "NORMAL", create=True)) as db:
        driver = CheckpointDriver(db)
        fill(driver, 250)
        found = read_history(db, state=RunState.SUCCEEDED, limit=1_000)
        assert len(found) == 250
        oldest, newest = found[-1], found[0]
        assert isinstance(oldest, Run)
        assert isinstance(newest, Run)
        audit_logs = [
            [(e.op, e.to_state) for e in queries.events(db, run_id=one.run_id, limit=99)] for one in (oldest, newest)
        ]
        assert audit_logs[0] == audit_logs[1], "a copy has the original's audit log"
        assert len(queries.attempts(db, newest.run_id)) == 1
        assert len({run.schedule_id for run in found if isinstance(run, Run)}) == 100
        (few, many) = _measure_round((driver, driver), 2)
        assert len(few) == len(many) == len(STEPS)
        assert queries.counts_by_state(db)["Succeeded"] == 254
        driver.now_ms += 31 * 86_400_000
        pruned = driver.commit(Prune(newest.schedule_id, driver.now_ms, 1_000))
        assert pruned.detail["runs"] >= 2, "copies can be pruned"

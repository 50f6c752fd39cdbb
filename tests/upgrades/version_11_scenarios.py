"""Scenarios whose results differ between cluster versions 10 and 11. As in `scenarios.py`, they assert nothing.

Release 0.10.0 runs them too, so they use only what it had.
"""

from random import Random

from fencepost.runner.checkpoint.ops.job_ops import CancelJob, PruneJobs
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Prune, Pruning, SetEnabled, Trigger
from fencepost.runner.ids import uuid7
from fencepost.runner.schedule_spec import Cron
from fencepost.worker.protocol import CommandTarget
from tests.support.checkpoint import SCHEDULE, owned_checkpoint, spec
from tests.support.jobs import submit

WEEK_S = 7 * 86_400


def removal_of_a_job_after_a_week():
    driver = owned_checkpoint()
    submit(driver, "a", delay_ms=1_000, retention_s=WEEK_S)
    driver.do(CancelJob(driver.operation(), "demo", "job:a"))
    driver.now_ms += WEEK_S * 1_000
    driver.do(PruneJobs(driver.now_ms, 1))


def rename_with_another_limit(cron):
    """Prune a paused schedule, and add one that differs in its name and memory limit, and perhaps in its times."""
    driver = owned_checkpoint()
    options = {"origin": Origin("file"), "pruning": Pruning({"file": ("demo",)}, any_source=True)}
    old = spec("old", schedule_id="old", trigger=Cron("0 6 * * *"), target=CommandTarget(("pay",)))
    new = spec("new", schedule_id="new", trigger=Cron(cron), target=CommandTarget(("pay",), memory_mib=512))
    driver.do(Apply(driver.operation(), (), (old,), **options))
    driver.do(SetEnabled(driver.operation(), "demo", "old", enabled=False))
    driver.do(Apply(driver.operation(), (), (new,), **options))


def pruning_of_a_manual_run():
    driver = owned_checkpoint(spec(retention_s=1))
    driver.now_ms = 1_000
    key = uuid7(driver.now_ms, Random(1))
    run_id = driver.do(Trigger(driver.operation(key), "demo", "tick")).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.finish(run_id)
    driver.now_ms += 2 * WEEK_S * 1_000
    driver.do(Prune(SCHEDULE, driver.now_ms, 10))


SCENARIOS = {
    rename_with_another_limit: [("0 6 * * *",), ("0 9 * * *",)],
    pruning_of_a_manual_run: [()],
    removal_of_a_job_after_a_week: [()],
}

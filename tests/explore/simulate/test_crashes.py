"""Harmless work needs nobody after a kill of its whole service, or beside a task that kills its worker."""

from tests.explore.simulate.bank.plans import crashing_batch
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def test_idempotent_commands_are_retried_after_a_kill_of_their_service():
    kill = Action(4.9, "kill service", ("worker1", 0.2))
    with logs_silenced():
        result = run_plan(Plan(14, bank=True, actions=(Action(0.8, "apply", (0,)), kill)))
    assert result.violations == []
    checker = result.world.checker
    exited = [key for key, row in checker.rows.attempts.items() if row["reason"] == "process_exited"]
    assert any(result.world.work_of((run_id, n)) and (run_id, n + 1) in checker.submissions for run_id, n in exited)


def test_the_neighbours_of_a_crashing_task_finish():
    one_worker = Action(1, "deploy", ("without tasks",))
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", bank=True, actions=(one_worker, *crashing_batch(30), Action(90, "failover"))))
    assert result.violations == []
    assert result.oracle.counts["bank: launches after two losses"] == 8
    assert sum(" paid ('neighbour" in line for line in result.transcript) == 7
    assert sum(" launch ('culprit" in line for line in result.transcript) == 3

"""Retries of idempotent work, which can follow a mistaken attestation and race the first attempt's late report."""

from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ReportOp
from fencepost.runner.workers.liveness import with_signs_of_life
from fencepost.worker.protocol import Finish
from tests.explore.search.checkpoint import Change
from tests.explore.search.contact import TIMING, polled_registry
from tests.explore.search.state import State
from tests.explore.search.world import NOBODY, World, is_handled_by


def commit_message(world: World, s: State, at: int, op_number: int) -> tuple[State, Change, str]:
    """Commit the message of task `at` as `World.commit` does, and check the permit of a retry."""
    if not world.bounds.idempotent:
        return world.commit(s, op_number)
    op, view = world.checkpoint.numbered[op_number], world.view(s)
    if isinstance(op, AdmitOp):
        op = with_signs_of_life(op, view.head, view.attempts, polled_registry(world, s), TIMING.contact_s, TIMING)
    after, change, wrong = world.commit(s, world.checkpoint.numbered.number(op))
    is_success = isinstance(op, ReportOp) and isinstance(op.report, Finish) and op.report.succeeded
    if is_success and not s.tasks[at].success_arrived:
        after = after.with_task(at, after.tasks[at]._replace(success_arrived=True))
    if after.tasks[at].permits != s.tasks[at].permits:
        wrong = wrong or _permit_violation(world, s, at)
    return after, change, wrong


def _permit_violation(world: World, s: State, at: int) -> str:
    """Judge a new permit by the messages that arrived and the work that runs, not by the checkpoint's record of them."""
    run_id, n = world.key(at)
    connected = [s.incarnations[i] for i in s.in_contact if i != NOBODY]
    for earlier in (s.tasks[world.task_indexes[run_id, each]] for each in range(1, n)):
        if earlier.success_arrived:
            return "rule: a retry was permitted after an earlier attempt's success had arrived"
        if earlier.engine == "a" and any(is_handled_by(earlier, who) for who in connected):
            return "invariant 33: a retry was permitted while a connected worker runs an earlier attempt"
    return ""

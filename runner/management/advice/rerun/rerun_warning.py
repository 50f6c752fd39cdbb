"""Warns of a rerun that may repeat another run, keeps an earlier definition, starts dependants, or cannot start."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.runs import DEFINITION_CHANGED, DependantForm
from fencepost.runner.checkpoint.apply.rerun.follow_edit import current_target, edited_target, has_earlier_definition
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.once.period_holders import find_block
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.advice.rerun.known_repeats import Repeat, find_repeat_of_run
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_run
from fencepost.runner.management.advice.rerun.rerun_dependants import dependants_of_rerun
from fencepost.worker.protocol import Target

_PERIOD_IS_HELD: Final = (
    "its period of `once` is held or possibly held, so the rerun will be skipped;"
    " `fencepost docs jobs/once#a-second-run` explains how to force a run"
)


class RerunWarnings(NamedTuple):
    """What to tell the operator of one rerun. It does not name the run, so that equal warnings can be counted.

    Attributes:
        cannot_start: why none of the pool's workers can run it; None if one can, or the pool has none.
        definition_changed: it keeps a definition that its schedule no longer has.
        dependants: the schedules that its success concerns.
        in_doubt: it may repeat an effect. A bulk rerun counts these; a single one has `unmarked_rerun_warnings`.
    """

    cannot_start: str | None = None
    definition_changed: bool = False
    dependants: Sequence[DependantForm] = ()
    in_doubt: bool = False

    def sentences(self) -> list[str]:
        found = [] if self.cannot_start is None else [self.cannot_start]
        if self.definition_changed:
            found.append(DEFINITION_CHANGED)
        return found + [each.warning() for each in self.dependants if each.is_newer]


def rerun_warnings(commit: Commit, op: Rerun, diagnose: DiagnoseTarget) -> RerunWarnings:
    """Return the warnings for a rerun that has yet to be applied."""
    if (run := commit.cache.run(op.run_id)) is None:
        return RerunWarnings()
    warnings = _target_warnings(commit, run, op, diagnose)
    if find_block(commit, commit.cache.schedule_of(run), run) is not None:
        warnings = warnings._replace(cannot_start=_PERIOD_IS_HELD)
    in_doubt = assess_run(commit, run).caution is not None
    return warnings._replace(dependants=dependants_of_rerun(commit, run), in_doubt=in_doubt)


def find_refused_repeat(commit: Commit, op: Rerun) -> Repeat | None:
    """Return the known repeat for which a rerun is refused, unless the state machine has another refusal."""
    run = commit.cache.run(op.run_id)
    if run is None or op.succeeded or check_rerun(commit, op) is not None:
        return None
    return find_repeat_of_run(commit, run)


def unmarked_rerun_warnings(commit: Commit, run_id: str, *, is_retry: bool) -> list[str]:
    """Warn if the work may be done. Without a mark, nothing shows that the caller has read its current caution.

    Args:
        is_retry: an earlier try of this request made the rerun, so the attempts since then are its own result.
    """
    if (run := commit.cache.run(run_id)) is None:
        return []
    attempts = [each for each in commit.cache.attempts(run_id) if not is_retry or each.n <= run.reopened_after]
    clause = ActionForm(verb="rerun").assessed(assess_run(commit, run, attempts)).caution_clause
    return [clause] if clause else []


def _target_warnings(commit: Commit, run: Run, op: Rerun, diagnose: DiagnoseTarget) -> RerunWarnings:
    db = commit.cache.db  # a flush would evict the run, and a preview has nothing to write
    schedule = commit.cache.schedule_of(run)
    pool = schedule.spec.pool
    # `--current` replaces the setting that the run stores.
    if op.current:
        return RerunWarnings(_cannot_start(run, current_target(db, run, schedule), pool, "has the current", diagnose))
    original = queries.verified_target(db, run.schedule_id, run.digest)
    cannot_start = _cannot_start(run, original, run.pool, "keeps its original", diagnose)
    if cannot_start is not None:
        edited = edited_target(db, replace(run, state=RunState.PENDING), schedule, commit.version)
        if edited is not None and diagnose(edited, pool, run.namespace) is None:
            return RerunWarnings()  # the run never started, so it will follow the edit
    return RerunWarnings(cannot_start, has_earlier_definition(commit, run))


def _cannot_start(run: Run, target: Target | None, pool: str, which: str, diagnose: DiagnoseTarget) -> str | None:
    if diagnose(None, pool, run.namespace) is not None:
        return None
    problem = diagnose(target, pool, run.namespace)
    if problem is None or not problem.waits:
        return None
    waits = "waits" if run.is_job else "can block its schedule"
    return (
        f"{problem.message}; the rerun {which} target, and {waits} until a compatible worker connects or you cancel it"
    )

"""Finds the slots that a turn's own reports free, so that its claims need not wait for another commit. Pure.

The checkpoint checks every claim against its pool again, so a wrong prediction there costs only a refused claim.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.workers.contact import AttemptKey
from fencepost.worker.protocol import Finish

_RUNNING = (AttemptState.ADMITTED, AttemptState.ACCEPTED)


def results_by_worker(ops: Iterable[Op]) -> dict[str, set[AttemptKey]]:
    """Return the attempts whose results these operations record. Success or failure, a result frees a worker's slot."""
    found: dict[str, set[AttemptKey]] = defaultdict(set)
    for op in ops:
        if type(op) is ReportOp and type(op.report) is Finish:
            found[op.worker].add((op.report.run_id, op.report.attempt))
    return dict(found)


def successes_among(ops: Iterable[Op]) -> tuple[ReportOp, ...]:
    return tuple(op for op in ops if type(op) is ReportOp and type(op.report) is Finish and op.report.succeeded)


def finishing_attempts(successes: Iterable[ReportOp], open_attempts: AttemptsByWorker) -> dict[AttemptKey, Attempt]:
    """Return the running attempts that hold a pool slot and that these reports finish."""
    keys = ((op.worker, (op.report.run_id, op.report.attempt)) for op in successes)
    found = ((key, open_attempts[worker].get(key)) for worker, key in keys if worker in open_attempts)
    return {key: each for key, each in found if each is not None and each.state in _RUNNING and not each.exempt}


def pools_without(finishing: Iterable[Attempt], pools: Mapping[str, Pool]) -> dict[str, Pool]:
    """Return the pools as they will be once these attempts have released their slots."""
    freed = Counter(each.authority for each in finishing)
    return {**pools, **{name: replace(pools[name], held=pools[name].held - n) for name, n in freed.items()}}

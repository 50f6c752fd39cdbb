"""Sends a task's run to the version whose nested types fit its arguments best, while workers run several versions."""

from collections.abc import Callable, Collection
from functools import cache

from msgspec.structs import replace

from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.workers.assignment import can_run
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.task_fit import nested_fit
from fencepost.runner.workers.worker_groups import distinct_among
from fencepost.worker.protocol.task_form import TaskForm


class TaskVersions:
    """The signatures that the connected workers have for each task, at one moment."""

    def __init__(
        self, connected: Collection[Contact], is_excluded: Callable[[str, str], bool], *, awaits_workers: bool
    ) -> None:
        """`awaits_workers` means that some workers may not have polled this owner yet.

        Args:
            is_excluded: whether a worker and incarnation is drained or retired.
        """
        self._is_excluded = cache(is_excluded)
        self._connected, self._awaits_workers = connected, awaits_workers
        distinct = distinct_among(connected)
        self._forms = cache(lambda task: frozenset(each.tasks[task] for each in distinct if task in each.tasks))

    def with_preference(self, run: Claimable) -> Claimable:
        """Return the run with `worse_forms` filled in. It waits for a busy worker, but not for one that takes no work.

        A new owner assigns no run that would lose fields until it has met the workers.
        """
        task, call = run.needs, run.call
        if task is None or call is None or not (self._awaits_workers or len(self._forms(task)) > 1):
            return run
        available: set[TaskForm] = {
            each.tasks[task]
            for each in self._connected
            if not (each.leaves or each.takes_nothing)
            and can_run(each, run)
            and not self._is_excluded(each.worker, each.incarnation)
        }
        # A worker may have connected since the groups were listed, with a version that none of them has.
        fits = {form: nested_fit(form, call) for form in self._forms(task) | available}
        best = min((fits[form].rank for form in available), default=None)
        worse = (form for form, fit in fits.items() if fit.rank != best or (self._awaits_workers and fit.dropped))
        return replace(run, worse_forms=frozenset(worse))

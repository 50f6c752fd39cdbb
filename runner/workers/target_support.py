"""Keeps a run away from workers that are too old for a field of its target (see `worker.protocol.targets`)."""

import sqlite3
from collections.abc import Collection

from msgspec.structs import replace

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.claimable import Claimable
from fencepost.runner.ids import is_worker_listed
from fencepost.runner.workers.assignment import acceptance_check
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol.kinds import kind_of, required_capability
from fencepost.worker.protocol.targets import Target, extensions_of, supported_extensions


class TargetSupport:
    """Matches pending runs against the available workers during one read of the checkpoint.

    Targets are loaded only while one of the workers is outdated, so a fully upgraded cluster makes no extra queries.
    """

    def __init__(self, db: sqlite3.Connection, workers: Collection[Contact]) -> None:
        """Note whether all workers support every target extension, in which case no target is read from `db`."""
        self._db = db
        self._any_worker_accepts = acceptance_check(workers)
        supported = supported_extensions()
        self._all_current = all(supported <= worker.extensions for worker in workers)
        self._by_digest: dict[str, frozenset[str]] = {}

    def with_extensions(self, run: Claimable) -> Claimable:
        """Return the run with `extensions` filled in, unless every worker supports all of them.

        They are read from the stored target and cached by digest. A corrupt target has none.
        """
        if self._all_current:
            return run
        (digest,) = self._db.execute("SELECT digest FROM runs WHERE run_id = ?", (run.run_id,)).fetchone()
        if digest not in self._by_digest:
            target = queries.verified_target(self._db, digest)  # a corrupt target is never sent to a worker
            self._by_digest[digest] = frozenset() if target is None else extensions_of(target)
        return replace(run, extensions=self._by_digest[digest])

    def is_runnable(self, run: Claimable) -> bool:
        """Return whether at least one worker supports the run's target and accepts its arguments.

        A run with neither task arguments nor extensions to check always passes, even without workers.
        """
        return self._any_worker_accepts(self.with_extensions(run))


def diagnose_outdated_workers(
    target: Target, workers: Collection[Contact], drained: Collection[str]
) -> TargetProblem | None:
    """Return why a target's runs wait, if every worker that would otherwise launch them is too old.

    Args:
        workers: the connected workers that serve the target's pool and namespace.
        drained: names of workers that receive no new runs.
    """
    used = extensions_of(target)
    missing = {
        worker.worker: used - worker.extensions
        for worker in workers
        if worker.supports(kind_of(target), required_capability(target))
        and not is_worker_listed(worker.worker, drained)
    }
    if not missing or not all(missing.values()):
        return None
    name = min(missing)
    message = f"no available worker supports {', '.join(sorted(missing[name]))}: upgrade Fencepost on worker {name}"
    return TargetProblem(message, refused=False, waits=True)

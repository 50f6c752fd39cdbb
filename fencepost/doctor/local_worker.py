"""Reports a worker of `--local-worker` that its voter has not registered."""

import hashlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from fencepost.cluster.errors import Unfit
from fencepost.config.files import NodeConfig, load_worker
from fencepost.doctor.facts import NodeFacts
from fencepost.doctor.host_checks import Check
from fencepost.errors import InputError
from fencepost.provisioning.local_worker import PendingWorker, read_request, worker_config


def find_local_worker(file: Path, config: NodeConfig) -> PendingWorker | str | None:
    """Return a voter's pending or failed request, or why it is unreadable.

    Returns None once the worker is removed or has another token.
    """
    try:
        worker = read_request(config.data_dir)
    except Unfit as error:
        return str(error)
    try:
        return worker if worker and _has_token(worker, load_worker(worker_config(file.parent)).token) else None
    except InputError:
        return None


def check_local_worker(facts: NodeFacts) -> Iterator[Check]:
    """Yield a failed check if the registration was refused, and a note while it is pending."""
    worker, voter = facts.local_worker, facts.config.name
    if isinstance(worker, str):
        yield "local_worker", "wrong", worker
    elif worker is not None and worker.error is None:
        when = f"{voter} registers it once it is running and the cluster has an owner"
        yield "local_worker", "note", f"the worker {worker.name} is not registered yet: {when}"
    elif worker is not None:
        folder = worker_config(facts.file.parent).parent
        fix = f"stop it, empty {folder}, and run `fencepost worker add NAME | fencepost join {folder}` with an unused name"
        cause = str(worker.error).removesuffix(".")
        yield "local_worker", "wrong", f"the worker {worker.name} could not be registered ({cause}): {fix}"


def is_unregistered(token: bytes, nodes: Sequence[NodeFacts]) -> bool:
    """Return whether `check_local_worker` already explains why the voters reject a worker's token."""
    return any(isinstance(each.local_worker, PendingWorker) and _has_token(each.local_worker, token) for each in nodes)


def _has_token(worker: PendingWorker, token: bytes) -> bool:
    return worker.digest == hashlib.sha256(token).hexdigest()

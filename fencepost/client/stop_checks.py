"""The question "Has it stopped?", as the console and `fencepost recover` ask it: what counts, and how to check it."""

from collections.abc import Mapping, Sequence
from typing import Final

from fencepost.client import api
from fencepost.client.formatting import plural
from fencepost.client.lost_hosts import pod_to_check
from fencepost.client.records import printed_name
from fencepost.models.calls import Read
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.recovery.recovery_advice import COMMAND, IN_PROCESS
from fencepost.models.runs import UnknownForm
from fencepost.models.wording import abbreviate

WORKER_POD: Final = "worker_pod"

GROUNDS: Final = (
    "its host has rebooted since",
    "its host is destroyed, or off and fenced",
    "its process has exited, and I found no other process of the run",
)
"""Sufficient grounds for an attestation, from docs/recovery.md."""
WORKER_POD_GROUNDS: Final = (
    "the worker's container has exited",
    "the node is destroyed, or off and fenced",
    "the node has rebooted since",
)
GROUNDS_BY_KIND: Final[Mapping[str | None, tuple[str, ...]]] = {
    IN_PROCESS: (
        "its worker's container has exited",
        "its worker's process has exited, and so has everything that it started",
        *GROUNDS[:2],
    ),
    WORKER_POD: WORKER_POD_GROUNDS,
    "pod": (
        "the kubelet confirmed that the pod has stopped",
        "the pod is deleted, and had no node",
        "the pod is deleted, and its node is destroyed, or off and fenced",
        "the pod is deleted, and its node is Ready and has no container or sandbox of it",
    ),
    "remote": ("the service that received the job confirms that it has stopped and cannot start",),
}
"""The grounds for work that a search for the run's processes cannot find, by `kind_of_check`."""
HOST_GROUNDS: Final = (
    "the host is destroyed, or off and fenced",
    "the host has rebooted since",
    "these workers have exited, and I found no process of their runs on the host",
)
NODE_GROUNDS: Final = ("the pods are deleted, and the node is destroyed, or off and fenced",)
"""A rebooted node can start its pods again."""


def kind_of_check(row: UnknownForm) -> str:
    """Return `WORKER_POD` or an engine. The evidence for one kind says nothing about another on the same host."""
    if pod_to_check(row):
        return WORKER_POD
    if row.restored:  # a later attempt may have had another engine
        return row.kind or COMMAND
    return row.engine or row.kind or COMMAND


def other_work_call(worker: str) -> Read[list[RunOrRange]]:
    """Build the request for the runs of `describe_other_work`."""
    return api.runs(state="Active", worker=worker, limit=MAX_ROWS)


def describe_other_work(worker: str, active: Sequence[RunOrRange]) -> str | None:
    """Return the warning before a person kills a worker that has healthy jobs; None if it has none."""
    names = [printed_name(run) for run in active if run.attempts and run.attempts[-1].worker == worker]
    if not names:
        return None
    return (
        f"Worker {worker} is also running {plural(len(names), 'healthy job')}: {abbreviate(names)}. Before you kill it,"
        f" run `fencepost drain {worker} --wait`, which returns once only unconfirmed work is left."
    )


def process_search(run_ids: Sequence[str]) -> str:
    """Return the command that prints `none` if it could read every process, and none belongs to these runs."""
    patterns = [f'"FENCEPOST_RUN_ID={each}"' for each in run_ids]
    wanted = patterns[0] if len(patterns) == 1 else " ".join(f"-e {each}" for each in patterns)
    search = f"LC_ALL=C grep -l {wanted} /proc/[0-9]*/environ 2>&1"
    return f'{search} | grep -v -e "No such" -e "/proc/1/"; test $? = 1 && echo none'


def pod_deletion(run_id: str) -> str:
    return f"kubectl delete pods --all-namespaces -l fencepost/run-id={run_id} --wait=false"


def node_searches(pod_name: str) -> list[str]:
    """Return the commands that list what is left of a job's pod on its node."""
    return [f"crictl ps --label io.kubernetes.pod.name={pod_name}", f"crictl pods --state ready --name {pod_name}"]

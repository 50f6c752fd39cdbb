"""What to do about an unconfirmed attempt, by engine. `fencepost unknown`, `show` and the console all use this table."""

from typing import Final, NamedTuple

from fencepost.worker.protocol.worker_pod import WorkerPod

COMMAND: Final = "command"
IN_PROCESS: Final = "in_process"


class RecoveryAdvice(NamedTuple):
    """The advice for one engine.

    Attributes:
        fate: sentences on what the loss of its worker means for the work.
        verification: what to do before an attestation, as the end of a sentence.
        restart_resolves: a restarted worker usually recovers the result.
    """

    fate: str
    verification: str
    restart_resolves: bool = True


_CONFIRM_EXIT: Final = "confirm that the worker's container has exited, or its process and everything that it started."
_BY_ENGINE: Final = {
    COMMAND: RecoveryAdvice(
        "A command or an isolated task outlives its worker.",
        "verify on the worker's host that the job has stopped.",
    ),
    IN_PROCESS: RecoveryAdvice(
        "An in-process task dies with its worker, and a restart does not settle it unless it is idempotent."
        " Its subprocesses can survive.",
        _CONFIRM_EXIT,
        restart_resolves=False,
    ),
    "task": RecoveryAdvice(
        'A task dies with its worker, unless it has isolation="process": then restart the worker, which reports on it.',
        _CONFIRM_EXIT,
        restart_resolves=False,
    ),
    "pod": RecoveryAdvice(
        "A pod does not stop with its worker, and another pod worker of its pool can adopt it.",
        "delete the pod so that it cannot start later, and verify on its node that the job has stopped.",
    ),
    "remote": RecoveryAdvice(
        "A remote job does not stop with its worker.",
        "verify with the service that received the job that it has stopped.",
    ),
}
_IN_POD: Final = RecoveryAdvice(
    "Tasks and commands stop with their worker's container, which can outlive a deleted pod.",
    "confirm that this container has exited. A running replacement does not show that.",
    restart_resolves=False,
)
_RESTORED_TASK: Final = RecoveryAdvice(
    "After a restore, any worker may be running the task.",
    "check that every worker is in contact or has exited, and that no process started by the task is left.",
    restart_resolves=False,
)


def advice_for(engine: str | None, *, is_restored: bool, in_pod: bool) -> RecoveryAdvice:
    """Return the advice for an `UnknownForm.engine`."""
    if is_restored and engine in {IN_PROCESS, "task"}:
        return _RESTORED_TASK
    if in_pod and not is_restored:
        return _IN_POD
    return _BY_ENGINE.get(engine or COMMAND, _BY_ENGINE[COMMAND])


class PodCheck(NamedTuple):
    """A shell command, and a sentence on how to read its output."""

    instruction: str
    command: str


def _describe_command(pod: WorkerPod) -> str | None:
    return f"kubectl describe pod -n {pod.namespace} {pod.name}" if pod.namespace and pod.name else None


def cause_check(pod: WorkerPod) -> PodCheck | None:
    """Return how to find out why a worker's container stopped; None if the pod's name is not known."""
    instruction = (
        f"If container {pod.container} has restarted, the Reason of its Last State, such as OOMKilled, is the cause:"
    )
    command = _describe_command(pod)
    return None if command is None else PodCheck(instruction, command)


def pod_checks(pod: WorkerPod, host: str | None) -> list[PodCheck]:
    """Return the ways to confirm that a worker's container has exited. One of them is enough."""
    checks = []
    if command := _describe_command(pod):
        instruction = (
            f"If the pod still exists, the State or Last State of container {pod.container} must be Terminated, with"
            " times that span the attempt's start. Its Reason, such as OOMKilled, is the cause. NotFound proves nothing:"
        )
        checks.append(PodCheck(instruction, command))
    # Without FENCEPOST_HOST_ID, the recorded host is only the pod's own name.
    is_node = host is not None and host.partition(".")[0] != pod.name
    node = f"node {host}" if is_node else "the pod's node (or on every node, as it is not recorded)"
    instruction = (
        f"{'Otherwise, as' if checks else 'As'} root on {node}, this must list no container that is older than the"
        " attempt. First confirm that plain `crictl ps` lists the node's other pods, or it may be asking the wrong"
        " runtime. A node that is destroyed, or off and fenced, needs no check:"
    )
    # By UID: a name can be reused or differ from the host name, and a wrong one would list nothing.
    labels = f"--label io.kubernetes.pod.uid={pod.uid} --label io.kubernetes.container.name={pod.container}"
    return [*checks, PodCheck(instruction, f"crictl ps {labels}")]

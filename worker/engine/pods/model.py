"""The fields of a Kubernetes Pod that the engine reads. Decoding drops the rest, which keeps the cache small."""

from typing import Final

from msgspec import Struct, field

GATE: Final = "fencepost/permit"
FINALIZER: Final = "fencepost/result"
WORKER_LABEL: Final = "fencepost/worker"
RUN_LABEL: Final = "fencepost/run-id"
ATTEMPT_LABEL: Final = "fencepost/attempt"
SCHEDULE_ANNOTATION: Final = "fencepost/schedule"
GENERATION_ANNOTATION: Final = "fencepost/generation"
TIMEOUT_ANNOTATION: Final = "fencepost/timeout-ms"
OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"

_PLACEHOLDER_REASONS: Final = frozenset({"ContainerStatusUnknown", "Unknown"})
"""The kubelet and containerd report these, with an invented exit code, for a container whose exit they missed."""

AttemptKey = tuple[str, int]


class Resource(Struct, frozen=True, rename="camel"):
    """A part of an API object, with camelCase field names."""


class Metadata(Resource, frozen=True):
    """The metadata of a pod or a list."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    finalizers: tuple[str, ...] = ()
    deletion_timestamp: str | None = None
    deletion_grace_period_seconds: int | None = None
    next_page: str = field(default="", name="continue")


class Container(Resource, frozen=True):
    """A container's name and restart settings. An init container with the policy `Always` is a sidecar."""

    name: str
    restart_policy: str = "Never"
    restart_policy_rules: tuple[object, ...] = ()


class Spec(Resource, frozen=True):
    """A pod's spec, as stored after admission."""

    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    node_name: str = ""
    restart_policy: str = ""
    scheduling_gates: tuple[dict[str, str], ...] = ()
    termination_grace_period_seconds: int = 30


class StateDetail(Resource, frozen=True):
    """The details of a container state; only a terminated one has an exit code, and the ID if the runtime reported it."""

    reason: str = ""
    message: str = ""
    exit_code: int | None = None
    started_at: str | None = None
    container_id: str = field(default="", name="containerID")


class ContainerState(Resource, frozen=True):
    """A container's state; at most one field is set."""

    waiting: StateDetail | None = None
    running: StateDetail | None = None
    terminated: StateDetail | None = None


class ContainerStatus(Resource, frozen=True):
    """The kubelet's report on a container. `container_id` is empty until the runtime has created it."""

    name: str
    state: ContainerState = ContainerState()
    last_state: ContainerState = ContainerState()
    restart_count: int = 0
    container_id: str = field(default="", name="containerID")

    @property
    def has_earlier_start(self) -> bool:
        """Whether the container had started before its current state. The node then reran it or lost its record."""
        return self.restart_count > 0 or self.last_state.terminated is not None

    @property
    def has_failed_to_start(self) -> bool:
        """Whether the runtime reported that it could not execute the container's command, which never ran before."""
        terminated = self.state.terminated
        return terminated is not None and terminated.reason == "StartError" and not self.has_earlier_start

    @property
    def observed_exit_code(self) -> int | None:
        """The exit code, only if the container runtime observed it."""
        terminated = self.state.terminated
        if terminated is None or terminated.reason in _PLACEHOLDER_REASONS or not terminated.container_id:
            return None
        return terminated.exit_code


class Condition(Resource, frozen=True):
    """A pod condition; `status` is "True", "False" or "Unknown"."""

    type: str
    status: str = "Unknown"
    reason: str = ""
    message: str = ""


class Status(Resource, frozen=True):
    """A pod's status. Controllers also write the phase and conditions, but only the kubelet reports on containers."""

    phase: str = "Pending"
    observed_generation: int = 0
    reason: str = ""
    message: str = ""
    conditions: tuple[Condition, ...] = ()
    init_container_statuses: tuple[ContainerStatus, ...] = ()
    container_statuses: tuple[ContainerStatus, ...] = ()


class Event(Resource, frozen=True):
    """A component's report about an object. Components set one of the two times."""

    involved_object: Metadata = Metadata()
    reason: str = ""
    message: str = ""
    last_timestamp: str | None = None
    event_time: str | None = None


class Taint(Resource, frozen=True):
    """A node's taint."""

    key: str = ""


class NodeSpec(Resource, frozen=True):
    """A node's spec."""

    taints: tuple[Taint, ...] = ()


class Node(Resource, frozen=True):
    """A node."""

    spec: NodeSpec = NodeSpec()

    @property
    def is_out_of_service(self) -> bool:
        """Whether someone has declared that the node is shut down."""
        return any(each.key == OUT_OF_SERVICE for each in self.spec.taints)


class Pod(Resource, frozen=True):
    """One version of a pod. `wait_cause` and `is_node_out_of_service` are not API fields; see `waits` and `engine`."""

    metadata: Metadata
    spec: Spec = Spec()
    status: Status = Status()
    wait_cause: str = ""
    is_node_out_of_service: bool = False

    @property
    def qualified_name(self) -> str:
        """NAMESPACE/NAME."""
        return f"{self.metadata.namespace}/{self.metadata.name}"

    @property
    def execution_id(self) -> str:
        """NAMESPACE/NAME/UID, which distinguishes the pod from a later one with the same name."""
        return f"{self.qualified_name}/{self.metadata.uid}"

    @property
    def is_gated(self) -> bool:
        """Whether Fencepost's scheduling gate still keeps the pod off every node."""
        return any(gate.get("name") == GATE for gate in self.spec.scheduling_gates)

    @property
    def is_deleted(self) -> bool:
        """Whether deletion was requested, which cannot be undone. Containers may still be running."""
        return self.metadata.deletion_timestamp is not None

    @property
    def statuses(self) -> tuple[ContainerStatus, ...]:
        """The statuses of all reported containers, init containers first."""
        return self.status.init_container_statuses + self.status.container_statuses

    def status_of(self, container: Container) -> ContainerStatus:
        """Return a container's status, or an empty one if it was not reported."""
        return next((each for each in self.statuses if each.name == container.name), ContainerStatus(container.name))

    def condition(self, name: str) -> Condition:
        """Return a condition, with the status "Unknown" if it was not reported."""
        return next((each for each in self.status.conditions if each.type == name), Condition(name))

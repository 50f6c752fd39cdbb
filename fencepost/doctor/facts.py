"""The observations that `collect` gathers and `checks` evaluates."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from msgspec import Struct

from fencepost.client.results import Result
from fencepost.config.address import Address
from fencepost.config.client_file import ClientConfig
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.models.status.consoles import ConsoleForm
from fencepost.process.voter.systemd import Unit
from fencepost.provisioning.local_worker import PendingWorker
from fencepost.worker.stuck_slots import StuckSlots

Port = Literal["free", "taken", "elsewhere"]
"""`elsewhere` means that the address does not belong to this host."""


class PeerView(Struct, frozen=True):
    """One voter in a `ClusterView`."""

    name: str
    connected: bool = False
    suffrage: str = ""
    full: bool = False
    behind: bool = False
    tzdata: str = ""


class ClusterView(Struct, frozen=True):
    """The fields of `/cluster/status` that the checks use."""

    name: str = ""
    role: str = ""
    program: str = "an older version"
    trouble: str | None = None
    voters: tuple[PeerView, ...] = ()


class CredentialScope(Struct, frozen=True):
    """The response of `/v1/scope`; `pools` is None if all are allowed."""

    pools: frozenset[str] | None = None
    urls: tuple[str, ...] = ()
    defined_pools: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """The result of one request to a listener.

    Attributes:
        outcome: `refused`: connection refused; `silent`: timeout; `no_host`: DNS failure; `broken`: not valid HTTP or TLS.
        status: HTTP status; 0 without a response.
        body: empty unless it was a JSON object.
        ahead_s: lower and upper bound of the remote clock's offset; None without a Date header.
        tls_error: the TLS error, if any.
    """

    outcome: Literal["answered", "refused", "silent", "no_host", "broken"]
    status: int = 0
    body: Mapping[str, Any] = field(default_factory=dict)
    ahead_s: tuple[float, float] | None = None
    tls_error: str = ""

    def decode[T](self, model: type[T]) -> T | None:
        """Return the body as `model`; None if it is something else."""
        return Result(self.body, model).value_or_none

    @property
    def cluster(self) -> ClusterView:
        """The body as a cluster status; empty unless a voter responded."""
        return self.decode(ClusterView) or ClusterView()


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """The file system of a data directory.

    Attributes:
        free_bytes: space available to this user.
        syncs_s: latency of each 4 KiB fsync; empty if the disk is full.
        error: a write error other than a full disk.
    """

    folder: Path
    free_bytes: int = 0
    syncs_s: tuple[float, ...] = ()
    error: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeFacts:
    """Observations about a voter's configuration file.

    Attributes:
        ports: the state of each listen address.
        voters: probes of all cluster listeners, including its own.
        answers_only_locally: it responds at its listen address, but not at its advertised one.
        identity_error: why the data directory does not match the file; None if it does or the voter is running.
        layout_problem: why `restore` or `grow` would refuse the data directory's location, and the fix.
        stopped: it has run before and is not running now.
        program: the version of this command.
        sqlite_problem: why the SQLite library is unusable, if it is.
        connections: the most that one listener can have under the voter's open file limit, or this process's.
        loopback_names: the host names under `[listen]` that resolve to loopback here, with those addresses.
        needing_ipv6: the voters whose hosts have only IPv6 addresses, if this one listens only on IPv4.
        certificates: days until expiry, by holder.
        local_worker: the worker beside it that it has not registered, or why the request cannot be read.
    """

    file: Path
    config: NodeConfig
    ports: Mapping[Address, Port]
    voters: Mapping[str, Probe] = field(default_factory=dict)
    answers_only_locally: bool = False
    disk: Disk | None = None
    identity_error: str | None = None
    layout_problem: str | None = None
    stopped: bool = False
    program: str = ""
    sqlite_problem: str | None = None
    connections: int = 0
    loopback_names: Mapping[str, str] = field(default_factory=dict)
    needing_ipv6: frozenset[str] = frozenset()
    certificates: Mapping[str, int] = field(default_factory=dict)
    local_worker: PendingWorker | str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class KubernetesFacts:
    """What the Kubernetes API reports to a worker's credentials.

    Attributes:
        foreign_file: another user's file, because of which nothing was asked.
        error: why the API could not be asked.
        denied: the verbs and resources that the worker lacks, by Kubernetes namespace.
    """

    foreign_file: Path | None = None
    error: str | None = None
    version: str = ""
    denied: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerFacts:
    """Observations about a worker's configuration file.

    Attributes:
        voters: probes of the admission listeners.
        limits_error: why the host cannot support its slots, if it cannot.
        accounts_error: why it cannot run commands as its users, if it cannot.
        root_warnings: the work that would run as root although `users` omits it.
        kernel_warning: what the kernel lacks, if anything.
        output_error: why it cannot store job output, if it cannot.
        exposed_secrets: secret files that other users can access.
        stopped: see `NodeFacts`.
        certificates: see `NodeFacts`.
        is_secret: the configuration is a secret, and `file` the name of its variable.
    """

    file: Path
    config: WorkerConfig
    voters: Mapping[str, Probe]
    disk: Disk
    limits_error: str | None
    exposed_secrets: tuple[Path, ...]
    kernel_warning: str | None = None
    output_error: str | None = None
    stuck_slots: tuple[StuckSlots, ...] = ()
    accounts_error: str | None = None
    root_warnings: tuple[str, ...] = ()
    kubernetes: KubernetesFacts | None = None
    stopped: bool = False
    certificates: Mapping[str, int] = field(default_factory=dict)
    is_secret: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFacts:
    """Observations about a client's configuration file, with probes of the management listeners.

    Attributes:
        owner: the owner's view of the workers, through the first voter that responded.
        is_secret: see `WorkerFacts`.
    """

    file: Path
    config: ClientConfig
    voters: Mapping[str, Probe]
    owner: Probe | None = None
    is_secret: bool = False


@dataclass(frozen=True, slots=True)
class ServiceFacts:
    """The systemd unit that reads a configuration file.

    Attributes:
        tls_files: a console's certificate and key, as written in its file.
    """

    file: Path
    unit: Unit
    tls_files: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ConsoleFacts:
    """The probe of a console that is to serve the API."""

    file: Path
    found: ConsoleForm
    start_command: str


@dataclass(frozen=True, slots=True)
class Unreadable:
    """An invalid configuration file and its error message."""

    file: Path
    error: str


Facts = NodeFacts | WorkerFacts | ClientFacts | ConsoleFacts | ServiceFacts | Unreadable

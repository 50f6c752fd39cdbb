"""What `doctor` found out, as plain records: nothing here was judged yet."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from fencepost.config.address import Address
from fencepost.config.files import ClientConfig, NodeConfig, WorkerConfig

Port = Literal["free", "taken", "elsewhere"]
"""Nothing listens there, something does, or the address is none of this host's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """What became of one request to a listener.

    Attributes:
        how: `refused`: the host is there, and nothing listens; `silent`: no answer in time; `no_host`: the name is known to
            nobody; `broken`: it ended without an answer that HTTP knows.
        status: of HTTP; 0 without an answer.
        body: what it said, if that was a JSON object.
        ahead_s: by how much its clock is ahead of this host's, at least and at most, seconds; None if it did not say.
        why: what keeps the two from speaking TLS, in words; "" if it is not that.
    """

    how: Literal["answered", "refused", "silent", "no_host", "broken"]
    status: int = 0
    body: Mapping[str, Any] = field(default_factory=dict)
    ahead_s: tuple[float, float] | None = None
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """The file system of a data folder.

    Attributes:
        free_bytes: what this user may still write.
        syncs_s: how long it took to make 4 KiB durable, each time; empty if there was no room for them.
        fault: why nothing could be written there, whatever room there is; None if it could.
    """

    folder: Path
    free_bytes: int = 0
    syncs_s: tuple[float, ...] = ()
    fault: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeFacts:
    """A voter of this host, as its file has it.

    Attributes:
        ports: what is so of each address that it listens on.
        voters: what each voter's cluster listener answered, its own included.
        identity: why its data folder is not the one that the file means; None if it is, or its voter runs.
        stopped: it has run before, and does not now.
        program: the version of this command.
        sqlite_problem: why the SQLite library is unusable, if it is.
        connections: how many each of its listeners could take, as far as this process may open files.
        certificates: how many days those of its files last, by whom they name.
    """

    file: Path
    config: NodeConfig
    ports: Mapping[Address, Port]
    voters: Mapping[str, Probe] = field(default_factory=dict)
    disk: Disk | None = None
    identity: str | None = None
    stopped: bool = False
    program: str = ""
    sqlite_problem: str | None = None
    connections: int = 0
    certificates: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerFacts:
    """A worker of this host, as its file has it.

    Attributes:
        voters: what each admission listener answered.
        limits: why this host cannot bear its slots, or run commands as its users; None if it can.
        kernel_warning: what the kernel lacks, if anything.
        open_secrets: those of its secrets that other users of this host may read.
        stopped: as that of a voter.
        certificates: as those of a voter.
    """

    file: Path
    config: WorkerConfig
    voters: Mapping[str, Probe]
    disk: Disk
    limits: str | None
    open_secrets: tuple[Path, ...]
    kernel_warning: str | None = None
    stopped: bool = False
    certificates: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFacts:
    """What people's commands call, as its file has it; `voters` is what each management listener answered."""

    file: Path
    config: ClientConfig
    voters: Mapping[str, Probe]


@dataclass(frozen=True, slots=True)
class Unreadable:
    """A file that is not as it must be; `fault` says what would be right."""

    file: Path
    fault: str


Facts = NodeFacts | WorkerFacts | ClientFacts | Unreadable

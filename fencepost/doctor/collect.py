"""Finds this host's configuration files and secrets, and gathers facts about each."""

import asyncio
import os
import pwd
import ssl
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from importlib.metadata import entry_points, version
from pathlib import Path
from typing import Final

from fencepost.client import api
from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.disk_identity import check_identity, lock_holder, read_identity, require_disk
from fencepost.config.client_file import ClientSource, load_client
from fencepost.config.files import NodeConfig, WorkerConfig, load_node, load_worker
from fencepost.config.packaged import Process, service_of, service_user
from fencepost.config.secret import ClientSecret, WorkerSecret, refuse_secret_as
from fencepost.config.secret_source import SecretSource, find_secret
from fencepost.config.tls import read_pem
from fencepost.config.toml_file import TomlFile
from fencepost.config.voter_addresses import current_admission_urls, with_learned_addresses
from fencepost.config.worker_variables import load_secret_worker
from fencepost.doctor import host
from fencepost.doctor.console import collect_console_facts
from fencepost.doctor.facts import (
    ClientFacts,
    CredentialScope,
    Facts,
    NodeFacts,
    Probe,
    ServiceFacts,
    Unreadable,
    WorkerFacts,
)
from fencepost.doctor.kubernetes import collect_kubernetes_facts
from fencepost.doctor.listeners import address_on_other_host, names_bound_to_loopback, voters_needing_ipv6
from fencepost.doctor.local_worker import find_local_worker
from fencepost.doctor.probes import probe_all, probe_own_listener
from fencepost.errors import InputError
from fencepost.process.certificates import load_voter_tls
from fencepost.process.task_modules import GROUP
from fencepost.process.voter.systemd import read_unit
from fencepost.process.worker.accounts import check_accounts, root_warnings
from fencepost.provisioning.data_dirs import layout_problem
from fencepost.provisioning.requirements import kernel_warning, sqlite_problem
from fencepost.provisioning.voter_folders import names_after_growth
from fencepost.worker.admission.addresses import may_learn
from fencepost.worker.stuck_slots import read_stuck_slots
lazy from fencepost.tls.authority import CertificateError, parse_certificates
lazy from fencepost.tls.contexts import TlsContexts

_KINDS: Final = {"voters": "node", "admission_urls": "worker", "listen": "console", "management_urls": "client"}
"""The first of these keys that a file has determines its kind."""
_PROCESSES: Final[dict[str | None, Process]] = {"node": "runner", "worker": "worker", "console": "console"}
_KUBERNETES_URL: Final = "https://kubernetes.default.svc"
"""Stands for any API server, so that an untrusted directory's kubeconfig is never loaded: it can run a program."""
DAY_MS = 86_400_000

TlsFacts = tuple[ssl.SSLContext | None, Mapping[str, int]]
"""The client context, or None without TLS, and the days until each certificate expires, by holder."""


@dataclass(frozen=True, slots=True)
class Clocks:
    """This host's wall and monotonic clocks."""

    wall_s: Callable[[], float]
    mono_s: Callable[[], float]

    def wall_ms(self) -> int:
        """Return milliseconds since the epoch."""
        return int(self.wall_s() * 1_000)


def collect_facts(paths: Sequence[Path], clocks: Clocks) -> list[Facts]:
    """Examine the given files and the TOML files in the given directories. May block for several seconds.

    Contacts the voters and Kubernetes, times writes to a temporary file and may raise the soft open file limit.

    Raises:
        InputError: a path does not exist, or no file is a Fencepost configuration.
    """
    for path in paths:
        refuse_secret_as("the path of the configuration", str(path))
        if not path.exists():
            raise InputError(f"{path}: not found; --config takes a configuration file or its directory")
    files = [file for path in paths for file in _toml_files(path)]
    facts = [
        found
        for file in files
        for found in (_collect_file_facts(file, clocks, explicit=file in paths), _collect_service_facts(file))
        if found is not None
    ]
    if not facts:
        raise InputError(
            f"{', '.join(map(str, paths))}: no voter, worker or client configuration; specify one with --config"
        )
    return facts


def collect_secret_facts(environ: Mapping[str, str], clocks: Clocks) -> Iterator[Facts]:
    """Examine the environment's worker and client secrets, as `collect_facts` does files."""
    for kind in (WorkerSecret, ClientSecret):
        source = find_secret(kind, environ)
        if source is None or (environ.get("FENCEPOST_CONFIG") and not (source.text or source.path)):
            continue
        name = Path(source.variable)
        try:
            if kind is WorkerSecret:
                yield _collect_worker_facts(name, load_secret_worker(source, environ), clocks)
            else:
                yield _collect_client_facts(name, source, clocks)
        except (InputError, Unfit) as error:
            yield Unreadable(name, str(error))


def probed_urls(folder: Path) -> dict[Path, Sequence[str]]:
    """Return, for each TOML file in a directory, the URLs to which `collect_facts` would send its token."""
    return {file: _configured_urls(file) for file in _toml_files(folder)}


def _configured_urls(file: Path) -> Sequence[str]:
    """Return the URLs in a voter, worker or client configuration; none for an invalid file or one of another kind."""
    with suppress(InputError, Unfit):
        match _file_kind(file):
            case "node":
                return tuple(with_learned_addresses(load_node(file)).voters.values())
            case "worker":
                worker = load_worker(file)
                return (*current_admission_urls(worker), *([_KUBERNETES_URL] if worker.kubernetes else []))
            case "client":
                return load_client(file).management_urls
            case _:
                pass
    return ()


def _file_kind(file: Path) -> str | None:
    """Return a value of `_KINDS`, or None for another TOML file. Raises InputError if it cannot be parsed."""
    table = TomlFile.read(file).table
    return next((kind for key, kind in _KINDS.items() if key in table), None)


def peer_generation(config: NodeConfig, clocks: Clocks) -> int | None:
    """Return the highest generation that another voter reports; None if none responds.

    Raises:
        Unfit: this voter's TLS files are unusable.
    """
    others = {name: url for name, url in config.voters.items() if name != config.name}
    if not others:
        return None
    tls, _ = voter_tls(config, clocks.wall_ms)
    heads = probe_all(others, "/cluster/data/head", config.cluster_tokens[0], clocks.wall_s, tls).values()
    rows = [dict(zip(each.body["columns"], row, strict=True)) for each in heads for row in each.body.get("rows", ())]
    return max((head["generation"] for head in rows), default=None)


def _toml_files(path: Path) -> Iterable[Path]:
    """Return the sorted TOML files of a directory, or `[path]` if it is not a directory."""
    return sorted(path.glob("*.toml")) if path.is_dir() else [path]


def _collect_file_facts(file: Path, clocks: Clocks, *, explicit: bool) -> Facts | None:
    """Load a voter, worker or client configuration, probe its voters and, except for a client, inspect this host.

    An invalid file gives `Unreadable`. So does a file of another kind if `explicit`; otherwise that gives None.
    """
    try:
        match _file_kind(file):
            case "node":
                return _collect_voter_facts(file, clocks)
            case "worker":
                return _collect_worker_facts(file, load_worker(file), clocks)
            case "console":
                if (console := collect_console_facts(file, clocks.wall_ms())) is not None:
                    return console
            case "client":
                return _collect_client_facts(file, file, clocks)
            case _:
                pass
    except (InputError, Unfit) as error:
        return Unreadable(file, str(error))
    return Unreadable(file, f"{file}: not a voter, worker or client configuration") if explicit else None


def _collect_service_facts(file: Path) -> ServiceFacts | None:
    """Inspect the packaged unit that reads a voter's, worker's or console's file; None if there is none."""
    with suppress(InputError):  # reported as `Unreadable`
        kind = _file_kind(file)
        name = service_of(_PROCESSES[kind], file) if kind in _PROCESSES else None
        if name is not None and (unit := read_unit(name)) is not None:
            tls = TomlFile.read(file).table.get("tls") if kind == "console" else None
            return ServiceFacts(file, unit, tuple(map(str, tls.values())) if isinstance(tls, dict) else ())
    return None


def _collect_client_facts(file: Path, source: ClientSource, clocks: Clocks) -> ClientFacts:
    config = load_client(source)
    probe = partial(probe_all, token=config.token, wall_s=clocks.wall_s, tls=config.tls, cluster_ca=False)
    voters = probe({url: url for url in config.management_urls}, api.status().target)
    url = next((url for url, each in voters.items() if each.status == HTTPStatus.OK), None)
    owner = None if url is None else probe({url: url}, api.workers().target)[url]
    return ClientFacts(file=file, config=config, voters=voters, owner=owner, is_secret=isinstance(source, SecretSource))


def _collect_voter_facts(file: Path, clocks: Clocks) -> NodeFacts:
    """Load a voter's config and check its ports.

    If it belongs to this host, also probe all voters, time writes to its disk, and collect its certificates, connection
    limit, program version and SQLite problems. If it is not running, check its data folder too.
    """
    config = with_learned_addresses(load_node(file))
    ports = {address: host.port_state(address) for address in config.listen.addresses.values()}
    if (advertised := address_on_other_host(file, config)) is not None:
        ports[advertised] = "elsewhere"
    if "elsewhere" in ports.values():
        return NodeFacts(file=file, config=config, ports=ports)
    tls, certificates = voter_tls(config, clocks.wall_ms)
    voters = probe_all(config.voters, "/cluster/status", config.cluster_tokens[0], clocks.wall_s, tls)
    is_running = is_advertised = voters[config.name].cluster.name == config.name
    if not is_running and tls is not None and ports[config.listen.cluster] == "taken":
        own = probe_own_listener(config.listen.cluster, config.name, config.cluster_tokens[0], tls)
        if is_running := own.cluster.name == config.name:
            voters[config.name] = own
    return NodeFacts(
        file=file,
        config=config,
        ports=ports,
        voters=voters,
        answers_only_locally=is_running and not is_advertised,
        disk=host.measure_disk(config.data_dir, clocks.mono_s),
        identity_error=None if is_running or sqlite_problem() else _identity_error(config),
        layout_problem=_layout_problem(config),
        stopped=not is_running and host.has_stopped(config.data_dir, checkpoint_db_schema.FILE_NAME),
        program=version("fencepost"),
        sqlite_problem=sqlite_problem(),
        connections=host.connections_per_listener(config.data_dir),
        loopback_names=names_bound_to_loopback(config),
        needing_ipv6=voters_needing_ipv6(config),
        local_worker=find_local_worker(file, config),
        certificates=certificates,
    )


def _layout_problem(config: NodeConfig) -> str | None:
    """Run the check of `restore`, or for a single voter that of `grow`, which includes it."""
    names = config.voters if len(config.voters) > 1 else names_after_growth(config.name)
    others = [config.data_dir.parent / name for name in names if name != config.name]
    return layout_problem(config.data_dir, others)


def _identity_error(config: NodeConfig) -> str | None:
    """Return why the data directory is unusable or belongs to another voter, cluster or membership; else None.

    Its identity is not read if a crash left a write-ahead log, because then only the voter may open it.
    """
    try:
        require_disk(config.data_dir)
        if any(wal.stat().st_size for wal in config.data_dir.glob("*-wal")):
            return None
        identity = read_identity(config.data_dir)
        members = config.voters.keys()
        check_identity(identity, config.data_dir, name=config.name, cluster_id=config.cluster_id, members=members)
    except Unfit as error:
        return str(error)
    return None


def _probe_admission(config: WorkerConfig, clocks: Clocks, tls: ssl.SSLContext | None) -> dict[str, Probe]:
    """Probe the admission URLs that the worker knows, and then those that it would learn from their responses."""

    def probe(urls: Iterable[str]) -> dict[str, Probe]:
        return probe_all({url: url for url in urls}, "/v1/scope", config.token, clocks.wall_s, tls)

    probes = probe(current_admission_urls(config))
    lists = {url: scope.urls for url, each in probes.items() if (scope := each.decode(CredentialScope))}
    new = [url for source, urls in lists.items() if may_learn(source, urls) for url in urls if url not in probes]
    return probes | probe(new) if new else probes


def _collect_worker_facts(file: Path, config: WorkerConfig, clocks: Clocks) -> WorkerFacts:
    """Probe a worker's admission URLs, time writes to its disk and inspect the host.

    May raise this process's soft open file limit.
    """
    is_secret, folder = isinstance(config.credential, SecretSource), config.data_dir
    if is_secret:  # the worker creates the rest
        folder = next(each for each in (folder, *folder.parents) if os.access(each, os.F_OK))
    tls, certificates = worker_tls(config, clocks.wall_ms)
    accounts_error, root_warnings = account_problems(file, config)
    return WorkerFacts(
        file=file,
        config=config,
        voters=_probe_admission(config, clocks, tls),
        disk=host.measure_disk(folder, clocks.mono_s),
        is_secret=is_secret,
        limits_error=host.check_limits(config),
        accounts_error=accounts_error,
        root_warnings=root_warnings,
        kubernetes=None if config.kubernetes is None else collect_kubernetes_facts(file, config.kubernetes, clocks),
        kernel_warning=kernel_warning(),
        output_error=host.find_unwritable_output(config.data_dir),
        stuck_slots=tuple(read_stuck_slots(config.data_dir, clocks.wall_s())),
        exposed_secrets=host.exposed_secrets(config.secrets),
        stopped=host.has_worker_stopped(config.data_dir),
        certificates=certificates,
    )


def account_problems(file: Path, config: WorkerConfig) -> tuple[str | None, tuple[str, ...]]:
    """Return the error and the warnings that the worker would report about its accounts at startup.

    They depend on the worker's account, and `doctor` itself often runs as root.
    """
    uid, arguments = _running_worker(config) or (_expected_uid(file, config), [])
    try:
        check_accounts(config, uid)
    except Unfit as error:
        return str(error), ()
    has_modules = any(each.startswith(b"--tasks") for each in arguments) or bool(entry_points(group=GROUP))
    has_tasks = config.copies or has_modules if config.serves is None else "task" in config.serves
    return None, tuple(root_warnings(config, uid, has_tasks=has_tasks))


def _running_worker(config: WorkerConfig) -> tuple[int, list[bytes]] | None:
    """Return the user ID and command line of the process that holds the data directory, if it is visible."""
    with suppress(OSError):
        if pid := lock_holder(config.data_dir):
            process = Path("/proc", str(pid))
            return process.stat().st_uid, (process / "cmdline").read_bytes().split(b"\0")
    return None


def _expected_uid(file: Path, config: WorkerConfig) -> int:
    """Return the user ID of the worker's packaged service, else of its data directory's owner, else of this process."""
    if (unit := service_of("worker", file)) is not None and (user := service_user(unit)) is not None:
        with suppress(KeyError):
            return int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
    with suppress(OSError):
        return config.data_dir.stat().st_uid
    return os.geteuid()


def voter_tls(config: NodeConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return a voter's client TLS context and the days until its CA expires; raises Unfit for unusable files.

    Issues a certificate in memory, on its own event loop. Returns (None, {}) without TLS.
    """
    tls = asyncio.run(load_voter_tls(config, now_ms))
    if tls is None:
        return None, {}
    return tls.contexts.client, {"the CA": (tls.expiry_times_ms()["authority"] - now_ms()) // DAY_MS}


def worker_tls(config: WorkerConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return a worker's client TLS context and its certificate's days left; raises Unfit for unusable files.

    A secret's certificate may expire, because each start renews it in memory. The context then presents none.
    """
    if config.tls is None:
        return None, {}
    try:
        contexts = TlsContexts(config.tls.ca)
        if config.tls.pem is not None and parse_certificates(config.tls.pem)[0].ends_ms > now_ms():
            contexts.load_certificate(config.tls.pem, b"")
        if config.tls.certificate is None:
            return contexts.client, {}
        own = read_pem(config.tls.certificate, secret=True)
        contexts.load_certificate(own, b"")
        certificate = parse_certificates(own)[0]
    except CertificateError as error:
        raise Unfit(f"[tls] of {config.name}: {error}; copy its files from where `fencepost init` ran") from None
    return contexts.client, {certificate.name: (certificate.ends_ms - now_ms()) // DAY_MS}

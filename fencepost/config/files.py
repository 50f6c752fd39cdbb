"""Loads and validates node.toml and worker.toml.

Paths are relative to the file that contains them. Credentials are read here, and never appear in messages or reprs.
The comment beside each key of a form, here and in the other modules, is its row in docs/reference/configuration.md.
"""

import hashlib
import os
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network, IPv6Network, ip_network
from pathlib import Path
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.ports import Timing as RaftTiming
from fencepost.cluster.token_file import load_token, load_tokens
from fencepost.config.address import Address, BadAddress, is_host, is_loopback, parse_listen_address
from fencepost.config.host_id import resolve_host_id
from fencepost.config.kubernetes import KubernetesForm, load_kubernetes, served_kinds
from fencepost.config.nearest import quoted
from fencepost.config.proxy import ProxyForm, load_proxy
from fencepost.config.remote_access import RemoteAccess, RemoteAccessForm, load_remote_access
from fencepost.config.secret import WorkerSecret
from fencepost.config.secret_source import SecretSource
from fencepost.config.timing import parse_timing
from fencepost.config.tls import (
    InsecureNetwork,
    NodeTls,
    NodeTlsForm,
    WorkerTls,
    WorkerTlsForm,
    read_pem,
    require_dns_names,
    require_encryption,
    require_https,
)
from fencepost.config.toml_file import NAME_FORM, TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.config.values import check_cluster_id, parse_balancer, parse_url, parse_urls, resolve_path
from fencepost.config.worker_slots import SlotsForm, parse_slots
from fencepost.errors import InputError
from fencepost.models.access.scope import RateLimit
from fencepost.runner.ids import NAME
from fencepost.runner.management.forms.log_url import check_console_url, check_log_url
from fencepost.runner.settings import ANY_NAMESPACE, JobQuotaForm
from fencepost.runner.settings import Timing as RunnerTiming
from fencepost.worker.engine.http.proxy import Proxy
from fencepost.worker.engine.output_folder import OutputLimits
from fencepost.worker.engine.pods.settings import KubernetesSettings
from fencepost.worker.protocol import GRANT_EXPIRY_S, MAX_POLL_S
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.protocol.slots import MAX_POOLS, Places
from fencepost.worker.restart_limits import RestartLimits
from fencepost.worker.timing import Timing as WorkerTiming

Network = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class Listen:
    """The addresses that a runner binds.

    Attributes:
        probes: the listener for health checks and metrics; None if disabled.
        hosts: host names that the management listener accepts besides `localhost`, in lower case.
    """

    cluster: Address
    admission: Address
    management: Address
    probes: Address | None = None
    hosts: frozenset[str] = frozenset()

    @property
    def addresses(self) -> dict[str, Address]:
        """Return the address of each enabled listener, by name."""
        found = {"cluster": self.cluster, "admission": self.admission, "management": self.management}
        return found if self.probes is None else {**found, "probes": self.probes}


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """One voter with its runner.

    Attributes:
        voters: name of each voter, this one's included → base URL of its cluster listener.
        admission_urls: base URLs of all admission listeners, as advertised to workers.
        announce: the other voters are to use this voter's own entries in `voters` and `admission_urls`.
        cluster_tokens: tokens between voters; the first is sent, and all are accepted.
        principals: callers of the admission and management listeners, with one entry per token.
        tls: None if nothing leaves this machine, or the network encrypts.
    """

    name: str
    cluster_id: str
    data_dir: Path
    listen: Listen
    voters: Mapping[str, str]
    admission_urls: tuple[str, ...]
    cluster_tokens: tuple[bytes, ...] = field(repr=False)
    principals: tuple[tuple[Principal, bytes], ...] = field(repr=False)
    raft: RaftTiming
    timing: RunnerTiming
    tls: NodeTls | None = None
    announce: bool = False
    log_url: str | None = None
    console_url: str | None = None
    job_quotas: Mapping[str, JobQuotaForm] = field(default_factory=dict)
    remote_access: RemoteAccess | None = None
    balancer_url: str | None = None

    @property
    def link_url(self) -> str | None:
        """The console to which notifications link. This voter's own is the default: it sends them, so its host is up."""
        access = self.remote_access
        if self.console_url is None and access is not None and access.certificate is not None:
            return access.url_beside(self.voters[self.name])
        return self.console_url


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerConfig:
    """A worker's configuration.

    Attributes:
        pools: the subset of its credential's pools that it serves; None for all of them.
        users: other OS users that commands may run as.
        default_user: the OS user of commands that name none; None for the worker's own.
        serves: the kinds of work that it takes; None for all.
        copies: several processes use this file, each as a separate worker instance.
        host_id: the host that is recorded with its attempts; None if the machine has no usable name.
        secrets: the folder of secret files, as NAMESPACE/NAME.
        networks: private networks that webhooks and remote jobs may connect to.
        probes: the listener for health checks; None if disabled.
        credential: the file or secret that `token` was read from.
        tls: None for plain HTTP, or HTTPS with the system's CAs.
    """

    name: str
    pools: frozenset[str] | None
    slots: Places
    data_dir: Path
    admission_urls: tuple[str, ...]
    token: bytes = field(repr=False)
    timing: WorkerTiming
    secrets: Path
    users: frozenset[str] = frozenset()
    default_user: str | None = None
    serves: tuple[Kind, ...] | None = None
    copies: bool = False
    host_id: str | None = None
    log_output: bool = False
    output_limits: OutputLimits = field(default_factory=OutputLimits)
    restart_limits: RestartLimits = field(default_factory=RestartLimits)
    networks: tuple[Network, ...] = ()
    proxy: Proxy | None = None
    kubernetes: KubernetesSettings | None = None
    tls: WorkerTls | None = None
    probes: Address | None = None
    credential: Path | SecretSource

    def current_token(self) -> bytes:
        """Reread the token's or the secret's file; return the token loaded at startup if the file is unusable."""
        try:
            if isinstance(self.credential, Path):
                return load_token(self.credential)
            secret = self.credential.read(WorkerSecret)
        except InputError, Unfit:
            return self.token
        return secret.token.encode() if secret.name == self.name else self.token


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerOverrides:
    """Valid settings that replace those of a worker's file; None keeps the file's."""

    slots: int | None = None
    pools: list[str] | None = None
    data_dir: Path | None = None
    termination_grace_s: float | None = None
    probes: Address | None = None


class _ListenForm(Struct, forbid_unknown_fields=True):
    cluster: str  # address: For other voters. Keep it private.
    admission: str  # address: For workers. Keep it private.
    management: str  # address: For the CLI and HTTP API; loopback only. Must match clients' `management_urls`.
    probes: str | None = None  # address: For remote health checks and metrics.
    hosts: list[str] = []  # Host names that management accepts besides `localhost`, for proxies.


class _AdmissionForm(Struct, forbid_unknown_fields=True):
    urls: list[str]  # URLs: Every voter's `listen.admission` as workers reach it, to redirect them to the owner.
    balancer: str | None = None  # URL of a TCP load balancer before those listeners.


class _CredentialsForm(Struct, forbid_unknown_fields=True):
    cluster: str  # path: Token shared by the voters; mode 0600.


class _PrincipalForm(Struct, forbid_unknown_fields=True):
    name: str  # name: Unique name, used in the audit log. For a worker, its `name`.
    role: Literal["operator", "recovery", "inspector", "viewer", "worker"]  # See roles.
    file: str  # path: File with a unique token of at least 16 random characters; mode 0600.
    namespaces: list[str] | None = None  # names: Namespaces it may access.
    pools: list[str] | None = None  # names: The pools whose jobs a worker may run.
    rate_limit: RateLimit | None = None  # Changes per second, 1 to 100,000, including jobs.


class _NodeForm(Struct, forbid_unknown_fields=True):
    name: str  # name: This voter's entry in `[voters]`. Never change it.
    cluster_id: str  # Cluster UUID. Never change it.
    data_dir: str  # path: Raft log and checkpoint.
    listen: _ListenForm
    voters: dict[str, str]  # Name and URL of every voter. URLs may change; names may not.
    admission: _AdmissionForm
    credentials: _CredentialsForm
    principal: list[_PrincipalForm]  # File-based credentials.
    timing: dict[str, float | str] = {}  # Timeouts, in seconds or as durations such as `"150ms"`.
    tls: NodeTlsForm | None = None  # Required to listen beyond loopback.
    insecure_network: InsecureNetwork | None = None  # Waives TLS on an encrypted network such as WireGuard.
    announce: bool = False  # Send this voter's own URLs to the other voters.
    log_url: str | None = None  # URL template that links runs to a log system.
    console_url: str | None = None  # The console's address, to which notifications link.
    job_quota: dict[str, JobQuotaForm] = {}
    remote_access: RemoteAccessForm | None = None


class _WorkerListenForm(Struct, forbid_unknown_fields=True):
    probes: str  # address: For health checks, over plain HTTP.


class _WorkerForm(Struct, forbid_unknown_fields=True):
    name: str  # name: Name of its credential. Do not change it while it has jobs.
    slots: int | SlotsForm  # Concurrent attempts, 1 to 10,000, plus up to four notifications.
    data_dir: str  # path: Job output, and the worker's ledger.
    admission_urls: list[str]  # URLs: The `listen.admission` addresses of all voters, or a load balancer.
    credential: str  # path: Token file; mode 0600.
    pools: list[str] | None = None  # names: Serve only these of the credential's pools.
    users: list[str] = []  # Other users that commands may run as. Requires root.
    default_user: str | None = None  # User of commands that name none; without it, the worker's.
    serves: list[Kind] | None = None  # Job types to accept. Pods need `[kubernetes]`.
    copies: bool = False  # Lets several instances share this file.
    host_id: str | None = None  # Recorded with each attempt instead of the host name.
    log_output: bool = False  # Also write job output to the worker's log.
    max_output_mib: int = OutputLimits().max_bytes >> 20  # Space for the output of finished jobs, per instance.
    max_output_files: int = OutputLimits().max_files  # Files and directories for that output, per instance.
    exit_when_stuck: bool = False  # Exit for a restart when stuck tasks occupy every slot.
    max_memory_mib: Annotated[int, Meta(ge=1)] | None = None  # Exit for a restart above this resident memory.
    secrets: str = "secrets"  # path: Secrets directory.
    networks: list[str] = []  # networks: Private networks allowed for webhooks and remote jobs.
    proxy: ProxyForm | None = None  # Outbound HTTP proxy.
    kubernetes: KubernetesForm | None = None  # Enables the pod engine.
    timing: dict[str, float | str] = {}  # Timeouts.
    tls: WorkerTlsForm | None = None  # Required if voters have `[tls]`. Otherwise HTTPS uses the system's CAs.
    listen: _WorkerListenForm | None = None  # Without it, the worker opens no port.


def load_node(path: Path) -> NodeConfig:
    """Read a node's configuration and its credentials.

    Raises:
        InputError: the file is invalid.
        Unfit: a credential file is missing, empty or open to others.
    """
    return parse_node(TomlFile.read(path))


def parse_node(file: TomlFile) -> NodeConfig:
    """Validate a node's configuration and read its credentials; raises as `load_node`."""
    form = file.convert(_NodeForm)
    _check_name(file, ("name",), form.name)
    check_cluster_id(file, form.cluster_id)
    if form.name not in form.voters:
        raise file.error_at(
            ("name",), f"name = {quoted(form.name)} is not listed in [voters]: {', '.join(sorted(form.voters))}"
        )
    for name in form.voters:
        _check_name(file, ("voters", name), name)
    for name in sorted(form.job_quota.keys() - {ANY_NAMESPACE}):
        _check_name(file, ("job_quota", name), name)
    cluster_tokens = load_tokens(resolve_path(file, ("credentials", "cluster"), form.credentials.cluster))
    principals = tuple(_load_principal(file, i, each) for i, each in enumerate(form.principal))
    _check_unique_principals(file, form, cluster_tokens, principals)
    raft = parse_timing(file, form.timing, RaftTiming, RunnerTiming)
    if not raft.heartbeat_s < raft.raft_min_s < raft.raft_max_s:
        raise file.error_at(("timing",), "[timing] must satisfy heartbeat_s < raft_min_s < raft_max_s")
    listen = _parse_listen(file, form.listen)
    voters = {name: parse_url(file, ("voters", name), url) for name, url in form.voters.items()}
    admission_urls = parse_urls(file, ("admission", "urls"), form.admission.urls)
    for key, check in (("log_url", check_log_url), ("console_url", check_console_url)):
        try:
            if (url := getattr(form, key)) is not None:
                check(url)
        except ValueError as error:
            raise file.error_at((key,), f"invalid {key}: {error}") from None
    return NodeConfig(
        name=form.name,
        cluster_id=form.cluster_id,
        data_dir=resolve_path(file, ("data_dir",), form.data_dir),
        listen=listen,
        voters=voters,
        admission_urls=admission_urls,
        cluster_tokens=cluster_tokens,
        principals=tuple((principal, token) for principal, tokens in principals for token in tokens),
        raft=raft,
        timing=parse_timing(file, form.timing, RunnerTiming, RaftTiming),
        tls=_load_node_tls(file, form, listen, voters, admission_urls),
        announce=form.announce,
        log_url=form.log_url,
        console_url=form.console_url,
        job_quotas=form.job_quota,
        remote_access=load_remote_access(file, form.remote_access),
        balancer_url=parse_balancer(file, form.admission.balancer, admission_urls),
    )


def load_worker(path: Path, overrides: WorkerOverrides | None = None) -> WorkerConfig:
    """Read a worker's configuration and its credential; raises as `load_node`."""
    file = TomlFile.read(path)
    form, overrides = file.convert(_WorkerForm), overrides or WorkerOverrides()
    form = structs.replace(form, slots=overrides.slots or form.slots, pools=overrides.pools or form.pools)
    _check_name(file, ("name",), form.name)
    if form.pools == []:
        raise file.error_at(("pools",), 'pools is empty; name at least one, such as ["default"], or remove the key')
    if form.pools is not None and len(form.pools) > MAX_POOLS:
        raise file.error_at(("pools",), f"pools has {len(form.pools)} entries; a worker serves at most {MAX_POOLS}")
    for i, pool in enumerate(form.pools or ()):
        _check_name(file, ("pools", i), pool)
    serves = served_kinds(file, form.serves, form.kubernetes)
    slots = parse_slots(file, form.slots, form.pools, serves)
    timing = parse_timing(file, form.timing, WorkerTiming)
    if timing.poll_wait_s > MAX_POLL_S:
        raise file.error_at(("timing", "poll_wait_s"), f"timing.poll_wait_s must be at most {MAX_POLL_S:g}")
    if timing.grant_expiry_s > GRANT_EXPIRY_S:
        message = (
            f"timing.grant_expiry_s must be at most {GRANT_EXPIRY_S:g}: voters then treat an unused permit as expired"
        )
        raise file.error_at(("timing", "grant_expiry_s"), message)
    credential = resolve_path(file, ("credential",), form.credential)
    urls = parse_urls(file, ("admission_urls",), form.admission_urls)
    probes = None if form.listen is None else _parse_address(file, "probes", form.listen.probes)
    return WorkerConfig(
        name=form.name,
        pools=None if form.pools is None else frozenset(form.pools),
        slots=slots,
        data_dir=overrides.data_dir or resolve_path(file, ("data_dir",), form.data_dir),
        admission_urls=urls,
        token=load_token(credential),
        credential=credential,
        timing=replace(timing, termination_grace_s=overrides.termination_grace_s or timing.termination_grace_s),
        users=frozenset(form.users),
        default_user=form.default_user,
        serves=serves,
        copies=form.copies,
        host_id=resolve_host_id(file, form.host_id, os.environ, socket.gethostname()),
        log_output=form.log_output,
        output_limits=_parse_output_limits(file, form),
        restart_limits=RestartLimits(form.exit_when_stuck, form.max_memory_mib),
        secrets=resolve_path(file, ("secrets",), form.secrets),
        networks=tuple(_parse_network(file, ("networks", i), text) for i, text in enumerate(form.networks)),
        proxy=None if form.proxy is None else load_proxy(file, form.proxy),
        kubernetes=None if form.kubernetes is None else load_kubernetes(file, form.kubernetes),
        tls=_load_worker_tls(file, form, urls),
        probes=overrides.probes or probes,
    )


def _parse_output_limits(file: TomlFile, form: _WorkerForm) -> OutputLimits:
    for key, value in (("max_output_mib", form.max_output_mib), ("max_output_files", form.max_output_files)):
        if value < 1:
            raise file.error_at((key,), f"{key} = {value} would keep no output; use 1 or more, or remove the key")
    return OutputLimits(form.max_output_mib << 20, form.max_output_files)


def _load_node_tls(
    file: TomlFile, form: _NodeForm, listen: Listen, voters: Mapping[str, str], admission_urls: tuple[str, ...]
) -> NodeTls | None:
    """Load a voter's TLS files, if any.

    Raises InputError for an exposed listener without encryption or, with TLS, an HTTP URL or a non-DNS voter name.
    """
    if form.tls is None:
        require_encryption(file, "cluster", listen.cluster.host, form.insecure_network)
        if listen.probes is not None:
            require_encryption(file, "probes", listen.probes.host, form.insecure_network)
    else:
        require_dns_names(file, voters)
        require_https(file, {("voters", name): url for name, url in voters.items()})
    if form.tls is None or not form.tls.admission:
        require_encryption(file, "admission", listen.admission.host, form.insecure_network)
    else:
        require_https(file, {("admission", "urls", i): url for i, url in enumerate(admission_urls)})
    if form.tls is None:
        return None
    return NodeTls(
        ca=read_pem(resolve_path(file, ("tls", "ca"), form.tls.ca)),
        key=read_pem(resolve_path(file, ("tls", "key"), form.tls.key), secret=True),
        admission=form.tls.admission,
    )


def _load_worker_tls(file: TomlFile, form: _WorkerForm, urls: tuple[str, ...]) -> WorkerTls | None:
    """Read the CA file and return the worker's TLS settings, if any. With TLS, all URLs must be HTTPS."""
    if form.tls is None:
        return None
    require_https(file, {("admission_urls", i): url for i, url in enumerate(urls)})
    certificate = form.tls.certificate
    return WorkerTls(
        ca=read_pem(resolve_path(file, ("tls", "ca"), form.tls.ca)),
        certificate=None if certificate is None else resolve_path(file, ("tls", "certificate"), certificate),
    )


def _check_name(file: TomlFile, keys: Keys, name: str) -> None:
    """Raise InputError, pointing at the line of `keys`, unless `name` matches `NAME`."""
    if NAME.fullmatch(name) is None:
        raise file.error_at(keys, f"{quoted(name)} is not a valid name: {NAME_FORM}")


def _parse_network(file: TomlFile, keys: Keys, text: str) -> Network:
    """Parse a CIDR network or a single IP address; raise InputError if it is invalid or has host bits set."""
    try:
        return ip_network(text)
    except ValueError:
        message = f"{quoted(text)} is not a valid network; examples: 10.0.0.0/8, 192.0.2.7 or fd00::/8"
        raise file.error_at(keys, message) from None


def _parse_address(file: TomlFile, name: str, text: str) -> Address:
    try:
        return parse_listen_address(text)
    except BadAddress as error:
        raise file.error_at(("listen", name), f"listen.{name}: {error}") from None


def _parse_listen(file: TomlFile, form: _ListenForm) -> Listen:
    """Parse the [listen] table; raise InputError for an invalid entry or a management address off loopback."""
    texts = {
        "cluster": form.cluster,
        "admission": form.admission,
        "management": form.management,
        "probes": form.probes,
    }
    addresses = {name: _parse_address(file, name, text) for name, text in texts.items() if text is not None}
    if not is_loopback(addresses["management"].host):
        raise file.error_at(
            ("listen", "management"),
            "listen.management must be a loopback address; use a reverse proxy for remote access",
        )
    for i, host in enumerate(form.hosts):
        if not is_host(host):
            raise file.error_at(
                ("listen", "hosts", i), f'{quoted(host)} is not a valid host name; example: "jobs.example.org"'
            )
    return Listen(**addresses, hosts=frozenset(each.lower() for each in form.hosts))


def _load_principal(file: TomlFile, index: int, form: _PrincipalForm) -> tuple[Principal, tuple[bytes, ...]]:
    """Validate a [[principal]] entry and return it with the tokens read from its file."""
    at: Keys = ("principal", index)
    _check_name(file, (*at, "name"), form.name)
    if form.pools is not None and form.role != "worker":
        raise file.error_at((*at, "pools"), f"principal {form.name}: only a worker has pools")
    for key, names in (("namespaces", form.namespaces), ("pools", form.pools)):
        for i, name in enumerate(names or ()):
            _check_name(file, (*at, key, i), name)
    principal = Principal(
        name=form.name,
        role=form.role,
        namespaces=None if form.namespaces is None else frozenset(form.namespaces),
        pools=None if form.pools is None else frozenset(form.pools),
        rate_limit=form.rate_limit,
    )
    return principal, load_tokens(resolve_path(file, (*at, "file"), form.file))


def _check_unique_principals(
    file: TomlFile,
    form: _NodeForm,
    cluster_tokens: Iterable[bytes],
    principals: Iterable[tuple[Principal, Iterable[bytes]]],
) -> None:
    """Raise InputError if two principals share a name, or one shares a token with another or with the cluster.

    Either would make a request's sender ambiguous.
    """
    names: set[str] = set()
    holders = {hashlib.sha256(token).digest(): "the cluster" for token in cluster_tokens}
    for i, (principal, tokens) in enumerate(principals):
        if principal.name in names:
            raise file.error_at(("principal", i, "name"), f"two principals are named {principal.name}; rename one")
        names.add(principal.name)
        for token in tokens:
            holder = holders.setdefault(hashlib.sha256(token).digest(), principal.name)
            if holder != principal.name:
                message = (
                    f"the credential of {principal.name} ({quoted(form.principal[i].file)}) equals that of {holder}"
                )
                raise file.error_at(("principal", i, "file"), f"{message}; generate a new one")

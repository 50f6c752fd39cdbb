"""`fencepost runner`: assembles and runs a voter, its runner and its listeners."""

import asyncio
import dataclasses
import os
import secrets
import shutil
import socket
import ssl
import sys
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

import structlog

from fencepost.client.messages import Response
from fencepost.cluster.api.leader_relay import LeaderRelay
from fencepost.cluster.api.relay import RelayClient
from fencepost.cluster.api.routes import cluster_routes
from fencepost.cluster.errors import FailStop
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Listener, Route, SocketRoute, bind_socket
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS, Limits
from fencepost.cluster.membership.addresses import AddressBook
from fencepost.cluster.node import Node
from fencepost.cluster.ports import Clock, Randomness, Status
from fencepost.cluster.transport.websocket import PeerLinks
from fencepost.config.files import NodeConfig, load_node
from fencepost.config.secret import only_certificates
from fencepost.config.version_hold import read_held_version
from fencepost.config.voter_addresses import open_address_book
from fencepost.manual.kubernetes import is_in_pod
from fencepost.models.calls import Change
from fencepost.process.certificates import load_voter_tls
from fencepost.process.host_limits import reserve_connection_pool
from fencepost.process.shutdown import exit_on, log_failures, on_signal, run_forever
from fencepost.process.standard_streams import Streams, open_standard_streams
from fencepost.process.system import SystemClock, dropped_log_lines, log_to_stderr
from fencepost.process.voter.console_watch import ConsoleWatch
from fencepost.process.voter.file_credentials import FileCredentials
from fencepost.process.voter.garbage_collection import announce_full_collections, limit_collection_pauses
from fencepost.process.voter.voter_invitations import VoterInvitations
from fencepost.process.voter.worker_api import WorkerApi, build_worker_api
from fencepost.provisioning.requirements import require_sqlite
from fencepost.runner.admission.certificates import certificate_route
from fencepost.runner.admission.owner_watch import OwnerWatch
from fencepost.runner.admission.routes import MAX_ADMISSION_BODY_BYTES
from fencepost.runner.admission.service import Admission
from fencepost.runner.authorization import LISTENERS
from fencepost.runner.calendar import zones
from fencepost.runner.checkpoint.apply.machine import TABLES, Checkpoint
from fencepost.runner.credentials import CredentialSync
from fencepost.runner.ids import uuid7
from fencepost.runner.job_quotas import JobQuotas
from fencepost.runner.management.api.alerts.condition_monitor import monitor_conditions
from fencepost.runner.management.api.leader_check import leader_check_route
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.retired import unless_retired
from fencepost.runner.management.api.routes import (
    StdinHandler,
    join_route,
    management_routes,
    probe_routes,
    relay_handler,
)
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.forms.explain import FIRST_ELECTION
from fencepost.runner.refusals import RefusalAuditor
from fencepost.runner.runner import Runner
from fencepost.runner.workers.registry import MAX_INSTANCES

if TYPE_CHECKING:
    from fencepost.tls.voter import VoterTls

MAX_MANAGEMENT_BODY_BYTES: Final = 1 << 20
PROBE_CONNECTIONS: Final = 64  # taken from the reserve of descriptors
REQUESTS_PER_WORKER: Final = 4  # a held poll, and permits, reports and output in flight
READY_POLL_S: Final = 0.02
LEADERLESS_S: Final = 5.0
GIL_SWITCH_INTERVAL_S: Final = 0.0005
"""The GIL switch interval. At Python's default of 5 ms, the flush thread often waits longer for the GIL than the disk."""

_log = structlog.get_logger("fencepost.runner")


class CommandInput(Protocol):
    """Executes the commands on standard input."""

    async def run(self) -> None: ...

    def stop_accepting(self) -> None: ...


OpenInput: TypeAlias = Callable[[Streams, str, StdinHandler, Callable[[], int]], CommandInput]
"""Takes the streams, the voter's name and request handler, and a wall clock in milliseconds."""
_BoundInput: TypeAlias = Callable[[str, StdinHandler, Callable[[], int]], CommandInput]
_Services: TypeAlias = Mapping[str, Callable[[], Coroutine[None, None, None]]]
"""Tasks that run as long as the voter, by their names in the log."""
_Served: TypeAlias = dict[str, tuple[Authenticator, list[Route | SocketRoute], int]]
"""Each listener's credentials, routes and body size limit."""


def run(
    config: NodeConfig, config_file: Path, load_input: Callable[[], OpenInput], *, trust_clock: bool = False
) -> int:
    """Serve until SIGTERM or SIGINT; returns the exit code. SIGHUP reloads credentials from `config_file`.

    Also configures the process's logging, thread switch interval and garbage collector.

    Args:
        load_input: imports the commands. It is called at startup, and only if the process has a standard input.
        trust_clock: take any clock at startup for the right one.

    Raises:
        Unfit: a data folder or an address cannot be used; nothing on disk was changed.
        InputError: the hold on the cluster version is invalid.
    """
    require_sqlite()
    log_to_stderr(node=config.name)
    sys.setswitchinterval(GIL_SWITCH_INTERVAL_S)
    streams = open_standard_streams()
    open_input = None if streams is None else partial(load_input(), streams)
    limit_collection_pauses()
    try:
        asyncio.run(_serve(config, config_file, open_input, trust_clock=trust_clock))
    except BaseExceptionGroup as errors:
        log_failures(errors)
        return 1
    return 0


async def _serve(
    config: NodeConfig, config_file: Path, open_input: _BoundInput | None, *, trust_clock: bool = False
) -> None:
    """Run the voter until a stop signal. Ports are bound first, so an address in use leaves its data untouched."""
    async with AsyncExitStack() as stack:
        sockets = {
            name: stack.enter_context(bind_socket(name, address.host, address.port))
            for name, address in config.listen.addresses.items()
        }
        clock, randomness, pool = SystemClock(), secrets.SystemRandom(), reserve_connection_pool()
        tls = await load_voter_tls(config, clock.wall_ms)
        client_tls = None if tls is None else tls.contexts.client
        node = _open_node(config, machine := Checkpoint(config.cluster_id), clock, randomness)
        stack.push_async_callback(node.close)
        addresses = open_address_book(config)
        runner = _build_runner(config, node, machine, clock, trust_clock=trust_clock)
        peers = PeerLinks(
            node=node, addresses=addresses, token=config.cluster_tokens[0], randomness=randomness, tls=client_tls
        )
        relay = RelayClient(
            urls=addresses.cluster_urls, token=peers.token, tls=client_tls, linked_host=peers.linked_host
        )
        stack.push_async_callback(relay.close)
        to_leader = LeaderRelay(relay, node)
        credentials = FileCredentials(config, partial(load_node, config_file), relay, peers)
        credentials.reload_on_sighup()
        shared = CredentialSync(
            node=node,
            memory=machine,
            clock=clock,
            bearers=credentials.callers,
            leader_last_index=to_leader.leader_last_index,
        )
        consoles = ConsoleWatch(config, addresses.cluster_urls, clock.wall_ms)
        management = _build_management(
            config, node, machine, runner, to_leader, credentials, addresses, tls, consoles, clock
        )
        workers = build_worker_api(config, node, runner, management, credentials, pool, addresses.admission_urls)
        refusals = RefusalAuditor(name=config.name, owner=runner, send_summary=relay.send_refusals)
        invitations = _open_invitations(config, config_file, node, addresses, credentials, management, refusals)
        served = _served_routes(node, peers, management, workers, invitations, credentials, refusals, tls)
        listeners = _build_listeners(config, sockets, served, refusals, workers.admission, pool, tls)
        handler = StdinHandler(management, credentials.callers, refusals.note)
        stdin = None if open_input is None else open_input(config.name, handler, clock.wall_ms)
        services: _Services = {
            "the peer links": peers.run,
            "the condition monitor": partial(monitor_conditions, management),
            "the audit log of denied requests": refusals.run,
            "the invitations": invitations.run,
            "the console watch": consoles.run,
            "the garbage collector": partial(announce_full_collections, node.long_work),
        }
        await _run_components(config, node, runner, shared, services, workers.watch, listeners, stdin, tls)


def _build_management(
    config: NodeConfig,
    node: Node,
    machine: Checkpoint,
    runner: Runner,
    relay: LeaderRelay,
    credentials: FileCredentials,
    addresses: AddressBook,
    tls: VoterTls | None,
    consoles: ConsoleWatch,
    clock: Clock,
) -> Management:
    return Management(
        name=config.name,
        node=node,
        memory=machine,
        owner=runner,
        relay=relay,
        clock=clock,
        randomness=secrets.SystemRandom(),
        timing={**dataclasses.asdict(config.raft), **dataclasses.asdict(config.timing)},
        bearers=credentials.callers,
        log_url=config.log_url,
        console_url=config.link_url,
        job_quotas=JobQuotas(config.job_quotas, lambda: shutil.disk_usage(config.data_dir).total),
        dropped_log_lines=dropped_log_lines,
        join_config=_join_terms(config, addresses.admission_urls, tls),
        certificates=dict if tls is None else tls.expiry_times_ms,
        ca=consoles.ca,
        in_kubernetes=is_in_pod(),
        consoles=consoles.consoles,
    )


def _build_runner(config: NodeConfig, node: Node, machine: Checkpoint, clock: Clock, *, trust_clock: bool) -> Runner:
    return Runner(
        node=node,
        memory=machine,
        clock=clock,
        name=config.name,
        voters=len(config.voters),
        timing=config.timing,
        cpu_s=time.thread_time,
        trusts_any_outage=trust_clock,
        console_url=config.link_url,
    )


def _open_node(config: NodeConfig, machine: Checkpoint, clock: Clock, randomness: Randomness) -> Node:
    held_version = read_held_version(os.environ, machine.version)
    if held_version is not None:
        _log.info("pinning the cluster version", version=held_version)
    return Node.open(
        config.data_dir,
        name=config.name,
        cluster_id=config.cluster_id,
        members=config.voters.keys(),
        machine=machine,
        clock=clock,
        randomness=randomness,
        timing=config.raft,
        tzdata=zones.version(),
        held_version=held_version,
    )


def _open_invitations(
    config: NodeConfig,
    config_file: Path,
    node: Node,
    addresses: AddressBook,
    credentials: FileCredentials,
    management: Management,
    refusals: RefusalAuditor,
) -> VoterInvitations:
    """Return the invitations of voters' hosts, which send their changes through this voter's management API."""
    handler, clock = StdinHandler(management, credentials.callers), management.clock

    def current_config() -> NodeConfig:
        voters, urls = dict(addresses.cluster_urls), tuple(addresses.admission_urls)
        return dataclasses.replace(config, voters=voters, admission_urls=urls, principals=credentials.principals)

    async def send(token: bytes, change: Change[object]) -> Response:
        key = uuid7(clock.wall_ms(), management.randomness)
        headers = {"authorization": f"Bearer {token.decode('ascii')}", "idempotency-key": key}
        reply = await handler.answer("POST", change.target, change.body, headers)
        return Response(reply.status, reply.headers, reply.body)

    return VoterInvitations(
        config_file=config_file,
        config=current_config,
        node=node,
        bearers=credentials.callers,
        send=send,
        audit=refusals.try_write,
        fetch=management.relay.fetch,
        clock=clock,
    )


def _join_terms(config: NodeConfig, admission_urls: Sequence[str], tls: VoterTls | None) -> JoinConfig:
    """Return the admission URLs, CA and certificate issuer for joining hosts; only URLs without admission TLS."""
    if config.balancer_url is not None:
        admission_urls = [config.balancer_url]
    if tls is None or config.tls is None or not config.tls.admission:
        return JoinConfig(admission_urls)
    ca = only_certificates(config.tls.ca.decode("ascii"))  # the file may also hold a key
    return JoinConfig(admission_urls, ca, tls.issue_to_worker)


def _served_routes(
    node: Node,
    peers: PeerLinks,
    management: Management,
    workers: WorkerApi,
    invitations: VoterInvitations,
    credentials: FileCredentials,
    refusals: RefusalAuditor,
    tls: VoterTls | None,
) -> _Served:
    relayed = relay_handler(management, credentials.callers, refusals.note)
    renewal_route = certificate_route(tls)
    for_voters = cluster_routes(
        node=node,
        peers=peers,
        table_names=TABLES,
        relay=relayed,
        refusals=refusals.receive_summary,
        program=version("fencepost"),
    )
    for_voters.append(workers.forwarding.cluster_route())

    def guarded(*routes: Route | SocketRoute) -> list[Route | SocketRoute]:
        return [unless_retired(each, node) if isinstance(each, Route) else each for each in routes]

    return {
        "cluster": (credentials.voters, guarded(*for_voters, *invitations.cluster_routes()), MAX_MANAGEMENT_BODY_BYTES),
        "admission": (
            credentials.callers,
            [
                *workers.forwarding.admission_routes(),  # a retired voter knows no owner, so these only redirect
                join_route(management),
                *guarded(renewal_route, workers.scope, workers.watch.route(), *invitations.admission_routes()),
            ],
            MAX_ADMISSION_BODY_BYTES,
        ),
        "management": (
            credentials.callers,
            [*management_routes(management), *guarded(*invitations.management_routes()), leader_check_route(node)],
            MAX_MANAGEMENT_BODY_BYTES,
        ),
        "probes": (credentials.callers, [*probe_routes(management)], 0),
    }


def _build_listeners(
    config: NodeConfig,
    sockets: Mapping[str, socket.socket],
    served: _Served,
    refusals: RefusalAuditor,
    admission: Admission,
    pool: ConnectionPool,
    tls: VoterTls | None,
) -> list[Listener]:
    """Build, without starting, a listener for each bound socket, with its routes, credentials, limits and TLS."""
    relayed_limits = Limits(requests_per_caller=DEFAULT_LIMITS.requests)  # all voters have one credential
    fleet_limits = Limits(requests_per_caller=MAX_INSTANCES * REQUESTS_PER_WORKER)
    limits_of = {"cluster": relayed_limits, "admission": fleet_limits, "probes": Limits(connections=PROBE_CONNECTIONS)}
    contexts = _tls_contexts(config, tls)
    return [
        Listener(
            name=name,
            socket=sockets[name],
            bearers=bearers,
            routes=routes,
            access=LISTENERS[name],
            max_body_bytes=max_bytes,
            limits=limits_of.get(name, DEFAULT_LIMITS),
            pool=None if name == "probes" else pool,
            names=config.listen.hosts if name == "management" else None,
            refused=refusals.note,
            limited=admission.record_overload if name == "admission" else lambda *_: None,
            turned_away=admission.record_turned_away if name == "admission" else lambda: None,
            tls=contexts.get(name),
        )
        for name, (bearers, routes, max_bytes) in served.items()
        if name in sockets
    ]


def _tls_contexts(config: NodeConfig, tls: VoterTls | None) -> dict[str, ssl.SSLContext]:
    """Return the TLS context of each listener, by name. Omitted listeners use plain HTTP."""
    if config.tls is None or tls is None:
        return {}
    # A proxy that terminates TLS for workers runs on this host.
    admission = {"admission": tls.contexts.for_workers} if config.tls.admission else {}
    return {"cluster": tls.contexts.for_voters, "probes": tls.contexts.without_client_auth, **admission}


async def _run_components(
    config: NodeConfig,
    node: Node,
    runner: Runner,
    shared: CredentialSync,
    services: _Services,
    watch: OwnerWatch,
    listeners: Sequence[Listener],
    stdin: CommandInput | None,
    tls: VoterTls | None,
) -> None:
    """Start all components and listeners, and run until SIGTERM or SIGINT; then give up ownership and stop them.

    Logs "ready" once a leader is known. If a component other than standard input stops early, the process exits.
    """
    stopping = asyncio.Event()
    on_signal(stopping.set, second_sigterm_exits=True)
    guarded = partial(exit_on, fatal=FailStop, data_dir=config.data_dir)
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        running = {"the voter": node.run, "the runner": runner.run, "the credential cache": shared.run, **services}
        tasks = [group.create_task(guarded(run_forever(name, part()))) for name, part in running.items()]
        await shared.loaded.wait()  # before that, valid credentials would be rejected
        for each in listeners:
            await each.start()
            stack.push_async_callback(each.close)
        tasks += [group.create_task(guarded(run_forever("a listener", each.watch()))) for each in listeners]
        if stdin is not None:
            tasks.append(group.create_task(guarded(stdin.run())))
        if tls is not None:
            tasks.append(group.create_task(tls.renewal.run()))
        _log.info("listening", **_addresses(config))
        await wait_for_leader(node, SystemClock(), stopping)
        if not stopping.is_set():
            _log.info("ready", **_addresses(config))
        await stopping.wait()
        _log.info("stopping")
        if stdin is not None:
            stdin.stop_accepting()
        await runner.stand_down("this voter is stopping")
        watch.close()
        for part in tasks:
            part.cancel()
    _log.info("stopped")


def _addresses(config: NodeConfig) -> dict[str, str]:
    return {name: str(address) for name, address in config.listen.addresses.items()}


class Voter(Protocol):
    """The part of a voter that `wait_for_leader` needs."""

    def status(self) -> Status:
        """Return this voter's current view of the leader and of its connections to the other voters."""
        ...


async def wait_for_leader(voter: Voter, clock: Clock, stopping: asyncio.Event) -> None:
    """Wait for a leader or for `stopping`. After `LEADERLESS_S`, log which voters are not connected."""
    started_s, has_warned = clock.mono_s(), False
    while (status := voter.status()).leader is None and not stopping.is_set():
        if not has_warned and clock.mono_s() - started_s >= LEADERLESS_S:
            has_warned = True
            others = [each for each in status.voters if each.name != status.name]
            _log.warning(
                "no leader seen",
                for_s=LEADERLESS_S,
                hint=FIRST_ELECTION,
                connected=[each.name for each in others if each.connected],
                not_connected=[each.name for each in others if not each.connected],
            )
        await asyncio.sleep(READY_POLL_S)

"""A simulated runner process, wired like `fencepost/process/voter/runner_process.py`."""

import dataclasses
import sqlite3
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

import msgspec

from fencepost.cluster.api.leader_relay import LeaderRelay
from fencepost.cluster.api.relay import STATUS_PATH, RelayRequest, ReplyLost, Unreachable, WorkerIdentity
from fencepost.cluster.entry import Entry
from fencepost.cluster.errors import FailStop, NotApplied
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem, not_applied_problem, unauthorized
from fencepost.cluster.http.routing import RouteTable
from fencepost.cluster.node import Node
from fencepost.cluster.raft.replica import Replica
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from fencepost.cluster.storage.trial import Trial
from fencepost.runner.admission.forwarding import Forwarding
from fencepost.runner.admission.owner_watch import OwnerWatch
from fencepost.runner.admission.routes import admission_routes
from fencepost.runner.admission.service import Admission
from fencepost.runner.authorization import LISTENERS
from fencepost.runner.credentials import CredentialSync
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.routes import join_route, management_routes, relay_handler
from fencepost.runner.management.api.service import Management
from fencepost.runner.runner import Runner
from tests.explore.simulate.flusher import SimulatedFlusher
from tests.explore.simulate.hosts import CrashInjector, HostExecutor, Killed
from tests.explore.simulate.loop import Lifetime
from tests.explore.simulate.network import Call, NoConnection, ResponseLost
from tests.explore.simulate.upgrades import VersionedCheckpoint

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

IO_ERROR = "disk I/O error"
RELAY_S = 3.0
STALLED_SYNCS = 0.004
STALLS_S = (0.1, 0.3, 1.0, 3.0)
OK = 200


class Voter:
    """One incarnation of a runner process."""

    def __init__(self, world: World, name: str) -> None:
        """Draw the incarnation's version and seed. It does not run until `start`."""
        self.name, self.world = name, world
        self.lifetime = Lifetime(name)
        self.lifetime.died = lambda: world.kill_voter(name, power=world.draw_power_loss())
        self.fuse = CrashInjector(self.lifetime.died, lambda: self.lifetime.alive)
        self.random = Random(f"{world.plan.seed} {name} {world.next_incarnation(name)}")
        self._disk_random = Random(f"disk {self.random.getstate()}")
        self.log = self.checkpoint = None
        self.version = world.releases.start(name)
        self.host = world.network.hosts[name]
        self.clock = world.clocks[name]

    def start(self) -> None:
        """Open the data directory and spawn the components. An injected fault may raise `Killed` or `FailStop`."""
        world, name = self.world, self.name
        self.host.lifetime, self.host.powered, self.host.serve = self.lifetime, True, self.serve
        self.node = self._open()
        self.host.node = self.node
        self.runner = Runner(
            node=self.node,
            memory=self.machine,
            clock=self.clock,
            name=name,
            voters=len(world.voters),
            timing=world.timing.owner,
        )
        self._build_routes()
        for part in (self.node.run(), self.runner.run(), self.shared.run()):
            world.loop.spawn(self.lifetime, self._run_component(part))

    def _open(self) -> Node:
        """Open the stores with fault injection and checker hooks, and return a node over them."""
        world, name, disk = self.world, self.name, self.world.disks[self.name]
        identity = read_identity(disk.folder)
        self.host.disk_id = identity.disk_id
        self.starting = True
        self.machine = VersionedCheckpoint(identity.cluster_id, self.version)
        log, checkpoint = disk.open(identity, self.machine, self._disk_operation, self._has_space)
        self.log, self.checkpoint = log, checkpoint
        apply, trial = checkpoint.apply, checkpoint.trial

        @contextmanager
        def counted() -> Iterator[Trial]:
            """Count transition coverage during the leader's trial application."""
            with trial() as batch:
                world.coverage.on = True
                try:
                    yield batch
                finally:
                    world.coverage.on = False

        def observed(entry: Entry) -> object:
            """Apply an entry and pass it to the checker, flushing first if no other voter has applied it."""
            result = apply(entry)
            if entry.index > world.checker.newest_index:
                self.machine.flush(checkpoint._db)  # the checker reads the tables
            world.checker.applied(self, entry, result)
            return result

        checkpoint.apply, checkpoint.trial = observed, counted
        executor = HostExecutor(world.loop, self.lifetime, lambda: 0.05 * self.random.random())
        replica = Replica(
            identity,
            log,
            checkpoint,
            clock=self.clock,
            randomness=self.random,
            timing=world.timing.raft,
            executor=executor,
            bounds=world.bounds,
            free_bytes=lambda: world.free[self.name],
        )
        copy = replica.copy

        def copying() -> Future[OpenCopy]:
            """Start a checkpoint copy and notify the backup checker."""
            job = copy()
            world.backups.on_copy_started(name, checkpoint, job)
            return job

        replica.copy = copying
        self.starting = False
        return Node(replica, FolderLock(-1), executor, self.clock, flusher=SimulatedFlusher(world.loop, self._stall_s))

    def _stall_s(self) -> float:
        """Draw how long a sync of the log stalls; mostly not at all."""
        random = self._disk_random
        return random.choice(STALLS_S) if self.world.disks_stall and random.random() < STALLED_SYNCS else 0.0

    def _disk_operation(self) -> None:
        """Pass a crash point, and raise a SQLite I/O error if one is due."""
        self.fuse.disk_operation(sqlite3.OperationalError(IO_ERROR))

    def _has_space(self) -> bool:
        """Return whether a write fits on the simulated disk; always true during startup."""
        return self.starting or self.world.free[self.name] >= RESERVE_BYTES

    def _build_routes(self) -> None:
        """Create the credential sync, the management and admission services, and their route tables."""
        world = self.world
        self.bearers = Authenticator(world.credentials)
        relay = LeaderRelay(self, self.node)
        self.shared = CredentialSync(
            node=self.node,
            memory=self.machine,
            clock=self.clock,
            bearers=self.bearers,
            leader_last_index=relay.leader_last_index,
        )
        management = Management(
            name=self.name,
            node=self.node,
            memory=self.machine,
            owner=self.runner,
            relay=relay,
            clock=self.clock,
            randomness=self.random,
            timing={**dataclasses.asdict(world.timing.raft), **dataclasses.asdict(world.timing.owner)},
            bearers=self.bearers,
            join_config=JoinConfig(world.urls),
        )
        admission = self._admission = Admission(
            runner=self.runner,
            node=self.node,
            memory=self.machine,
            clock=self.clock,
            urls=world.urls,
            timing=world.timing.owner,
            keys=lambda: [b"cluster token"],
        )
        self._relayed = relay_handler(management, self.bearers)
        self._forwarding = Forwarding(
            [
                dataclasses.replace(each, handler=partial(self._serve_worker, each))
                for each in admission_routes(admission)
            ],
            runner=self.runner,
            node=self.node,
            relay=relay,
            urls=world.urls,
            bearers=self.bearers,
            mono_s=self.clock.mono_s,
            pool=ConnectionPool(1_000, 1),
            requires_certificates=False,
        )
        routes = {
            "admission": [*self._forwarding.admission_routes(), OwnerWatch(self.node).route(), join_route(management)],
            "management": management_routes(management),
        }
        self._tables = {
            listener: RouteTable((each.method, each.path, each) for each in own) for listener, own in routes.items()
        }

    async def _run_component(self, part: object) -> None:
        """Await a component, and kill the process when it returns or raises."""
        why = "ended by itself"
        try:
            await part
        except (FailStop, BaseExceptionGroup, Exception) as fault:  # noqa: BLE001 - any error kills the process
            why = f"{type(fault).__name__}: {_first_leaf_exception(fault)}"
        self.world.voter_ended(self, why)

    # ---- listeners

    async def serve(self, call: Call) -> Reply:
        """Handle a request as a listener would, converting errors to responses. Unexpected errors are violations."""
        try:
            if call.listener in {"relay", "forwarded"}:
                handler = self._relayed if call.listener == "relay" else self._forwarding.answer_forwarded
                return await handler(_relay_request(call))
            if call.listener == "cluster":
                return Reply(body=msgspec.json.encode(self.node.status()))
            return await self._serve(call)
        except Problem as problem:
            if call.listener == "admission":
                self.world.refusals.on_problem(problem.status)
            if problem.certainty == "unknown":
                self.world.checker.crashes.uncertain()
            if problem.title == "Incarnation Refused":
                self.world.checker.crashes.refused_incarnation()
                self.world.refusals.on_name_conflict()
            return Reply(problem.status, problem.body(), CONTENT_TYPE, problem.headers)
        except NotApplied as fault:
            return Reply(503, not_applied_problem(fault).body(), CONTENT_TYPE)
        except FailStop as fault:
            self.world.voter_ended(self, f"FailStop in a handler: {fault}")
            raise Killed from None
        except Exception as fault:  # noqa: BLE001 - the one middleware
            if not self.lifetime.alive:  # cleanup ran after the kill, which a real process never does
                raise Killed from None
            self.world.checker.report(f"a handler of {self.name} failed on {call.path}: {fault!r}")
            return Reply(500, b"{}", CONTENT_TYPE)

    async def _serve(self, call: Call) -> Reply:
        """Authenticate, route, authorize and handle a request."""
        world = self.world
        principal = await self.bearers.authenticate_with_refresh([call.headers["authorization"].encode()])
        if principal is None:
            raise unauthorized()
        route, params = self._tables[call.listener].find(call.method, call.path.partition("?")[0])
        LISTENERS[call.listener][route.method, route.path].authorize(principal)
        if call.listener == "admission" and principal.role == "worker":
            world.refusals.check_listener_limit(self._admission, principal)
        request = Request(
            method=call.method,
            path=call.path.partition("?")[0],
            params=params,
            query=dict(parse_qsl(call.path.partition("?")[2])),
            headers=call.headers,
            body=call.body,
            content_type="application/json",
            principal=principal,
            target=call.path,
        )
        return await route.handler(request)

    async def _serve_worker(self, route, request):
        """Handle a worker's direct or forwarded request, and pass the response to the checker."""
        checker, principal = self.world.checker, request.principal
        polls = request.path == "/v1/poll" and self.runner.is_owner
        arrived_s = self.world.loop.now_s
        with ExitStack() as stack:
            if polls:
                sender = principal.name, msgspec.json.decode(request.body)["incarnation"]
                checker.statements.open_polls.append(sender)
                stack.callback(checker.statements.open_polls.remove, sender)
            reply = await route.handler(request)
        if polls and reply.status == OK:
            checker.statements.polled(principal.name, msgspec.json.decode(request.body), arrived_s)
        checker.admission_answered(self, principal, request, reply)
        return reply

    async def relay(self, voter: str, request: RelayRequest, /) -> Reply:
        """Hand a caller's request to another voter, as `fencepost.cluster.api.relay.RelayClient` does."""
        headers = {"authorization": request.caller.decode()}
        if request.idempotency_key is not None:
            headers["idempotency-key"] = request.idempotency_key
        call = Call(
            self.name,
            "relay" if request.worker is None else "forwarded",
            request.method,
            request.path,
            headers,
            request.body,
        )
        try:
            return await self.world.network.call(voter, call, RELAY_S)
        except NoConnection as fault:
            raise Unreachable(str(fault)) from None
        except ResponseLost as fault:
            raise ReplyLost(str(fault)) from None

    async def fetch(self, voter: str, path: str, /) -> bytes | None:
        """Fetch another voter's status, as `fencepost.cluster.api.relay.RelayClient` does."""
        assert path == STATUS_PATH
        try:
            reply = await self.world.network.call(voter, Call(self.name, "cluster", "GET", path, {}, b""), RELAY_S)
        except NoConnection, ResponseLost:
            return None
        return reply.body if reply.status == OK else None

    def stop(self) -> None:
        """Begin a graceful shutdown, as on SIGTERM."""
        others = [each for each in self.world.live_voters.values() if each is not self]
        healthy = 2 * len(others) > len(self.world.voters)
        self.world.checker.crashes.stopping(self, healthy=healthy)
        self.world.loop.spawn(self.lifetime, self._stand_down(healthy=healthy))

    async def _stand_down(self, *, healthy: bool) -> None:
        """Give up ownership, record the graceful stop and kill the process."""
        await self.runner.stand_down("stopping")
        self.world.note("stopped in order", host=self.name)
        self.world.checker.crashes.stopped(healthy=healthy)
        self.world.kill_voter(self.name, power=False)


def _relay_request(call: Call) -> RelayRequest:
    return RelayRequest(
        method=call.method,
        path=call.path,
        caller=call.headers["authorization"].encode(),
        body=call.body,
        idempotency_key=call.headers.get("idempotency-key"),
        worker=WorkerIdentity("", "") if call.listener == "forwarded" else None,
    )


def _first_leaf_exception(fault: BaseException) -> BaseException:
    while isinstance(fault, BaseExceptionGroup):
        fault = fault.exceptions[0]
    return fault

"""A simulated worker process: the real worker and ledger, with a simulated engine and network."""

import sqlite3
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from fencepost.worker.admission.client import ReplyLost, Unreachable
from fencepost.worker.admission.http_client import HttpAdmission, Response
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.protocol.kinds import TARGET_KINDS
from fencepost.worker.protocol.slots import Places
from fencepost.worker.protocol.worker_pod import WorkerPod
from fencepost.worker.shutdown_plan import Stopping
from fencepost.worker.worker import Worker
from tests import promises
from tests.explore.simulate.adoption.engines import engines_with_pods
from tests.explore.simulate.adoption.plans import has_pods
from tests.explore.simulate.engine import SimulatedEngine
from tests.explore.simulate.hosts import CrashInjector
from tests.explore.simulate.ledger_disk import WAL_BYTES, LedgerDisk, open_rows
from tests.explore.simulate.loop import Lifetime
from tests.explore.simulate.network import Call, NoConnection, ResponseLost
from tests.explore.simulate.plan import Plan
from tests.explore.simulate.slots import SMALL

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

_log = structlog.get_logger("simulation.worker")
_REQUESTS_IN = {"/v1/permits": "items", "/v1/fences": "items", "/v1/reports": "permits"}


class LedgerFile:
    """Wraps the ledger's connection with crash points and disk errors."""

    def __init__(self, db: sqlite3.Connection, fuse: CrashInjector) -> None:
        self._db, self._fuse = db, fuse

    def execute(self, sql: str, *args: Any) -> sqlite3.Cursor:
        reads = sql.startswith("SELECT")
        if reads:
            self._fuse.crash_point()
        else:
            self._fuse.disk_operation(sqlite3.OperationalError("disk I/O error"))
        cursor = self._db.execute(sql, *args)
        if not reads:
            self._fuse.crash_point()
        return cursor

    def executemany(self, sql: str, rows: Iterable[Any]) -> sqlite3.Cursor:
        self._fuse.disk_operation(sqlite3.OperationalError("disk I/O error"))
        return self._db.executemany(sql, rows)

    def close(self) -> None:
        self._db.close()


class SimulatedHttp(HttpAdmission):
    """The real admission client over the simulated network."""

    def __init__(self, process: WorkerProcess, urls: Iterable[str], token: bytes) -> None:
        super().__init__(list(urls), token)
        self._process, self._bearer = process, f"Bearer {token.decode()}"

    async def _request(self, url, path, body, within_s, _tls=None):
        """Send one request or probe, recording permit and fence calls in the client history."""
        process = self._process
        headers = {"authorization": self._bearer}
        call = Call(process.host_name, "admission", "GET" if body is None else "POST", path, headers, body or b"")
        linear, field = process.world.checker.linear, _REQUESTS_IN.get(path)
        requests = msgspec.json.decode(body).get(field, []) if field else []
        sent = linear.record_requests(requests)
        process.check_reservations(each for each in requests if "reservation" in each)
        timing = process.world.timing
        limit_s = min(within_s, timing.reply_s + (timing.worker.poll_wait_s if path == "/v1/poll" else 0.0))
        try:
            reply = await process.world.network.call(
                url.removeprefix("http://"), call, within_s if body is None else limit_s
            )
        except NoConnection as fault:
            for pending in sent:
                pending.mark_not_done()
            raise Unreachable(str(fault)) from None
        except ResponseLost as fault:
            raise ReplyLost(str(fault)) from None
        if reply.status == 200 and sent:
            linear.record_answers(sent, msgspec.json.decode(reply.body)[field])
        elif reply.status == 421 or b'"unknown"' not in reply.body:
            for pending in sent:
                pending.mark_not_done()
        return Response(reply.status, reply.headers, reply.body)


HANDS_OVER = 0.5  # share of incarnations that leave jobs running when stopped
OWN_CGROUP = 0.5  # share of incarnations


def host_id_of(seed: int, worker: str) -> str | None:
    """Return the host that a worker reports: none, one for all workers, or its name, which two machines may share."""
    return Random(f"{seed} host IDs").choice((None, "shared", worker, worker))


class WorkerProcess:
    """One incarnation of a worker process, which starts on construction.

    Attributes:
        name: the worker; two hosts may run one.
    """

    def __init__(self, world: World, host_name: str, name: str, folder: Path) -> None:
        self.world, self.host_name, self.name, self.folder = world, host_name, name, folder
        self.lifetime = Lifetime(host_name)
        self.stop_requested = self.is_host_shutdown = False
        self.lifetime.died = lambda: world.kill_worker(host_name, power=world.draw_power_loss())
        self.fuse = CrashInjector(self.lifetime.died, lambda: self.lifetime.alive)
        self.random = Random(f"{world.plan.seed} {host_name} {world.next_incarnation(host_name)}")
        clock = world.clocks[host_name]
        self._open_ledger()
        self.machine = world.machines[host_name]
        engine, self._pods = SimulatedEngine(world, self.machine, self.lifetime), None
        if has_pods(world.plan):
            engine, self._pods = engines_with_pods(self)
        admission = SimulatedHttp(self, world.urls, world.tokens[name])
        self.worker = Worker(
            slots=_slot_limits(world.plan),
            ledger=self.ledger,
            engine=engine,
            pods=self._pods,
            serves=None if self._pods is None else TARGET_KINDS,
            admission=admission,
            clock=clock,
            randomness=self.random,
            timing=world.timing.worker,
            hands_over=Random(f"{world.plan.seed} {host_name} hands over {self.ledger.start_count}").random()
            < HANDS_OVER,
            host_id=host_id_of(world.plan.seed, name),
            own_pod=WorkerPod("apps", "worker", "0" * 32, "worker") if world.plan.seed % 2 else None,
            host=self._host(),
        )
        host = world.network.hosts[host_name]
        host.lifetime, host.powered = self.lifetime, True
        world.loop.spawn(self.lifetime, self._run())
        world.loop.spawn(self.lifetime, admission._finder.run())

    def _open_ledger(self) -> None:
        world, clock = self.world, self.world.clocks[self.host_name]
        random = Random(f"{world.plan.seed} {self.host_name} disk {world.next_incarnation(f'{self.host_name} disk')}")
        self.disk = LedgerDisk(world.loop, self.lifetime, self.fuse, self.folder, random, lambda: world.disks_stall)
        self.ledger = Ledger.open(
            self.folder, worker=self.name, clock=clock, randomness=self.random, runner=lambda: self.disk
        )
        self.ledger._syncer._max_wal_bytes = random.choice(WAL_BYTES)
        world.checker.stored[self.ledger.id].append(self.ledger.subscribe())
        self._db = self.ledger._db.connection
        self.disk.attach(self._db)
        self.ledger._db.connection = LedgerFile(self._db, self.fuse)

    def check_reservations(self, requests: Iterable[dict[str, Any]]) -> None:
        """Check that this incarnation requests its permits only for durable reservations."""
        for request in requests:
            binding = request["binding"]
            key, is_own = (binding["run_id"], binding["attempt"]), binding["incarnation"] == self.worker.incarnation
            is_durable = request["reservation"] in self.disk.reservations
            self.world.checker.expect(not is_own or is_durable, f"{key} has no durable reservation")

    def _host(self) -> Host:
        machine = self.machine
        if not machine.is_container:
            return Host(self.host_name, f"boot {machine.boots}", self._cgroup(), machine.confines_jobs)
        namespace = Random(f"{self.world.plan.seed} {self.host_name} namespace {self.ledger.start_count}").randrange(2)
        container = Container(namespace, self.ledger.start_count, self.ledger.start_count)
        return Host(None, f"{self.host_name} boot {machine.boots}", container=container)

    def _cgroup(self) -> str | None:
        """Create this incarnation's cgroup; return its name, or at random None to simulate a host without cgroups."""
        own = self.machine.create_cgroup(self.lifetime)
        return own if Random(f"{self.world.plan.seed} {own}").random() < OWN_CGROUP else None

    @property
    def stops_jobs(self) -> bool:
        """Whether its host or container is stopping."""
        return self.is_host_shutdown or (self.stop_requested and self.machine.is_container)

    def stop(self, host_shutdown: bool = False) -> None:
        """Begin draining, as on SIGTERM. After a `host_shutdown`, the host reboots."""
        self.is_host_shutdown |= host_shutdown and not self.stop_requested
        scope = Stopping.CONTAINER if self.machine.is_container else Stopping.PROCESS
        self.stop_requested = True
        self.worker.drain(Stopping.HOST if host_shutdown else scope)

    async def _run(self) -> None:
        """Run the worker until it exits, check that the exit had a cause, and kill the process."""
        why = "drained"
        try:
            if self._pods is not None:
                await self._pods.__aenter__()  # its tasks die with the process
            await self.worker.run()
        except (LedgerBroken, BaseExceptionGroup, Exception) as fault:  # noqa: BLE001 - any error kills the process
            why = repr(fault)
            if self.lifetime.alive and not (
                isinstance(fault, LedgerBroken) and self.fuse.disk_error_countdown is not None
            ):
                self.world.checker.report(f"{self.host_name} failed: {why}")
        if not self.lifetime.alive:
            return
        self.world.note("worker ends", host=self.host_name, why=why)
        given_up = (self.name, self.worker.incarnation) in self.world.checker.statements.retired
        causes = (self.stop_requested, given_up, self.fuse.disk_error_countdown is not None)
        self.world.checker.report_all(self.host_name, promises.check_stop_cause(causes))
        self.world.kill_worker(self.host_name, power=self.is_host_shutdown)

    def open_ledger_rows(self) -> dict[tuple[str, int], LedgerRow]:
        """After a crash, roll back any transaction and return each unacknowledged ledger row."""
        if self._db.in_transaction:
            self._db.execute("ROLLBACK")
        return {(row.binding.run_id, row.binding.attempt): row for row in open_rows(self._db)}

    def close(self, surviving_files: dict[str, bytes]) -> None:
        """Close the ledger, bypassing crash injection, and replace its files with those that a power loss has left."""
        self.ledger._db.connection = self._db
        self.ledger.close()
        for name, content in surviving_files.items():
            (self.folder / name).write_bytes(content)


def _slot_limits(plan: Plan) -> Places:
    return Places(
        plan.slots,
        {"webhook": plan.webhooks} if plan.webhooks else {},
        {SMALL: plan.small} if plan.small else {},
    )

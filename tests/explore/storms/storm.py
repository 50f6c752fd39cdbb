"""One storm: inject faults into real processes, heal, then check the invariants."""

import asyncio
import random
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from shutil import copy, disk_usage

from tests import promises
from tests.explore.linearizability.cells import Add, Cell, Read
from tests.explore.linearizability.history import Done
from tests.explore.storms.clients import COUNTERS, REGISTERS, Clients
from tests.explore.storms.nemesis import Nemesis
from tests.explore.storms.network import open_network
from tests.explore.storms.rig import Connection, StormCluster, Unreachable

MEMORY = Path("/dev/shm")
MEMORY_BYTES = 512 << 20
MIN_FAULTS, MIN_DONE = 5, 50
"""A storm is extended until it has this many faults and successful calls."""


@dataclass(frozen=True, slots=True)
class Report:
    """A storm's statistics and violations.

    Attributes:
        outcomes: how many calls ended `Done`, `NotDone` and `Unknown`.
        events: how often voters logged some events.
        violations: what must not be, in words; empty if all held.
    """

    faults: Counter[str]
    outcomes: Counter[str]
    events: Counter[str]
    violations: list[str]


async def storm(network: str, seed: int, seconds: float, fault: str = "", logs: Path | None = None) -> Report:
    """Run one storm. However it ends, copy its logs to the directory `logs`.

    Raises:
        Unavailable: this machine cannot have such a network.
        AssertionError: the voters did not converge or make progress after healing.
    """
    with _folder(logs) as folder:
        async with open_network(network) as between, _running(StormCluster(folder, between, fault)) as rig:
            clients, nemesis = Clients(rig, random.Random(f"{seed} clients")), Nemesis(rig, seed)
            async with asyncio.TaskGroup() as group:
                group.create_task(clients.run())
                try:
                    await nemesis.inject_faults(seconds)
                    while nemesis.done.total() < MIN_FAULTS or clients.counts()["Done"] < MIN_DONE:
                        await nemesis.inject_faults(1.0)
                finally:
                    clients.end()
            await nemesis.heal()
            await rig.wait_for("a new command", lambda: _commit_new_command(rig, clients))
            await _read_all(rig, clients)
            await rig.wait_for("equal digests", rig.settled)
            violations = promises.check_linearizable(clients.history, Cell())
            violations += [complaint for voter in rig.voters.values() for complaint in voter.unexpected_exits]
            events = Counter({event: rig.count_events(event) for event in ("role", "link up", "snapshot installed")})
            if violations:
                violations += [f"{name}: {rig.log(name).read_text()[-3000:]}" for name in rig.voters]
            return Report(nemesis.done, clients.counts(), events, violations)


@asynccontextmanager
async def _running(rig: StormCluster) -> AsyncIterator[StormCluster]:
    """Start the cluster, yield it once it has a leader, and kill it on exit."""
    async with asyncio.TaskGroup() as group:
        try:
            await rig.start(group)
            await rig.wait_for("the first leader", rig.settled)
            yield rig
        finally:
            await rig.end()


async def _call_any_voter(rig: StormCluster, clients: Clients, key: str, call: Add | Read) -> bool:
    """Try the likely leader, then the other voters; return whether the call succeeded."""
    connection: Connection
    for name in (rig.latest, *rig.voters):
        try:
            connection = await rig.connect(name)
        except Unreachable:
            continue
        try:
            await clients.call(connection, key, call)
        finally:
            connection.close()
        if isinstance(clients.history[-1].outcome, Done):
            return True
    return False


async def _commit_new_command(rig: StormCluster, clients: Clients) -> bool:
    """Try to increment a separate counter; return whether it succeeded."""
    return await _call_any_voter(rig, clients, "afterwards", Add(1))


async def _read_all(rig: StormCluster, clients: Clients) -> None:
    """Read every cell, so that the final writes are checked too."""
    for key in (*REGISTERS, *COUNTERS):
        await rig.wait_for(f"a read of {key}", lambda key=key: _call_any_voter(rig, clients, key, Read()))


@contextmanager
def _folder(logs: Path | None) -> Iterator[Path]:
    """Use tmpfs if it has space: the page cache survives SIGKILL, so fsync would only add delay."""
    roomy = MEMORY.is_dir() and disk_usage(MEMORY).free > MEMORY_BYTES
    with tempfile.TemporaryDirectory(prefix="storm", dir=MEMORY if roomy else None) as folder:
        try:
            yield Path(folder)
        finally:
            if logs:
                for log in Path(folder).glob("*.log"):
                    copy(log, logs)

"""Real workers and ledgers with a fake engine, connected to a real owner on virtual time."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.protocol import Reports
from tests.support.runner import operation, running, tick, voter
from tests.support.worker import World

ONE_WAY_S = 0.001


class ConnectedHost(World):
    """A worker's host.

    Attributes:
        intercept: awaited with each message and the function that delivers it; returns the reply.
    """

    def __init__(self, site, name, slots):
        super().__init__(asyncio.get_running_loop(), site.folder / name, seed=name)
        self._site, self.name, self._slots = site, name, slots
        self.work_s = 0.001
        self.intercept = lambda message, deliver: deliver(message)

    def open(self):
        self.ledger = Ledger.open(self.data_dir, worker=self.name, clock=self.clock, randomness=self.random)
        return self.ledger

    def start(self):
        self.task = self._site.group.create_task(self._run())

    async def _run(self):
        with self.worker(slots=self._slots) as self.process:
            await self.process.run()

    async def kill(self):
        self.task.cancel()
        await asyncio.wait([self.task])

    def waiting_offers(self):
        rows = (row for row in self.ledger.unanswered() if row.offered)
        return [row.binding.run_id for row in rows if (row.binding.run_id, 1) not in self.process.live]

    async def hold_offers(self, work_s=0.09):
        """Wait until every slot has a run of this length, and offers are waiting. Return their runs."""
        await until(lambda: self.submitted and self.waiting_offers())
        self.work_s, usual_s = work_s, self.work_s
        await until(lambda: sum(self.ends_after_s[key] == work_s for key in self.alive) == self._slots)
        self.work_s = usual_s
        assert self.waiting_offers()
        return self.waiting_offers()

    def intercept_next_exchange(self, handle):
        """Pass the next message with reports and permit requests to `handle`."""
        usual = self.intercept

        def intercept(message, deliver):
            if not (isinstance(message, Reports) and message.permits):
                return usual(message, deliver)
            self.intercept = usual
            return handle(message, deliver)

        self.intercept = intercept

    async def _call(self, method, message):
        async def deliver(sent):
            await asyncio.sleep(ONE_WAY_S)
            reply = await getattr(self._site.owner.admission, method)(Principal(self.name, "worker"), sent)
            self._site.count_permits(self.name)
            await asyncio.sleep(ONE_WAY_S)
            return reply

        self.sent.append(message)
        return await self.intercept(message, deliver)

    async def poll(self, message):
        return await self._call("poll", message)

    async def permits(self, message):
        return (await self._call("permits", message)).items

    async def fences(self, message):
        return (await self._call("fences", message)).items

    async def reports(self, message):
        return (await self.exchange(message)).items

    async def exchange(self, message):
        return await self._call("reports", message)


def as_older_owner(message, deliver):
    """For `intercept`: drop the fields that release 0.6 ignores."""
    return deliver(replace(message, permits=UNSET, offers=UNSET) if isinstance(message, Reports) else message)


class Site:
    """An owner and its workers. `most_permits` is the highest number that were open on one of them."""

    def __init__(self, owner, folder, group):
        self.owner, self.folder, self.group = owner, folder, group
        self.hosts, self.most_permits, self._keys = [], 0, count()

    def add_worker(self, slots=2):
        self.hosts.append(host := ConnectedHost(self, f"w{len(self.hosts) + 1}", slots))
        host.start()
        return host

    async def queue(self, runs, namespace="demo", pools=(), **settings):
        schedule = tick(namespace, every_s=10**6, namespace=namespace, **settings)
        await self.owner.apply(schedule, key=f"k{next(self._keys)}", pools=pools)
        keys = [operation(f"k{next(self._keys)}") for _ in range(runs)]
        await self.owner.runner.submit_all([Trigger(key, namespace, namespace, concurrent=True) for key in keys])

    def count_permits(self, worker):
        query = "SELECT count(*) FROM attempts WHERE worker = ? AND state IN ('Admitted', 'Accepted')"
        self.most_permits = max(self.most_permits, self.owner.log.db.execute(query, (worker,)).fetchone()[0])

    async def finish(self, within_s=0.9):
        """Wait until no run is Pending or Active, by default for less than it takes the owner to repeat a claim.

        Then check that no run needed a second attempt or has a second launch, and that the ledgers have no offer left.
        """
        query = "SELECT 1 FROM runs WHERE state IN ('Pending', 'Active')"
        await until(lambda: not self.owner.log.db.execute(query).fetchall(), within_s)
        await asyncio.sleep(0.2)
        assert {each.n for each in self.owner.attempts()} == {1}
        launches = [key for host in self.hosts for key in host.submitted]
        assert len(launches) == len(set(launches))
        assert not [
            row for host in self.hosts if not host.task.done() for row in host.ledger.unanswered() if row.offered
        ]


async def until(condition, within_s=5):
    async with asyncio.timeout(within_s):
        while not condition():  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.001)


@asynccontextmanager
async def open_site(folder):
    async with running(owner := voter()), asyncio.TaskGroup() as group:
        yield (site := Site(owner, folder, group))
        for host in site.hosts:
            await host.kill()

"""The base of plans that last for months, and whose operator uses the CLI and pastes what it prints."""

import asyncio
import re
import shlex
from contextlib import suppress
from contextvars import copy_context
from datetime import UTC, datetime

from tests.explore.simulate.careless.plans import HOUR_S
from tests.explore.simulate.careless.project import UNRELATED
from tests.explore.simulate.careless.worker import NO_ANSWER, Worker
from tests.explore.simulate.dates.scenario import DateScenario
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs.interfaces import Interfaces
from tests.support.deployments import toml_file

_COMMAND = re.compile(r"fencepost ((?:rerun|backfill|trigger) (?:[0-9a-f-]{36}|demo/)[^`\n]*)")
_OVERRIDES = {"--force", "--succeeded"}
MAX_PASTED = 8


class CrashingCluster(Cluster):
    def __init__(self, *parts):
        super().__init__(*parts)
        self.is_up = asyncio.Event()

    def stop(self):
        self.is_up.clear()
        super().stop()

    async def start(self):
        await super().start()
        if not self._running.cancelling():  # an outage may have begun meanwhile
            self.is_up.set()

    def spawn(self, coroutine):
        """Start a task whose crash ends the plan."""
        return self._tasks.create_task(coroutine)

    async def crash_after(self, request):
        """Commit a request's command, lose the reply and replace the owner."""
        self._node.fail = self._node.lose_reply
        with suppress(*NO_ANSWER):
            await request
        await self.start()


class _RetryingInterfaces(Interfaces):
    async def _answer(self, method, target, *rest):
        if self._cluster.loses_reply and method == "POST" and "dry_run" not in target:
            self._cluster.loses_reply = False
            await self._cluster.crash_after(super()._answer(method, target, *rest))
        return await super()._answer(method, target, *rest)


class CommandLineScenario(Deployment):
    worker_type = Worker
    timing, cluster_type = DateScenario.timing, CrashingCluster
    watches_idle_slots = False
    source_options = ("--set", "shop")

    def _now(self):
        return datetime.fromtimestamp(self.cluster.now_s(), UTC)

    async def _set_up(self):
        self._cli = _RetryingInterfaces(self.cluster, copy_context(), self.note)
        self._tasks = []
        self._start_worker()
        self._advice = {}  # an ordered set

    def _start_worker(self):
        self._worker = self.worker_type(self.cluster, self.oracle, self.note, self.timing.poll_s)
        self._tasks.append(self.cluster.spawn(self._worker.run()))

    async def _restore(self, image, *, freeze=False):
        for task in self._tasks:
            task.cancel()
        self.cluster.restore(image, freeze=freeze)
        await self.cluster.start()
        self._start_worker()
        self.oracle.counts["restores"] += 1

    async def _command(self, *words):
        """Run a command, and keep those that it prints."""
        outcome = await self._cli.command(*words)
        self.cluster.pulse_at_next_deadline()
        for line in _COMMAND.findall("\n".join((*outcome.output, str(outcome.error)))):
            if _OVERRIDES.isdisjoint(line.split()):
                self._advice[line.strip()] = None
        self.oracle.counts[f"{words[0]}: {'accepted' if outcome.succeeded else 'refused'}"] += 1
        return outcome

    async def _apply(self, tables, *, prunes=True, is_immediate=False, preamble=""):
        path = self.home / "schedules.toml"
        path.write_text(preamble + toml_file([*tables, UNRELATED]))
        options = [*self.source_options, *["--prune", "--yes"] * prunes, *["--immediately"] * is_immediate]
        return await self._command("apply", "-f", path, *options)

    def _last_hours(self, hours):
        return "--from", timestamp(self.cluster.now_s() - hours * HOUR_S), "--to", timestamp(self.cluster.now_s())

    async def do_paste(self):
        """Paste the latest commands that were printed, whatever their age and their cautions."""
        for line in list(self._advice)[-MAX_PASTED:]:
            del self._advice[line]
            outcome = await self._command(*shlex.split(line))
            self.oracle.counts["pasted commands"] += outcome.succeeded

    def do_lose_reply(self, request):
        if request == "permit":
            self._worker.loses_permit = True
        else:
            self.cluster.loses_reply = True

    async def do_outage(self, hours):
        self.cluster.stop()
        await asyncio.sleep(hours * HOUR_S - 1_200)
        await self.cluster.start()

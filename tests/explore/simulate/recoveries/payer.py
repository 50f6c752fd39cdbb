"""The task that pays a batch, and the hosts that run it."""

import asyncio
from datetime import UTC
from typing import NamedTuple

from tests.explore.simulate.jobs.worker_host import WorkerHost
from tests.explore.simulate.loop import LIFETIME
from tests.explore.simulate.recoveries.bank import Launch, Work

TASK = "pay"
EVERYONE = "everyone"
REFUSED = "ConnectionRefusedError"


class Behaviour(NamedTuple):
    """A launch waits before each payment that it makes, and once more before it returns or raises `error`."""

    waits_s: tuple
    error: type | None = None


BEHAVIOURS = {
    "quick": Behaviour((0.2, 0.2, 0.2)),
    "slow": Behaviour((15, 25, 25)),
    "pays early": Behaviour((0.2, 0.2, 65)),
    "pays late": Behaviour((65, 0.2, 0.2)),
    "refused": Behaviour((0.2,), ConnectionRefusedError),
    "times out": Behaviour((0.2, 0.2, 0.2), TimeoutError),
    "fails halfway": Behaviour((0.2, 0.2), ConnectionResetError),
}


class Payer:
    """The application of every worker.

    Attributes:
        scripts: by schedule or job, the scripts of its next new runs.
        script_of: by run ID, the behaviours of its next launches.
    """

    def __init__(self, bank, now_s, note):
        self._bank, self._now_s, self._note = bank, now_s, note
        self.scripts, self.script_of, self._lifetimes = {}, {}, {}

    def tasks(self, _release):
        return ({TASK: self.pay},) * 2

    async def pay(self, run, name: str, customer: str = EVERYONE):  # noqa: ARG002 - it tells manual runs apart
        day = run.instant.astimezone(UTC).date().isoformat() if name in self._bank.chain else None
        work, lifetime = self._bank.manual.get(run.id, Work(name, day)), LIFETIME.get()
        launch, behaviour = Launch(work, run.id, run.attempt, lifetime.name), self._next_behaviour(name, run.id)
        self._note(f"launch {work} on {launch.host}, {run.id}: {behaviour}")
        self._lifetimes[launch] = lifetime
        self._bank.launched(launch)
        (*waits_s, last_wait_s), error = BEHAVIOURS[behaviour]
        try:
            for part, wait_s in enumerate(waits_s):
                await asyncio.sleep(wait_s)
                self._note(f"pay part {part} of {work}")
                self._bank.pay(work, part)
            await asyncio.sleep(last_wait_s)
        except asyncio.CancelledError:
            self._end(launch, "stopped")
            raise
        self._end(launch, "failed" if error else "returned")
        if error:
            raise error("the bank's gateway")

    def _next_behaviour(self, name, run_id):
        if run_id not in self.script_of:
            self.script_of[run_id] = list(self.scripts[name].pop(0)) if self.scripts.get(name) else []
        script = self.script_of[run_id]
        return script.pop(0) if script else "quick"

    def kill(self, lifetime, _task_end):
        for launch, its_lifetime in self._lifetimes.items():
            if its_lifetime is lifetime:
                self._end(launch, "killed")

    def _end(self, launch, how):
        if launch.end is None:
            launch.end, launch.ended_s = how, self._now_s()
            if how == "returned":
                self._bank.succeeded(launch)


class Host(WorkerHost):
    """A host that can be lost for good."""

    is_gone = False

    def lose(self):
        self.is_gone = True
        self.kill()

    def _start(self):
        if not self.is_gone:
            super()._start()

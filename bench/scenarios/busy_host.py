"""The edit of `apply-stall` beside busy loops, and the replacement of an owner that fails during that edit."""

import asyncio
import json
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from http import HTTPStatus
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

from bench.scenarios.stalls import DEPLOY, PARAMETERS, SETTLE_S, application_token, with_parameters
from bench.support import runners, wire
from bench.support.builds import Build
from bench.support.figures import spread
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.rounds import alternate
from bench.support.table import print_line, table

TRIES: Final = 6
BUSY_LOOPS: Final = tuple(f"busy{n}" for n in range(6))
GIVE_UP_S: Final = 12.0
SILENT_S: Final = 0.15
"""An owner that does not respond for this long is applying the edit. On a quiet host, no earlier step takes as long."""
POLL_S: Final = 0.02


class Attempt(NamedTuple):
    """One edit on the busy host. `took_s` is None if it was unfinished after `GIVE_UP_S`."""

    took_s: float | None
    elections: int


class Deployment:
    """One build's cluster, with the schedules to edit."""

    def __init__(self, voters: runners.Runners) -> None:
        self._voters = voters
        self._token = application_token(voters)
        self._edits = count()
        asyncio.run(self._edit(leader_of(voters)))

    def edit_beside_busy_loops(self) -> Attempt:
        """Edit the schedules, and count the terms that began until the followers have had time to apply the edit."""
        voters = self._voters
        owner, term = leader_of(voters), voters.term()
        for name in BUSY_LOOPS:
            voters.processes.start(name, [sys.executable, "-S", "-c", "while True: pass"])
        began_s, took_s = time.monotonic(), None
        with suppress(TimeoutError):
            asyncio.run(asyncio.wait_for(self._edit(owner), GIVE_UP_S))
            took_s = time.monotonic() - began_s
            time.sleep(SETTLE_S)
        voters.processes.kill(*BUSY_LOOPS)
        return Attempt(took_s, voters.term() - term)

    def replace_owner(self, signum: signal.Signals) -> float:
        """Signal the owner while it applies an edit, and return the seconds until another voter is elected."""
        owner = leader_of(self._voters)
        took_s = asyncio.run(asyncio.wait_for(self._interrupt_edit(owner, signum), 2 * GIVE_UP_S))
        self._voters.processes.kill(owner)
        self._voters.start(owner)
        leader_of(self._voters)
        return took_s

    async def _interrupt_edit(self, owner: str, signum: signal.Signals) -> float:
        edit = asyncio.create_task(self._edit(owner))
        await asyncio.sleep(0)  # it builds its request, which is not the owner's silence
        while await self._claims_to_own(owner):
            if edit.done():
                raise Failed(f"the edit did not stall the owner for {SILENT_S} s; lower SILENT_S for this host")
            await asyncio.sleep(POLL_S)
        self._voters.processes.signal(owner, signum)
        began_s = time.monotonic()
        edit.cancel()
        others = [name for name in self._voters.ports if name != owner]
        while not any(await asyncio.gather(*map(self._claims_to_own, others))):  # noqa: ASYNC110 - other processes
            await asyncio.sleep(POLL_S)
        return time.monotonic() - began_s

    async def _claims_to_own(self, name: str) -> bool:
        """Return whether a voter responds within `SILENT_S` that it is the owner."""
        request = wire.request("/v1/owner", b"", self._voters.change_headers(), method="GET")
        try:
            response = await asyncio.wait_for(wire.send(self._voters.ports[name], request), SILENT_S)
        except TimeoutError:
            return False
        return response.status == HTTPStatus.OK and json.loads(response.body)["owner"] == name

    async def _edit(self, owner: str) -> None:
        """Change every default of every schedule, retrying under one key."""
        body = with_parameters(changed=PARAMETERS, new=f"v{next(self._edits)}")
        await self._voters.post_async(DEPLOY, body, self._token, owner)


def run(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print `TRIES` edits on the busy host, and `rounds` replacements of each kind, for each build."""
    with ExitStack() as stack:
        deployments = {}
        for n, build in enumerate(builds):
            voters = stack.enter_context(runners.running(folder / f"busy-host{n}", runners.Setup(build, tls=True)))
            deployments[build.title] = Deployment(voters)
        attempts = alternate(TRIES, {title: each.edit_beside_busy_loops for title, each in deployments.items()})
        columns = [_summarize(each) for each in attempts.values()]
        for signum in (signal.SIGSTOP, signal.SIGKILL):
            replacements = {title: partial(each.replace_owner, signum) for title, each in deployments.items()}
            for column, times_s in zip(columns, alternate(rounds, replacements).values(), strict=True):
                column[f"Successor elected after {signum.name} during the edit, s"] = spread(times_s, 2)
    table(("metric", *deployments), [(title, *(each[title] for each in columns)) for title in columns[0]])
    is_met = all(each.took_s is not None and each.elections == 0 for each in attempts[builds[0].title])
    print_line(f"\nThe target is {TRIES} of {TRIES} finished, without an election. Met: {'yes' if is_met else 'NO'}.")


def _summarize(attempts: Sequence[Attempt]) -> dict[str, str]:
    times_s = [each.took_s for each in attempts if each.took_s is not None]
    return {
        f"Edits finished within {GIVE_UP_S:g} s": f"{len(times_s)} of {len(attempts)}",
        "Time of a finished edit, s": spread(times_s, 1),
        "Elections in all tries": str(sum(each.elections for each in attempts)),
    }

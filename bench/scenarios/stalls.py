"""The longest time that the largest accepted requests keep a voter from its heartbeats, in CPU time."""

import asyncio
import hashlib
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.support import runners
from bench.support.builds import Build
from bench.support.figures import spread
from bench.support.member import leader_of
from bench.support.product import timestamp
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.table import print_line, print_progress, table
from fencepost.models.common import MAX_SCHEDULES
from fencepost.runner.checkpoint.limits import MAX_WAITING

TARGET_MS: Final = 150
SETTLE_S: Final = 3.0
"""Time for the followers to apply a change, and for the owner to plan after it."""
CONCURRENT_APPLIES: Final = 8
PAST_SCHEDULES: Final = 40
"""With `MAX_WAITING` times each, these fill a request body."""
BACKFILLS: Final = 60
DEPLOY: Final = "/v1/apply?source=code&set=billing&prune=true"
PROBE: Final = "bench.support.probed_runner"
PARAMETERS: Final = 24
LONGEST: Final = "The owner's longest stall, ms"

Request = tuple[str, object]
"""A path and a body."""


def run(folder: Path, rounds: int) -> None:
    """Send each case to a new cluster in every round, and print the longest stalls and the number of elections."""
    results: dict[str, list[tuple[int, int, int]]] = {}
    for n in range(rounds):
        with runners.running(folder / f"stalls{n}", runners.Setup(probe=PROBE)) as voters:
            token = application_token(voters)
            for label, requests in _cases(voters):
                results.setdefault(label, []).append(_measure(voters, token, requests))
                print_progress(f"{label}: {results[label][-1]}")
    rows = [
        (
            label,
            spread([each[0] for each in found]),
            spread([each[1] for each in found]),
            str(sum(each[2] for each in found)),
        )
        for label, found in results.items()
    ]
    table(("request", "owner, ms", "followers, ms", "elections"), rows)
    longest_ms = max(max(each[:2]) for found in results.values() for each in found)
    print_line(f"\nLongest stall: {longest_ms} ms. The target is under {TARGET_MS} ms.")


def run_with_parameters(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print each build's stalls while it applies schedules with many parameters. The target is against 0.6.0."""
    folders = (folder / f"apply-stall{n}" for n in count())
    measurements = {build.title: partial(_measure_with_parameters, folders, build) for build in builds}
    print_figures(alternate(rounds, measurements), {LONGEST: at_most(0.5)})


def _measure_with_parameters(folders: Iterator[Path], build: Build) -> Figures:
    cases = {
        "Create them, ms": with_parameters(changed=0),
        "Apply them unchanged, ms": with_parameters(changed=0),
        "Edit one default of each, ms": with_parameters(changed=1),
        "Edit all other defaults, ms": with_parameters(changed=PARAMETERS),
    }
    figures: Figures = {}
    with runners.running(next(folders), runners.Setup(build, probe=PROBE)) as voters:
        token = application_token(voters)
        for label, body in cases.items():
            figures[label], _, _ = _measure(voters, token, [(DEPLOY, body)])
        voters.processes.kill(*voters.ports)
    return figures | {LONGEST: max(figures.values())}


def with_parameters(changed: int, new: str = "new") -> dict[str, object]:
    """Return an apply body with the most schedules allowed. Each has its own defaults; `changed` of them are new."""
    schedules = []
    for n in range(MAX_SCHEDULES):
        params = {f"option_{i}": {"default": f"{new if i < changed else 'old'}-{n}"} for i in range(PARAMETERS)}
        schedules.append(_schedule(f"s{n}", n, {"cron": f"{n % 60} {n // 60} * * *"}) | {"params": params})
    return {"schedules": schedules}


def _cases(voters: runners.Runners) -> Iterator[tuple[str, Sequence[Request]]]:
    """Yield each case's label and its concurrent requests."""
    yield "Dry run of 1,000 schedules", [("/v1/apply?dry_run=true", _daily("a", 1))]
    yield "Apply 1,000 schedules", [("/v1/apply", _daily("a", 1))]
    yield "Apply them unchanged", [("/v1/apply", _daily("a", 1))]
    yield "Edit all of them", [("/v1/apply", _daily("a", 2))]
    yield "Apply them as a set", [(DEPLOY, _daily("a", 2))]
    yield "Rename all of them", [(DEPLOY, _daily("renamed", 2))]
    yield "Roll back the renames, with an edit", [(DEPLOY, _daily("a", 3))]
    yield "Prune them and create 1,000 others", [(DEPLOY, _daily("other", 4))]
    yield "Roll that back", [(DEPLOY, _daily("a", 3))]
    yield (
        f"{CONCURRENT_APPLIES} concurrent applies of 1,000",
        [("/v1/apply?force=true", _daily(f"b{n}", 1)) for n in range(CONCURRENT_APPLIES)],  # they are copies
    )
    now_s = int(time.time())
    past = {"at": [timestamp(now_s - MAX_WAITING + n) for n in range(MAX_WAITING)]}
    schedules = [_schedule(f"past{n}", n, past) for n in range(PAST_SCHEDULES)]
    yield f"Apply {PAST_SCHEDULES} schedules with 1,000 past `at` times each", [("/v1/apply", {"schedules": schedules})]
    voters.post("/v1/apply", {"schedules": [_schedule(f"fill{n}", n, {"cron": "0 * * * *"}) for n in range(BACKFILLS)]})
    span = {"from": timestamp(now_s - (MAX_WAITING + 1) * 3_600 + 1), "to": timestamp(now_s - 3_600)}
    backfills = [("/v1/backfill", {"namespace": "bench", "name": f"fill{n}", **span}) for n in range(BACKFILLS)]
    yield f"{BACKFILLS} concurrent backfills of 1,000", backfills
    voters.post("/v1/apply", _each_second(1))  # last, because the load continues
    yield "Edit 1,000 schedules that are due every second", [("/v1/apply", _each_second(2))]


def _daily(prefix: str, argument: int) -> dict[str, object]:
    """Return an apply body with the most schedules allowed, which differ in their times and arguments."""
    return {
        "schedules": [
            _schedule(f"{prefix}-{n}", argument * MAX_SCHEDULES + n, {"cron": f"{n % 60} {n // 60} * * *"})
            for n in range(MAX_SCHEDULES)
        ]
    }


def _each_second(argument: int) -> dict[str, object]:
    return {
        "schedules": [_schedule(f"due{n}", argument * MAX_SCHEDULES + n, {"every_s": 1}) for n in range(MAX_SCHEDULES)]
    }


def _schedule(name: str, argument: int, when: Mapping[str, object]) -> dict[str, object]:
    return {"namespace": "bench", "name": name, **when, "call": {"task": "billing.charge", "args": {"n": argument}}}


def application_token(voters: runners.Runners) -> str:
    """Add a credential limited to a namespace and to target patterns, whose requests take the most checks."""
    invitation, token = secrets.token_hex(32), secrets.token_hex(32)
    scope = {"name": "billing", "role": "operator", "namespaces": ["bench"], "targets": ["task:billing.*"]}
    voters.post("/v1/credentials/add", {**scope, "invitation": hashlib.sha256(invitation.encode()).hexdigest()})
    voters.post("/v1/join", {"digest": hashlib.sha256(token.encode()).hexdigest(), "host": "bench"}, token=invitation)
    return token


def _measure(voters: runners.Runners, token: str, requests: Sequence[Request]) -> tuple[int, int, int]:
    """Send requests at once; return the longest stall in ms of the owner and of the followers, and the elections."""

    async def send_all() -> None:
        """Commit every request, retrying like a client."""
        await asyncio.gather(*(voters.post_async(path, body, token, owner) for path, body in requests))

    owner = leader_of(voters)
    epoch = voters.get_json(owner, "/v1/status")["epoch"]
    for name in voters.ports:
        voters.probe_path(name).write_text("0\n", encoding="ascii")
    asyncio.run(send_all())
    time.sleep(SETTLE_S)
    stalls = {name: max(map(int, voters.probe_path(name).read_text(encoding="ascii").split())) for name in voters.ports}
    elections = voters.get_json(leader_of(voters), "/v1/status")["epoch"] - epoch
    return stalls.pop(owner), max(stalls.values()), elections

"""The CPU time per run of monthly schedules with and without `once`, on a new cluster for each measurement."""

import math
import shutil
import time
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Final
from zoneinfo import ZoneInfo

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.effects import Effects
from bench.support.processes import Failed
from bench.support.product import APPLY_BATCH, POLL_S, TIMEOUT_S, Product, sleep_until
from bench.support.rig import MANY_SLOTS
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.table import print_line

ZONE: Final = "Asia/Tokyo"
"""Unlike UTC, it needs stored offsets to find a run's date."""
OWNER: Final = "CPU per run, owner, µs"
WITH_ONCE: Final = "with once"
WITHOUT_ONCE: Final = "without once"
ONCE_TARGET: Final = at_most(1.1)
UNCHANGED_TARGET: Final = at_most(1.03)
"""A bound of 1 would fail two equal builds in half of all runs."""
APPLY_MARGIN: Final = 1.5
"""How much slower the whole apply may be than its trial, before the schedules fall due too early."""
SETTLE_S: Final = 3
"""Keeps the last apply's work out of the measurement."""


def run(folder: Path, rounds: int, builds: Sequence[Build], size: int) -> None:
    """Compare the first build with and without `once`, and the latter with any second build."""
    build, *others = builds
    measure = partial(_measure, folder / "once-cost", size)
    measurements = {
        WITH_ONCE: partial(measure, build, has_once=True),
        WITHOUT_ONCE: partial(measure, build, has_once=False),
        **{other.title: partial(measure, other, has_once=False) for other in others},
    }
    results = alternate(rounds, measurements)
    print_figures({title: results[title] for title in (WITH_ONCE, WITHOUT_ONCE)}, {OWNER: ONCE_TARGET})
    for other in others:
        print_line("")
        print_figures({title: results[title] for title in (WITHOUT_ONCE, other.title)}, {OWNER: UNCHANGED_TARGET})


def _measure(home: Path, size: int, build: Build, *, has_once: bool) -> Figures:
    with runners.running(home, runners.Setup(build)) as voters:
        effects = Effects(voters.processes.folder)
        product = Product(voters, MANY_SLOTS, noop_tasks.WORKER)
        sleep_until(_apply(product, size, has_once=has_once) - 1)
        before = product.reading()
        # Counting the effects costs the owner nothing, whereas each request for its status does.
        voters.processes.wait_for("the jobs", lambda: effects.count() >= size, TIMEOUT_S, POLL_S)
        voters.processes.wait_for("the results", lambda: product.last_result_s(size), TIMEOUT_S, POLL_S)
        after = product.reading()
        effects.check_each_ran_once(size)
        if product.owner_changed():
            raise Failed("the owner changed during the measurement")
        voters.processes.kill("worker", *voters.ports)
    shutil.rmtree(home)
    roles = ("owner", "follower 1")
    return {f"CPU per run, {role}, µs": round(1e6 * (after.cpu_s[role] - before.cpu_s[role]) / size) for role in roles}


def _apply(product: Product, size: int, *, has_once: bool) -> int:
    """Apply schedules that are all due soon, and return that Unix second. A trial's schedules stay, but are not due."""
    start_s = time.time()
    trial = range(size, size + APPLY_BATCH)
    product.apply_schedules([_schedule(n, math.floor(start_s) - 600, has_once=has_once) for n in trial])
    apply_s = APPLY_MARGIN * (time.time() - start_s) * size / APPLY_BATCH
    due_s = math.ceil(time.time() + apply_s + SETTLE_S)
    product.apply_schedules([_schedule(n, due_s, has_once=has_once) for n in range(size)])
    if time.time() > due_s - 1:
        raise Failed("the schedules fell due before all were applied; the host has slowed down since the trial apply")
    return due_s


def _schedule(customer: int, due_s: int, *, has_once: bool) -> dict[str, object]:
    """Return a monthly payment with an occurrence at `due_s`."""
    due = datetime.fromtimestamp(due_s, ZoneInfo(ZONE))
    name = f"customer-{customer}"
    return {
        "namespace": "bench",
        "name": name,
        "cron": f"{due.second} {due.minute} {due.hour} {due.day} * *",
        "timezone": ZONE,
        "required": True,
        "idempotent": False,
        "call": {"task": "bench.charge", "args": {"order": customer}},
        **({"once": {"id": name, "per": "month"}} if has_once else {}),
    }

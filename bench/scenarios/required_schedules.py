"""Three voters with a required schedule for each customer: healthy, one paused, all due, all failed and all late."""

import math
import shutil
import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import batched, pairwise
from pathlib import Path
from typing import Final, NamedTuple

from bench.scenarios.cold_start import seeding
from bench.support import console, customers, noop_tasks, runners
from bench.support.effects import Effects
from bench.support.figures import MS
from bench.support.phases import VIEWS, Phase, Recorder
from bench.support.processes import Failed
from bench.support.product import POLL_S, TIMEOUT_S, set_worker_slots, sleep_until
from bench.support.rig import MANY_SLOTS, POOL_LIMIT
from bench.support.rounds import Target, at_most
from bench.support.runners import Runners
from bench.support.table import print_line, table
from fencepost.cluster.storage.sqlite import open_reader
from fencepost.models.common import MAX_SCHEDULES
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries

SETUP: Final = runners.Setup(with_canary=True, probe="bench.support.step_probe")
PAGES: Final = "pages.txt"
PAGE_TIMEOUT_S: Final = 180
VIEW_EVERY_S: Final = 10
"""While work is in progress. A scrape or an open console repeats its requests about as often."""
LEAD_S: Final = 45
LEAD_PER_SCHEDULE_S: Final = 0.000_6
"""Together, the time for storing the schedules and starting the cluster before a burst."""
RESTING_SHARE: Final = 0.15
"""Of a core. A new owner uses more until it has read every schedule."""
LATE_BY_S: Final = 600
STALL_MS: Final = 150
PAGE_S: Final = 60
IDLE_PERCENT: Final = 10
STATUS_MS: Final = 1_000
MONITORING_GROWTH: Final = 2
"""However many more healthy schedules there are."""
TAKEOVER_GROWTH: Final = 1.3
"""Over linear growth. Runs are stored in another order than their schedules, so in larger tables fewer share a page."""
DUE: Final = "all due at once"
TAKEOVER: Final = "taking over"
STARTING: Final = "starting"
_COLUMNS: Final = (
    *("phase          ", "seconds", "CPU s", "elections", "stall ms: owner", "followers", "canary skips"),
    *("idle CPU %", "first page s", "peak MiB", *(f"{view} ms" for view in VIEWS)),
)


class Check(NamedTuple):
    """A measured figure and its target."""

    title: str
    figure: float
    target: Target

    def cells(self) -> list[str]:
        return [self.title, f"{round(self.figure, 1):,g}", str(self.target), self.target.verdict(self.figure)]


def run(folder: Path, sizes: Sequence[int], idle_s: int, parts: Collection[str]) -> None:
    """Print each phase as it finishes, the targets after each size, and at last the growth between the sizes.

    Args:
        parts: the keys of `PARTS` to run. Each has a cluster of its own.
    """
    results: dict[int, list[Phase]] = {}
    for size in sorted(set(sizes)):
        print_line(f"\n### {size:,} schedules\n")
        _print_row(_COLUMNS)
        _print_row(["-" * len(each) for each in _COLUMNS])
        results[size] = []
        for measure in (each for name, each in PARTS.items() if name in parts):
            with _cluster(folder / "required-schedules") as voters:
                for phase in measure(voters, size, idle_s):
                    _print_row(_cells(phase))
                    results[size].append(phase)
        _print_stalls(results[size])
        _print_checks(f"{size:,} schedules", check_targets(results[size]))
    for small, large in pairwise(results):
        _print_checks(f"{large:,} over {small:,}", check_growth(results[small], results[large], large / small))


def check_targets(phases: Sequence[Phase]) -> list[Check]:
    """Return the worst figure of all phases for each target that applies at every size."""
    stall_ms = max(max(each.owner_stall_ms, each.follower_stall_ms) for each in phases)
    pages_s = [each.page_s for each in phases if each.name == DUE and each.page_s is not None]
    idle_percent = 100 * max(each.idle_share or 0 for each in phases)
    status_ms = max(each.view_ms.get("status", 0) for each in phases)
    failed_views = sum(duration_ms == math.inf for each in phases for duration_ms in each.view_ms.values())
    return [
        Check("Elections", sum(each.elections for each in phases), at_most(0)),
        Check("Longest stall of any voter, ms of CPU time", stall_ms, at_most(STALL_MS)),
        Check("Skips of the canary", sum(each.canary_skips for each in phases), at_most(0)),
        *(Check("From the first failure to the first page, s", each, at_most(PAGE_S)) for each in pages_s),
        Check("CPU while nothing changes, % of a core", idle_percent, at_most(IDLE_PERCENT)),
        Check("Slowest `status`, ms", status_ms, at_most(STATUS_MS)),
        Check("Views that failed", failed_views, at_most(0)),
    ]


def check_growth(small: Sequence[Phase], large: Sequence[Phase], factor: float) -> list[Check]:
    """Return how CPU time and memory grew with `factor` times as many schedules."""
    linear = at_most(factor)
    checks = []
    for before, after in zip(small, large, strict=True):
        target = at_most(TAKEOVER_GROWTH * factor) if before.name == TAKEOVER else linear
        checks.append(Check(f"CPU time, {before.name}", after.cpu_s / before.cpu_s, target))
        for path, cpu_ms in before.monitoring_cpu_ms.items():
            growth = after.monitoring_cpu_ms[path] / cpu_ms
            checks.append(Check(f"CPU time of `{path}`, {before.name}", growth, at_most(MONITORING_GROWTH)))
    memory = max(each.peak_mib for each in large) / max(each.peak_mib for each in small)
    return [*checks, Check("Peak memory", memory, linear)]


def _measure_applying(voters: Runners, size: int, _idle_s: int) -> Iterator[Phase]:
    """Apply the schedules through the API."""
    recorder, past_s = _start(voters, "applying"), math.floor(time.time()) - LATE_BY_S
    for batch in batched(range(size), MAX_SCHEDULES, strict=False):
        schedules = [customers.schedule_of(n, past_s, "bench.declined") for n in batch]
        voters.post("/v1/apply", {"schedules": schedules}, first=recorder.owner)
    yield recorder.finish()


def _measure_health(voters: Runners, size: int, idle_s: int) -> Iterator[Phase]:
    """Start a cluster whose schedules are next due in a month, and then pause one."""
    now_s = math.floor(time.time())
    _seed(voters, size, now_s, customers.schedule_of(0, now_s - LATE_BY_S, "bench.declined"))
    recorder = _start(voters, STARTING)
    recorder.wait_until_idle(RESTING_SHARE, TIMEOUT_S)
    yield recorder.finish("healthy")

    _observe(recorder, idle_s)
    recorder.measure_monitoring()
    yield recorder.finish("one paused")

    voters.post("/v1/disable", {"namespace": customers.NAMESPACE, "name": customers.name_of(0)})
    _observe(recorder, idle_s)
    yield recorder.finish()


def _measure_failure(voters: Runners, size: int, idle_s: int) -> Iterator[Phase]:
    """Start a cluster whose schedules are about to fall due, and follow them until all have failed."""
    effects, now_s = Effects(voters.processes.folder), math.floor(time.time())
    due_s = math.ceil(now_s + LEAD_S + size * LEAD_PER_SCHEDULE_S)
    _seed(voters, size, now_s, customers.schedule_of(0, due_s, "bench.declined"))
    recorder = _start(voters, "until due")
    if time.time() >= due_s:
        raise Failed("the schedules fell due before the cluster had started; use a quieter host")
    sleep_until(due_s - 1)
    yield recorder.finish(DUE)

    _wait_for(voters, recorder, "all jobs to fail", lambda: _count_runs(voters, "Failed") >= size)
    effects.check_each_ran_once(size)
    burst = recorder.finish("all failed")
    failed_s = (voters.processes.folder / noop_tasks.FIRST_FAILURE).stat().st_mtime
    burst.page_s = _wait_for_page_s(voters, "outstanding", failed_s)
    yield burst

    _observe(recorder, idle_s)
    yield recorder.finish()


def _measure_lateness(voters: Runners, size: int, idle_s: int) -> Iterator[Phase]:
    """Start a cluster whose schedules are all overdue. The first jobs hang, so the rest wait for their slots."""
    effects = Effects(voters.processes.folder)
    due_s = math.floor(time.time()) - LATE_BY_S
    _seed(voters, size, due_s - 1, customers.schedule_of(0, due_s, "bench.hangs") | {"required_within_s": 60})
    recorder = _start(voters, TAKEOVER)
    started_s = time.time()
    _wait_for(voters, recorder, "all runs", lambda: _count_runs(voters, "Pending") + effects.count() >= size)
    yield recorder.finish("all late")

    recorder.phase.page_s = _wait_for_page_s(voters, "late", started_s)
    _observe(recorder, idle_s)
    effects.check_none_ran_twice()
    yield recorder.finish()


PARTS: Final = {
    "apply": _measure_applying,
    "healthy": _measure_health,
    "burst": _measure_failure,
    "takeover": _measure_lateness,
}


@contextmanager
def _cluster(home: Path) -> Iterator[Runners]:
    """Yield a cluster that has not started. Afterwards, stop it and delete its files."""
    home.mkdir()
    voters = Runners(home, SETUP)
    try:
        yield voters
        voters.processes.kill("worker", "canary", *voters.ports)  # a graceful shutdown would wait for the hung jobs
    finally:
        voters.processes.stop()
    shutil.rmtree(home)


def _start(voters: Runners, first_phase: str) -> Recorder:
    """Start all processes, and add a rule that appends the time and subject of each page to `PAGES`."""
    for name in voters.ports:
        voters.start(name)
    console.start(voters)
    voters.processes.start("worker", [sys.executable, *noop_tasks.WORKER, str(set_worker_slots(voters, MANY_SLOTS))])
    recorder = Recorder(voters, first_phase)
    pages = voters.processes.folder / PAGES
    pages.touch()
    command = {"argv": ["sh", "-c", 'echo "$(date +%s.%N) $FENCEPOST_SUBJECT" >> "$0"', str(pages)]}
    rule = {"namespace": "*", "name": "pager", "run_in": "ops", "on": ["condition"], "command": command}
    voters.post("/v1/apply", {"notify": [rule], "pools": [{"name": "default", "limit": POOL_LIMIT}]})
    return recorder


def _seed(voters: Runners, size: int, applied_s: int, first: dict[str, object]) -> None:
    """Store the first customer's schedule, and its copies for the others."""
    with seeding(voters, applied_s * MS) as driver:
        driver.acquire_ownership()
        driver.commit(Apply(driver.operation(), (), (customers.stored_spec(0, first),)))
        customers.copy_first(driver.db, range(1, size))


def _observe(recorder: Recorder, idle_s: int) -> None:
    """Measure the cluster at rest, and then request its views."""
    recorder.measure_idle(idle_s)
    recorder.request_views()


def _wait_for(voters: Runners, recorder: Recorder, description: str, is_done: Callable[[], bool]) -> None:
    """Check `is_done` every second until it holds, and request the views every `VIEW_EVERY_S` and at the end."""
    views_s = time.monotonic() + 2

    def check() -> bool:
        nonlocal views_s
        has_finished = is_done()
        if has_finished or time.monotonic() >= views_s:
            recorder.request_views()
            views_s = time.monotonic() + VIEW_EVERY_S
        return has_finished

    voters.processes.wait_for(description, check, TIMEOUT_S, every_s=1)


def _count_runs(voters: Runners, state: str) -> int:
    """Count the runs in a state in the first voter's saved checkpoint, which costs the voters nothing."""
    with closing(open_reader(voters.checkpoint_path("node1"))) as db:
        return queries.counts_by_state(db)[state]


def _wait_for_page_s(voters: Runners, word: str, since_s: float) -> float:
    """Return the seconds from `since_s` until the first page with `word` in its subject, or inf after a timeout."""
    while True:
        paged_s = first_page_s(voters.processes.folder / PAGES, word)
        if paged_s < math.inf or time.time() > since_s + PAGE_TIMEOUT_S:
            return paged_s - since_s
        time.sleep(POLL_S)


def first_page_s(log: Path, word: str) -> float:
    """Return the Unix time of the first page with `word` in its subject, or inf."""
    pages = (line.partition(" ") for line in log.read_text(encoding="utf-8").split("\n")[:-1])
    return min((float(sent_s) for sent_s, _, subject in pages if word in subject.lower()), default=math.inf)


def _cells(phase: Phase) -> list[str]:
    idle_percent = None if phase.idle_share is None else 100 * phase.idle_share
    counts = (phase.elections, phase.owner_stall_ms, phase.follower_stall_ms, phase.canary_skips)
    return [
        phase.name,
        _format(phase.duration_s),
        _format(phase.cpu_s, 1),
        *map(_format, counts),
        _format(idle_percent, 1),
        _format(phase.page_s),
        _format(phase.peak_mib),
        *(_format(phase.view_ms.get(view)) for view in VIEWS),
    ]


def _format(figure: float | None, digits: int = 0) -> str:
    return "" if figure is None else f"{figure:,.{digits}f}"


def _print_row(cells: Sequence[str]) -> None:
    padded = (cell.ljust(len(heading)) for cell, heading in zip(cells, _COLUMNS, strict=True))
    print_line(f"| {' | '.join(padded)} |")


def _print_stalls(phases: Sequence[Phase]) -> None:
    print_line("")
    rows = [[phase.name, which, str(stall)] for phase in phases for which, stall in phase.stalls.items()]
    table(["phase", "longest stall of", "duration and step"], rows)


def _print_checks(title: str, checks: Sequence[Check]) -> None:
    print_line("")
    table(["metric", title, "target", "met"], [each.cells() for each in checks])

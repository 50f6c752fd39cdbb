"""Measures a cluster in consecutive phases, which leave no gap in which a stall or an election could hide."""

import http.client
import math
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from operator import attrgetter
from typing import Final

from bench.support import console
from bench.support.canary import Canary
from bench.support.figures import MS
from bench.support.processes import Failed
from bench.support.product import POLL_S
from bench.support.runners import Runners
from bench.support.stall import Stall

VIEWS: Final = ("status", "/metrics", "console")
MONITORING: Final = ("/v1/status", "/metrics?schedules=0")
MONITORING_REQUESTS: Final = 200
REQUEST_TIMEOUT_S: Final = 60
IDLE_WINDOW_S: Final = 3
CANARY_GRACE_S: Final = 10
"""How long the end of a phase waits for the canary's last runs, before they count as skipped."""


@dataclass
class Phase:
    """The measurements of one phase.

    Attributes:
        cpu_s: the CPU time of the busiest voter.
        owner_stall_ms: the longest iteration of its event loop, in CPU time. Likewise `follower_stall_ms`.
        stalls: the iterations that explain those two and any election, by a description.
        peak_mib: the highest resident memory of any voter so far.
        view_ms: the slowest request for each of `VIEWS`; inf if one failed.
        monitoring_cpu_ms: the owner's CPU time for one request of each of `MONITORING`, if the phase measured that.
        idle_share: the busiest voter's share of a core while nothing changed, if the phase had such a time.
        page_s: the time from the start of the phase's problem until its first page; inf if none came.
    """

    name: str
    duration_s: float = 0.0
    cpu_s: float = 0.0
    elections: int = 0
    owner_stall_ms: int = 0
    follower_stall_ms: int = 0
    stalls: dict[str, Stall] = field(default_factory=dict)
    canary_skips: int = 0
    peak_mib: float = 0.0
    view_ms: dict[str, float] = field(default_factory=dict)
    monitoring_cpu_ms: dict[str, float] = field(default_factory=dict)
    idle_share: float | None = None
    page_s: float | None = None


class Recorder:
    """Records the phases of a cluster that has a console, a canary and the probe `step_probe`.

    Attributes:
        phase: the measurements so far of the current phase.
    """

    def __init__(self, voters: Runners, first_phase: str) -> None:
        """Begin the first phase once the cluster has an owner."""
        self._voters = voters
        self.phase = Phase(first_phase)
        _, self._term = self._find_owner()
        self._began_s, self._began_cpu_s = time.time(), self._cpu_s()
        self._stalls_read = dict.fromkeys(voters.ports, 0)
        for name in voters.ports:
            # A voter verifies its files before it takes part in the cluster, so that stall delays no heartbeat.
            voters.processes.wait_for(f"{name} to serve", partial(voters.get_json, name, "/v1/owner"))
            self._take_stalls(name)
        self._canary = Canary(voters)
        self._canary_from_s = self._canary.first_s
        self._session = console.sign_in(voters)

    @property
    def owner(self) -> str:
        """The voter that is the owner now."""
        return self._find_owner()[0]

    def request_views(self) -> None:
        """Request the owner's status and metrics, and the console's first page."""
        port, headers = self._voters.ports[self.owner], self._voters.operator_headers
        durations_ms = (
            _time_request_ms(port, "/v1/status", headers),
            _time_request_ms(port, "/metrics", headers),
            _time_request_ms(self._session.port, "/", self._session.headers),
        )
        for view, duration_ms in zip(VIEWS, durations_ms, strict=True):
            self.phase.view_ms[view] = max(duration_ms, self.phase.view_ms.get(view, 0))

    def measure_monitoring(self) -> None:
        """Record the owner's CPU time per request. The requests follow each other, so that its other work adds little."""
        owner = self.owner
        for path in MONITORING:
            before_s = self._voters.processes.cpu_s(owner)
            for _ in range(MONITORING_REQUESTS):
                if _time_request_ms(self._voters.ports[owner], path, self._voters.operator_headers) == math.inf:
                    raise Failed(f"GET {path} failed")
            used_s = self._voters.processes.cpu_s(owner) - before_s
            self.phase.monitoring_cpu_ms[path] = MS * used_s / MONITORING_REQUESTS

    def measure_idle(self, seconds: float) -> None:
        """Send no request for `seconds`, and record the share of a core that the busiest voter uses."""
        before = self._cpu_s()
        time.sleep(seconds)
        self.phase.idle_share = self._most_cpu_s_since(before) / seconds

    def wait_until_idle(self, share: float, timeout_s: float) -> None:
        """Wait until no voter uses more than a share of a core."""

        def is_idle() -> bool:
            before = self._cpu_s()
            time.sleep(IDLE_WINDOW_S)
            return self._most_cpu_s_since(before) <= share * IDLE_WINDOW_S

        self._voters.processes.wait_for("the voters to be idle", is_idle, timeout_s)

    def finish(self, next_phase: str = "") -> Phase:
        """Return the current phase's measurements, and begin the next."""
        phase, self.phase = self.phase, Phase(next_phase)
        phase.canary_skips = self._count_canary_skips()
        owner, term = self._find_owner()
        phase.elections, self._term = term - self._term, term
        of_owner = self._take_stalls(owner)
        of_followers = [each for name in self._voters.ports if name != owner for each in self._take_stalls(name)]
        phase.owner_stall_ms = max(of_owner).cpu_ms
        phase.follower_stall_ms = max(of_followers).cpu_ms
        phase.stalls = {
            "owner, by CPU time": max(of_owner),
            "owner, by elapsed time": max(of_owner, key=attrgetter("wall_ms")),
            "followers, by CPU time": max(of_followers),
            "followers, by elapsed time": max(of_followers, key=attrgetter("wall_ms")),
        }
        phase.peak_mib = self._voters.peak_rss_mib()
        phase.cpu_s, self._began_cpu_s = self._most_cpu_s_since(self._began_cpu_s), self._cpu_s()
        phase.duration_s, self._began_s = time.time() - self._began_s, time.time()
        return phase

    def _count_canary_skips(self) -> int:
        """Count the canary's occurrences since the last call that have not started."""
        due = range(self._canary_from_s, math.floor(time.time()))
        self._canary_from_s = max(due.start, due.stop)
        deadline_s = time.time() + CANARY_GRACE_S
        # Its runs start in order, so a later start shows that all earlier occurrences have started or were skipped.
        while not self._canary.delays_ms(range(due.stop - 1, math.ceil(deadline_s))) and time.time() < deadline_s:
            time.sleep(POLL_S)
        return len(due) - len(self._canary.delays_ms(due))

    def _find_owner(self) -> tuple[str, int]:
        """Wait until a voter is the owner, and return it and its Raft term. Unlike `status`, this reads no row."""

        def ask_each() -> tuple[str, int] | None:
            views = filter(None, (self._voters.get_json(name, "/v1/owner") for name in self._voters.ports))
            return next(((each["owner"], each["term"]) for each in views if each["owner"] == each["voter"]), None)

        return self._voters.processes.wait_for("an owner", ask_each, every_s=POLL_S)

    def _take_stalls(self, name: str) -> list[Stall]:
        """Return the stalls that a voter has recorded since the last call, or else an empty one."""
        path = self._voters.probe_path(name)
        lines = path.read_text(encoding="utf-8").split("\n")[:-1] if path.exists() else []
        new, self._stalls_read[name] = lines[self._stalls_read[name] :], len(lines)
        return list(map(Stall.parse, new)) or [Stall()]

    def _cpu_s(self) -> dict[str, float]:
        return {name: self._voters.processes.cpu_s(name) for name in self._voters.ports}

    def _most_cpu_s_since(self, before: dict[str, float]) -> float:
        return max(used_s - before[name] for name, used_s in self._cpu_s().items())


def _time_request_ms(port: int, path: str, headers: dict[str, str]) -> float:
    """Return how long a GET takes until the end of its response, or inf if it fails."""
    start_s = time.perf_counter()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=REQUEST_TIMEOUT_S)
    with closing(connection), suppress(OSError, http.client.HTTPException):
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        response.read()
        if response.status == HTTPStatus.OK:
            return MS * (time.perf_counter() - start_s)
    return math.inf

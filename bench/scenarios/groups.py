"""What groups cost the owner, and how soon a quiet one starts beside a busy one."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime
from itertools import batched, count
from pathlib import Path
from typing import Any, Final

from bench.support import noop_tasks, runners
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import POLL_S, TIMEOUT_S, Product
from bench.support.rig import DEFAULT_SLOTS
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line
from fencepost.models.jobs import MAX_SUBMITTED, SUBMIT_JOBS

FEWER: Final = 100
"""The cluster to compare with has this many times fewer groups."""
MAX_MEASURED: Final = 2_000


class Site:
    """A cluster whose default pool is closed between measurements."""

    def __init__(self, voters: runners.Runners, per_group: dict[str, object]) -> None:
        self.voters, self._per_group, self._ids = voters, per_group, count()
        self._product = Product(voters, DEFAULT_SLOTS, noop_tasks.WORKER, limit_pool=False)
        self.set_limit(0)

    def set_limit(self, limit: int) -> None:
        self.voters.post("/v1/apply", {"pools": [{"name": "default", "limit": limit, "per_group": self._per_group}]})

    def submit(self, groups: Iterable[object], task: str = "bench.noop") -> None:
        """Submit one job for each item, in the group that it names."""
        job = {"namespace": "bench", "call": {"task": task}}
        for names in batched(groups, MAX_SUBMITTED, strict=False):
            jobs = [{**job, "id": str(next(self._ids)), "group": str(name)} for name in names]
            self.voters.post(SUBMIT_JOBS.path, {"jobs": jobs})

    def get(self, path: str) -> Any:  # noqa: ANN401 - JSON
        return self.voters.processes.wait_for(path, lambda: self.voters.get_json(leader_of(self.voters), path))

    def succeeded(self) -> int:
        return self._product.run_counts()["Succeeded"]

    def run_jobs(self, jobs: int) -> int:
        """Open the pool until at least this many jobs have succeeded, and return how many have."""
        before = self.succeeded()
        self.set_limit(DEFAULT_SLOTS)
        self.voters.processes.wait_for("the jobs", lambda: self.succeeded() >= before + jobs, TIMEOUT_S, POLL_S)
        self.set_limit(0)
        return self.succeeded() - before

    def owner_ms_per_job(self, groups: list[object]) -> float:
        """Add a job to each of these groups, run as many jobs, and return the owner's whole CPU time for each."""
        self.submit(groups)
        term, owner = self.voters.term(), leader_of(self.voters)
        before_s = self.voters.processes.cpu_s(owner)
        jobs = self.run_jobs(len(groups))
        if self.voters.term() != term:
            raise Failed("the owner changed; repeat on a quiet machine")
        return MS * (self.voters.processes.cpu_s(owner) - before_s) / jobs


def run(folder: Path, rounds: int, groups: int, backlog: int) -> None:
    """Print the turns that a quiet group waits, and the owner's cost beside many and few groups."""
    folders = (folder / f"groups{n}" for n in count())
    with _running(next(folders), {}) as site:
        site.submit(["busy"] * backlog, "bench.brief")
        site.set_limit(1)
        passed = [_passed_by(site, f"quiet{n}") for n in range(rounds)]
    print_line(
        f"Jobs of a group with {backlog:,} that got a slot ahead of a quiet group's: {passed}; the target is 0.\n"
    )
    few = max(groups // FEWER, DEFAULT_SLOTS)
    rows = [_compare_cost(folders, rounds, groups, few, is_blocked=each) for each in (False, True)]
    print_comparisons(f"{groups:,} groups", f"{few:,} groups", rows)


def _passed_by(site: Site, group: str) -> int:
    """Submit one job, and count the others that are claimed while it waits."""

    def claimed_at(run_id: str) -> datetime:
        return datetime.fromisoformat(site.get(f"/v1/runs/{run_id}")["attempts"][0]["claimed_at"])

    wait_for, before = site.voters.processes.wait_for, site.succeeded()
    wait_for("the backlog to move", lambda: site.succeeded() > before)
    site.voters.post("/v1/jobs", {"namespace": "bench", "id": group, "group": group, "call": {"task": "bench.noop"}})
    job = f"/v1/job?namespace=bench&id={group}"
    wait_for("its result", lambda: site.get(job)["state"] == "Succeeded", TIMEOUT_S)
    run_id = site.get(job)["run_id"]
    created, claimed = datetime.fromisoformat(site.get(f"/v1/runs/{run_id}")["created_at"]), claimed_at(run_id)
    finished = site.get("/v1/runs?state=Succeeded&limit=1000")
    recent = (each for each in finished if datetime.fromisoformat(each["attempts"][0]["ended_at"]) >= created)
    return sum(created < claimed_at(each["run_id"]) < claimed for each in recent)


def _compare_cost(folders: Iterator[Path], rounds: int, many: int, few: int, *, is_blocked: bool) -> Comparison:
    """Blocked groups have used up their rate, and the measured jobs then belong to new groups."""
    per_group: dict[str, object] = {"limit": 1, "rate": "1/d"} if is_blocked else {"limit": 1}
    jobs, new_groups = min(many // 4, MAX_MEASURED), (f"new{n}" for n in count())

    def measure(site: Site, groups: int) -> float:
        return site.owner_ms_per_job([next(new_groups) if is_blocked else n % groups for n in range(jobs)])

    with _running(next(folders), per_group) as large, _running(next(folders), per_group) as small:
        for site, groups in ((large, many), (small, few)):
            if is_blocked:
                site.submit(range(groups))
                site.run_jobs(groups)
            site.submit(n % groups for n in range(many))
            measure(site, groups)  # warms it up
        found = alternate(rounds, {"many": lambda: measure(large, many), "few": lambda: measure(small, few)})
    title = f"Owner CPU per job, ms: {'nearly all blocked' if is_blocked else 'all ready'}"
    return Comparison(title, found["many"], found["few"], at_most(1.5), 2)


@contextmanager
def _running(folder: Path, per_group: dict[str, object]) -> Iterator[Site]:
    with runners.running(folder, runners.Setup(rate_limit=RATE_LIMIT)) as voters:
        yield Site(voters, per_group)
        voters.processes.kill("worker", *voters.ports)

"""The shapes that a backlog can have, and the requests that read or change a whole backlog.

Each shape adds the items with some numbers to a site, through the real state machine.
"""

from itertools import batched

from fencepost.models.bulk import MAX_BATCH
from fencepost.models.queries import MAX_ROWS
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from tests.support.large_site import large_site
from tests.support.required import BANK, JOB, schedule
from tests.support.route_requests import Call, add_other_work, get, requests

LARGE_ARGUMENT = "x" * 60_000


async def small_site():
    """Return a site with just the work that each route needs."""
    site = await large_site(healthy=1, paused=1, failed=2, missed=1, late=3, dependant=1)
    await add_other_work(site)
    await site.post("/v1/apply", {"pools": [{"name": "default", "limit": 100_000}]})
    return site


async def submit(site, jobs):
    """Return the run IDs of these variants of `JOB`."""
    run_ids = []
    for batch in batched(jobs, 10, strict=False):
        bodies = [{key: value for key, value in (JOB | each).items() if value is not None} for each in batch]
        run_ids += (each["job"]["run_id"] for each in (await site.post("/v1/jobs/batch", {"jobs": bodies}))["results"])
    return run_ids


async def fail(site, jobs):
    for run_id in await submit(site, (each | {"retry": {"attempts": 1}} for each in jobs)):
        site.fail(run_id)


async def one_task(site, numbers):
    await fail(site, ({"id": f"j{n}"} for n in numbers))


async def many_tasks(site, numbers):
    await fail(site, ({"id": f"j{n}", "call": {"task": f"task{n}"}} for n in numbers))


async def many_namespaces(site, numbers):
    await fail(site, ({"namespace": f"tenant{n}"} for n in numbers))


async def many_groups(site, numbers):
    """Each group has a job that failed with its own exit code, and one that waits."""
    jobs = ({"id": f"j{n}", "group": f"g{n}", "retry": {"attempts": 1}} for n in numbers)
    for n, run_id in zip(numbers, await submit(site, jobs), strict=True):
        site.report(site.launch(run_id), succeeded=False, reason="exit", exit_code=1 + n, ended_ms=site.clock.now_ms)
    await submit(site, ({"id": f"waiting{n}", "group": f"g{n}"} for n in numbers))


async def large_arguments(site, numbers):
    await fail(
        site, ({"id": f"j{n}", "call": {"task": "pay", "args": {"n": n, "text": LARGE_ARGUMENT}}} for n in numbers)
    )


async def deep_dependants(site, numbers, depth=4):
    """Chains wait for their first schedules, which failed."""
    for chain in batched(numbers, depth, strict=False):
        first, *rest = (f"link{n}" for n in chain)
        dependants = (schedule(name, after=upstream) for name, upstream in zip(rest, (first, *rest), strict=False))
        await site.apply(schedule(first), *dependants)
        site.fail(site.due((site.clock.now_ms - site.start_ms) // 60_000 + 1, first))


async def many_endpoints(site, numbers):
    """Each has a failed delivery."""
    for batch in batched(numbers, 8, strict=False):
        await site.post("/v1/apply", {"endpoints": [BANK | {"name": f"bank{n}"} for n in batch]})
    await fail(site, ({"id": f"j{n}", "call": None, "webhook": {"endpoint": f"bank{n}"}} for n in numbers))


async def unknown_jobs(site, numbers):
    for run_id in await submit(site, ({"id": f"j{n}"} for n in numbers)):
        site.live.commit(LoseOp(site.launch(run_id, host="host2"), 1, "worker_out_of_contact"))
    site.db.execute("UPDATE attempts SET worker = 'w2' WHERE host = 'host2'")  # an attestation lists all those of w1
    site.voter.machine.clear_caches()


async def restored_jobs(site, numbers):
    """A restore gives each Pending job an Unknown attempt without a worker."""
    await submit(site, ({"id": f"j{n}"} for n in numbers))
    restore(site.db, Restore(queries.head(site.db).generation + 1, site.clock.now_ms, "olga", "the voters are gone"))
    site.voter.machine.clear_caches()


async def many_skipped_ranges(site, numbers):
    """One schedule of webhooks alternates between missed and frozen occurrences. Range `n` is minute `n + 1`."""
    await site.apply(schedule("hooks", webhook={"endpoint": "bank"}), endpoints=[BANK])
    for n in numbers:
        site.skip(n + 1, n + 1, "frozen" if n % 2 else "missed_window", name="hooks")


SHAPES = (
    one_task,
    many_tasks,
    many_namespaces,
    many_groups,
    large_arguments,
    deep_dependants,
    many_endpoints,
    unknown_jobs,
)


def backlog_requests(site):
    """Return the calls of each route: those of `requests`, and the largest that the backlog allows."""

    def run_ids(state):
        query = "SELECT run_id FROM runs WHERE state = ? ORDER BY run_id DESC LIMIT ?"
        return [run_id for (run_id,) in site.db.execute(query, (state, MAX_BATCH))]

    failed, pending, since = run_ids("Failed"), run_ids("Pending"), site.at(0)
    filters = ({"task": "nobody"}, {"prefix": "nobody"}, {"state": "Active"}, {"by_failure": "true", "since": since})
    reads = {
        "/v1/runs": [get(limit=MAX_ROWS), *(get(limit=1, **each) for each in filters)],
        "/v1/jobs": [get(limit=MAX_ROWS), *(get(limit=1, order="newest", **each) for each in filters)],
        "/v1/events": [get(limit=MAX_ROWS)],
        "/v1/unknown": [get(limit=MAX_ROWS)],
        "/v1/deliveries": [get(limit=MAX_ROWS)],
        "/v1/history": [get(by_failure="true"), get(task="pay")],
        "/v1/unfinished": [get(task="pay")],
        "/v1/runs/{id}": [Call(path=f"/v1/runs/{each[0]}") for each in (failed, pending)],
    }
    changes = {
        "/v1/rerun/batch": [Call({"run_ids": failed})],
        "/v1/resolve/batch": [Call({"run_ids": failed, "outcome": "done"})],
        "/v1/cancel/batch": [Call({"run_ids": pending})],
    }
    calls = requests(site, size=2)
    for method, more in (("GET", reads), ("POST", changes)):
        for path, each in more.items():
            calls[method, path] += each
    return calls

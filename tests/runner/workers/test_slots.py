"""The owner fills the slots for each kind of work and each pool, and respects their reservations."""

from collections import Counter
from collections.abc import Iterable, Sequence

from hypothesis import given
from hypothesis import strategies as st

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.schedules.planned import WorkScope
from fencepost.runner.workers.assignment import assign_runs
from fencepost.runner.workers.claim_filters import delivery_filter, run_filters
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.sharing import slot_demand
from fencepost.worker.protocol.kinds import DEFAULT_KINDS, Kind
from fencepost.worker.protocol.slots import Places, Taken
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.rows import attempt, by_worker, contact, held, pool, worker_capacities

POOLS = ("default", "gpu", "big")
LIMITS = {name: pool(name, 1_000) for name in POOLS}
NEEDS: dict[Kind, str | None] = {"command": None, "webhook": None, "task": "t", "remote": "@remote"}
Work = tuple[Kind, str]


def worker(slot_limits: Places, at_work: Iterable[Work] = (), name: str = "w1") -> Contact:
    taken = Counter(at_work)
    return contact(
        name,
        slots=max(0, slot_limits.total - taken.total()),
        slot_limits=slot_limits,
        taken=[Taken(*work, count) for work, count in taken.items()],
        tasks={"t": TaskForm("t")},
    )


def runs(wanted: Iterable[Work], namespace: str = "demo") -> list[Claimable]:
    return [
        Claimable(
            f"{namespace}{n:04}", namespace, where, 1, NEEDS[kind], endpoint="hook" if kind == "webhook" else None
        )
        for n, (kind, where) in enumerate(wanted)
    ]


def given_out(wanted: Sequence[Work], *workers: Contact, claimed: Sequence[Attempt] = ()) -> list[tuple[str, Work]]:
    """Return which worker gets what, in order."""
    known = {run.run_id: (run.kind, run.pool) for run in runs(wanted)}
    found = assign_runs(
        runs(wanted), worker_capacities(workers, by_worker(claimed), served_s=0.0, poll_s=5.0), LIMITS, {}
    )
    return [(each.op.worker, known[each.op.run_id]) for each in found]


def test_remote_jobs_do_not_use_command_slots() -> None:
    edge = worker(Places(10, {"command": 8, "remote": 2_000}))
    wanted: list[Work] = [("remote", "default")] * 600 + [("command", "default")] * 20 + [("webhook", "default")] * 20
    got = Counter(kind for _, (kind, _) in given_out(wanted, edge))
    assert got == {"remote": 600, "command": 8, "webhook": 10}


def test_a_pools_dedicated_slot_is_reserved_for_it() -> None:
    slot_limits = Places(8, pools={"gpu": 1})
    default, gpu = ("command", "default"), ("command", "gpu")
    assert Counter(work for _, work in given_out([default] * 20 + [gpu] * 20, worker(slot_limits))) == {
        default: 7,
        gpu: 1,
    }
    assert given_out([default] * 20, worker(slot_limits, [default] * 7)) == []
    assert given_out([gpu] * 20, worker(slot_limits, [default] * 7)) == [("w1", gpu)]
    assert given_out([default], worker(Places(1, pools={"gpu": 1}))) == [("w1", default)], "the only place is for all"


def test_a_claim_newer_than_the_last_poll_uses_a_slot_of_its_kind() -> None:
    slot_limits = Places(1, {"remote": 1})
    new = attempt("r1", state=AttemptState.CLAIMED, kind="remote")
    assert given_out([("remote", "default"), ("command", "default")], worker(slot_limits), claimed=[new]) == [
        ("w1", ("command", "default"))
    ]


def test_only_work_with_a_free_slot_is_read() -> None:
    """Else the many runs that wait for a full kind would hide the few of another one."""
    full: list[Work] = [("remote", "default")] * 2
    room = worker_capacities([worker(Places(3, {"remote": 2}, {"gpu": 1}), full)], {}, served_s=0.0, poll_s=5.0)
    found = run_filters(room, LIMITS)
    assert {kind: (each.capabilities, each.by_pool.get("default", 0)) for kind, each in found.items()} == {
        "command": ({""}, 2),
        "task": ({"t"}, 2),
        "remote": (set(), 0),
        "pod": (set(), 0),
    }
    assert delivery_filter(room, LIMITS).by_pool == {"default": 2, "big": 2, "gpu": 1}
    shared = worker_capacities([contact(slots=3)], {}, served_s=0.0, poll_s=5.0)
    assert run_filters(shared, LIMITS).keys() == {"command"}, "one look is enough where all share their slots"


def test_hung_commands_of_one_namespace_leave_a_command_slot_for_another() -> None:
    """However many slots are free for other work."""
    slot_limits, hang = Places(5, {"command": 3}), [attempt(f"h{n}", namespace="a") for n in range(2)]
    mine = {key: row for each in hang for key, row in held(each.run_id).items()}
    busy = contact(slots=6, slot_limits=slot_limits, taken=[Taken("command", "default", 2)], held=mine)
    planned = tuple(WorkScope("default", "command", name) for name in "ab")
    shared = slot_demand(planned, hang, {"w1": busy}.get)
    room = worker_capacities([busy], by_worker(hang), served_s=0.0, poll_s=5.0)
    for namespace, count in (("a", 0), ("b", 1)):
        assert len(assign_runs(runs([("command", "default")] * 3, namespace), room, LIMITS, {}, shared)) == count


work = st.tuples(st.sampled_from(DEFAULT_KINDS), st.sampled_from(POOLS))
some_slot_limits = st.builds(
    Places,
    st.integers(0, 4),
    st.dictionaries(st.sampled_from(DEFAULT_KINDS), st.integers(1, 4)),
    st.dictionaries(st.sampled_from(POOLS[1:]), st.integers(1, 3)),
)


def reached(slot_limits: Places, at_work: Counter[Work], wanted: Work) -> bool:
    """Return whether a limit that was stated keeps work from a worker, counted the long way."""
    kind, where = wanted
    alike = {kind} if kind in slot_limits.kinds else set(DEFAULT_KINDS) - slot_limits.kinds.keys()
    size = slot_limits.kinds.get(kind, slot_limits.other)
    if sum(count for (one, _), count in at_work.items() if one in alike) >= size:
        return True
    if where in slot_limits.pools:
        return sum(count for (_, one), count in at_work.items() if one == where) >= slot_limits.pools[where]
    rest = sum(count for (one, pool), count in at_work.items() if one in alike and pool not in slot_limits.pools)
    return rest >= max(1, size - sum(slot_limits.pools.values()))


@given(
    slot_limits=st.lists(some_slot_limits, min_size=1, max_size=3),
    rounds=st.lists(st.lists(work, max_size=25), max_size=4),
)
def test_no_limit_is_exceeded_and_no_usable_slot_is_idle(slot_limits: list[Places], rounds: list[list[Work]]) -> None:
    """Nothing ends, so the slots fill up; each round's claims are known to the next one's polls."""
    at_work = {f"w{n}": Counter[Work]() for n in range(len(slot_limits))}
    by_name = dict(zip(at_work, slot_limits, strict=True))
    for wanted in rounds:
        workers = [worker(by_name[name], at_work[name].elements(), name) for name in at_work]
        got = given_out(wanted, *workers)
        for name, one in got:
            at_work[name][one] += 1
        for name, those in by_name.items():
            counts = at_work[name]
            for kind, most in those.kinds.items():
                assert sum(count for (one, _), count in counts.items() if one == kind) <= most
            assert sum(count for (one, _), count in counts.items() if one not in those.kinds) <= those.other
            for where, most in those.pools.items():
                assert sum(count for (_, one), count in counts.items() if one == where) <= most
        for left in (Counter(wanted) - Counter(one for _, one in got)).elements():
            assert all(reached(those, at_work[name], left) for name, those in by_name.items())


@given(slot_limits=some_slot_limits, others=st.lists(work, max_size=60), wanted=work)
def test_dedicated_slots_are_never_taken_by_another_kind_or_pool(
    slot_limits: Places, others: list[Work], wanted: Work
) -> None:
    """Everything else came first, and never ends."""
    kind, where = wanted
    own_kind, own_pool = kind in slot_limits.kinds, where in slot_limits.pools
    if not own_kind and not own_pool:
        return
    if own_pool and slot_limits.kinds.get(kind, slot_limits.other) <= sum(slot_limits.pools.values()):
        return  # the pools have more for themselves than there is
    rivals = [(one, pool) for one, pool in others if (pool != where if own_pool else one != kind)]
    at_work = [one for _, one in given_out(rivals, worker(slot_limits))]
    assert given_out([wanted], worker(slot_limits, at_work)) == [("w1", wanted)]

"""The last free slot is kept for a namespace that has none, so that hung jobs cannot exclude another namespace."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.schedules.planned import WorkScope
from fencepost.runner.workers.assignment import assign_runs
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.sharing import slot_demand
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.rows import attempt, by_worker, contact, held, pool, worker_capacities

BOTH = (WorkScope("default", "command", "a"), WorkScope("default", "command", "b"))


def busy(slots: int, *rows: Attempt, worker: str = "w1") -> Contact:
    """Return a worker that has so many free slots beside what it holds."""
    mine = {key: row for each in rows if each.worker == worker for key, row in held(each.run_id).items()}
    return contact(worker, slots=slots, held=mine)


def of(namespace: str, count: int, where: str = "default") -> list[Claimable]:
    return [Claimable(f"{namespace}{n:03}", namespace, where, 1) for n in range(count)]


def claimed(
    runs: list[Claimable],
    *workers: Contact,
    hang: tuple[Attempt, ...] = (),
    planned: tuple[WorkScope, ...] = BOTH,
    **limits: int,
) -> Counter[str]:
    """Return how many claims each namespace gets, and at which worker."""
    contacts = {each.worker: each for each in workers}
    room = worker_capacities(workers, by_worker(hang), served_s=0.0, poll_s=5.0)
    pools = {name: pool(name, limit) for name, limit in ({"default": 64} | limits).items()}
    shared = slot_demand(planned, hang, contacts.get)
    return Counter(f"{one.namespace}@{one.op.worker}" for one in assign_runs(runs, room, pools, {}, shared))


def hanging(namespace: str, count: int, worker: str = "w1") -> tuple[Attempt, ...]:
    return tuple(attempt(f"h{namespace}{n}", worker=worker, namespace=namespace) for n in range(count))


def test_one_slot_is_reserved_for_a_namespace_without_running_work() -> None:
    assert claimed(of("a", 9), contact(slots=4)) == {"a@w1": 3}


def test_the_reserved_slot_is_assigned_at_once() -> None:
    stuck = busy(1, *hanging("a", 3))
    assert claimed(of("a", 9), stuck, hang=hanging("a", 3)) == {}
    assert claimed([*of("a", 9), *of("b", 9)], stuck, hang=hanging("a", 3)) == {"b@w1": 1}


def test_no_slot_is_reserved_for_a_single_namespace() -> None:
    assert claimed(of("a", 9), contact(slots=4), planned=BOTH[:1]) == {"a@w1": 4}
    elsewhere = (BOTH[0], WorkScope("gpu", "command", "b"))
    assert claimed(of("a", 9), contact(slots=4, pools=frozenset({"default"})), planned=elsewhere) == {"a@w1": 4}
    bound = contact(slots=4, namespaces=frozenset({"a"}))
    assert claimed(of("a", 9), bound) == {"a@w1": 4}
    webhooks = (BOTH[0], WorkScope("default", "webhook", "b"))
    assert claimed(of("a", 9), contact(slots=4, serves=frozenset({"command"})), planned=webhooks) == {"a@w1": 4}


def test_no_slot_is_reserved_once_every_namespace_has_one() -> None:
    hang = (*hanging("a", 1), *hanging("b", 1))
    assert claimed(of("a", 9), busy(2, *hang), hang=hang) == {"a@w1": 2}


def test_a_single_slot_is_not_reserved() -> None:
    assert claimed(of("a", 9), contact(slots=1)) == {"a@w1": 1}
    given_up = replace(hanging("a", 1)[0], unresolved=True)
    assert claimed(of("a", 9), contact(slots=1), hang=(given_up,)) == {"a@w1": 1}


def test_equivalent_workers_share_one_reserved_slot() -> None:
    assert claimed(of("a", 9), contact("w1", slots=1), contact("w2", slots=1)) == {"a@w1": 1}
    assert claimed(of("a", 99), contact("w1", slots=4), contact("w2", slots=4)).total() == 7
    own = contact("w2", slots=2, namespaces=frozenset({"a"}))
    assert claimed(of("a", 9), contact("w1", slots=2), own) == {"a@w1": 1, "a@w2": 2}


def test_a_pool_reserves_its_last_slot_too() -> None:
    planned = tuple(replace(each, pool="small") for each in BOTH)
    assert claimed(of("a", 9, "small"), contact(slots=9), planned=planned, small=3) == {"a@w1": 2}


names = st.sampled_from(["a", "b", "c"])


@given(
    slots=st.lists(st.integers(1, 4), min_size=1, max_size=3),
    rounds=st.lists(st.lists(names, max_size=12), min_size=1, max_size=5),
)
def test_one_namespace_never_holds_all_of_several_slots(slots: list[int], rounds: list[list[str]]) -> None:
    """Nothing ever ends. Then each namespace that comes while one alone has work gets a place in the very next turn."""
    planned = tuple(WorkScope("default", "command", name) for name in "abc")
    opened: list[Attempt] = []
    serial = 0
    for wanted in rounds:
        taken = Counter(each.worker for each in opened)
        workers = [busy(free - taken[f"w{n}"], *opened, worker=f"w{n}") for n, free in enumerate(slots)]
        runs = [Claimable(f"r{serial + n:04}", name, "default", 1) for n, name in enumerate(wanted)]
        serial += len(runs)
        before = {each.namespace for each in opened}
        contacts = {each.worker: each for each in workers}
        found = assign_runs(
            runs,
            worker_capacities(workers, by_worker(opened), served_s=0.0, poll_s=5.0),
            {"default": pool(limit=99)},
            {},
            slot_demand(planned, opened, contacts.get),
        )
        if sum(slots) > 1 and len(before) == 1 and set(wanted) - before:
            assert {one.namespace for one in found} - before, "whoever came got a place at once"
        opened += [attempt(one.op.run_id, worker=one.op.worker, namespace=one.namespace) for one in found]
        if sum(slots) > 1 and len(opened) == sum(slots):
            assert len({each.namespace for each in opened}) > 1


def test_slots_are_reserved_separately_for_workers_with_different_tasks() -> None:
    """Two programs that call tasks and run nothing else: what hangs in one leaves its own last place, not the other's."""
    serves = frozenset[Kind]({"task"})
    planned = (WorkScope("default", "task", "a"), WorkScope("default", "task", "b"))
    one, other = (contact(name, slots=3, serves=serves, tasks={name: TaskForm(name)}) for name in ("w1", "w2"))
    calls = [replace(run, needs="w1") for run in of("a", 9)]
    assert claimed(calls, one, other, planned=planned) == {"a@w1": 2}
    assert claimed([*calls, *(replace(run, needs="w1") for run in of("b", 9))], one, other, planned=planned) == {
        "a@w1": 2,
        "b@w1": 1,
    }

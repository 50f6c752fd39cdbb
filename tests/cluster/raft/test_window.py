import pytest

from fencepost.cluster.entry import Entry
from fencepost.cluster.raft import progress
from fencepost.cluster.raft.progress import InFlightWindow


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "MAX_BATCH_BYTES", 100)
    monkeypatch.setattr(progress, "MAX_WINDOW_BYTES", 200)


def entries(*sizes: int) -> list[Entry]:
    return [Entry(bytes(size - progress.ENTRY_OVERHEAD_BYTES), index, 1) for index, size in enumerate(sizes, start=5)]


def test_a_batch_ends_at_its_bound() -> None:
    assert len(InFlightWindow().next_batch(entries(40, 40, 40))) == 2
    assert len(InFlightWindow().next_batch(entries(50, 50, 1 + 16))) == 2


def test_one_entry_always_fits() -> None:
    assert len(InFlightWindow().next_batch(entries(500, 20))) == 1
    assert InFlightWindow().next_batch([]) == []


def test_a_full_window_waits_for_acknowledgements() -> None:
    flow = InFlightWindow()
    waiting = entries(90, 90, 90, 90)
    for start in range(3):
        batch = flow.next_batch(waiting[start:])
        assert len(batch) == 1
        flow.record_sent(batch)
    assert not flow.next_batch(waiting[3:])
    flow.record_ack(5)
    assert len(flow.next_batch(waiting[3:])) == 1


def test_a_new_link_starts_empty() -> None:
    flow = InFlightWindow()
    flow.record_sent(entries(500))
    assert not flow.next_batch(entries(20))
    flow.clear()
    assert flow.next_batch(entries(20))

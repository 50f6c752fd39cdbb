"""The owner never treats an incomplete list of held attempts as complete, which would lose running work."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import patch

from hypothesis import example, given
from hypothesis import strategies as st

from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.registry import WorkerRegistry
from fencepost.worker.admission import held_listing
from fencepost.worker.admission.held_listing import HeldListing
from fencepost.worker.admission.reports import poll_entry
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import Acknowledge, Fence, Reserve
from fencepost.worker.protocol import Held, Poll
from tests.support.clock import VirtualClock, VirtualLoop
from tests.support.fake_owner import claim
from tests.support.worker import START_MS

MOST = 3
RETURNING = [
    ("poll", "answered"),
    ("reserve", 0),
    ("owner", 1),
    *[("poll", "answered")] * 2,
    ("owner", 0),
    ("poll", "answered"),
]


@contextmanager
def ledger(loop: VirtualLoop) -> Iterator[Ledger]:
    with TemporaryDirectory() as folder:
        one = Ledger.open(Path(folder), worker="w1", clock=VirtualClock(START_MS, loop), randomness=Random(1))
        try:
            yield one
        finally:
            one.close()


def record_poll(registry: WorkerRegistry, poll: Poll) -> Contact:
    contact = registry.record_poll("w1", None, None, poll, served_s=0.0, mono_s=0.0, contact_s=10.0)
    assert contact is not None
    return contact


@given(
    story=st.lists(
        st.one_of(
            st.tuples(st.sampled_from(["reserve", "fence", "settle"]), st.integers(0, 7)),
            st.tuples(st.just("poll"), st.sampled_from(["answered", "answered", "lost", "cut short", "unheard"])),
            st.tuples(st.just("owner"), st.integers(0, 1)),
        ),
        max_size=60,
    )
)
@example(story=RETURNING)
def test_a_listing_marked_complete_matches_the_held_rows(story: list[tuple[str, int | str]]) -> None:
    """Rows come, change and go, polls and answers are lost, and two voters take turns to own; each remembers what it heard."""
    with (
        closing(VirtualLoop()) as loop,
        ledger(loop) as driver,
        patch.object(held_listing, "MAX_ITEMS", MOST),
        patch("fencepost.runner.workers.registry.MAX_ITEMS", MOST),
    ):
        listing = HeldListing(driver, lambda row: poll_entry(row, "i1"))
        owners, owner, number = [WorkerRegistry(), WorkerRegistry()], 0, 0

        def poll(fate: str) -> Contact | None:
            nonlocal number
            number += 1
            message = Poll(1, "i1", driver.id, 1, number, 1, 4, listing.next_entries(), since=listing.since)
            assert len(message.held) <= MOST
            if fate == "unheard":
                return None
            contact = record_poll(owners[owner], message)
            if contact.complete:
                assert contact.held == truth(driver)
            if fate == "lost" or (fate == "answered" and not contact.known):
                listing.restart()
            elif fate == "answered":
                listing.acknowledge(number)
            return contact

        for what, which in story:
            if what == "owner":
                owner = int(which)
            elif what == "poll":
                poll(str(which))
            else:
                act(loop, driver, what, (f"r{which}", 1))
        for _ in range(2 + 2 * len(truth(driver))):
            last = poll("answered")
        assert last is not None
        assert last.complete, "left in peace, it is told all"


def truth(driver: Ledger) -> dict[Key, Held]:
    return {(row.binding.run_id, row.binding.attempt): poll_entry(row, "i1") for row in driver.unanswered()}


def act(loop: VirtualLoop, driver: Ledger, what: str, key: Key) -> None:
    if what == "reserve":
        loop.run_until_complete(driver.step(*key, Reserve(claim(key, incarnation="i1", ledger=driver.id).binding, "x")))
    elif driver.row(*key) is not None:
        loop.run_until_complete(driver.step(*key, Fence("why") if what == "fence" else Acknowledge("recorded")))

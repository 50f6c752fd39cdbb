"""A host error while launching an attempt fails only that attempt, never the worker."""

import asyncio
import errno
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import OutcomeUnknown, Refused, SubmissionUnknown
from fencepost.worker.protocol import Claim, Outputs, OutputWanted, PollReply
from tests.support.clock import VirtualLoop
from tests.support.commands import cleanup_stack, count_open_fds, engine, run_to_completion
from tests.support.worker import FakeWork, World

BY_CONTRACT = (Refused, SubmissionUnknown, OutcomeUnknown)
HOST_CALLS = ("open", "os.", "subprocess.", "socket.", "_thread.", "pty.", "fcntl.", "shutil.")
Site = tuple[str, str, int]


class Host:
    """The host of this process, as Python's audit events show it: it notes from where it is called, and can refuse one call."""

    def __init__(self) -> None:
        self.seen: dict[Site, None] | None = None
        self._refuses: Site | None = None
        sys.addaudithook(self._look)

    def _look(self, event: str, _: tuple[object, ...]) -> None:
        if (self.seen is None and self._refuses is None) or not event.startswith(HOST_CALLS):
            return
        caller = sys._getframe(1)
        if caller.f_back is not None and caller.f_back.f_code.co_name == "socketpair":
            return  # the kernel has made both ends by then: it refuses nothing here
        site = (event, caller.f_code.co_filename, caller.f_lineno)
        if self.seen is not None:
            self.seen[site] = None
        if site == self._refuses:
            self._refuses = None
            raise OSError(errno.EMFILE, "refused by the host")

    @contextmanager
    def watched(self) -> Iterator[dict[Site, None]]:
        """Note every place that calls the host meanwhile, in order."""
        self.seen = found = {}
        try:
            yield found
        finally:
            self.seen = None

    @contextmanager
    def refusing(self, site: Site) -> Iterator[None]:
        """Let the next call from one place fail."""
        self._refuses = site
        try:
            yield
        finally:
            self._refuses = None


HOST = Host()


@pytest.mark.processes
@pytest.mark.usefixtures("kill_leftovers")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # with the defect goes what it leaves
async def test_any_host_call_may_fail_once_within_the_engine_contract(folder: Path) -> None:
    async def commands(place: Path, refused: Site | None = None) -> list[str]:
        """Run one command whose keeper has to be forked, and one after it; return what the engine must not raise."""
        one, broken = engine(place), []
        with HOST.refusing(refused) if refused is not None else HOST.watched() as found:
            for run_id in ("r1", "r2"):
                try:
                    await run_to_completion(one, run_id, "true")
                except BY_CONTRACT:
                    pass
                except Exception as fault:  # noqa: BLE001 - whatever else it is
                    broken.append(f"{refused}: {fault!r}")
        sites.update(found or {})
        assert (await run_to_completion(one, "r3", "true")).succeeded, f"the engine must still run jobs after {refused}"
        cleanup_stack.close()
        return broken

    sites: dict[Site, None] = {}
    assert await commands(folder / "first") == []
    sites.clear()  # what is only called once
    assert await commands(folder / "watched") == []
    assert len(sites) >= 2, "the test must inject faults into at least two host calls"
    before = count_open_fds()
    broken = [fault for n, site in enumerate(list(sites)) for fault in await commands(folder / f"call{n}", site)]
    assert broken == []
    assert count_open_fds() <= before, "failed attempts must not leak file descriptors"


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENOMEM, errno.EAGAIN, errno.ENOSPC, errno.EIO])
def test_a_failure_in_one_attempt_affects_only_that_attempt(loop: VirtualLoop, world: World, code: int) -> None:
    world.owner.ready = [("r1", 1), ("r2", 1)]
    world.work_s = 5.0
    plain = world.submit

    async def submit(capability: LaunchCapability, claim: Claim) -> FakeWork:
        if claim.binding.run_id == "r2":
            raise OSError(code, "refused by the host")
        return await plain(capability, claim)

    world.submit = submit
    assert loop.run_until_complete(asyncio.wait_for(world.run_incarnation(), None))
    assert world.owner.attempts["r1", 1].state == "Succeeded"
    assert world.owner.attempts["r2", 1].state == "Unknown", "work that may have started must be Unknown"


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EACCES, errno.EIO])
def test_unreadable_output_costs_only_its_request(loop: VirtualLoop, world: World, code: int) -> None:
    world.owner.ready = [("r1", 1)]
    world.work_s = 100.0
    wanted = [OutputWanted(stream, "r1", 1, stream, 0) for stream in ("out", "err")]
    plain_poll = world.poll

    async def poll(*args: Any, **options: Any) -> PollReply:
        reply = await plain_poll(*args, **options)
        return replace(reply, wanted=[wanted.pop() for _ in range(len(wanted))])

    def read_output(_run_id: str, _attempt: int, stream: str, *_: object, **__: object) -> tuple[int, bytes]:
        if stream == "err":
            raise OSError(code, "refused by the host")
        return 0, b"so far"

    world.poll, world.read_output = poll, read_output  # type: ignore[method-assign, assignment]
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts["r1", 1].state == "Succeeded"
    assert [piece.id for each in world.sent if isinstance(each, Outputs) for piece in each.items] == ["out"]

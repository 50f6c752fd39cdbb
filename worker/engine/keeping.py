"""The worker's side of keepers: has them forked, hands each one command at a time, and reads their records."""

import asyncio
import json
import os
import resource
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import astuple
from pathlib import Path
from typing import Final, Protocol, Self

import msgspec

from fencepost.worker.engine import forks, host
from fencepost.worker.engine.record import RECORD_BYTES, STOP, Limits, Record, whole

_NURSERY: Final = (
    "import sys; sys.path.insert(0, sys.argv.pop(1)); from fencepost.worker.engine.keeper import main; main()"
)
_ROOT: Final = str(Path(__file__).parents[3])
_LOADED_WITH: Final = {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}
"""What this Python may need to start at all; no command gets it."""
_OPEN_FILES: Final = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
"""The soft limit that this process was started with, which a command gets, whatever the worker itself needs."""
_SPARE_S: Final = 10.0  # a keeper that nobody needed for so long may end
_BUSY_S: Final = 0.001  # between two tries to reach a nursery that has many keepers to fork
_LOOK_S: Final = 0.2  # between two looks at the record of an earlier life's keeper


class Keeper(Protocol):
    """The keeper of one attempt."""

    async def next(self) -> Record | None:
        """Return the next record that says something new; None if the keeper was killed. Blocks: until then."""
        ...

    def stop(self) -> bool:
        """Have the command and all that is below it ended; False if that has to be asked for again. Never blocks."""
        ...

    def release(self) -> None:
        """Let go of the keeper and of its record; one that could not prove an end goes on, and its record stays."""
        ...


class OwnKeeper:
    """A keeper that this life of the worker had forked: implements `Keeper`, for one attempt after the other."""

    def __init__(self, way: socket.socket, path: Path, give_back: "Callable[[OwnKeeper], None]") -> None:
        """Listen to a keeper that is about to be there.

        Args:
            path: where its record stands.
            give_back: called when it is let go of.
        """
        self.path = path
        self.is_fit = True
        self.trouble: Record | None = None
        self._way = way
        self._give_back = give_back
        self._records = asyncio.Queue[Record | None]()
        self._key: host.Key | None = None
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(way, self._read)

    def hand(self, job: bytes) -> None:
        """Have it start a command. Raises OSError: it did not get the job."""
        self._way.send(job)

    def has_begun(self, run_id: str, attempt: int) -> bool:
        """Return whether its file says that it had begun with an attempt."""
        record = read(self.path)
        return record is not None and (record.run_id, record.attempt) == (run_id, attempt)

    async def next(self) -> Record | None:
        """Return its next record (see `Keeper`)."""
        record = await self._records.get()
        if record is None or record.trouble:
            self.is_fit, self.trouble = False, record
        elif record.command is not None:
            self._key = record.keeper
        return record

    def stop(self) -> bool:
        """Have the tree ended (see `Keeper`)."""
        assert self._key is not None, "it has started a command"
        self.is_fit = False  # the signal may come late, and must not hit another command
        return host.send(self._key, STOP)

    def release(self) -> None:
        """Give it back (see `Keeper`)."""
        self._give_back(self)

    def close(self) -> None:
        """Leave it alone: it ends, or does so once nothing of its command is left. Idempotent."""
        if self._way.fileno() >= 0:
            self._loop.remove_reader(self._way)
            self._way.close()

    def _read(self) -> None:
        try:
            raw = self._way.recv(RECORD_BYTES)
        except BlockingIOError:
            return
        except ConnectionResetError:
            raw = b""
        if not raw:
            self.is_fit = False
            self.close()
        self._records.put_nowait(_decoded(raw))


class EarlierKeeper:
    """A keeper that outlived the worker that had it forked: implements `Keeper` for its one attempt."""

    def __init__(self, path: Path, record: Record) -> None:
        """Take up a keeper by its record."""
        self.record = record
        self._path = path

    async def next(self) -> Record | None:
        """Wait until its record says how the attempt ended, or that this cannot be proved (see `Keeper`)."""
        while True:
            lives = host.is_alive(self.record.keeper)  # asked first: then the record is the last one if it is dead
            record = read(self._path)
            if record is not None and (record.is_final or record.trouble):
                self.record = record
                return record
            if not lives:
                return None
            await asyncio.sleep(_LOOK_S)

    def stop(self) -> bool:
        """Have the tree ended (see `Keeper`)."""
        return host.send(self.record.keeper, STOP)

    def release(self) -> None:
        """Forget it, unless it goes on (see `Keeper`)."""
        if not self.record.trouble:
            self._path.unlink(missing_ok=True)


class Keepers:
    """All keepers that this life of the worker knows: a context manager, within a running event loop.

    Keepers are used again, since a fork costs more than the rest of what they do. Each has a file for its record, made in
    full size before there is anything to record. The next command overwrites it, and comes only after `release`.
    """

    def __init__(self, folder: Path, limits: Limits) -> None:
        """Keep records in a folder, which is made if only it is missing."""
        self._folder = folder
        self._limits = limits
        self._own = set[OwnKeeper]()
        self._idle: list[OwnKeeper] = []
        self._spare = 0
        self._sweep: asyncio.TimerHandle | None = None
        self._earlier = dict[tuple[str, int], tuple[Path, Record]]()
        self._left = set[Path]()
        self._nursery: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def __enter__(self) -> Self:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        found = list(self._folder.iterdir())
        self._left = set(found)
        for path in found:
            record = read(path)
            if record is None:
                continue
            if not record.is_final and host.is_alive(record.keeper):
                self._left.discard(path)
            # A keeper that had no room for an attempt may have noted that before another one started it.
            key = (record.run_id, record.attempt)
            if key not in self._earlier or record.state != "refused":
                self._earlier[key] = (path, record)
        self._nursery = self._started()
        return self

    def __exit__(self, *_: object) -> None:
        if self._sweep is not None:
            self._sweep.cancel()
        for keeper in self._own:
            keeper.close()
        self._end_nursery()

    def earlier(self, run_id: str, attempt: int) -> Record | None:
        """Return how far an attempt has come whose keeper this life did not have forked, or has let go on alone; else None."""
        path, record = self._earlier.get((run_id, attempt), (None, None))
        return record if path is None else read(path) or record

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete the record that an attempt left, if there is one."""
        path, _ = self._earlier.pop((run_id, attempt), (None, None))
        if path is not None:
            path.unlink(missing_ok=True)

    def take_up(self, record: Record) -> EarlierKeeper:
        """Return the keeper that such a record is of. Before the first `hand`, which forgets all others."""
        path, _ = self._earlier[record.run_id, record.attempt]
        self._left.discard(path)
        return EarlierKeeper(path, record)

    async def hand(self, job: bytes) -> OwnKeeper:
        """Have a keeper take an encoded job; its next record tells what became of that.

        Raises:
            OSError: the host refuses what a keeper needs; nothing was started.
        """
        while self._left:  # the ledger holds the end of what nobody took up, and of what was final then
            self._left.pop().unlink(missing_ok=True)
        while self._idle:
            keeper = self._idle.pop()
            self._spare = min(self._spare, len(self._idle))
            with suppress(BrokenPipeError, ConnectionResetError):  # it was killed while it had nothing to do
                if keeper.is_fit:
                    keeper.hand(job)
                    return keeper
            self._drop(keeper)
        keeper = await self._forked()
        keeper.hand(job)
        return keeper

    def take_back(self, keeper: OwnKeeper) -> None:
        """Let a keeper have the next command, if it is fit for that."""
        if keeper.trouble is not None:  # it goes on by itself, and may still prove the end
            self._earlier[keeper.trouble.run_id, keeper.trouble.attempt] = (keeper.path, keeper.trouble)
            keeper.close()
            self._own.discard(keeper)
            return
        if not keeper.is_fit:
            self._drop(keeper)
            return
        self._idle.append(keeper)
        if self._sweep is None:
            self._spare = len(self._idle)
            self._sweep = asyncio.get_running_loop().call_later(_SPARE_S, self._end_spare)

    def _end_spare(self) -> None:
        """Let those end that have been idle since the last look: the last to come is the first to go to work."""
        for keeper in self._idle[: self._spare]:
            self._drop(keeper)
        del self._idle[: self._spare]
        self._spare = len(self._idle)
        self._sweep = asyncio.get_running_loop().call_later(_SPARE_S, self._end_spare) if self._idle else None

    def _drop(self, keeper: OwnKeeper) -> None:
        keeper.close()
        keeper.path.unlink(missing_ok=True)
        self._own.discard(keeper)

    async def _forked(self) -> OwnKeeper:
        """Have one more keeper forked. Raises OSError."""
        with ExitStack() as done, ExitStack() as undo:
            file, name = tempfile.mkstemp(dir=self._folder)
            done.callback(os.close, file)
            undo.callback(os.unlink, name)
            os.posix_fallocate(file, 0, RECORD_BYTES)
            ours, theirs = _socket_pair()
            done.callback(theirs.close)
            undo.callback(ours.close)
            ours.setblocking(False)  # noqa: FBT003 - it takes no name
            await self._ask([theirs.fileno(), file])
            undo.pop_all()
        keeper = OwnKeeper(ours, Path(name), self.take_back)
        self._own.add(keeper)
        return keeper

    async def _ask(self, handles: list[int]) -> None:
        """Hand the nursery what a new keeper gets; start another nursery if that one was killed. Raises OSError."""
        while True:
            if self._nursery is None:
                self._nursery = self._started()
            try:
                socket.send_fds(self._nursery[1], [b"k"], handles)
            except BlockingIOError:  # it has many to fork
                await asyncio.sleep(_BUSY_S)
            except (BrokenPipeError, ConnectionResetError):
                self._end_nursery()
            else:
                return

    def _started(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start a nursery. Raises OSError."""
        ours, theirs = _socket_pair()
        ours.setblocking(False)  # noqa: FBT003 - it takes no name
        words = [_ROOT, str(theirs.fileno()), json.dumps(astuple(self._limits)), str(_OPEN_FILES)]
        try:
            process = subprocess.Popen(  # noqa: S603 - this very Python, and a module of ours
                [sys.executable, "-I", "-S", "-c", _NURSERY, *words],
                env=_LOADED_WITH,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=(theirs.fileno(),),
                start_new_session=True,
            )
        except OSError:
            ours.close()
            raise
        finally:
            theirs.close()
        return process, ours

    def _end_nursery(self) -> None:
        """Let the nursery end; its keepers go on."""
        if self._nursery is not None:
            process, way = self._nursery
            with suppress(OSError):
                way.shutdown(socket.SHUT_RDWR)  # works even if a child forked by C code holds a duplicate
            way.close()
            process.wait()
            self._nursery = None


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return connected sockets that forked children do not keep open: each side detects the other's exit by EOF."""
    pair = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    for each in pair:
        forks.close_in_children(each, socket.socket.close)
    return pair


def read(path: Path) -> Record | None:
    """Return the record in a file, or None if it holds none, or not a whole one."""
    try:
        return _decoded(path.read_bytes())
    except OSError:
        return None


def _decoded(raw: bytes) -> Record | None:
    text = whole(raw)
    try:
        return None if text is None else msgspec.json.decode(text, type=Record)
    except msgspec.MsgspecError:
        return None

"""The worker's pool of keeper processes: creates them, assigns commands and reads their records."""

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
"""Variables that the interpreter may need to start. Commands do not inherit them."""
_OPEN_FILES: Final = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
"""The original soft limit, which commands inherit even after the worker raises its own."""
_SPARE_S: Final = 10.0  # idle time after which a keeper exits
_BUSY_S: Final = 0.001  # retry interval while the fork server is busy
_LOOK_S: Final = 0.2  # poll interval for the record of an earlier incarnation's keeper


class Keeper(Protocol):
    """The keeper of one attempt."""

    async def next(self) -> Record | None:
        """Wait for the keeper's next record; return None if the keeper died."""
        ...

    def stop(self) -> bool:
        """Ask the keeper to terminate the process tree; return False if the caller must retry. Never blocks."""
        ...

    def release(self) -> None:
        """Release the keeper and its record. If termination is unconfirmed, both remain."""
        ...


class OwnKeeper:
    """A reusable keeper created by this incarnation and reached through a socket. Implements `Keeper`."""

    def __init__(self, way: socket.socket, path: Path, give_back: "Callable[[OwnKeeper], None]") -> None:
        """`path` is the keeper's record file; `give_back` is called on release."""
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
        """Send an encoded job to the keeper. Raises OSError if it was not delivered."""
        self._way.send(job)

    def has_begun(self, run_id: str, attempt: int) -> bool:
        """Return whether the record file names this attempt, in which case the command may have started."""
        record = read(self.path)
        return record is not None and (record.run_id, record.attempt) == (run_id, attempt)

    async def next(self) -> Record | None:
        record = await self._records.get()
        if record is None or record.trouble:
            self.is_fit, self.trouble = False, record
        elif record.command is not None:
            self._key = record.keeper
        return record

    def stop(self) -> bool:
        assert self._key is not None, "it has started a command"
        self.is_fit = False  # the signal may come late, and must not hit another command
        return host.send(self._key, STOP)

    def release(self) -> None:
        """Return the keeper to the pool."""
        self._give_back(self)

    def close(self) -> None:
        """Close the socket, so that the keeper exits once its process tree is empty. Idempotent."""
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
    """A keeper that outlived its worker, reached through its record file and signals. Implements `Keeper`."""

    def __init__(self, path: Path, record: Record) -> None:
        self.record = record
        self._path = path

    async def next(self) -> Record | None:
        """Poll until the record is final or reports a problem; return None if the keeper died first."""
        while True:
            lives = host.is_alive(self.record.keeper)  # checked first: a dead keeper's record cannot change
            record = read(self._path)
            if record is not None and (record.is_final or record.trouble):
                self.record = record
                return record
            if not lives:
                return None
            await asyncio.sleep(_LOOK_S)

    def stop(self) -> bool:
        return host.send(self.record.keeper, STOP)

    def release(self) -> None:
        """Delete the record, unless termination is still unconfirmed."""
        if not self.record.trouble:
            self._path.unlink(missing_ok=True)


class Keepers:
    """All keepers known to this incarnation. A context manager that needs a running event loop.

    Keepers are reused, because forking is their main cost. Each has a preallocated record file, which the next command
    overwrites only after `release`.
    """

    def __init__(self, folder: Path, limits: Limits) -> None:
        """Store records in `folder`, which is created if its parent exists."""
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
            # One keeper may have refused the attempt for lack of resources before another started it.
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
        """Return an attempt's current record if its keeper is inherited or detached from the pool; otherwise None."""
        path, record = self._earlier.get((run_id, attempt), (None, None))
        return record if path is None else read(path) or record

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete an attempt's leftover record, if any."""
        path, _ = self._earlier.pop((run_id, attempt), (None, None))
        if path is not None:
            path.unlink(missing_ok=True)

    def take_up(self, record: Record) -> EarlierKeeper:
        """Return the inherited keeper of a record. Call before the first `hand`, which deletes unclaimed records."""
        path, _ = self._earlier[record.run_id, record.attempt]
        self._left.discard(path)
        return EarlierKeeper(path, record)

    async def hand(self, job: bytes) -> OwnKeeper:
        """Send an encoded job to an idle or new keeper, whose next record shows whether it started.

        Raises:
            OSError: the host lacks the resources for a keeper; the job did not start.
        """
        while self._left:  # by now the ledger accounts for every record that was not reattached
            self._left.pop().unlink(missing_ok=True)
        while self._idle:
            keeper = self._idle.pop()
            self._spare = min(self._spare, len(self._idle))
            with suppress(BrokenPipeError, ConnectionResetError):  # it died while idle
                if keeper.is_fit:
                    keeper.hand(job)
                    return keeper
            self._drop(keeper)
        keeper = await self._forked()
        keeper.hand(job)
        return keeper

    def take_back(self, keeper: OwnKeeper) -> None:
        """Return a released keeper to the idle list, or detach or discard it if it cannot be reused."""
        if keeper.trouble is not None:  # it keeps running, and may still confirm termination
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
        """Discard the keepers that have been idle since the last sweep. The idle list is a stack."""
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
        """Create a keeper with its socket and record file. Raises OSError."""
        with ExitStack() as done, ExitStack() as undo:
            file, name = tempfile.mkstemp(dir=self._folder)
            done.callback(os.close, file)
            undo.callback(os.unlink, name)
            os.posix_fallocate(file, 0, RECORD_BYTES)
            ours, theirs = _socket_pair()
            done.callback(theirs.close)
            undo.callback(ours.close)
            ours.setblocking(False)  # noqa: FBT003 - positional-only
            await self._ask([theirs.fileno(), file])
            undo.pop_all()
        keeper = OwnKeeper(ours, Path(name), self.take_back)
        self._own.add(keeper)
        return keeper

    async def _ask(self, handles: list[int]) -> None:
        """Send a new keeper's descriptors to the fork server, restarting that if it has died. Raises OSError."""
        while True:
            if self._nursery is None:
                self._nursery = self._started()
            try:
                socket.send_fds(self._nursery[1], [b"k"], handles)
            except BlockingIOError:  # its queue is full
                await asyncio.sleep(_BUSY_S)
            except (BrokenPipeError, ConnectionResetError):
                self._end_nursery()
            else:
                return

    def _started(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start the fork server and return its process and socket. Raises OSError."""
        ours, theirs = _socket_pair()
        ours.setblocking(False)  # noqa: FBT003 - positional-only
        words = [_ROOT, str(theirs.fileno()), json.dumps(astuple(self._limits)), str(_OPEN_FILES)]
        try:
            process = subprocess.Popen(  # noqa: S603 - fixed interpreter and module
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
        """Stop the fork server. Its keepers keep running."""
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
    """Read a keeper's record file; return None if it is missing, empty or partly written."""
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

"""The worker's pool of keeper processes: creates them, assigns commands and reads their records."""

import asyncio
import fcntl
import os
import socket
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, Protocol, Self

import msgspec

from fencepost.worker.engine.commands.fork_server import ForkServer, command_server_argv, socket_pair
from fencepost.worker.engine.commands.record import RECORD_BYTES, STOP, Limits, Record, verified_json
from fencepost.worker.engine.linux import host

_IDLE_TIMEOUT_S: Final = 10.0  # idle time after which a keeper exits
_POLL_S: Final = 0.2  # poll interval for the record of an earlier incarnation's keeper


class Keeper(Protocol):
    """The keeper of one attempt."""

    async def next_record(self) -> Record | None:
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

    def __init__(
        self, sock: socket.socket, path: Path, server: ForkServer, on_release: Callable[[OwnKeeper], None]
    ) -> None:
        """Start reading a keeper's records from `sock`. `path` is its record file; `release` calls `on_release`."""
        self.path, self.server = path, server
        self.is_reusable = True
        self.unconfirmed_record: Record | None = None
        self._socket = sock
        self._on_release = on_release
        self._records = asyncio.Queue[Record | None]()
        self._key: host.Key | None = None
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(sock, self._receive_record)

    def assign(self, job: bytes) -> None:
        """Send an encoded job to the keeper. Raises OSError if it was not delivered."""
        self._socket.send(job)

    def may_have_started(self, run_id: str, attempt: int) -> bool:
        """Return whether the record file names this attempt, in which case the command may have started."""
        record = read_record(self.path)
        return record is not None and (record.run_id, record.attempt) == (run_id, attempt)

    async def next_record(self) -> Record | None:
        """Wait for the next record, or None if the keeper is gone; that or a reported problem prevents its reuse."""
        record = await self._records.get()
        if record is None or record.trouble:
            self.is_reusable, self.unconfirmed_record = False, record
        elif record.command is not None:
            self._key = record.keeper
        return record

    def stop(self) -> bool:
        """Signal the keeper to stop its command and prevent its reuse; return False if this must be retried."""
        assert self._key is not None, "it has started a command"
        self.is_reusable = False  # the signal may come late, and must not hit another command
        return host.send_signal(self._key, STOP)

    def release(self) -> None:
        """Return the keeper to the pool."""
        self._on_release(self)

    def close(self) -> None:
        """Close the socket, so that the keeper exits once its process tree is empty. Idempotent."""
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket)
            self._socket.close()

    def _receive_record(self) -> None:
        """Queue the next record from the socket. At EOF, close the socket, prevent reuse and queue None."""
        try:
            raw = self._socket.recv(RECORD_BYTES)
        except BlockingIOError:
            return
        except ConnectionResetError:
            raw = b""
        if not raw:
            self.is_reusable = False
            self.close()
        self._records.put_nowait(_decode_record(raw))


class InheritedKeeper:
    """A keeper that outlived its worker, reached through its record file and signals. Implements `Keeper`."""

    def __init__(self, path: Path, record: Record) -> None:
        self.record = record
        self._path = path

    async def next_record(self) -> Record | None:
        """Poll until the record is final or reports a problem; return None if the keeper died first."""
        while True:
            is_lost = host.has_exited(self.record.keeper)  # checked first: a dead keeper's record cannot change
            try:
                record = _decode_record(self._path.read_bytes())
            except OSError as fault:
                record, is_lost = None, is_lost and not host.is_exhausted(fault)
            if record is not None and (record.is_final or record.trouble):
                self.record = record
                return record
            if is_lost:
                return None
            await asyncio.sleep(_POLL_S)

    def stop(self) -> bool:
        """Signal the keeper to stop its command, without waiting; return False if this must be retried."""
        return host.send_signal(self.record.keeper, STOP)

    def release(self) -> None:
        """Delete the record, unless termination is still unconfirmed."""
        if not self.record.trouble:
            self._path.unlink(missing_ok=True)


class KeeperPool:
    """All keepers known to this incarnation. A context manager that needs a running event loop.

    Keepers are reused, because forking is their main cost. Each has a preallocated record file, which the next command
    overwrites only after `release`.
    """

    def __init__(self, folder: Path, limits: Limits) -> None:
        """Prepare an empty pool with its records in `folder`. Nothing is created until the pool is entered."""
        self._folder = folder
        self._limits = limits
        self._own = set[OwnKeeper]()
        self._command_server = self._task_server = ForkServer(command_server_argv(), limits)
        self._idle: dict[ForkServer, list[OwnKeeper]] = {self._command_server: []}
        self._unused_since_sweep = set[OwnKeeper]()
        self._sweep: asyncio.TimerHandle | None = None
        self._detached = dict[tuple[str, int], tuple[Path, Record]]()
        self._unclaimed = set[Path]()

    def __enter__(self) -> Self:
        """Create the folder, index the records left by earlier workers and start the fork server."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        self.load_records()
        self._command_server.start()
        return self

    def load_records(self) -> None:
        """Index the records left by earlier workers. Raises OSError."""
        found = list(self._folder.iterdir()) if self._folder.exists() else []
        self._unclaimed = set(found)
        for path in found:
            record = read_record(path)
            if record is None:
                continue
            if not record.is_final and host.is_alive(record.keeper):
                self._unclaimed.discard(path)
            # One keeper may have refused the attempt for lack of resources before another started it.
            key = (record.run_id, record.attempt)
            if key not in self._detached or record.state != "refused":
                self._detached[key] = (path, record)

    def __exit__(self, *_: object) -> None:
        """Cancel the idle sweep, close the connections to this pool's keepers and stop the fork servers."""
        if self._sweep is not None:
            self._sweep.cancel()
        for keeper in self._own:
            keeper.close()
        for server in self._idle:
            server.stop()

    def start_task_server(self, argv: Sequence[str], env: Mapping[str, str]) -> None:
        """Start a separate fork server for the keepers of isolated tasks. If that fails, a later job tries again."""
        self._task_server = ForkServer(argv, self._limits, env)
        self._idle[self._task_server] = []
        with suppress(OSError):
            self._task_server.start()

    def detached_record(self, run_id: str, attempt: int) -> Record | None:
        """Reread the record of an attempt inherited from an earlier worker or not confirmed stopped; else None."""
        path, record = self._detached.get((run_id, attempt), (None, None))
        return record if path is None else read_record(path) or record

    def may_have_result(self, run_id: str, attempt: int) -> bool:
        """Return whether the keeper of a `detached_record` has recorded a result, or is alive and still may."""
        path, _ = self._detached.get((run_id, attempt), (None, None))
        if path is None:
            return False
        if _is_locked(path):  # checked first: a dead keeper's record cannot change
            return True
        record = read_record(path)
        return record is not None and record.is_final

    def delete_record(self, run_id: str, attempt: int) -> None:
        """Delete an attempt's leftover record, if any."""
        path, _ = self._detached.pop((run_id, attempt), (None, None))
        if path is not None:
            path.unlink(missing_ok=True)

    def adopt(self, record: Record) -> InheritedKeeper:
        """Claim a record and return its keeper. Call before the first `assign`, which deletes unclaimed records."""
        path, _ = self._detached[record.run_id, record.attempt]
        self._unclaimed.discard(path)
        return InheritedKeeper(path, record)

    async def assign(self, job: bytes, *, is_task: bool = False) -> OwnKeeper:
        """Send an encoded job to an idle or new keeper, whose next record shows whether it started.

        First deletes the unclaimed records of earlier incarnations.

        Raises:
            OSError: the host lacks the resources for a keeper; the job did not start.
        """
        while self._unclaimed:  # by now the ledger accounts for every record that was not reattached
            self._unclaimed.pop().unlink(missing_ok=True)
        server = self._task_server if is_task else self._command_server
        while self._idle[server]:
            keeper = self._idle[server].pop()
            self._unused_since_sweep.discard(keeper)
            with suppress(BrokenPipeError, ConnectionResetError):  # it died while idle
                if keeper.is_reusable:
                    keeper.assign(job)
                    return keeper
            self._discard(keeper)
        keeper = await self._create_keeper(server)
        keeper.assign(job)
        return keeper

    def recycle(self, keeper: OwnKeeper) -> None:
        """Make a released keeper idle and schedule the idle sweep; detach or discard it if it cannot be reused."""
        if keeper.unconfirmed_record is not None:  # it keeps running, and may still confirm termination
            self._detached[keeper.unconfirmed_record.run_id, keeper.unconfirmed_record.attempt] = (
                keeper.path,
                keeper.unconfirmed_record,
            )
            keeper.close()
            self._own.discard(keeper)
            return
        if not keeper.is_reusable:
            self._discard(keeper)
            return
        self._idle[keeper.server].append(keeper)
        if self._sweep is None:
            self._sweep_idle()

    def _sweep_idle(self) -> None:
        """Discard the keepers that have been idle since the last sweep; schedule another if any remain."""
        for keeper in self._unused_since_sweep:
            self._idle[keeper.server].remove(keeper)
            self._discard(keeper)
        self._unused_since_sweep = {keeper for idle in self._idle.values() for keeper in idle}
        loop = asyncio.get_running_loop()
        self._sweep = loop.call_later(_IDLE_TIMEOUT_S, self._sweep_idle) if self._unused_since_sweep else None

    def _discard(self, keeper: OwnKeeper) -> None:
        """Close the keeper, delete its record file and remove it from the pool."""
        keeper.close()
        keeper.path.unlink(missing_ok=True)
        self._own.discard(keeper)

    async def _create_keeper(self, server: ForkServer) -> OwnKeeper:
        """Request a new keeper process with a socket and record file, and add it to the pool. Raises OSError."""
        with ExitStack() as done, ExitStack() as undo:
            file, name = tempfile.mkstemp(dir=self._folder)
            done.callback(os.close, file)
            undo.callback(os.unlink, name)
            os.posix_fallocate(file, 0, RECORD_BYTES)
            ours, theirs = socket_pair()
            done.callback(theirs.close)
            undo.callback(ours.close)
            ours.setblocking(False)  # noqa: FBT003 - positional-only
            await server.request_fork([theirs.fileno(), file])
            undo.pop_all()
        keeper = OwnKeeper(ours, Path(name), server, self.recycle)
        self._own.add(keeper)
        return keeper


def _is_locked(path: Path) -> bool:
    """Return whether a keeper is seen to hold its record file."""
    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as fault:
        return isinstance(fault, BlockingIOError)
    return False


def read_record(path: Path) -> Record | None:
    """Read a keeper's record file; return None if it is missing, empty or partly written."""
    try:
        return _decode_record(path.read_bytes())
    except OSError:
        return None


def _decode_record(raw: bytes) -> Record | None:
    """Decode a keeper's record; None if its checksum or content is invalid."""
    text = verified_json(raw)
    try:
        return None if text is None else msgspec.json.decode(text, type=Record)
    except msgspec.MsgspecError:
        return None

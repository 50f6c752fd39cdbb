"""A successor confirms the exit of the process that ran an in-process task, and nothing weaker passes for that."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress

import msgspec
import pytest
from msgspec import UNSET

from fencepost.worker.admission.reports import pending_reports
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.process_lock import ProcessLock, has_holder_exited
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.recovery import recheck_lost, recover_rows
from fencepost.worker.ledger.row import Acknowledge, LedgerRow, MarkLost, RowState, step
from fencepost.worker.outcome import Receipt
from fencepost.worker.protocol import CannotTell, Quiet
from tests.support.commands import HostClock
from tests.support.fake_owner import claim

HOLDER = """
import ctypes, os, sys, threading
from pathlib import Path
from fencepost.worker.engine.linux.process_lock import ProcessLock

lock = ProcessLock(Path(sys.argv[1]))
lock.acquire()
name = lock.name
del lock
os.close(os.open(sys.argv[1], os.O_RDONLY))
if sys.argv[2] == "forks" and os.fork() == 0:
    print(name, flush=True)
elif sys.argv[2] == "loses its main thread":
    threading.Thread(target=threading.Event().wait).start()
    print(name, flush=True)
    ctypes.CDLL(None).pthread_exit(0)
elif sys.argv[2] != "forks":
    print(name, flush=True)
threading.Event().wait()
"""


@pytest.mark.processes
@pytest.mark.parametrize("how", ["runs", "is stopped", "forks", "loses its main thread"])
def test_only_the_end_of_the_whole_process_counts(tmp_path, how):
    argv = [sys.executable, "-c", HOLDER, tmp_path, how]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True) as holder:
        try:
            name = holder.stdout.readline().strip()
            if how == "is stopped":
                holder.send_signal(signal.SIGSTOP)
            assert not has_holder_exited(tmp_path, name)
            holder.kill()
            holder.wait()
            assert has_holder_exited(tmp_path, name)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(holder.pid, signal.SIGKILL)


@pytest.fixture
def lock(tmp_path):
    (tmp_path / "ledger").mkdir()
    held = ProcessLock(tmp_path / "ledger")
    held.acquire()
    yield held
    held.release()


def test_a_copy_or_another_kernel_confirms_nothing(tmp_path, lock, monkeypatch):
    name = lock.name
    assert not has_holder_exited(shutil.copytree(tmp_path / "ledger", tmp_path / "copy"), name)
    lock.release()
    assert has_holder_exited(tmp_path / "ledger", name)
    monkeypatch.setattr(host, "boot_id", lambda: "another boot")
    assert not has_holder_exited(tmp_path / "ledger", name)


def running_task(lock_name, on=None):
    binding = claim(("r1", 1), incarnation="earlier", ledger="l").binding
    receipt = Receipt(f"process {os.getpid()}", 0, lock_name)  # the PID is in use again
    row = LedgerRow(
        binding=binding, reservation="x", reserved_ms=0, kind="task", host=on, state=RowState.ACCEPTED, receipt=receipt
    )
    return stored(row)


def stored(row):
    return msgspec.json.decode(msgspec.json.encode(row), type=LedgerRow)


def after(row, command):
    return stored(step(row, command, now_ms=0)[0])


def recovered(row, engine, on=None):
    _, ((_, command),) = recover_rows([row], engine, "later", on)
    return after(row, command)


async def test_the_first_report_has_the_exit_and_is_no_proof_of_stop(tmp_path, lock):
    row, engine = running_task(lock.name), TaskEngine({}, HostClock(), tmp_path / "ledger")
    lock.release()
    engine.process_lock.acquire()  # the successor's own lock does not hide that
    report = pending_reports(recovered(row, engine))[-1]
    engine.process_lock.release()
    assert (type(report), report.process_exited, report.alive) == (CannotTell, True, False)


@pytest.mark.parametrize("was_stuck", [False, True])
async def test_a_later_exit_is_reported_once(tmp_path, lock, was_stuck):
    row, engine = running_task(lock.name), TaskEngine({}, HostClock(), tmp_path / "ledger")
    row = after(row, MarkLost("it has not stopped", alive=True)) if was_stuck else recovered(row, engine)
    assert pending_reports(row)[-1].process_exited is UNSET
    row = after(row, Acknowledge("recorded"))
    assert recheck_lost(row, engine) is None
    lock.release()
    row = after(row, recheck_lost(row, engine))
    report = pending_reports(row)[-1]
    assert type(report) is CannotTell
    assert (report.process_exited, report.alive) == (True, False)
    assert recheck_lost(after(row, Acknowledge("evidence")), engine) is None


async def test_a_task_of_an_older_worker_gets_no_confirmation(tmp_path):
    row = recovered(running_task(""), TaskEngine({}, HostClock(), tmp_path))
    assert pending_reports(row)[-1].process_exited is UNSET


async def test_a_container_that_the_kubelet_restarted_has_a_full_proof(tmp_path):
    earlier, later = (Host(None, "boot", container=Container(n, n, n, "pod/containers/app", str(n))) for n in (1, 2))
    row = recovered(running_task("", earlier), TaskEngine({}, HostClock(), tmp_path), later)
    report = pending_reports(row)[-1]
    assert type(report) is Quiet
    assert "the kubelet has restarted" in report.evidence

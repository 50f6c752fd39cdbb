"""An in-process task that returns after a shutdown's SIGTERM may have stopped its subprocess."""

import asyncio
import os
import pickle
import signal
import subprocess
import threading
from contextlib import closing

import pytest

from fencepost.worker.engine.linux import host, pid_namespace
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.tracked_work import sentinel, subprocess_exits
from fencepost.worker.task import CURRENT_TRACKER
from tests.support.commands import HostClock
from tests.support.processes import wait_for
from tests.support.tasks import submit, until

STARTERS = {
    "application": lambda script: subprocess.call(["sh", "-c", script]),
    "library": lambda script: os.popen(script).close(),
    "system": lambda script: os.system(f"{script}\n"),
}
each_starter = pytest.mark.parametrize("shell", STARTERS.values(), ids=STARTERS)


@pytest.fixture
def stopping():
    return threading.Event()


@pytest.fixture
def launch(tmp_path, monkeypatch, stopping):
    async def launch(work, sentinels=None):
        engine = TaskEngine(signatures({"work": work}), HostClock(), tmp_path, sentinels)
        engine.calls.is_worker_stopping = stopping.is_set
        call = await submit(engine)
        return call, asyncio.ensure_future(call.observe())

    monkeypatch.setattr(subprocess_exits, "SIGNAL_WAIT_S", 0)
    return launch


@each_starter
@pytest.mark.parametrize("trap", ["", "trap 'exit 20' TERM;"])
@pytest.mark.parametrize(("is_stopping", "reason"), [(True, "interrupted"), (False, None)])
async def test_a_subprocess_gets_sigterm(tmp_path, launch, stopping, shell, trap, is_stopping, reason):
    pid = tmp_path / "pid"
    call, outcome = await launch(lambda: shell(f"{trap} echo $$ > {pid}; while :; do sleep 0.01; done"))
    await until(lambda: pid.exists() and pid.read_text())
    await until(lambda: shell is STARTERS["system"] or call._tracker.exits._running)
    if is_stopping:
        stopping.set()
    os.kill(int(pid.read_text()), signal.SIGTERM)
    assert (await outcome).reason == reason


@each_starter
async def test_errors_long_before_and_after_the_signal_do_not_count(launch, stopping, shell):
    failed = threading.Event()

    def work():
        shell("exit 1")
        failed.set()
        stopping.wait(30)
        shell("exit 1")

    call, outcome = await launch(work)
    await until(failed.is_set)
    call.poll_subprocesses()
    stopping.set()
    assert (await outcome).succeeded


@each_starter
async def test_a_sigterm_long_before_the_shutdown_does_not_count(launch, stopping, shell):
    died = threading.Event()

    def work():
        shell("kill $$")
        died.set()
        stopping.wait(30)

    call, outcome = await launch(work)
    await until(died.is_set)
    call.poll_subprocesses()
    stopping.set()
    assert (await outcome).succeeded


@each_starter
@pytest.mark.parametrize("script", ["kill $$", "exit 20"])
async def test_an_exit_counts_although_a_blocked_loop_delays_the_signal(launch, stopping, shell, script, monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(subprocess_exits, "monotonic", lambda: now_s[0])

    async def work():
        shell(script)
        now_s[0] += 60
        asyncio.get_running_loop().call_soon(stopping.set)  # the loop's signal handler

    _, outcome = await launch(work)
    assert (await outcome).reason == "interrupted"


@pytest.mark.parametrize("status", [-signal.SIGTERM, 143, 1])
@pytest.mark.parametrize(("shutdown_s", "counts"), [(0.5, True), (1.5, False)])
def test_an_exit_counts_if_the_shutdown_follows_within_a_second(monkeypatch, status, shutdown_s, counts):
    now_s = 0.0
    monkeypatch.setattr(subprocess_exits, "monotonic", lambda: now_s)
    exits = subprocess_exits.SubprocessExits(lambda: now_s >= shutdown_s)
    exits.record(status, exits.before_start())
    for tick in range(600):
        now_s = tick / 10
        exits.forget_old_exits()
    assert exits.may_have_been_signalled() == counts


@pytest.mark.parametrize("status", [-signal.SIGHUP, 129, 1, 0])
@pytest.mark.parametrize(("hangup_s", "counts"), [(-1, False), (0.5, True), (1.5, False)])
def test_a_survived_sighup_explains_only_the_failures_around_it(monkeypatch, status, hangup_s, counts):
    now_s = 0.0
    monkeypatch.setattr(subprocess_exits, "monotonic", lambda: now_s)
    exits = subprocess_exits.SubprocessExits(lambda: False, count_hangups=lambda: int(now_s >= hangup_s))
    exits.record(status, exits.before_start())
    for tick in range(600):
        now_s = tick / 10
        exits.forget_old_exits()
    assert exits.has_shutdown_begun() == (counts and status != 0)


@pytest.fixture
def sentinels():
    with closing(sentinel.Sentinels()) as sentinels:
        yield sentinels


@each_starter
@pytest.mark.parametrize("script", ["kill $$", "exit 20"])
@pytest.mark.parametrize("is_stopped", [True, False])
@pytest.mark.parametrize("reaches_all", [True, False])
async def test_an_embedded_worker_dates_the_shutdown_from_the_signal(
    launch, stopping, sentinels, shell, script, is_stopped, reaches_all
):
    died, release = threading.Event(), threading.Event()
    witness = sentinels.current()

    def work():
        shell(f"kill {witness.pid}; {script}" if reaches_all else script)
        died.set()
        release.wait(30)

    call, outcome = await launch(work, sentinels)
    await until(died.is_set)
    if reaches_all:
        await until(witness.saw_shutdown)
    call.poll_subprocesses()
    if is_stopped:
        stopping.set()
    release.set()
    assert (await outcome).reason == ("interrupted" if reaches_all else None)


async def test_an_error_after_the_applications_signal_does_not_count(launch, sentinels):
    def work():
        subprocess.call(["true"])
        witness = sentinels.current()
        subprocess.call(["sh", "-c", f"kill {witness.pid}"])
        wait_for("its report", witness.saw_shutdown)
        subprocess.call(["false"])

    _, outcome = await launch(work, sentinels)
    assert (await outcome).succeeded


@pytest.mark.parametrize("sender", ["task", "SIGKILL", "SIGUSR1"])
async def test_a_sentinels_death_is_not_always_a_shutdown(launch, sentinels, sender):
    def work():
        subprocess.call(["false"])
        witness = sentinels.current()
        if sender == "task":
            os.kill(witness.pid, signal.SIGTERM)
        else:
            subprocess.call(["sh", "-c", f"kill -{signal.Signals[sender]:d} {witness.pid}"])
        wait_for("its exit", lambda: not witness.is_watching())

    _, outcome = await launch(work, sentinels)
    assert (await outcome).succeeded


async def test_a_tasks_own_signal_does_not_hide_an_earlier_shutdown(launch, sentinels):
    def work():
        witness = sentinels.current()
        key = host.key_of(witness.pid)
        subprocess.call(["sh", "-c", f"kill {witness.pid}; exit 20"])
        wait_for("its exit", lambda: not host.is_alive(key))
        CURRENT_TRACKER.get().before_signal(-1, orphans=True)  # as before `os.kill(-1, ...)`

    _, outcome = await launch(work, sentinels)
    assert (await outcome).reason == "interrupted"


@pytest.mark.parametrize(("status", "shutdown_s", "counts"), [(143, 29, True), (143, 31, False), (1, 2, False)])
@pytest.mark.parametrize("is_lost", [False, True])
def test_without_a_sentinel_a_sigterm_counts_for_30_s(monkeypatch, sentinels, status, shutdown_s, counts, is_lost):
    now_s = 0
    monkeypatch.setattr(subprocess_exits, "monotonic", lambda: now_s)
    exits = subprocess_exits.SubprocessExits(lambda: now_s >= shutdown_s, sentinels)
    if not is_lost:
        sentinels.close()
    start = exits.before_start()
    sentinels.close()
    exits.record(status, start)
    for now_s in range(60):  # noqa: B007 - the clock reads it
        exits.forget_old_exits()
    assert exits.may_have_been_signalled() == counts


@pytest.mark.parametrize(("is_stopped", "reason"), [(True, "interrupted"), (False, None)])
async def test_without_a_sentinel_a_result_waits_for_the_application(
    launch, stopping, sentinels, monkeypatch, is_stopped, reason
):
    monkeypatch.setattr(subprocess_exits, "APPLICATION_WAIT_S", 3600 if is_stopped else 0.3)
    sentinels.close()
    call, outcome = await launch(lambda: subprocess.call(["sh", "-c", "kill $$"]), sentinels)
    await until(lambda: call._awaited_signal_s > 0.2)
    if is_stopped:
        stopping.set()
    assert (await outcome).reason == reason


@pytest.mark.parametrize("program", ["uwsgi", None])
def test_without_a_shell_the_application_is_not_started_as_a_sentinel(monkeypatch, tmp_path, sentinels, program):
    (tmp_path / "uwsgi").write_text(f"#!/bin/sh\n: > {tmp_path}/started\n")
    (tmp_path / "uwsgi").chmod(0o700)
    monkeypatch.setattr(sentinel, "_SHELL", "/missing/sh")
    monkeypatch.setattr(sentinel.sys, "executable", program and str(tmp_path / program))
    assert sentinels.current() is None
    assert not (tmp_path / "started").exists()


def test_a_launcher_that_fails_leaves_no_sentinel(monkeypatch, sentinels):
    monkeypatch.setattr(sentinel, "_SHELL", "/bin/false")
    assert sentinels.current() is None


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash", "/missing/sh"])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, None])
def test_a_sentinel_is_an_orphan_in_this_group_until_a_signal_or_its_workers_exit(
    monkeypatch, sentinels, shell, number
):
    monkeypatch.setattr(sentinel, "_SHELL", shell)
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    witness = sentinels.current()
    signal.signal(signal.SIGINT, previous)
    process = host.read_process(witness.pid)
    assert process.group == os.getpgrp()
    assert process.key not in [each.key for each in host.descendants(host.key_of(os.getpid()))]
    wait_for("it to read", lambda: host.read_process(witness.pid).state == "S")
    if number is None:
        sentinels.close()
    else:
        os.kill(witness.pid, number)
    wait_for("its exit", lambda: not host.is_alive(process.key))
    assert witness.saw_shutdown() == (number is not None)


def test_a_sentinel_is_no_survivor_of_an_earlier_worker(monkeypatch, sentinels):
    pid, scan = sentinels.current().pid, host.unrelated_processes
    monkeypatch.setattr(host, "unrelated_processes", lambda since: [each for each in scan(since) if each.pid == pid])
    assert host.unrelated_processes(0)
    assert not pid_namespace._finds_possible_survivor(Container(1, 0, 0))


async def test_the_tasks_own_signal_and_a_completed_subprocess_do_not_count(launch, stopping):
    def work():
        with subprocess.Popen(["sleep", "600"]) as child, subprocess.Popen(["cat"], stdin=subprocess.PIPE):
            stopping.set()
            child.terminate()

    _, outcome = await launch(work)
    assert (await outcome).succeeded


async def test_os_system_can_still_be_sent_to_a_process_pool(launch):
    _, outcome = await launch(lambda: pickle.dumps(os.system))
    assert (await outcome).succeeded


async def test_os_system_does_not_become_a_method_of_a_class_that_keeps_it(launch):
    _, outcome = await launch(lambda: type("Shell", (), {"system": os.system})().system("true"))
    assert (await outcome).succeeded

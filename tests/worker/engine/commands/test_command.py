"""A command's start, environment and stored output, with real processes."""

import asyncio
import os
import pwd
import signal
import subprocess
import threading
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from fencepost.worker.capability import MINT, CapabilityMisuse, LaunchCapability
from fencepost.worker.engine.base import Refused, WorkRef
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.output import MAX_BYTES
from fencepost.worker.protocol import CommandTarget, SecretName
from tests.support.commands import (
    count_open_fds,
    engine,
    fifo,
    keepers,
    output,
    run_to_completion,
    shell,
    start,
    submit,
    wait_until_up,
)
from tests.support.fake_owner import claim
from tests.support.receiver import write_secret

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]


async def test_success_with_its_output_and_environment(folder: Path) -> None:
    outcome = await shell(folder, "env; echo to-err >&2", env={"MINE": "1", "FENCEPOST_RUN_ID": "hidden"})
    assert (outcome.succeeded, outcome.reason, outcome.exit_code, outcome.tail) == (True, None, 0, "")
    lines = output(folder).read_text().splitlines()
    env = dict(line.split("=", 1) for line in lines)
    for name in ("PWD", "SHLVL", "_", "OLDPWD"):
        env.pop(name, None)  # the shell's own
    assert env == {
        "PATH": os.environ["PATH"],
        "HOME": "/tmp",
        "LANG": "C",
        "SHELL": "/bin/sh",
        "USER": pwd.getpwuid(os.geteuid()).pw_name,
        "LOGNAME": pwd.getpwuid(os.geteuid()).pw_name,
        "MINE": "1",
        "FENCEPOST_NAMESPACE": "demo",
        "FENCEPOST_SCHEDULE": "close",
        "FENCEPOST_SCHEDULE_ID": "s",
        "FENCEPOST_SCHEDULED_FOR": "2026-01-01T00:00:00Z",
        "FENCEPOST_RUN_ID": folder.name,
        "FENCEPOST_ATTEMPT": "1",
        "FENCEPOST_FENCING_TOKEN": "7",
        "FENCEPOST_IDEMPOTENCY_KEY": "k" * 64,
    }
    assert output(folder, "err").read_text() == "to-err\n"


def holding(folder: Path, words: bytes) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file() and words in path.read_bytes()]


async def test_a_secret_variable_reaches_only_the_command(folder: Path) -> None:
    write_secret(folder, "api", "s3cret")
    outcome = await shell(folder, 'test "$TOKEN" = s3cret && exit 7', env={"TOKEN": SecretName("api")})
    assert outcome.exit_code == 7
    assert holding(folder, b"s3cret") == [folder / "secrets" / "demo" / "api"], "no record of the keeper holds it"
    with pytest.raises(Refused, match="secrets/demo/absent"):
        await shell(folder, "true", env={"TOKEN": SecretName("absent")})


async def test_argv_bypasses_the_shell_and_cwd_is_applied(folder: Path) -> None:
    work = await start(folder, "printf", "%s|", "$HOME", "a b", "*", cwd=str(folder))
    assert (await work.observe()).succeeded
    assert output(folder).read_text() == "$HOME|a b|*|"


async def test_cwd_defaults_to_the_workers_directory(folder: Path) -> None:
    assert (await shell(folder, "pwd -P")).succeeded
    assert output(folder).read_text() == f"{Path.cwd()}\n"


ROOT_ONLY = pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a command as somebody else")


async def test_limits_and_umask_apply_only_to_the_command(folder: Path) -> None:
    one = engine(folder)
    limits = {"umask": "027", "nofile": 99, "memory_mib": 512, "cpu_s": 77}
    for number, given in enumerate((limits, {})):
        output_file = folder / f"said{number}"
        script = f"(umask; ulimit -n; ulimit -v; ulimit -t) > {output_file}"
        assert (await run_to_completion(one, f"r{number}", "sh", "-c", script, **given)).succeeded
    assert (folder / "said0").read_text().split() == ["0027", "99", str(512 << 10), "77"]
    own = await asyncio.to_thread(
        subprocess.run, ["sh", "-c", "umask; ulimit -n; ulimit -v; ulimit -t"], capture_output=True, check=True
    )
    assert (folder / "said1").read_bytes() == own.stdout
    assert len(keepers(folder)) == 1


async def test_a_command_that_uses_up_its_cpu_is_killed(folder: Path) -> None:
    outcome = await shell(folder, "while :; do :; done", cpu_s=1)
    assert outcome.exit_code in {-signal.SIGKILL, -signal.SIGXCPU}


@ROOT_ONLY
async def test_a_command_runs_only_as_an_allowed_user(folder: Path) -> None:
    one = engine(folder, users={"nobody"})
    assert (
        await run_to_completion(one, folder.name, "sh", "-c", "id -un; id -Gn; cd /; echo $HOME $USER", user="nobody")
    ).succeeded
    home = pwd.getpwnam("nobody").pw_dir
    assert output(folder).read_text() == f"nobody\nnogroup\n{home} nobody\n"
    with pytest.raises(Refused, match=r"user daemon is not allowed.*`users`"):
        await submit(one, "r2", "true", user="daemon")
    with pytest.raises(Refused, match="Permission denied"):
        await submit(one, "r3", "/root", user="nobody")
    stuck = await submit(one, "r4", "sleep", "600", user="nobody")
    stuck.stop()
    assert (await stuck.observe()).exit_code == -signal.SIGTERM


async def test_failure_with_exit_code_and_tail(folder: Path) -> None:
    outcome = await shell(folder, "echo out; echo 'it broke' >&2; exit 3")
    assert (outcome.succeeded, outcome.reason, outcome.exit_code, outcome.tail) == (False, "exit", 3, "it broke")


async def test_ended_by_a_signal(folder: Path) -> None:
    outcome = await shell(folder, "kill -KILL $$")
    assert (outcome.succeeded, outcome.reason, outcome.exit_code) == (False, "exit", -9)


@pytest.mark.parametrize(
    ("argv", "target", "why"),
    [
        (("no-such-program-here",), {}, "No such file"),
        (("/etc/passwd",), {}, "Permission denied"),
        (("true",), {"cwd": "/no/such/folder"}, "/no/such/folder: No such file"),
        (("echo", "a\0b"), {}, "invalid argv"),
        (("true",), {"env": {"A=B": "c"}}, "invalid argv"),
        (("true", "x" * (4 << 20)), {}, "too long"),
    ],
)
async def test_a_command_that_cannot_start_is_refused(
    folder: Path, argv: tuple[str, ...], target: dict[str, object], why: str
) -> None:
    one = engine(folder)
    await run_to_completion(one, "before", "true")
    before = count_open_fds()
    with pytest.raises(Refused, match=why):
        await submit(one, "r1", *argv, **target)
    assert count_open_fds() == before
    assert (await run_to_completion(one, "after", "true")).succeeded


async def test_an_output_write_failure_does_not_affect_the_command(folder: Path) -> None:
    (folder / "output").touch()
    outcome = await shell(folder, "echo out; echo broken >&2; exit 3")
    assert (outcome.exit_code, outcome.tail) == (3, "broken"), "its end is known all the same"


async def test_has_disk_space_has_a_reserve_and_hysteresis(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    one, free_mib = engine(folder), [0]
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_bavail=free_mib[0], f_frsize=1 << 20))
    results = []
    for free_mib[0] in (500, 63, 70, 81):
        results.append(one.has_disk_space())
    assert results == [True, False, False, True], "a little more than the reserve, or it would flap"


async def test_a_spent_capability_starts_nothing(folder: Path) -> None:
    made = claim(("r1", 1), incarnation="i", ledger="l", target=CommandTarget(argv=("touch", str(folder / "started"))))
    capability = LaunchCapability("r1", 1, 7, mint=MINT)
    capability.spend("r1", 1)
    with pytest.raises(CapabilityMisuse):
        await engine(folder).submit(capability, made)
    assert not (folder / "started").exists()


async def test_c52c_flooding_output_is_truncated_and_the_exit_code_is_kept(folder: Path) -> None:
    outcome = await shell(folder, "echo first; head -c 20000000 /dev/zero; echo last; exit 5")
    assert (outcome.reason, outcome.exit_code) == ("exit", 5)
    first, *_, last = sorted(output(folder).parent.iterdir(), key=lambda part: (len(part.name), part.name))
    assert first.read_bytes().startswith(b"first\n")
    assert last.read_bytes().endswith(b"last\n")
    assert sum(part.stat().st_size for part in output(folder).parent.iterdir()) <= MAX_BYTES


async def test_many_sequential_commands_leak_nothing(folder: Path) -> None:
    one = engine(folder)
    await run_to_completion(one, "first", "true")
    (keeper,) = keepers(folder)
    before = count_open_fds(), count_open_fds(keeper[0])
    threads = set(threading.enumerate())
    for number in range(200):
        assert (await run_to_completion(one, f"r{number}", "echo", "hi")).succeeded
    assert keepers(folder) == [keeper], "one was enough"
    assert (count_open_fds(), count_open_fds(keeper[0])) == before
    assert set(threading.enumerate()) <= threads  # those of earlier tests may exit
    assert not host.descendants(keeper), "not even a zombie"


async def test_the_receipt_identifies_the_process_and_proves_its_exit(folder: Path) -> None:
    so_far = fifo(folder)
    work = await start(folder, "sh", "-c", f"echo up > {so_far}; sleep 1000")
    await wait_until_up(so_far)
    boot, pid, started = work.receipt.execution_id.split("/")
    assert boot == host.boot_id()
    found = host.read_process(int(pid))
    assert found is not None
    assert found.started_ticks == int(started)
    trace = WorkRef(folder.name, 1, work.receipt.execution_id)
    assert f"alive now: process(es) {pid}" in engine(folder).check_liveness(trace).description
    assert (
        f"alive now: process(es) {pid}" in engine(folder).check_liveness(WorkRef(folder.name, 1, None)).description
    ), "found by its environment"
    work.stop()
    await work.observe()
    assert "no process of the job" in engine(folder).check_liveness(trace).description
    restarted = WorkRef(folder.name, 1, f"another-boot/{pid}/{started}")
    assert "the job is not running" in engine(folder).check_liveness(restarted).description


def test_a_reused_pid_is_not_signalled() -> None:
    child = subprocess.Popen(["sleep", "1000"])
    found = host.read_process(child.pid)
    assert found is not None
    older = replace(found, started_ticks=found.started_ticks - 1)
    host.send_signal(older.key, signal.SIGKILL)
    host.send_signal(found.key, signal.SIGTERM)
    assert child.wait() == -signal.SIGTERM, "SIGKILL would have come first"
    host.send_signal(found.key, signal.SIGKILL)


def test_a_reused_pid_is_not_reported_as_alive(folder: Path) -> None:
    child = subprocess.Popen(["sleep", "1000"], start_new_session=True)
    try:
        found = host.read_process(child.pid)
        assert found is not None
        traced = [WorkRef("r1", 1, f"{host.boot_id()}/{child.pid}/{found.started_ticks - by}") for by in (0, 1)]
        own, reused = (engine(folder).check_liveness(trace).description for trace in traced)
        assert own == f"it was process {child.pid}; alive now: process(es) {child.pid}"
        assert "no process of the job" in reused
    finally:
        child.kill()
        child.wait()


def test_a_match_by_session_id_alone_is_reported_as_possibly_alive(folder: Path) -> None:
    """Its leader has ended: nobody can tell any more whose session it is."""
    script = "sleep 1000 > /dev/null & echo $!; cut -d ' ' -f 22 /proc/$$/stat"
    shell = subprocess.Popen(["sh", "-c", script], start_new_session=True, stdout=subprocess.PIPE, text=True)
    stdout, _ = shell.communicate()
    left, started = map(int, stdout.split())
    try:
        liveness = engine(folder).check_liveness(WorkRef("r1", 1, f"{host.boot_id()}/{shell.pid}/{started}"))
        assert f"alive now: possibly {left}, matched only by a session" in liveness.description
        assert liveness.alive, "nobody may take it for quiet"
    finally:
        os.kill(left, signal.SIGKILL)


async def test_a_command_gets_default_signal_handling_and_cannot_kill_its_keeper(folder: Path) -> None:
    """Its keeper ignores signals and the worker's Python ignores SIGPIPE: neither is the command's."""
    show = ["grep", "^Sig[IB]", "/proc/self/status"]
    expected = await asyncio.to_thread(subprocess.run, show, capture_output=True, check=True)
    outcome = await shell(
        folder,
        "for name in HUP INT QUIT TERM USR1 USR2; do kill -$name $PPID; done; exec grep ^Sig[IB] /proc/self/status",
    )
    assert outcome.succeeded
    assert _numbers(output(folder).read_bytes()) == _numbers(expected.stdout)


def _numbers(status: bytes) -> list[int]:
    """Return the masks, without the two signals that the C library keeps to itself (posix_spawn ignores them)."""
    return [int(line.split()[1], 16) & ~(0b11 << 31) for line in status.splitlines()]

"""Scripts that work under cron work as commands, and broken ones get an error that names the cause."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost.worker.engine.base import Refused
from tests.support.commands import HOST_ENV, engine, output, run_to_completion, shell

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users")
async def test_another_user_can_open_its_output_and_override_home(folder):
    script = "echo $HOME $LOGNAME >/dev/stdout && echo warning >/dev/stderr"
    commands = engine(folder, users={"nobody"})
    assert (
        await run_to_completion(commands, folder.name, "sh", "-c", script, user="nobody", env={"HOME": "/srv/app"})
    ).succeeded
    assert (output(folder).read_text(), output(folder, "err").read_text()) == ("/srv/app nobody\n", "warning\n")


@pytest.mark.parametrize(("env", "is_utf8"), [({}, True), ({"LANG": "C"}, False), ({"LC_CTYPE": "C"}, False)])
async def test_the_worker_locale_applies_unless_the_schedule_sets_one(folder, monkeypatch, env, is_utf8):
    monkeypatch.setitem(HOST_ENV, "LC_ALL", "C.UTF-8")
    assert (await shell(folder, "locale charmap", env=env)).succeeded
    assert (output(folder).read_text() == "UTF-8\n") == is_utf8


async def error_of(folder, script, *argv, **target):
    (folder / "job").write_bytes(script)
    (folder / "job").chmod(0o755)
    try:
        return (await run_to_completion(engine(folder), folder.name, *argv, cwd=str(folder), **target)).tail
    except Refused as refused:
        return str(refused)


@pytest.mark.parametrize(
    ("first_line", "argv", "target"),
    [
        (b"#!/bin/sh", ["./job"], {}),
        (b"#!/bin/sh", ["./job"], {"umask": "027"}),
        (b"#!/usr/bin/env sh", ["./job"], {}),
        (b"#!/bin/sh", ["sh", "-c", "true && ./job --all >/dev/null 2>&1"], {}),
        (b"set -e", ["sh", "-u", "job"], {}),
    ],
)
async def test_crlf_line_endings_are_named(folder, first_line, argv, target):
    error = await error_of(folder, first_line + b"\r\ntrue\r\n", *argv, **target)
    assert f"{folder}/job has Windows (CRLF) line endings" in error


async def test_a_missing_interpreter_is_named(folder):
    assert "the interpreter in the #! line" in await error_of(folder, b"#!/no/such/python\n", "./job")


async def test_crlf_is_not_blamed_where_it_is_harmless(folder):
    script = b"#!/usr/bin/python\r\nraise SystemExit('no data')\r\n"
    assert await error_of(folder, script, sys.executable, "-S", "job") == "no data"


WITHOUT_SYSCALL = """
import asyncio, ctypes, struct, sys
from pathlib import Path
from tests.support.commands import cleanup_stack, engine, submit

# seccomp(2): load the system call's number, fail one with an errno, and allow the rest.
rules = [(0x20, 0, 0, 0), (0x15, 0, 1, int(sys.argv[2])), (6, 0, 0, 0x50000 | int(sys.argv[3])), (6, 0, 0, 0x7FFF0000)]
program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
libc = ctypes.CDLL(None)
assert libc.prctl(38, 1, 0, 0, 0) == 0
assert libc.prctl(22, 2, struct.pack("HP", len(rules), ctypes.addressof(program)), 0, 0) == 0

async def main():
    with cleanup_stack:
        commands = engine(Path(sys.argv[1]))
        timed = await submit(commands, "r1", "sleep", "20", timeout_ms=50)
        cancelled = await submit(commands, "r2", "sleep", "20")
        cancelled.stop()
        print((await timed.observe()).exit_code, (await cancelled.observe()).exit_code)
asyncio.run(main())
"""


@pytest.mark.host
@pytest.mark.parametrize(("syscall", "error"), [(434, errno.ENOSYS), (424, errno.EPERM)], ids=["open", "send_signal"])
def test_timeout_and_cancel_kill_a_command_without_pidfds(folder, syscall, error):
    argv = [sys.executable, "-c", WITHOUT_SYSCALL, str(folder), str(syscall), str(error)]
    result = subprocess.run(argv, cwd=Path(__file__).parents[4], capture_output=True, text=True, check=True, timeout=60)
    assert result.stdout.endswith("-15 -15\n")
    assert "pidfd_unavailable" in result.stdout + result.stderr

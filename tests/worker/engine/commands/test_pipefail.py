"""Pipelines in real shells."""

import os
import shutil
import subprocess

import pytest

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.commands.pipefail import find_pipefail_shell, with_pipefail
from fencepost.worker.protocol.pipelines import has_pipeline
from tests.support.commands import engine, run_to_completion

pytestmark = pytest.mark.usefixtures("kill_leftovers")


@pytest.fixture
def old_host(tmp_path):
    """A search path whose `sh` rejects the option, and which has no `bash`."""
    folder = tmp_path / "bin"
    folder.mkdir()
    (folder / "sh").symlink_to(shutil.which("false"))
    return folder


@pytest.fixture
def bash(old_host):
    (old_host / "bash").symlink_to(shutil.which("bash"))
    return find_pipefail_shell(str(old_host))


def run(argv):
    done = subprocess.run(argv, capture_output=True, check=False)
    return done.returncode, done.stdout


@pytest.mark.parametrize(
    "line",
    [
        "false | cat",
        "false|cat",
        "true && false |\ncat",
        "# it's\nfalse | cat # that's it",
        'x="$(false "a" | cat)"',
        "x=`false | cat`",
        "cat <<E\nit's\nE\nfalse 'a' | cat",
        r"false \\| cat",
        "false || true",
        "false 'a | b'; true",
        'false "a | b"; true',
        r"false a \| b; true",
        "false >| /dev/null; true",
        "true # false | cat",
    ],
)
def test_a_line_has_a_pipeline_if_the_option_changes_its_result(line):
    assert has_pipeline(line) == (run(["bash", "-o", "pipefail", "-c", line]) != run(["bash", "-c", line]))


@pytest.mark.parametrize("shell", ["sh", "/bin/sh", "bash"])
async def test_a_failed_dump_fails_the_command(tmp_path, shell):
    commands = engine(tmp_path, pipefail_shell=find_pipefail_shell(os.environ["PATH"]))
    argv = (shell, "-c", "(exit 3) | cat")
    assert (await run_to_completion(commands, "a", *argv, pipefail=True)).exit_code == 3
    assert (await run_to_completion(commands, "b", *argv)).succeeded
    assert (await run_to_completion(commands, "c", shell, "-c", "true | cat", pipefail=True)).succeeded


async def test_a_broken_pipe_fails_and_its_advice_works(tmp_path, bash):
    commands = engine(tmp_path, pipefail_shell=bash)
    outcome = await run_to_completion(commands, "a", "sh", "-c", "yes | head -1", pipefail=True)
    assert (outcome.succeeded, outcome.exit_code) == (False, 141)
    advised = "{ COMMAND || true; } | head"
    assert advised in outcome.tail
    line = advised.replace("COMMAND", "yes")
    assert (await run_to_completion(commands, "b", "sh", "-c", line, pipefail=True)).succeeded


async def test_without_a_shell_the_command_does_not_start(tmp_path, old_host):
    commands = engine(tmp_path, pipefail_shell=find_pipefail_shell(str(old_host)))
    with pytest.raises(Refused):
        await run_to_completion(commands, "a", "sh", "-c", f"true | tee {tmp_path}/effect", pipefail=True)
    assert not (tmp_path / "effect").exists()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (r'echo "Subject: a\n\nb" | cat', (0, b"Subject: a\n\nb\n")),
        ("echo -n a | cat", (0, b"a")),
        ("echo {a,b} | cat", (0, b"{a,b}\n")),
        ('echo "$0" | cat', (0, b"sh\n")),
        (". /missing; echo a | cat", (1, b"")),
    ],
)
def test_bash_keeps_the_meaning_of_a_line_for_dash(bash, line, expected):
    assert run(with_pipefail(("sh", "-c", line), bash)) == expected

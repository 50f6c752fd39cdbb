"""A worker incarnation in its own cgroup, with real processes. Needs root, outside a container."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cgroups import CAN_CREATE_CGROUPS, delegated_cgroup

ROOT = Path(__file__).parents[4]
LIFE = """
import subprocess, sys
from pathlib import Path
Path(sys.argv[1], "cgroup.procs").write_text("0")  # as systemd starts it
from fencepost.worker.engine.linux import cgroup
for line in sys.stdin:
    word, *rest = line.split()
    if word == "enter":
        try:
            print(cgroup.enter_new_cgroup(), flush=True)
        except OSError as fault:
            print("refused:", fault, flush=True)
    elif word == "start":
        print(subprocess.Popen(["setsid", "env", "-i", "sleep", "1000"], stdout=subprocess.DEVNULL).pid, flush=True)
    else:
        print(cgroup.is_empty(rest[0]), flush=True)
"""


@pytest.fixture
def unit(tmp_path: Path) -> Iterator[Path]:
    if not CAN_CREATE_CGROUPS:
        pytest.skip("no cgroups of version 2 can be made here")
    with delegated_cgroup(tmp_path.name) as made:
        yield made


class Life:
    """A process that stands for a life of the worker."""

    def __init__(self, unit: Path) -> None:
        words = [sys.executable, "-c", LIFE, str(unit)]
        self._process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT)

    def ask(self, *words: str) -> str:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(*words, file=self._process.stdin, flush=True)
        return self._process.stdout.readline().strip()

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate()


def test_an_earlier_incarnations_cgroup_is_empty_once_its_last_process_exits(unit: Path) -> None:
    one = Life(unit)
    own = one.ask("enter")
    assert Path(own).parent == unit
    command = one.ask("start")
    one.kill()
    two = Life(unit)
    assert two.ask("enter") != own
    assert two.ask("empty", own) == "False", "its command lives, though it left session and environment"
    subprocess.run(["kill", "-KILL", command], check=True)
    while "populated 1" in (Path(own) / "cgroup.events").read_text():
        pass
    assert two.ask("empty", own) == "True"
    Path(own).rmdir()
    assert two.ask("empty", own) == "True", "the kernel removes none that holds anything"
    assert two.ask("empty", str(unit.parent / "elsewhere")) == "False"
    two.kill()


def test_a_process_moved_to_a_sibling_cgroup_prevents_an_empty_verdict(unit: Path) -> None:
    one = Life(unit)
    own = one.ask("enter")
    (unit / "elsewhere").mkdir()
    (unit / "elsewhere" / "cgroup.procs").write_text(one.ask("start"))
    one.kill()
    two = Life(unit)
    two.ask("enter")
    assert two.ask("empty", own) == "False"
    two.kill()


def test_a_process_that_shares_its_cgroup_cannot_enter_a_new_one(unit: Path) -> None:
    stranger, one = Life(unit), Life(unit)
    assert stranger.ask("empty", "x") == "False"
    assert one.ask("enter").startswith("refused:")
    stranger.kill()
    one.kill()


def test_the_root_cgroup_is_not_a_dedicated_cgroup(unit: Path) -> None:
    in_root = Life(unit.parent)
    assert in_root.ask("enter") == "refused: this process is not in a dedicated cgroup v2"
    in_root.kill()


CONFINED = """
import os, sys
from fencepost.worker.engine.linux import cgroup
if sys.argv[1] == "user":
    os.setresuid(64123, 64123, 64123)
print(cgroup.is_confined())
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize(
    ("account", "options", "confined"),
    [
        ("user", ["--no-new-privs"], True),
        ("user", [], False),
        ("user", ["--no-new-privs", "--securebits=+no_setuid_fixup"], False),  # it keeps root's capabilities
        ("root", ["--no-new-privs", "--bounding-set=-all"], False),
    ],
)
def test_only_jobs_that_cannot_gain_privileges_are_confined(account, options, confined):
    argv = ["setpriv", *options, sys.executable, "-c", CONFINED, account]
    assert subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout == f"{confined}\n"

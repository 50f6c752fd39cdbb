"""`fencepost up` keeps running its previous definitions, also if it restarts with a file that it cannot apply."""

import subprocess

import pytest

from tests.support.deployments import hourly, toml_file
from tests.support.one_machine import dev, fencepost_on_reserved_ports
from tests.support.processes import ENVIRON, wait_for

pytestmark = pytest.mark.processes


def chain(every):
    return toml_file([hourly("load", "true", every=every), hourly("pay", "false", after="load")])


def test_a_refused_edit_and_a_restart_with_a_typo_leave_the_schedules_defined(tmp_path):
    def printed(*words):
        argv = [*fencepost_on_reserved_ports(), *words]
        return subprocess.run(argv, cwd=tmp_path, env=ENVIRON, capture_output=True, text=True, check=False).stdout

    def has_condition():
        return "The definitions in schedules.toml were refused" in printed("status")

    file = tmp_path / "schedules.toml"
    file.write_text(chain("24h"))
    with dev(tmp_path, command="up") as (_, output):
        wait_for("the apply", lambda: "demo/pay created" in output.read_text())
        defined = printed("show", "demo/load")
        file.write_text(chain("1h"))
        wait_for("the condition", has_condition)
        assert "makes it run more often" in output.read_text()
    file.write_text("[[schedule")
    with dev(tmp_path, command="up") as (_, output):
        wait_for("the error", lambda: "the schedules are unchanged" in output.read_text())
        wait_for("the condition", has_condition)
        assert ("every" in defined, printed("show", "demo/load")) == (True, defined)

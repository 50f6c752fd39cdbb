"""`fencepost up` keeps running its previous definitions, also if it restarts with a file that it cannot apply."""

import socket
import subprocess

import pytest

from fencepost.config.console_file import load_console
from tests.support.deployments import hourly, toml_file
from tests.support.one_machine import dev, fencepost_on_reserved_ports
from tests.support.processes import ENVIRON, wait_for

pytestmark = pytest.mark.processes


def chain(every):
    return toml_file([hourly("load", "true", every=every), hourly("pay", "false", after="load")])


def fail_console(folder, output):
    """Break the console's file, and visit the console, which `up` starts only now and must outlive."""
    config = folder / "console.toml"
    valid, address = config.read_text(), load_console(config).listen
    config.write_text("[typo")
    with socket.create_connection((address.host, address.port)):
        wait_for("the console's failure", lambda: "the console is off" in output.read_text())
    config.write_text(valid)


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
        fail_console(tmp_path / ".fencepost", output)
        file.write_text(chain("1h"))
        wait_for("the condition", has_condition)
        assert "makes it run more often" in output.read_text()
    file.write_text("[[schedule")
    with dev(tmp_path, command="up") as (_, output):
        wait_for("the error", lambda: "the schedules are unchanged" in output.read_text())
        wait_for("the condition", has_condition)
        assert ("every" in defined, printed("show", "demo/load")) == (True, defined)

"""systemd accepts the units in `deploy/systemd`, and they match the documentation."""

import shutil
import subprocess
from configparser import ConfigParser
from pathlib import Path

import pytest

from fencepost.commands import parser
from fencepost.process.dev.supervised_process import STOP_TIMEOUT_S
from fencepost.process.worker.host_shutdown import EXIT_S
from fencepost.worker.shutdown_plan import Stopping, plan_shutdown
from fencepost.worker.timing import Timing
from tests.support.production import PAGE, example

UNITS = sorted((Path(__file__).parents[2] / "deploy" / "systemd").glob("*.service"))


def service(unit: Path, section: str = "Service") -> dict[str, str]:
    text = ConfigParser(interpolation=None, strict=False)
    text.optionxform = str
    text.read(unit)
    return dict(text[section])


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="this host has no systemd-analyze")
@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.stem)
def test_units_verify_without_warnings(unit: Path, tmp_path: Path) -> None:
    """It exits with 0 even for a key that it does not know."""
    copy = tmp_path / unit.name.replace("@", "@node1")
    copy.write_text(unit.read_text().replace("/usr/bin/fencepost", "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", copy], capture_output=True, text=True, check=False)
    assert "\n".join(line for line in done.stderr.splitlines() if unit.name in line) == ""


@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.stem)
def test_unit_commands_parse(unit: Path) -> None:
    words = service(unit)["ExecStart"].partition("/usr/bin/fencepost ")[2].partition("<")[0].split()
    arguments = parser().parse_words(words)
    assert arguments.command in unit.stem


@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.stem)
def test_units_restart_without_limit(unit):
    assert (service(unit)["Restart"], service(unit, "Unit")["StartLimitIntervalSec"]) == ("always", "0")


def test_the_worker_unit_hands_over_jobs_and_kills_only_its_main_process() -> None:
    (worker,) = (service(unit) for unit in UNITS if "worker" in unit.stem)
    assert (worker["KillMode"], "--hand-over" in worker["ExecStart"]) == ("process", True)
    assert (worker["Delegate"], "--own-cgroup" in worker["ExecStart"]) == ("yes", True)


@pytest.mark.parametrize("hands_over", [True, False])
def test_the_worker_unit_outwaits_a_drain_and_the_killing_of_stuck_tasks(hands_over):
    (worker,) = (service(unit) for unit in UNITS if "worker" in unit.stem)
    plan = plan_shutdown(Timing(), Stopping.PROCESS, hands_over=hands_over)
    assert int(worker["TimeoutStopSec"]) >= plan.total_s + EXIT_S


def test_the_worker_unit_needs_no_message_that_older_workers_do_not_send():
    (worker,) = (service(unit) for unit in UNITS if "worker" in unit.stem)
    assert (worker["Type"], worker.get("WatchdogSec")) == ("exec", None)


def test_the_single_machine_unit_leaves_jobs_running_on_restart() -> None:
    worker, up = (service(next(unit for unit in UNITS if name in unit.stem)) for name in ("worker", "up@"))
    for key in ("KillMode", "OOMPolicy", "TasksMax", "LimitNOFILE", "Restart"):
        assert up[key] == worker[key], key
    assert int(up["TimeoutStopSec"]) > 2 * STOP_TIMEOUT_S, "`up` waits so long for its worker, and for its voter"
    assert "Delegate" not in up, "its worker shares the cgroup with it, and divides none"


def test_the_unit_in_the_manual_stops_and_restarts_like_the_packaged_one():
    (packaged,) = (unit.read_text() for unit in UNITS if "worker" in unit.stem)
    documented = example(PAGE, "shop-worker.service").replace("%N", "fencepost-worker")
    missing = set(packaged.splitlines()) - set(documented.splitlines())
    keys = {line.partition("=")[0] for line in missing if not line.startswith("#")}
    assert keys == {"Description", "Documentation", "ExecStart", "User", "Delegate"}


def test_jobs_keep_the_default_hard_limit_of_open_files():
    (worker,) = (service(unit) for unit in UNITS if "worker" in unit.stem)
    assert worker["LimitNOFILE"].partition(":")[2] == "524288", "DefaultLimitNOFILE in systemd-system.conf(5)"

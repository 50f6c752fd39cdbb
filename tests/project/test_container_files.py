"""The files in `deploy/container` are valid for the program and consistent with each other."""

import re
import shlex
from pathlib import Path

import pytest

from fencepost.commands import parser
from fencepost.worker.shutdown_plan import DEFAULT_GRACE_S
from tests.support.containers import FOLDER, services

SERVICES = services()
PARTS = {name: service for name, service in SERVICES.items() if name != "init"}


@pytest.mark.parametrize("name", PARTS)
def test_each_service_has_a_valid_command_and_its_own_volume(name: str) -> None:
    arguments = parser().parse_words(PARTS[name]["command"])
    assert arguments.command == ("worker" if name.startswith("worker") else "runner")
    assert PARTS[name]["volumes"] == [f"{name}:{Path(arguments.config).parent}"]


def test_a_containerized_worker_does_not_use_hand_over() -> None:
    assert not parser().parse_words(PARTS["worker1"]["command"]).hand_over, "its commands end with the container"


def test_the_example_deployment_outlasts_its_workers_shutdown() -> None:
    text = (Path(__file__).parents[2] / "docs/jobs/production.md").read_text()
    (grace_s,) = re.findall(r"terminationGracePeriodSeconds: (\d+)", text)
    assert int(grace_s) >= DEFAULT_GRACE_S + 30


def test_stop_grace_periods_match_the_voters_unit() -> None:
    unit = (FOLDER.parent / "systemd" / "fencepost-runner@.service").read_text()
    (needed,) = re.findall(r"^TimeoutStopSec=(\d+)$", unit, re.MULTILINE)
    assert {service["stop_grace_period"] for service in PARTS.values()} == {f"{needed}s"}


def test_commands_in_the_guide_and_init_script_parse() -> None:
    (script,) = SERVICES["init"]["command"]
    typed = re.findall(
        r"^\$ (.*)$", (FOLDER.parents[1] / "docs" / "operate" / "containers.md").read_text(), re.MULTILINE
    )
    lines = [*script.splitlines(), *typed]
    found = [words for line in lines for words in re.findall(r"(?:^| )fencepost ([a-z][^|<>]*)", line)]
    commands = [parser().parse_words(shlex.split(words)).command for words in found]
    assert {"init", "status", "apply"} <= set(commands)


def test_only_voters_keep_standard_input_open():
    assert [name for name, service in SERVICES.items() if service.get("stdin_open")] == ["node1", "node2", "node3"]

"""`pytest --journal=FILE`: records each test's outcome and CPU time, and leaves out those that have already passed."""

import json
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.cpu_time import cpu_time_s


class Entry(NamedTuple):
    outcome: str
    reason: str = ""
    """Why the test was skipped."""
    cpu_s: float = 0.0


def read_journal(path: Path) -> dict[str, Entry]:
    """Return the latest entry of each test."""
    entries = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        with suppress(ValueError):  # an interruption cut the line short, so its test runs again
            test, *fields = json.loads(line)
            entries[test] = Entry(*fields)
    return entries


def left_out_reason(marker: str) -> str:
    """Return the reason with which `--without` skips a test."""
    return f"left out by WITHOUT={marker}"


def pytest_addoption(parser):
    parser.addoption("--journal", type=Path, help="record outcomes in this file, and resume from it")
    parser.addoption(
        "--without",
        metavar="MARKER,...",
        default="",
        help="skip the tests with these markers, and build no fixture for them",
    )


def pytest_itemcollected(item):
    # Skipped rather than deselected, so that the journal lists them.
    for marker in item.config.getoption("without").split(","):
        if item.get_closest_marker(marker):
            item.add_marker(pytest.mark.skip(reason=left_out_reason(marker)))


def pytest_configure(config):
    if path := config.getoption("journal"):
        config.pluginmanager.register(Journal(path, getattr(config, "workerinput", None)))


class Journal:
    def __init__(self, path, worker_input):
        self.path = path
        self.is_writer = worker_input is None
        if self.is_writer:
            self.passed_before = {test for test, entry in read_journal(path).items() if entry.outcome == "passed"}
        else:
            self.passed_before = worker_input["passed_before"]
        self.not_passed = set()
        self.started_cpu_s = 0.0

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        # The replacement of a crashed process must collect the same tests as the others, although the journal has grown.
        node.workerinput["passed_before"] = self.passed_before

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self.passed_before])
        items[:] = [item for item in items if item.nodeid not in self.passed_before]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self):
        self.started_cpu_s = cpu_time_s()
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.cpu_s = round(cpu_time_s() - self.started_cpu_s, 4)  # xdist passes it on to the process that writes
        return report

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._record(report.nodeid, "failed", cpu_s=getattr(report, "cpu_s", 0.0))  # a crashed process has none
        elif report.skipped and not hasattr(report, "wasxfail"):
            self._record(report.nodeid, "skipped", report.longrepr[2].removeprefix("Skipped: "))
        elif report.when == "teardown" and report.nodeid not in self.not_passed:
            self._record(report.nodeid, "passed", cpu_s=report.cpu_s)

    def pytest_collectreport(self, report):
        if report.skipped:  # a whole module
            self._record(report.nodeid, "skipped", report.longrepr[2].removeprefix("Skipped: "))

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed_before:
            session.exitstatus = pytest.ExitCode.OK

    def _record(self, test, outcome, reason="", cpu_s=0.0):
        if outcome != "passed":
            self.not_passed.add(test)
        if self.is_writer:
            with self.path.open("a") as file:
                file.write(f"\n{json.dumps([test, outcome, reason, cpu_s])}")

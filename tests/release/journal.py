"""`pytest --journal=FILE`: records each test's outcome as it finishes, and leaves out those that have already passed."""

import json
from contextlib import suppress
from pathlib import Path

import pytest

from tests.release.sampling import NOT_SAMPLED


def read_outcomes(path: Path) -> dict[str, tuple[str, str]]:
    """Return the latest outcome of each test, with the reason for a skip."""
    outcomes = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        with suppress(ValueError):  # an interruption cut the line short, so its test runs again
            test, outcome, reason = json.loads(line)
            if reason == NOT_SAMPLED:
                # A later sample that omits a test must not erase its failure.
                outcomes.setdefault(test, (NOT_SAMPLED, ""))
            else:
                outcomes[test] = outcome, reason
    return outcomes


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
        config.pluginmanager.register(Journal(path, is_writer=not hasattr(config, "workerinput")))


class Journal:
    def __init__(self, path, is_writer):
        self.path, self.is_writer = path, is_writer
        self.passed_before = {test for test, (outcome, _) in read_outcomes(path).items() if outcome == "passed"}
        self.not_passed = set()

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self.passed_before])
        items[:] = [item for item in items if item.nodeid not in self.passed_before]

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._record(report.nodeid, "failed")
        elif report.skipped and not hasattr(report, "wasxfail"):
            self._record(report.nodeid, "skipped", report.longrepr[2].removeprefix("Skipped: "))
        elif report.when == "teardown" and report.nodeid not in self.not_passed:
            self._record(report.nodeid, "passed")

    def pytest_collectreport(self, report):
        if report.skipped:  # a whole module
            self._record(report.nodeid, "skipped", report.longrepr[2].removeprefix("Skipped: "))

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed_before:
            session.exitstatus = pytest.ExitCode.OK

    def _record(self, test, outcome, reason=""):
        if outcome != "passed":
            self.not_passed.add(test)
        if self.is_writer:
            with self.path.open("a") as file:
                file.write(f"\n{json.dumps([test, outcome, reason])}")

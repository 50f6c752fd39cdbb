"""Records the commands that a build applies to its state machines. Runs under the current build and under a release.

`python -m tests.upgrades.log_recorder FOLDER [MODULE...]` writes only the logs of the scenarios, by default of all modules.
"""

import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.support.checkpoint import restore  # the release's own, wherever it keeps that
from tests.upgrades.replay import Log, replay, save_logs

SCENARIO_MODULES = sorted(path.stem for path in Path(__file__).parent.glob("*scenarios.py"))


class LogRecorder:
    """A pytest plugin that records what the release's own tests apply to each state machine."""

    def __init__(self):
        self.logs = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        with self.recording(f"{item.path.stem}::{item.originalname}"):
            return (yield)

    @contextmanager
    def recording(self, name):
        by_database, apply = {}, Checkpoint.apply

        def record_command(machine, db, command):
            result = apply(machine, db, command)
            by_database.setdefault(db, Log(machine._cluster_id, [])).steps.append(("command", command))
            return result

        def record_restore(db, declared):
            result = restore(db, declared)
            if db in by_database:
                by_database[db].steps.append(("restore", msgspec.msgpack.encode(declared)))
            return result

        with (
            patch.object(Checkpoint, "apply", record_command),
            patch("tests.support.checkpoint.restore", record_restore),
        ):
            yield
        self.logs.setdefault(name, []).extend(by_database.values())

    def record_scenarios(self, modules=SCENARIO_MODULES):
        for module in modules:
            for scenario, cases in import_module(f"tests.upgrades.{module}").SCENARIOS.items():
                for case in cases:
                    with self.recording(f"scenarios::{scenario.__name__}({', '.join(map(str, case))})"):
                        scenario(*case)


if __name__ == "__main__":
    recorder = LogRecorder()
    recorder.record_scenarios(sys.argv[2:] or SCENARIO_MODULES)
    save_logs(Path(sys.argv[1]), {name: replay(log) for name, (log,) in recorder.logs.items()})

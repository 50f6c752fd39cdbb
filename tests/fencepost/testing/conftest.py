import runpy
from types import SimpleNamespace

import pytest

from fencepost.client.application import change_warnings
from fencepost.worker.task_registrations import log_once
from tests.support.processes import ROOT


@pytest.fixture(autouse=True)
def shop(monkeypatch):
    """Return the shop's tasks, which are the only registered ones during the test."""
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    monkeypatch.setattr("fencepost.client.application.declared_schedules._declarations", [])
    log_once.cache_clear()
    change_warnings._log_once.cache_clear()
    for name in ("_tasks", "_isolated", "_hooks"):
        monkeypatch.setattr(f"fencepost.worker.task.{name}", {})
    return SimpleNamespace(**runpy.run_path(str(ROOT / "tests/support/shop_tasks.py")))

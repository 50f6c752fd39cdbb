"""A worker under systemd warns of a ledger that a reboot can delete."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from fencepost.process.worker import worker_startup


@pytest.mark.parametrize(
    ("environ", "folder", "warns"),
    [
        ({"INVOCATION_ID": "1"}, "/tmp/fencepost-999/shop", True),
        ({"INVOCATION_ID": "1"}, "/var/tmp/shop", True),
        ({"INVOCATION_ID": "1", "TMPDIR": "/scratch"}, "/scratch/fencepost-999/shop", True),
        ({"INVOCATION_ID": "1", "TMPDIR": ""}, "/var/lib/shop", False),
        ({"INVOCATION_ID": "1"}, "/tmpfiles/shop", False),
        ({}, "/tmp/fencepost-999/shop", False),
    ],
)
def test_only_a_service_with_a_temporary_ledger_warns(monkeypatch, environ, folder, warns):
    monkeypatch.delenv("INVOCATION_ID", raising=False)
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(worker_startup, "root_warnings", lambda *_, **__: [])
    with capture_logs() as logs:
        worker_startup._log_warnings(Mock(folder=Path(folder), tasks={}))
    assert [each["event"] for each in logs] == ["temporary_ledger"] * warns

"""Secrets leave the environment while a worker runs. tests/processes/test_production.py has the real applications."""

import os
from pathlib import Path

import pytest

from fencepost.worker import withheld_secrets
from fencepost.worker.withheld_secrets import WithheldSecrets

WORKER, CLIENT, FILE = "FENCEPOST_WORKER_SECRET", "FENCEPOST_CLIENT_SECRET", "FENCEPOST_CLIENT_SECRET_FILE"


@pytest.fixture
def environ(monkeypatch):
    monkeypatch.setattr(os, "environ", {WORKER: "worker", CLIENT: "client"})
    return os.environ


@pytest.mark.parametrize("has_proc", [True, False])
def test_the_last_worker_to_stop_restores_the_environment(environ, tmp_path, monkeypatch, has_proc):
    if not has_proc:
        monkeypatch.setattr(withheld_secrets, "_path_in_proc", lambda _: None)
    before, secrets = dict(environ), WithheldSecrets()
    secrets.withhold(tmp_path)
    secrets.withhold(tmp_path)
    secrets.restore(tmp_path)
    assert not environ.keys() & {WORKER, CLIENT}
    assert Path(environ[FILE]).read_text() == "client"
    assert Path(environ[FILE]).stat().st_mode & 0o777 == 0o600
    assert any(tmp_path.iterdir()) is not has_proc

    secrets.restore(tmp_path)
    secrets.withhold_again()
    assert environ == before
    assert not any(tmp_path.iterdir())


def test_a_secret_that_is_set_later_is_withheld_too(environ, tmp_path):
    secrets = WithheldSecrets()
    secrets.withhold(tmp_path)
    environ[CLIENT] = "new"
    secrets.withhold_again()
    assert CLIENT not in environ
    assert Path(environ[FILE]).read_text() == "new"
    secrets.restore(tmp_path)
    assert environ[CLIENT] == "new"


def test_a_failed_start_changes_nothing(environ, tmp_path):
    before = dict(environ)
    with pytest.raises(FileNotFoundError):
        WithheldSecrets().withhold(tmp_path / "missing")
    assert environ == before

import pytest

from fencepost.cli import remote
from fencepost.client.sync import RetryPolicy


@pytest.fixture(autouse=True)
def _retry_without_delay(monkeypatch):
    """Let the CLI use up its retries at once. Delays count against its time limit even if they are cut short."""
    monkeypatch.setattr(remote, "RetryPolicy", lambda mono_s, **_: RetryPolicy(mono_s, sleep=lambda _: None))


@pytest.fixture(autouse=True)
def _send_standard_input_once(monkeypatch):
    """Report an unknown outcome at once. `tests/processes/test_retry_table.py` covers resending."""
    monkeypatch.setattr("fencepost.stdin.local_transport.SETTLE_S", 0.0)

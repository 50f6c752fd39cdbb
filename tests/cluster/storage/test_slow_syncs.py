from structlog.testing import capture_logs

from fencepost.cluster.storage.slow_syncs import SlowSyncs
from tests.support.raft import ManualClock


def test_a_slow_sync_is_reported_until_a_fast_one_or_for_a_minute():
    syncs = SlowSyncs(clock := ManualClock(), raft_min_s=0.45)
    syncs.record(2.5)
    assert syncs.latest_ms == 2500
    syncs.record(0.4)
    assert syncs.latest_ms is None
    syncs.record(2.5)
    clock.mono += 61
    assert syncs.latest_ms is None


def test_only_consecutive_slow_syncs_are_logged_and_once_a_minute():
    syncs = SlowSyncs(clock := ManualClock(), raft_min_s=0.45)
    with capture_logs() as logs:
        for took_s in (5, 0.01, 5):
            syncs.record(took_s)
        assert logs == []
        for _ in range(20):
            clock.mono += 5
            syncs.record(5)
    assert [each["event"] for each in logs] == ["disk slow"] * 2

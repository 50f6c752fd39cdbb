from fencepost.cluster.raft.voter import CommitNotifier


def test_entries_are_sent_at_once_but_a_bare_commit_index_is_delayed() -> None:
    notifier = CommitNotifier(max_delay_s=0.01)
    assert notifier.should_send(1, 1, 5.0), "nothing was ever told"
    notifier.record_sent(1, 1)
    assert not notifier.should_send(1, 1, 6.0)
    assert notifier.should_send(2, 1, 6.0)
    notifier.record_sent(2, 1)
    assert not notifier.should_send(2, 2, 7.0)
    assert not notifier.should_send(2, 2, 7.009)
    assert notifier.should_send(3, 2, 7.009), "there is company"
    assert notifier.should_send(2, 2, 7.011), "it has waited long enough"
    notifier.record_sent(2, 2)
    assert not notifier.should_send(2, 3, 8.0), "each waits for itself"
    notifier.force_send()
    assert notifier.should_send(2, 3, 8.0)

"""`dev` reads its cluster after each write of a voter, and otherwise rarely."""

from fencepost.process.dev.cluster_activity import ClusterActivity


def test_reads_follow_a_write_until_it_has_settled_and_then_become_rare(tmp_path):
    now_s, reads_s = 0.0, []
    activity = ClusterActivity([tmp_path], lambda: now_s)
    for step in range(60):
        now_s = step / 2
        if now_s in {0, 15}:
            (tmp_path / "log").write_text("x" * step)
        if activity.should_read():
            reads_s.append(now_s)
    assert reads_s == [0, 0.5, 1, 11, 15, 15.5, 16, 26]


def test_a_write_is_read_again_after_a_stall_of_the_reader(tmp_path):
    (tmp_path / "log").touch()
    activity = ClusterActivity([tmp_path], iter([0.0, 5.0, 5.5]).__next__)
    assert [activity.should_read() for _ in range(3)] == [True, True, False]

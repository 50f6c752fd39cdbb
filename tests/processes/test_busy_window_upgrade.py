"""Voters of 0.7.0, which has no busy window, follow an owner that announces one."""

import json
from urllib.request import Request, urlopen

import pytest

from fencepost.cluster.api.routes import STATUS_PATH
from fencepost.cluster.messages import Append, Frame, encode_frame
from fencepost.runner.owner.long_work import LONG_ROWS
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, events, wait_for
from tests.support.releases import release_build, run_python
from tests.support.side_effects import command_schedule

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes]

DECODE = "import sys, fencepost.cluster.messages as m; print(m.decode_frame(bytes.fromhex(sys.argv[1])).message)"


def raft_status(cluster, rank):
    token = (cluster.dir / "credentials" / "cluster.token").read_text().strip()
    url = f"http://127.0.0.1:{cluster.base + rank}{STATUS_PATH}"
    with urlopen(Request(url, headers={"Authorization": f"Bearer {token}"}), timeout=HANG_S) as response:
        return json.load(response)


def test_an_older_voter_reads_an_announcement_as_a_plain_append():
    frame = encode_frame(Frame("session", 3, 0, 1, Append(7, 6, 2, (), busy_ms=5_000)))
    decoded = run_python(release_build("0.7.0"), "-c", DECODE, frame.hex())
    assert decoded.stdout == "Append(commit_index=7, prev_index=6, prev_term=2, entries=())\n", decoded.stderr


def test_older_followers_commit_an_announced_apply_and_reach_the_same_state(tmp_path):
    old = release_build("0.7.0")
    cluster = Cluster(tmp_path, init_with=old)
    cluster.set_timing("node1", **STABLE_OWNER)
    cluster.set_timing("node2", "node3", raft_min_s=HANG_S, raft_max_s=2 * HANG_S)

    def statuses_at_one_index():
        found = [raft_status(cluster, n) for n in (1, 2, 3)]
        return found if len({each["applied_index"] for each in found}) == 1 else None

    try:
        cluster.start("node1")
        cluster.start("node2", "node3", program=old)
        assert cluster.wait_for_owner() == "node1"
        cluster.apply("\n".join(command_schedule(f"s{n}", "true", every="1000h") for n in range(LONG_ROWS)))
        statuses = wait_for("every voter to apply it", statuses_at_one_index)
    finally:
        cluster.stop()
    assert [each["name"] for each in statuses] == cluster.voters
    assert {each["cluster_version"] for each in statuses} == {7}
    assert len({each["digest"] for each in statuses}) == 1
    assert not any(events(cluster, name, "frames rejected") for name in cluster.voters)

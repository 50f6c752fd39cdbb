"""Try a rolling upgrade of a cluster below the lowest running version, which the upgrade guide rules out."""

import hashlib
import json
import tomllib
from unittest.mock import patch

import pytest

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION, VERSION
from tests.processes.test_upgrade import MANUAL
from tests.processes.test_version_hold import VARIABLE, holding
from tests.support.processes import ENVIRON, HANG_S, ROOT, Cluster, events, wait_for
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS, release_build

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

*OLDEST, LAST_OUTDATED = (release for release, version in CLUSTER_VERSIONS.items() if version < LOWEST_RUNNING_VERSION)
STEPS = f"stop every process, upgrade, remove any pin below {LOWEST_RUNNING_VERSION}, and start"
PAY = 'command.argv = ["sh", "-c", "echo $FENCEPOST_RUN_ID >> payments.log"]'


class OldCluster(Cluster):
    """Three voters and a worker of an old release, with a count of the payments that they acknowledged."""

    def __init__(self, folder, release, hold):
        self.old = release_build(release)
        self.old_version = hold or CLUSTER_VERSIONS[release]
        self.old_environ = {VARIABLE: str(hold)} if hold else {}
        self.payments = 0
        super().__init__(folder, init_with=self.old)

    def start_old(self, *names):
        with patch.dict(ENVIRON, self.old_environ):
            self.start(*names, program=self.old)

    def terminate(self, name):
        process = self.processes.pop(name)
        process.terminate()
        assert process.wait(HANG_S) == 0

    def ask(self, program, *words):
        done = self.call(*words, "--json", program=program)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def wait_for_status(self, program, version, connected):
        def has_settled():
            status = self.ask(program, "status") or {"owner": None}
            if status["owner"] is None or status["cluster_version"] != version:
                return None
            return {each["name"] for each in status["voters"] if each["connected"]} == set(connected) and status

        return wait_for(f"an owner at version {version} with {connected}", has_settled)

    def pay(self, program):
        done = self.call("trigger", "test/pay", "--wait", program=program)
        assert done.returncode == 0, done.stdout + done.stderr
        self.payments += 1

    def own_status(self, name):
        """Return the status as this voter sees it."""
        operator = tomllib.loads((self.dir / "operator.toml").read_text())
        url = operator["management_urls"][self.voters.index(name)]
        (self.dir / "one.toml").write_text(f'management_urls = ["{url}"]\ncredential = "{operator["credential"]}"\n')
        return json.loads(self.cli("status", "--json", config="one.toml").stdout or "{}")

    def data_digests(self, name):
        files = (path for path in (self.dir / "data" / name).rglob("*") if path.is_file())
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}

    def refusals(self, name):
        return " ".join(str(each["why"]) for each in events(self, name, "no link"))


@pytest.mark.parametrize(
    ("release", "hold"),
    [
        pytest.param(LAST_OUTDATED, None, marks=pytest.mark.gate),
        pytest.param(PREVIOUS, LOWEST_RUNNING_VERSION - 1, marks=pytest.mark.gate),
        *((release, None) for release in OLDEST),
    ],
)
def test_a_rolling_upgrade_can_be_undone_until_a_majority_is_new(tmp_path, request, release, hold):
    cluster = OldCluster(tmp_path, release, hold)
    request.addfinalizer(cluster.stop)
    old, old_version = cluster.old, cluster.old_version
    cluster.start_old(*cluster.voters, "worker")
    cluster.wait_for_status(old, old_version, cluster.voters)
    (tmp_path / "pay.toml").write_text(MANUAL.format(name="pay", target=PAY))
    applied = cluster.call("apply", "-f", "pay.toml", program=old)
    assert applied.returncode == 0, applied.stderr
    cluster.pay(old)

    # The hold of the rolling upgrade's first step stops the new release before it touches the data.
    cluster.terminate("node3")
    before = cluster.data_digests("node3")
    with holding(old_version):
        refused = cluster.call("runner", "--config", str(cluster.dir / "node3.toml"))
    assert (refused.returncode, "stop every process" in " ".join(refused.stderr.split())) == (2, True), refused.stderr
    assert cluster.data_digests("node3") == before

    # Without the hold, the new voter stays out, and the old ones continue.
    cluster.start("node3")
    wait_for("the steps in its status", lambda: STEPS in (cluster.own_status("node3").get("trouble") or ""))
    advice = {each["name"]: each["next_step"] for each in cluster.own_status("node3")["conditions"]}
    assert "Once a majority of the voters is upgraded, you cannot go back" in advice["voter_unreachable"]
    assert "upgrading" not in advice
    wait_for("the steps in its log", lambda: STEPS in cluster.refusals("node3"))
    cluster.wait_for_status(old, old_version, ["node1", "node2"])
    cluster.pay(old)
    assert not cluster.is_ready("node3")

    cluster.terminate("node3")
    cluster.start_old("node3")
    cluster.wait_for_status(old, old_version, cluster.voters)
    cluster.pay(old)

    # A new majority rises without the old voter, and continues.
    for name in ("worker", "node3", "node2"):
        cluster.terminate(name)
        cluster.start(name)
    wait_for("the lowest version", lambda: cluster.own_status("node2").get("cluster_version") == LOWEST_RUNNING_VERSION)
    cluster.pay(ROOT)
    if hold is None:
        wait_for(
            "the refusal in the log", lambda: f"supports only {old_version}; upgrade it" in cluster.refusals("node2")
        )
        causes = [each["cause"] for each in cluster.own_status("node2")["conditions"]]
        assert any("its release or its pin is too old: node1" in cause for cause in causes), causes
    cluster.assert_running("node1")

    cluster.terminate("node1")
    cluster.start("node1")
    cluster.wait_for_status(ROOT, VERSION, cluster.voters)
    cluster.pay(ROOT)
    paid = cluster.log("payments").read_text().split()
    assert len(paid) == cluster.payments
    assert sorted(paid) == sorted(run["run_id"] for run in cluster.runs())
    assert not any("differs from" in cluster.log(name).read_text() for name in cluster.voters)

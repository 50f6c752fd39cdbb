"""This release's `apply` against three real voters of an earlier release, and after each step of their upgrade."""

import re

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import HANG_S, ROOT, Cluster, wait_for
from tests.support.production import Application
from tests.support.releases import release_build

pytestmark = [pytest.mark.processes, pytest.mark.exhaustive, pytest.mark.timeout(600)]

OLD = '[[schedule]]\nnamespace = "shop"\nname = "payout"\nevery = "365d"\ncall.task = "shop.pay"\n'
NEW = """
import fencepost

@fencepost.task("shop.pay", timeout="5m")
def pay(region: str = "eu"):
    pass

fencepost.schedule("shop/daily-payout", fencepost.call(pay, region="us"), every="365d")
"""
DEPLOY = "fencepost apply --tasks jobs --set shop --prune --yes"


def restart(cluster, voters, build, version):
    for name in voters:
        if process := cluster.processes.pop(name, None):
            process.terminate()
            process.wait(HANG_S)
        cluster.start(name, program=build)

    def has_version():
        status = cluster.json("status")
        return status and status["owner"] and status["cluster_version"] == version

    wait_for(f"cluster version {version}", has_version)


def test_no_stage_of_an_upgrade_leaves_a_task_scheduled_under_two_names(tmp_path):
    cluster = Cluster(tmp_path, init_with=release_build("0.4.0"))
    try:
        app, voters = Application(cluster, tmp_path / "app"), list(cluster.voters)
        app.write({"jobs.py": NEW})
        restart(cluster, voters, release_build("0.4.0"), 4)
        cluster.apply(OLD)
        stages = [
            ([], ROOT, 4),
            (voters, release_build("0.5.0"), 5),
            (voters[:2], ROOT, 5),
            (voters[2:], ROOT, VERSION),
        ]
        for stage in stages:
            restart(cluster, *stage)
            refusal = app.run_on_voter(DEPLOY, status=1).stderr
            assert "shop/daily-payout would run beside shop/payout" in refusal
        app.run_on_voter(re.search("`(fencepost show [^`]+)`", refusal)[1])
        app.run_on_voter(f"{DEPLOY} --strict")
        sets = {row["name"]: row["set"] for row in cluster.json("schedules")}
        assert sets == {"payout": "kept", "daily-payout": "shop"}
    finally:
        cluster.stop()

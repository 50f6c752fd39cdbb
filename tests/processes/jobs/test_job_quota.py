"""An operator sets a namespace's job quota, and the application can tell it from a clash of IDs."""

import pytest

import fencepost
from tests.support.processes import Cluster, running_cluster

pytestmark = pytest.mark.processes


def test_a_configured_quota_raises_quota_exceeded(tmp_path):
    cluster = Cluster(tmp_path, voters=1)
    config = cluster.dir / "node1.toml"
    scoped = config.read_text().replace('role = "operator"', 'role = "operator"\nnamespaces = ["shop"]')
    config.write_text(f"{scoped}\n[job_quota]\nshop = {{ jobs = -1 }}\n")
    refused = cluster.call("runner", "--config", str(config))
    assert (refused.returncode, "job_quota" in refused.stderr) == (2, True), refused.stderr
    config.write_text(f"{scoped}\n[job_quota]\nshop = {{ jobs = 1 }}\n")
    with running_cluster(tmp_path, workers=0, made=cluster):
        client = fencepost.Client.from_config(cluster.dir / "operator.toml")
        with client:
            client.submit("charge", namespace="shop", id="a")
            with pytest.raises(fencepost.QuotaExceeded, match="shop retains 1 of 1 jobs") as raised:
                client.submit("charge", namespace="shop", id="b")
            assert isinstance(raised.value, fencepost.Conflict)
            with pytest.raises(fencepost.Conflict) as clash:
                client.submit("refund", namespace="shop", id="a")
            assert not isinstance(clash.value, fencepost.QuotaExceeded)
        assert [each["name"] for each in cluster.json("status")["conditions"]].count("quota") == 1

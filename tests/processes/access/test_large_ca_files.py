"""A CA file that no secret or invitation can hold is refused before the credential changes."""

from io import BytesIO, TextIOWrapper
from unittest.mock import patch

import pytest

from fencepost.config.secret import ClientSecret, WorkerSecret
from fencepost.tls.authority import Authority
from tests.support.certificates import now_ms
from tests.support.processes import Cluster, running_cluster

pytestmark = pytest.mark.processes

ISSUE = ("credential", "issue", "app", "--namespaces", "shop", "--targets", "task", "--print-secret")
URL = ("--url", "https://127.0.0.1:7501")


def fill(path, size):
    """Add distinct CA certificates to a file, up to just under `size` bytes."""
    content = path.read_bytes() if path.exists() else b""
    while len(content) + len(ca := Authority.create("other", now_ms=now_ms())[0]) <= size:
        content += ca
    path.write_bytes(content)
    return str(path)


def redeem(cluster, invitation, *options):
    with patch("sys.stdin", TextIOWrapper(BytesIO(invitation.encode()))):
        return cluster.cli("join", "--print-secret", *options)


def test_a_secret_is_usable_or_refused_without_a_change(tmp_path):
    large, too_large = fill(tmp_path / "large.pem", 125_000), fill(tmp_path / "system.pem", 135_000)
    cluster = Cluster(tmp_path, voters=1, tls=True)
    fill(cluster.dir / "credentials/ca.pem", 47_000)
    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.wait_for_owner()
        refused = cluster.cli(*ISSUE, *URL, "--ca", too_large)
        assert (refused.returncode, refused.stdout) == (2, "")
        assert "give --ca only the CA that signed" in refused.stderr
        assert ClientSecret.decode(cluster.cli(*ISSUE, *URL, "--ca", large).stdout, "").name == "app"

        invitation = cluster.cli("credential", "rotate", "app").stdout
        assert "a client secret needs --url" in redeem(cluster, invitation).stderr
        assert redeem(cluster, invitation, *URL, "--ca", too_large).returncode == 2
        assert ClientSecret.decode(redeem(cluster, invitation, *URL).stdout, "").name == "app"

        invitation = cluster.cli("worker", "add", "shop").stdout
        assert WorkerSecret.decode(redeem(cluster, invitation).stdout, "").name == "shop"


def test_no_invitation_is_created_that_join_could_not_read(tmp_path):
    cluster = Cluster(tmp_path, voters=1, tls=True)
    fill(cluster.dir / "credentials/ca.pem", 51_000)
    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.wait_for_owner()
        assert cluster.cli(*ISSUE).returncode == 0
        before = cluster.json("credentials")
        for line in ("worker add w", "credential add ben --role viewer", "credential rotate app", "voter invite node1"):
            refused = cluster.cli(*line.split())
            assert (refused.returncode, refused.stdout) == (1, ""), line
            assert "keep only the cluster's own CA" in refused.stderr
        assert cluster.json("credentials") == before

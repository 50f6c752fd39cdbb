"""`wait` on real voters: through a follower, and across a failover."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import fencepost
from fencepost.config.client_file import load_client
from tests.support.processes import HANG_S, Cluster, running_cluster

pytestmark = pytest.mark.processes


def test_a_wait_through_a_follower_is_held_and_survives_a_failover(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path)) as cluster, ThreadPoolExecutor() as threads:
        config, owner = load_client(cluster.dir / "operator.toml"), cluster.wait_for_owner()
        follower = next(url for name, url in zip(cluster.voters, config.management_urls, strict=True) if name != owner)
        with fencepost.Client(follower, config.token.decode()) as client:
            job, sent, send = client.submit("pay", namespace="shop", id="a", delay="1h"), [], client._pool.send
            client._pool.send = lambda request: sent.append(request) or send(request)
            with pytest.raises(fencepost.WaitTimeout):
                job.wait(1.5)
            assert len(sent) <= 3, "polling takes eight requests"
            waiting = threads.submit(job.wait, HANG_S)
            cluster.kill(owner)
            job.cancel()
            assert waiting.result().state == "Cancelled"

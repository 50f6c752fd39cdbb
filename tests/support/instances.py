"""Two instances of a cluster's worker on one volume."""

import re

from tests.support.processes import wait_for


def share_volume(cluster, settings=""):
    """Configure `worker` and `worker2` as instances with one data directory, and return the cluster."""
    text = (cluster.dir / "worker.toml").read_text()
    for key in re.findall(r"(?m)^\w+", settings):
        text = re.sub(rf"(?m)^{key} = .*\n", "", text)
    for name in ("worker", "worker2"):
        (cluster.dir / f"{name}.toml").write_text(f"copies = true\n{settings}{text}")
    return cluster


def start_sibling(cluster):
    cluster.start("worker2")
    wait_for("both instances", lambda: len(cluster.json("status")["workers"] or ()) == 2)

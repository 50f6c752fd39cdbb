"""The other voters refuse a copy of a voter's data directory that runs beside the original, and the copy reports why."""

import re
import shutil
from pathlib import Path

import pytest

from tests.support.processes import events, free_base_port, running_cluster, wait_for

pytestmark = pytest.mark.processes


def test_a_cloned_folder_is_rejected_and_reports_why_it_is_not_ready(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=0) as cluster:
        cluster.kill("node3")
        shutil.copytree(cluster.dir / "data" / "node3", cluster.dir / "data" / "copy")
        base = free_base_port(1)
        config = (cluster.dir / "node3.toml").read_text().replace("data/node3", "data/copy")
        for hundreds, listener in enumerate(("cluster", "admission", "management")):
            port = base + 100 * hundreds + 1
            config = re.sub(rf'(?m)^{listener} = "127\.0\.0\.1:\d+"', f'{listener} = "127.0.0.1:{port}"', config)
        (cluster.dir / "copy.toml").write_text(config)
        operator = re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{base + 201}", (cluster.dir / "operator.toml").read_text())
        (cluster.dir / "ask-copy.toml").write_text(operator)
        before = len(events(cluster, "node1", "link up"))
        cluster.start("node3")
        wait_for("the original", lambda: cluster.is_ready("node3") and cluster.has_linked("node3"))
        wait_for("its link in the log of node1", lambda: len(events(cluster, "node1", "link up")) > before)
        linked = len(events(cluster, "node1", "link up"))
        cluster.start("copy")

        def trouble() -> str:
            status = cluster.json("status", config="ask-copy.toml")
            return str(status and status["trouble"])

        diagnosis = wait_for(
            "the copy to say what is wrong", lambda: "another process is connected" in (t := trouble()) and t
        )
        assert "rejects this voter: another process is connected with the disk ID of node3" in str(diagnosis)
        assert len(events(cluster, "node1", "link up")) == linked, "it took a link from its original"
        cluster.kill("copy")

"""Follow docs/operate/hosts.md after deleting a voter's data; the cluster then tolerates another failure."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.support.processes import ROOT, Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]


def steps() -> list[list[str]]:
    """Return the commands of the manual procedure, for a cluster in `cluster/`."""
    page = (ROOT / "docs" / "operate" / "hosts.md").read_text()
    section = page.partition("\n## Add a host without an invitation\n")[2].replace("/etc/fencepost", "cluster")
    (block,) = re.findall(r"```console\n(.*?)```", section, re.DOTALL)
    return [shlex.split(line.removeprefix("$ ").removeprefix("ssh 10.0.0.3 ")) for line in block.splitlines()]


def follow(cluster: Cluster, words: list[str]) -> str:
    """Do what one line of the page says; return what it prints."""
    match words:
        case ["systemctl", "stop", _]:
            return ""  # it is dead
        case ["rm", "-rf", folder]:
            shutil.rmtree(cluster.folder / folder)
            return ""
        case ["systemctl", "enable", "--now", unit]:
            cluster.start(unit.partition("@")[2])
            return ""
        case ["fencepost", *command]:
            done = cluster.call(*command)
            assert done.returncode == 0, done.stderr
            return done.stdout
    raise AssertionError(f"the page says something that this test does not know: {words}")


def test_the_documented_disk_replacement_restores_fault_tolerance(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=0) as cluster:
        owner = cluster.wait_for_owner()
        if owner == "node3":  # the page is about a voter that is down: another one owns then
            cluster.kill("node3")
            owner = wait_for("another owner", lambda: ((o := cluster.owner()) != "node3" and o) or None)
        else:
            cluster.kill("node3")
        outputs = [follow(cluster, words) for words in steps()]
        disk_id = re.findall(r"disk ([0-9a-f]{32})", outputs[2])[0]
        assert f"disk_id: {disk_id}" in outputs[4]
        assert re.search(rf"node3 .*{disk_id}", outputs[5])

        def counts() -> bool:
            voters = {each["name"]: each for each in cluster.json("status")["voters"]}
            return (voters["node3"]["disk_id"], voters["node3"]["suffrage"]) == (disk_id, "voter")

        wait_for("the new disk to count", counts)
        again = cluster.call("voter", "replace", "node3", "--disk", disk_id)
        assert again.returncode == 0, again.stderr
        wrong = cluster.call("voter", "replace", "node3", "--disk", "0" * 32)
        assert wrong.returncode == 1
        assert "is not connected" in wrong.stderr
        cluster.kill(owner)
        cluster.wait_for_owner()
        cluster.apply('[[schedule]]\nnamespace = "test"\nname = "after"\nevery = "1h"\ncommand = { argv = ["true"] }\n')
        assert [row["name"] for row in cluster.json("schedules")] == ["after"]


def test_a_lost_voter_is_replaced_at_another_address(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, workers=0, tls=True)) as cluster:
        cluster.kill("node3")
        shutil.rmtree(cluster.dir / "data" / "node3")
        (cluster.dir / "node3.toml").unlink()
        for name in ("node1", "node2"):
            file, text = cluster.dir / f"{name}.toml", (cluster.dir / f"{name}.toml").read_text()
            for port in (cluster.base + 3, cluster.base + 103):
                assert f"127.0.0.1:{port}" in text
                text = text.replace(f"127.0.0.1:{port}", f"127.0.0.4:{port}")
            file.write_text(text)
            cluster.kill(name)
            cluster.start(name)
            wait_for(f"{name} to be back", lambda name=name: cluster.is_ready(name))
        text = (
            (cluster.dir / "node1.toml").read_text().replace('"node1"', '"node3"').replace("data/node1", "data/node3")
        )
        head, listen, rest = re.split(r"(?s)(\[listen\].*?)(?=\n\[)", text, maxsplit=1)
        for offset, host in ((0, "127.0.0.4"), (100, "127.0.0.4"), (200, "127.0.0.1")):
            listen = listen.replace(f"127.0.0.1:{cluster.base + 1 + offset}", f"{host}:{cluster.base + 3 + offset}")
        (cluster.dir / "node3.toml").write_text(head + listen + rest)
        prepared = cluster.call("voter", "prepare", "--config", str(cluster.dir / "node3.toml"))
        assert prepared.returncode == 0, prepared.stderr
        cluster.start("node3")
        replaced = cluster.call("voter", "replace", "node3")
        assert replaced.returncode == 0, replaced.stderr

        def counts() -> bool:
            return [each["suffrage"] for each in cluster.json("status")["voters"]] == ["voter"] * 3

        wait_for("all three to count", counts)
        cluster.kill("node1")
        cluster.wait_for_owner()


def test_replacing_a_disk_in_a_restored_cluster_needs_no_generation(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=0) as cluster:
        cluster.wait_for_owner()
        assert cluster.cli("backup", "--into", str(tmp_path / "backups")).returncode == 0
        (backup,) = (tmp_path / "backups").iterdir()
        cluster.kill(*cluster.voters)
        stated = ["--attester", "Rita", "--statement", "all are gone", "--evidence", "OPS-12"]
        restored = cluster.cli("restore", str(backup), str(cluster.dir), *stated)
        assert restored.returncode == 0, restored.stderr
        cluster.start_voters()
        cluster.kill("node3")
        shutil.rmtree(cluster.dir / "data" / "node3")
        prepared = cluster.cli("voter", "prepare", "--config", str(cluster.dir / "node3.toml"))
        assert (prepared.returncode, prepared.stderr) == (0, "")
        cluster.start("node3")
        replaced = cluster.cli("voter", "replace", "node3")
        assert replaced.returncode == 0, replaced.stderr

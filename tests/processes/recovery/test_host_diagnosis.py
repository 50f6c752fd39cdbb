"""`init`, `doctor` and `status` name the cause of host and credential problems."""

import errno
import json
import re
import signal

import pytest

from fencepost import linux
from fencepost.main import main
from tests.support.processes import Cluster, free_base_port, wait_for


def test_init_and_doctor_report_a_kernel_without_pidfds(tmp_path, monkeypatch, capsys):
    def unsupported(_):
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr(linux, "pidfd_open", unsupported)
    assert main(["init", str(tmp_path), "--voters=1", f"--base-port={free_base_port(1)}"]) == 0
    assert "Linux 5.3" in capsys.readouterr().err
    main(["doctor", "--json", "--config", str(tmp_path / "worker.toml")])
    assert [each["verdict"] for each in json.loads(capsys.readouterr().out) if each["check"] == "kernel"] == ["note"]


@pytest.mark.processes
@pytest.mark.timeout(180)
def test_a_pool_that_only_the_worker_lists_is_diagnosed_and_the_advice_works(tmp_path, capsys):
    cluster = Cluster(tmp_path, voters=1)
    worker, voter = cluster.dir / "worker.toml", cluster.dir / "node1.toml"

    def add_pool(file):
        file.write_text(file.read_text().replace('["default"]', '["default", "gpu"]'))

    def cli(*words, config=cluster.dir / "operator.toml"):
        main([*words, "--config", str(config)])
        return capsys.readouterr().out

    def pool_verdicts(config):
        return [row["verdict"] for row in json.loads(cli("doctor", "--json", config=config)) if row["check"] == "pools"]

    unrestricted = worker.read_text()
    worker.write_text('pools = ["default", "gpu"]\n' + unrestricted)
    voter.write_text(voter.read_text() + "[timing]\npoll_s = 0.2\n")
    assert pool_verdicts(cluster.dir) == ["wrong"], "from the files alone"
    try:
        cluster.start("node1", "worker")
        cluster.wait_for_owner()
        assert pool_verdicts(worker) == ["wrong"], "from the running voter"
        wait_for("status to name the pool", lambda: "does not allow (gpu)" in cli("status"))
        cluster.apply(
            '[[pool]]\nname = "gpu"\nlimit = 1\n[[schedule]]\nnamespace = "demo"\nname = "train"\n'
            'every = "365d"\npool = "gpu"\ncommand.argv = ["true"]\n'
        )
        cli("trigger", "demo/train")
        (run,) = cluster.runs()
        wait_for("the run to name the cause", lambda: "gpu is listed by worker1" in cli("show", run["run_id"]))
        add_pool(voter)
        cluster.processes["node1"].send_signal(signal.SIGHUP)
        wait_for("the run", lambda: "Succeeded" in cli("runs"))
        assert pool_verdicts(cluster.dir) == []
        assert "does not allow" not in cli("status")
        worker.write_text('pools = ["default"]\n' + unrestricted)
        assert pool_verdicts(worker) == ["note"], "the file omits a pool of the credential"
        worker.write_text(re.sub(r"(?m)^slots = .*", "slots = {other = 8, pool = {gpu = 1, gup = 1}}", unrestricted))
        assert pool_verdicts(worker) == ["wrong"], "the credential does not allow gup"
        voter.write_text(voter.read_text().replace('pools = ["default", "gpu"]', ""))
        cluster.processes["node1"].send_signal(signal.SIGHUP)
        wait_for("a note that gup is not defined", lambda: pool_verdicts(worker) == ["note"])
    finally:
        cluster.stop()

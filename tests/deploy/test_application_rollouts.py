"""The how-to for an application's worker, followed on a real kubelet with its Dockerfile."""

import json
import re
import shutil
import sys
from pathlib import Path

import pytest
import yaml

from tests.support.node_release import build, build_application_image
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, wait_for
from tests.support.production import PAGE, commands, example
from tests.support.real_node import HOST_MOUNT, running_node

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(3600)]

COMMANDS = commands(PAGE, "Deploy a worker in a container")
IMAGE = "localhost/shop:1"
TASKS = ("async", "cooperative", "isolated")
ROLLOUTS = 20
LONG_S = 5 * HANG_S


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """Build the documented image with the long tasks of the container tests, and return its archive."""
    build("make wheel; deploy/container/build-local.sh --base-only")
    folder = tmp_path_factory.mktemp("application")
    shutil.copy(ROOT / "tests/processes/containers/jobs.py", folder / "jobs.py")
    yield build_application_image(folder, IMAGE)
    shutil.rmtree(folder)


class Shop:
    """A voter on the node, and the application in pods. Its tasks work in the directory `host`."""

    def __init__(self, node, folder):
        self.node, self.folder, self.host = node, folder, folder / "host"
        self.host.mkdir()
        self.host.chmod(0o777)

    def run(self, script):
        environ = f"PATH={Path(sys.executable).parent}:$PATH PYTHONPATH={ROOT} FENCEPOST_CONFIG=cluster/operator.toml"
        prelude = f'cd {self.folder}; export {environ}; fencepost() {{ python -m fencepost "$@"; }}'
        return self.node.control("exec", "bash", "-eo", "pipefail", "-c", f"{prelude}\n{script}", timeout_s=2 * LONG_S)

    def run_documented(self, fragment):
        """Run the one command that contains a fragment."""
        (command,) = (each for each in COMMANDS if fragment in each)
        return self.run(command)

    def start_voter(self):
        (address,) = {each["address"] for each in self.node_status()["addresses"] if each["type"] == "InternalIP"}
        self.run(f"fencepost init cluster --voters 1 --host node1={address}")
        with (self.folder / "cluster/node1.toml").open("a") as config:
            config.write("\n[timing]\n" + "".join(f"{key} = {value}\n" for key, value in STABLE_OWNER.items()))
        self.run("setsid python -m fencepost runner --config cluster/node1.toml </dev/null >voter.log 2>&1 &")
        wait_for("the voter", lambda: '"event": "ready"' in (self.folder / "voter.log").read_text())
        wait_for("invitations", lambda: self.run("fencepost credential add probe --role viewer 2>/dev/null || true"))

    def node_status(self):
        return self.node.request("GET", "/api/v1/nodes")["items"][0]["status"]

    def deploy(self, **pod):
        """Apply the documented Deployment, with the local image and a working directory on the node."""
        deployment = yaml.safe_load(re.sub(r"image: \S+", f"image: {IMAGE}", example(PAGE, "deployment.yaml")))
        spec = deployment["spec"]["template"]["spec"]
        spec.update(pod)
        spec["volumes"].append({"name": "host", "hostPath": {"path": str(self.host)}})
        spec["containers"][0]["volumeMounts"].append(HOST_MOUNT)
        spec["containers"][0]["workingDir"] = HOST_MOUNT["mountPath"]
        (self.folder / "deployment.yaml").write_text(yaml.safe_dump(deployment))
        self.run_documented("apply -f deployment.yaml")
        self.wait_for_rollout()

    def pods(self):
        return self.node.request("GET", "/api/v1/namespaces/default/pods")["items"]

    def wait_for_rollout(self):
        self.run_documented("rollout status")
        wait_for("the old pods to exit", lambda: len(self.pods()) == 2, LONG_S)

    def start_jobs(self, prefix, settings):
        (self.host / "let_go").unlink(missing_ok=True)
        (self.host / "effects.log").unlink(missing_ok=True)
        (self.folder / "schedules.toml").write_text(
            "".join(
                f'[[schedule]]\nnamespace = "shop"\nname = "{prefix}-{task}"\nmanual = true\ncall.task = "{task}"\n'
                f"{settings}\n"
                for task in TASKS
            )
        )
        triggers = "".join(f"fencepost trigger shop/{prefix}-{task}\n" for task in TASKS)
        self.run(f"fencepost apply -f - < schedules.toml\n{triggers}")
        self.wait_for_starts(1)

    def effects(self):
        path = self.host / "effects.log"
        lines = [line.split() for line in path.read_text().splitlines()] if path.exists() else []
        return {task: [effect for name, _, effect in lines if name == task] for task in TASKS}

    def wait_for_starts(self, count):
        wait_for(f"start {count}", lambda: all(each.count("start") >= count for each in self.effects().values()))

    def wait_for_runs(self, prefix, state):
        """Return `show --json` of each task's run, once all are in this state."""

        def probe():
            runs = [each for each in json.loads(self.run("fencepost runs --json")) if prefix in each["schedule"]]
            return [each["state"] for each in runs] == [state] * len(TASKS) and runs

        runs = wait_for(state, probe, LONG_S)
        return [json.loads(self.run(f"fencepost show {each['run_id']} --json")) for each in runs]

    def kill_applications(self):
        """Send SIGKILL to the main process of both containers, as the OOM killer would."""
        for pod in self.pods():
            container = pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
            self.run(f"ctr --namespace k8s.io tasks kill --signal SIGKILL {container}")


@pytest.fixture(scope="module")
def shop(image, tmp_path_factory):
    with running_node() as node:
        node.control("import", image)
        shop = Shop(node, tmp_path_factory.mktemp("shop"))
        shop.start_voter()
        shop.run_documented("worker add")
        yield shop


@pytest.mark.parametrize(("shares_pids", "proof"), [(False, "the kubelet has restarted"), (True, "no process that")])
def test_a_killed_container_frees_its_schedules_when_it_restarts(shop, shares_pids, proof):
    shop.deploy(shareProcessNamespace=shares_pids)
    prefix = f"killed-{shares_pids}".lower()
    shop.start_jobs(prefix, 'on_unknown = "prove"')
    shop.kill_applications()
    for run in shop.wait_for_runs(prefix, "Quiesced"):
        (attempt,) = run["attempts"]
        assert proof in attempt["evidence"]
    assert shop.effects() == {task: ["start"] for task in TASKS}


def test_rollouts_under_long_jobs_need_no_attestation_and_repeat_nothing(shop):
    shop.deploy()
    shop.start_jobs("rolled", f"idempotent = true\nretry = {{ attempts = {ROLLOUTS + 1}, factor = 1 }}")
    for rollout in range(1, ROLLOUTS + 1):
        if rollout == ROLLOUTS // 2:
            shop.run_documented("credential rotate shop |")
        shop.run_documented("rollout restart")
        shop.wait_for_rollout()
        shop.wait_for_starts(rollout + 1)
    (shop.host / "let_go").touch()
    for run in shop.wait_for_runs("rolled", "Succeeded"):
        assert [each["state"] for each in run["attempts"]] == ["Failed"] * ROLLOUTS + ["Succeeded"]
        history = shop.run(f"fencepost events --run {run['run_id']} --limit 1000 --json")
        assert '"Succeeded"' in history
        assert '"Unknown"' not in history
    assert shop.effects() == {task: ["start", "cleanup"] * ROLLOUTS + ["start", "done"] for task in TASKS}

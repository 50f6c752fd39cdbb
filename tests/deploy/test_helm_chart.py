"""The Helm chart, installed into a real API server, with its containers run as local processes."""

import base64
import json
import os
import re
import shutil
import subprocess
import tomllib
from contextlib import ExitStack, closing
from functools import partial

import pytest
import yaml

from fencepost.worker.engine.secret_files import SecretFiles
from tests.support.chart_pods import ChartPod
from tests.support.helm import CHART, REQUIRED_VALUES, allow_pods, helm, program
from tests.support.kube_api import shared_api_server
from tests.support.kubelet import Kubelet
from tests.support.pods import MARKS
from tests.support.processes import HANG_S, ROOT, Cluster, wait_for
from tests.support.production import Application, cluster_with_api
from tests.support.releases import export_source
from tests.support.system_calls import skip_unless_ci

pytestmark = [*MARKS, pytest.mark.timeout(600)]

LOAD = "python3 /mnt/chart/volumes.py load"


def render(values):
    return helm(shared_api_server().admin_kubeconfig, "template", "fencepost", CHART, values=REQUIRED_VALUES | values)


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"image": ""}, "set image"),
        ({"clusterId": ""}, "set clusterId"),
        ({"voter": {"replicas": 5}}, "replicas"),
        ({"worker": {"terminationGracePeriodSeconds": 0}}, "terminationGracePeriodSeconds"),
        ({"console": {"tlsSecret": "tls"}}, "requires console.url"),
        ({"console": {"remoteAccess": True, "enabled": False}}, "requires console.enabled"),
        ({"worker": {"pods": [allow_pods("default")]}}, "could mount Fencepost's credentials"),
        ({"backup": {"enabled": True}}, "requires backup.existingClaim"),
        ({"backup": {"enabled": True, "upload": {"command": ["true"]}}}, "requires an image"),
        ({"backup": {"upload": {"image": "a", "comand": ["true"]}}}, "comand"),
        ({"holdClusterVersion": "0.7.0"}, "holdClusterVersion"),
        ({"backup": {"keep": 0}}, "keep"),
        ({"serviceMonitor": {"enabled": True}}, "requires serviceMonitor.tokenSecret"),
        ({"serviceMonitor": {"enabled": True, "tokenSecret": "t"}, "networkPolicy": {"enabled": True}}, "would block"),
        ({"networkPolicy": {"clients": [{"namespaceSelector": {"matchLabel": {"team": "a"}}}]}}, "matchLabel"),
        ({"networkPolicy": {"monitoring": [{"namespaceSelector": {}, "podSelecter": {}}]}}, "podSelecter"),
        ({"worker": {"serviceAccount": {"existingName": "a", "annotations": {"b": "c"}}}}, "cannot annotate"),
    ],
)
def test_invalid_values_are_rejected(values, error):
    done = render(values)
    assert done.returncode == 1
    assert error in done.stderr


def test_an_upgrade_restarts_only_the_pods_whose_configuration_changed():
    before, after = (
        [each for each in yaml.safe_load_all(render(values).stdout) if each["kind"] == "StatefulSet"]
        for values in ({}, {"worker": {"slots": 5}})
    )
    assert [each["metadata"]["name"] for each in after if each not in before] == ["fencepost-worker"]


@pytest.mark.parametrize("options", [[], ["--reuse-values"]], ids=["new defaults", "reused values"])
def test_an_installation_of_0_3_0_upgrades_to_two_workers(tmp_path, options):
    api = shared_api_server()
    namespace, jobs = api.new_namespace(), api.new_namespace()
    export_source("95503831", tmp_path / "released")
    values = REQUIRED_VALUES | {"worker": {"pods": [allow_pods(jobs)]}}
    for command in (("install", tmp_path / "released" / CHART.relative_to(ROOT)), ("upgrade", CHART, *options)):
        done = helm(api.admin_kubeconfig, command[0], "fencepost", *command[1:], f"-n={namespace}", values=values)
        assert done.returncode == 0, done.stderr
    spec = api.request("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/fencepost-worker")["spec"]
    pod = spec["template"]["spec"]
    assert (spec["replicas"], pod["terminationGracePeriodSeconds"]) == (2, 70)
    assert [each["topologyKey"] for each in pod["topologySpreadConstraints"]] == ["kubernetes.io/hostname"]
    (budget,) = api.request("GET", f"/apis/policy/v1/namespaces/{jobs}/poddisruptionbudgets")["items"]
    assert budget["spec"]["minAvailable"] == 1_000_000


def test_the_grace_period_reaches_the_worker_and_its_pod_has_a_margin():
    objects = yaml.safe_load_all(render({"worker": {"terminationGracePeriodSeconds": 600}}).stdout)
    voter, worker = (each["spec"]["template"]["spec"] for each in objects if each["kind"] == "StatefulSet")
    assert (voter["terminationGracePeriodSeconds"], worker["terminationGracePeriodSeconds"]) == (40, 630)
    assert {"name": "GRACE_PERIOD_S", "value": "600"} in worker["initContainers"][0]["env"]


@pytest.mark.parametrize("has_own_certificate", [False, True])
def test_the_notes_store_secrets_that_work_even_if_repeated(tmp_path, has_own_certificate):
    api = shared_api_server()
    with cluster_with_api(tmp_path) as cluster, closing(Application(cluster, tmp_path / "shop")) as app:
        console = {"tlsSecret": "tls", "url": f"https://127.0.0.1:{cluster.base + 401}", "api": True}
        if not has_own_certificate:
            console = {"remoteAccess": True}
        words = ("install", "fencepost", CHART, f"--namespace={api.new_namespace()}", "--dry-run=client")
        done = helm(api.admin_kubeconfig, *words, values=REQUIRED_VALUES | {"console": console})
        notes = done.stdout.partition("NOTES:")[2].replace("/tmp/ca.pem", "copy.pem")
        shutil.copy(cluster.dir / "credentials/ca.pem", app.folder / "ca.pem")
        notes = notes.replace("/tmp/new", "new")
        namespace = api.new_namespace()
        kubectl = f"{program('kubectl')} --kubeconfig={api.admin_kubeconfig} --namespace={namespace}"
        scripts = re.findall(r"(?s) -- (sh -c .*?)\n\n", notes.replace("| kubectl", f"| {kubectl}"))
        _, _, *tokens = (app.run_on_voter(each).stdout for each in scripts)
        for script in scripts[:2]:
            assert "no objects passed to apply" in app.run_on_voter(script, status=1).stderr
        stored = api.request("GET", f"/api/v1/namespaces/{namespace}/secrets")["items"]
        client, worker = (base64.b64decode(each["data"]["secret"]).decode() for each in stored)
        assert len(set(tokens)) == 2
        for token in tokens:
            app.run(f"curl --fail --oauth2-bearer {token.strip()} http://127.0.0.1:{cluster.base + 201}/v1/schedules")
        app.start_worker("fencepost worker", FENCEPOST_WORKER_SECRET=worker)
        assert "Scope of shop: namespace shop" in app.run("fencepost status", FENCEPOST_CLIENT_SECRET=client).stdout


class Release:
    """An installation of the chart with empty volumes and no container started. `cleanup` stops its processes."""

    def __init__(self, folder, cleanup, console):
        api = shared_api_server()
        namespace, jobs = api.new_namespace(), api.new_namespace()
        self.local = Cluster(folder, tls=True)
        self.credentials = {path.name: path.read_text() for path in (self.local.dir / "credentials").iterdir()}
        tls = {"tls.crt": api.certificate.read_text(), "tls.key": api.key.read_text()}
        for name, data in {"fencepost-credentials": self.credentials, "tls": tls, "hooks": {"key": "s3"}}.items():
            api.request(
                "POST", f"/api/v1/namespaces/{namespace}/secrets", {"metadata": {"name": name}, "stringData": data}
            )
        values = REQUIRED_VALUES | {
            "clusterId": tomllib.loads((self.local.dir / "node1.toml").read_text())["cluster_id"],
            "voter": {"extraConfig": "[timing]\ncontact_s = 600"},
            "worker": {"pods": [allow_pods(jobs)], "secrets": {"demo": "hooks"}},
            "console": console,
        }
        done = helm(api.admin_kubeconfig, "install", "fencepost", CHART, f"--namespace={namespace}", values=values)
        assert done.returncode == 0, done.stderr
        assert f"load-voters.sh cluster {namespace} fencepost" in done.stdout
        *self.voters, self.worker, self.second_worker = (
            ChartPod(api, each, each["spec"]["ordinals"]["start"] + index, folder)
            for each in api.request("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets")["items"]
            for index in range(each["spec"]["replicas"])
        )
        self.kubelet = cleanup.enter_context(Kubelet(api, jobs, folder / "jobs"))
        for pod in (*self.voters, self.worker, self.second_worker):
            cleanup.callback(pod.kill)

    def archive(self, name):
        """Return a tar archive of a voter's local data directory."""
        return subprocess.check_output(["tar", "-C", self.local.dir / "data", "-c", name])

    def load_and_start_voters(self):
        """Load the local data directories, start the voters and wait for readiness."""
        for name, pod in zip(self.local.voters, self.voters, strict=True):
            done = pod.exec("setup", LOAD, self.archive(name))
            assert done.returncode == 0, done.stderr
            pod.start_after_setup("voter")
        self.wait_until_ready()

    def wait_until_ready(self):
        """Wait for the readiness probes of all voters."""
        wait_for("ready voters", lambda: all(pod.probe() for pod in self.voters))

    def cli(self, *words):
        """Run a command with the first voter's operator.toml and return the completed process."""
        return self.local.cli(
            *map(str, words), config=self.voters[0].folder / "config/operator.toml", retry_for_s=HANG_S
        )

    def has_run(self, state):
        """Return whether any run is in this state."""
        return "demo/job" in self.cli("runs", "--state", state).stdout


@pytest.fixture
def console():
    return {"tlsSecret": "tls", "url": "https://jobs.example.org", "api": True}


@pytest.fixture
def release(tmp_path, console):
    if os.geteuid() != 0:
        skip_unless_ci("needs root, for mount namespaces")
    with ExitStack() as cleanup:
        yield Release(tmp_path, cleanup, console)


@pytest.mark.parametrize("console", [{"remoteAccess": True}])
def test_remote_access_needs_no_certificate_and_is_watched(release):
    def serving():
        return [each["is_serving"] for each in json.loads(release.cli("status", "--json").stdout)["consoles"]]

    for pod in release.voters:
        pod.start("console")  # before its certificate exists
    release.load_and_start_voters()
    wait_for("three consoles", lambda: serving() == [True, True, True])
    secret = release.cli("credential", "issue", "app", "--namespaces=shop", "--targets=task", "--print-secret").stdout
    first, second, _ = release.voters
    assert first.get_status(7501, "/static/icon.svg", {"Host": f"fencepost-console.{first.namespace}.svc"}) == 200
    assert first.get_status(7501, "/static/icon.svg", {"Host": "other.example.org"}) == 403

    first.processes["console"].kill()
    wait_for("the stopped console", lambda: serving() == [False, True, True])
    done = second.exec("console", f"env FENCEPOST_CLIENT_SECRET={secret} fencepost schedules", b"")
    assert done.returncode == 0, done.stderr


def test_a_release_survives_new_addresses_a_lost_volume_and_a_restore(release, tmp_path):
    (first, second, third), worker = release.voters, release.worker
    first.start("setup")
    wait_for("the instructions", lambda: "node1 has no data" in first.log("setup"))
    for invalid in (b"", release.archive("node2"), release.archive("node1")[:5000]):
        done = first.exec("setup", LOAD, invalid)
        assert (done.returncode, done.stderr.count(b"\n"), list(first.data.iterdir())) == (1, 1, [])
    release.load_and_start_voters()
    assert b"already has data" in first.exec("setup", LOAD, release.archive("node1")).stderr

    first.start("console")
    headers = {"Host": "jobs.example.org", "Authorization": f"Bearer {release.credentials['operator.token'].strip()}"}
    wait_for("the console's API", lambda: first.get_status(7501, "/v1/schedules", headers) == 200)

    worker.start_after_setup("worker")
    assert {path.name for path in (worker.folder / "credentials").iterdir()} == {
        "ca.pem",
        "worker1.pem",
        "worker1.token",
    }
    assert SecretFiles(worker.folder / "config/secrets").read("demo", "key") == "s3"
    command = json.dumps(["sh", "-c", f"until test -e {tmp_path}/finish; do sleep 0.2; done"])
    schedule = 'namespace = "demo"\nname = "job"\nevery = "365d"\npod.image = "any"'
    (tmp_path / "job.toml").write_text(f"[[schedule]]\n{schedule}\npod.command = {command}\n")
    wait_for("cluster version 2", lambda: release.cli("apply", "-f", tmp_path / "job.toml").returncode == 0)
    release.cli("trigger", "demo/job").check_returncode()
    wait_for("the job to start", lambda: release.kubelet.starts and release.has_run("Active"))

    # Replaced pods keep their volumes, including a renewed certificate, but change their addresses.
    renewed = release.credentials["worker1.pem"] + "\n"
    (worker.data / "worker1.pem").write_text(renewed)
    for pod, container in ((second, "voter"), (worker, "worker")):
        pod.processes[container].terminate()
        assert pod.processes[container].wait(HANG_S) == 0
        pod.recreate()
        pod.start_after_setup(container)
    release.wait_until_ready()
    assert (worker.data / "worker1.pem").read_text() == renewed

    release.second_worker.start_after_setup("worker")
    wait_for("both workers", lambda: "worker1/" in release.cli("status").stdout)

    # A voter with a lost volume refuses `load` and does not vote until an operator accepts the new disk.
    third.kill()
    shutil.rmtree(third.data)
    third.recreate()
    wait_for("the refusal", lambda: b"the cluster is running" in third.exec("setup", LOAD, b"").stderr)
    third.start_after_setup("voter")
    wait_for("the new disk", partial(third.probe, "livenessProbe"))
    assert not third.probe()
    disk = third.log("setup").split("--disk ")[1].split()[0]
    assert disk.encode() not in release.archive("node3")
    wait_for("the replacement", lambda: release.cli("voter", "replace", "node3", "--disk", disk).returncode == 0)
    release.wait_until_ready()

    (tmp_path / "finish").touch()
    wait_for("the job to finish", partial(release.has_run, "Succeeded"))
    assert len(release.kubelet.starts) == 1

    release.cli("backup", "--into", tmp_path).check_returncode()
    for pod in release.voters:
        pod.kill()
        shutil.rmtree(pod.data)
        pod.recreate()
    for name in release.local.voters:
        shutil.rmtree(release.local.dir / "data" / name)
    attestation = ["--attester=test", "--statement=The voters are stopped", "--evidence=volumes deleted"]
    done = release.cli("restore", *tmp_path.glob("*.backup"), release.local.dir, "--generation=2", *attestation)
    assert done.returncode == 0, done.stderr
    release.load_and_start_voters()
    assert "demo/job" in release.cli("schedules").stdout

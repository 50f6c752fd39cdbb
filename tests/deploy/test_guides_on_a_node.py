"""The Kubernetes guides' own files and commands, through a series of incidents on a real kubelet under `restricted`.

The application's Deployment gains only a sidecar, a memory limit and a volume on which its tasks record their effects.
"""

import json
import re
import shutil
from collections import Counter

import msgspec
import pytest
import yaml

from fencepost.models.recovery.recovery_advice import pod_checks
from fencepost.worker.protocol.worker_pod import WorkerPod
from tests.support import restore_trial
from tests.support.examples import with_trigger
from tests.support.node_release import (
    LONG_S,
    Release,
    build,
    build_application_image,
    build_chart_image,
    documented_values,
    section_commands,
)
from tests.support.processes import ROOT, wait_for
from tests.support.production import PAGE, commands, example
from tests.support.real_node import IMAGE, running_node

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(3600)]

CLUSTER, REFERENCE = "operate/kubernetes.md", "reference/helm-chart.md"
GOOD, BROKEN = "registry.example.org/shop:1", "registry.example.org/shop:2"
ON_VOTER = "kubectl -n fencepost exec -i fencepost-voter-1 --"
INVOICES = """
import pathlib
import time

DATA = pathlib.Path("/data")

def record(effect):
    with (DATA / "effects").open("a") as file:
        file.write(f"{effect}\\n")

def unsent_invoices():
    return sorted(each.name for each in DATA.glob("invoice-*"))

def mark_sent(invoice):
    (DATA / invoice).unlink()

def send(invoice):
    record(invoice)
    if invoice.endswith("hangs"):
        time.sleep(3600)
"""
MORE_JOBS = """
from shop.invoices import record

@fencepost.task("shop.tick")
def tick(run):
    record(f"tick {run.instant.timestamp():.0f}")

@fencepost.task("shop.leak")
def leak():
    record("leak")
    return len(b"x" * (1 << 30))

@fencepost.task("shop.fail", required=True)
def fail():
    raise ValueError

fencepost.schedule("shop/fail", fencepost.call(fail), manual=True)
fencepost.schedule("shop/tick", fencepost.call(tick), every="10s", on_unknown="release")
fencepost.schedule("shop/leak", fencepost.call(leak), manual=True, on_unknown="prove")
"""


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    """Yield archives of the chart's image, the application, a release of it that lacks a module, and rclone."""
    folder = tmp_path_factory.mktemp("images")
    archives = build_chart_image(folder, 1)
    # The documented time of day must not arrive during the test.
    jobs = with_trigger(example(PAGE, "jobs.py"), "manual=True") + MORE_JOBS + restore_trial.TASKS
    source = folder / "source"
    (source / "shop").mkdir(parents=True)
    (source / "shop/invoices.py").write_text(INVOICES)
    (source / "jobs.py").write_text(jobs)
    good = build_application_image(source, GOOD)
    build(f"""
        container=$(buildah from --quiet docker-archive:{good})
        trap 'buildah rm $container; buildah rmi {GOOD}' EXIT
        rm "$(buildah mount $container)/app/shop/invoices.py"
        buildah commit --quiet $container docker-archive:{folder}/broken.tar:{BROKEN}
    """)
    rclone = documented_values("backup:")["backup"]["upload"]["image"]
    build(f"""
        container=$(buildah from --quiet --pull-never localhost/fencepost-base)
        trap 'buildah rm $container' EXIT
        buildah copy $container /usr/bin/rclone /usr/bin/rclone
        buildah commit --quiet $container docker-archive:{folder}/rclone.tar:{rclone}
    """)
    yield [*archives, good, folder / "broken.tar", folder / "rclone.tar"]
    shutil.rmtree(folder)


class Shop(Release):
    """The chart, and the application in the namespace `default`."""

    def read(self, command):
        return json.loads(wait_for(command, lambda: self.cli(f"{command} --json"), LONG_S))

    def run_deploy_step(self, fragment):
        (command,) = (each for each in commands(PAGE, "Deploy a worker in a container") if fragment in each)
        return self.run(command)

    def run_as(self, name, command):
        """Run a command in a voter's pod with one of the on-call tokens."""
        config = 'management_urls = ["http://127.0.0.1:7301"]\ncredential = "own.token"\n'
        self.run(f"{ON_VOTER} install --mode 600 /dev/stdin /tmp/own.token < {name}.token")
        self.run(f"echo '{config}' | {ON_VOTER} tee /tmp/own.toml")
        return self.run(f"{ON_VOTER} {command} --config /tmp/own.toml")

    def running_containers(self, labels):
        """Ask containerd for what `crictl ps --label` lists. Debian 12 has no crictl."""
        selector = ",".join('labels."{}"=="{}"'.format(*each.split("=")) for each in labels)
        matching = self.run(f"ctr --namespace k8s.io containers list --quiet '{selector}'").split()
        return set(matching) & set(self.run("ctr --namespace k8s.io tasks list --quiet").split())

    def effects(self):
        return (self.folder / "shop-data/effects").read_text().splitlines()

    def wait_for_ticks(self):
        count = len(self.effects())
        wait_for("two more occurrences", lambda: len(self.effects()) >= count + 2, LONG_S)

    def wait_for_state(self, schedule, state):
        """Return a schedule's latest run once it is in this state."""

        def probe():
            run = self.read(f"runs --schedule {schedule}")[0]
            return run["state"] == state and run

        return wait_for(f"{schedule} to be {state}", probe, LONG_S)

    def workers(self):
        """Return the status of each application worker's container, by pod name."""
        pods = self.node.request("GET", "/api/v1/namespaces/default/pods?labelSelector=app%3Dshop-worker")["items"]
        return {
            pod["metadata"]["name"]: each
            for pod in pods
            for each in pod["status"].get("containerStatuses", ())
            if each["name"] == "worker"
        }

    def add_claim(self, name, namespace):
        """Create the guide's claim under this name, on a volume in the directory of the same name."""
        self.add_volume(name)
        (self.folder / "backups.yaml").write_text(example(REFERENCE, "backups.yaml").replace("fencepost-backups", name))
        self.run(f"kubectl -n {namespace} apply -f backups.yaml")
        self.run(f"kubectl -n {namespace} wait pvc/{name} --for jsonpath={{.spec.volumeName}}={name} --timeout 5m")

    def backups(self):
        return sorted((self.folder / "fencepost-backups").glob("*.backup"))

    def schedule_backups(self, schedule):
        self.change_values(
            backup={"enabled": True, "existingClaim": "fencepost-backups", "schedule": schedule, "keep": 2}
        )


def install_the_chart(shop):
    shop.install()
    shop.add_claim("fencepost-backups", "fencepost")
    shop.schedule_backups("* * * * *")
    shop.run_documented("create job first-backup", "wait job/first-backup")
    assert shop.read("status")["backup"]
    may_exec = "kubectl -n fencepost auth can-i create pods/fencepost-voter-1 --subresource exec"
    assert shop.run(f"{may_exec} --as system:serviceaccount:fencepost:fencepost-backup || true") == "no\n"


def write_the_manifests(shop):
    shop.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    shop.add_claim("shop-data", "default")
    shop.run("install --mode 666 /dev/null shop-data/effects")

    deployment = yaml.safe_load(example(PAGE, "deployment.yaml"))
    pod = deployment["spec"]["template"]["spec"]
    (worker,) = pod["containers"]
    sidecar = {"name": "proxy", "image": IMAGE, "command": ["sh", "-c", "while sleep 1; do :; done"]}
    pod["containers"].append(sidecar | {"securityContext": worker["securityContext"]})
    pod["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "shop-data"}})
    worker["volumeMounts"].append({"name": "data", "mountPath": "/data"})
    worker["resources"]["limits"] = {"memory": "300Mi"}
    (shop.folder / "deployment.yaml").write_text(json.dumps(deployment))
    (shop.folder / "release.yaml").write_text(example(PAGE, "release.yaml"))


def deploy_the_application(shop):
    write_the_manifests(shop)
    shop.run_documented("worker add shop", "credential issue shop-app")
    for name in ("shop-recovery", "shop-on-call"):
        (shop.folder / f"{name}.token").write_text(shop.run_documented(f"credential add {name}"))
    shop.run_deploy_step("apply -f deployment.yaml")
    shop.run_deploy_step("rollout status")
    assert "shop/invoices" in shop.run("\n".join(commands(PAGE, "Apply the schedules with a Job")))
    shop.wait_for_ticks()


def roll_out_a_broken_release(shop):
    old = shop.workers()
    shop.run(f"kubectl set image deployment/shop-worker worker={BROKEN}")
    with pytest.raises(AssertionError, match="exceeded its progress deadline"):
        shop.run_deploy_step("rollout status")
    broken, _ = shop.workers().keys() - old.keys()
    wait_for("the cause", lambda: "shop.invoices" in shop.run(f"kubectl logs {broken} -c worker || true"))
    assert {name: shop.workers()[name]["state"] for name in old} == {name: old[name]["state"] for name in old}
    shop.wait_for_ticks()
    ticks = sorted(int(each.split()[1]) for each in shop.effects())
    assert ticks == list(range(ticks[0], ticks[-1] + 1, 10))
    shop.run_deploy_step("rollout undo")
    wait_for("the broken pods' removal", lambda: shop.workers().keys() == old.keys(), LONG_S)


def run_out_of_memory(shop):
    assert shop.cli("trigger shop/leak")
    run_id = shop.wait_for_state("shop/leak", "Quiesced")["run_id"]
    (describe,) = re.findall(r"(?m)^  (kubectl describe .*)", shop.cli(f"show {run_id}"))
    assert "OOMKilled" in shop.run(describe)
    assert "OOMKilled" in str([each["lastState"] for each in shop.workers().values()])
    shop.wait_for_ticks()


def container_labels(pod):
    return [f"io.kubernetes.pod.uid={pod['uid']}", f"io.kubernetes.container.name={pod['container']}"]


def force_delete_a_busy_worker(shop):
    shop.run("touch shop-data/invoice-1 shop-data/invoice-2-hangs shop-data/invoice-3")
    assert shop.cli("trigger shop/invoices")
    wait_for("the task", lambda: "invoice-2-hangs" in shop.effects(), LONG_S)
    run_id = shop.wait_for_state("shop/invoices", "Active")["run_id"]
    pod = shop.read(f"show {run_id}")["attempts"][0]["worker_pod"]
    assert len(shop.running_containers(container_labels(pod))) == 1
    shop.run(f"kubectl delete pod -n {pod['namespace']} {pod['name']} --force")


def follow_the_recovery_advice(shop):
    run_id = shop.wait_for_state("shop/invoices", "Unknown")["run_id"]
    pod = shop.read(f"show {run_id}")["attempts"][0]["worker_pod"]
    describe, crictl = (check.command for check in pod_checks(msgspec.convert(pod, WorkerPod), None))
    attest = re.search(r"fencepost attest .*", shop.cli("unknown"))[0]
    assert "NotFound" in shop.run(f"{describe} 2>&1 || true")
    assert re.findall(r"--label (\S+)", crictl) == container_labels(pod)
    wait_for("the container's exit", lambda: not shop.running_containers(container_labels(pod)), LONG_S)

    assert run_id in attest
    attest = attest.replace("NAME", "On-call").replace("TEXT", "'The container has exited'")
    attested = shop.run_as("shop-recovery", attest.replace("--config /etc/fencepost/recovery.toml", ""))
    shop.run_as("shop-on-call", re.search(r"fencepost rerun \S+", attested)[0])
    shop.wait_for_state("shop/invoices", "Succeeded")


def scrape_as_the_service_monitor_does(shop):
    """Send each endpoint's request to its pod's address, with the Secrets and the server name that it gives."""
    shop.run(*commands(REFERENCE, "ServiceMonitor"))
    values = re.search(r"(?s)```yaml\n(serviceMonitor:.*?)```", (ROOT / "docs" / REFERENCE).read_text())[1]
    (shop.folder / "monitor.yaml").write_text(values)
    render = "helm template fencepost deploy/helm/fencepost -n fencepost -f values.yaml -f monitor.yaml"
    monitor = yaml.safe_load(shop.run(f"{render} --show-only templates/service-monitor.yaml"))
    addresses = {pod["metadata"]["name"]: pod["status"].get("podIP") for pod in shop.pods()}
    read_secret = """kubectl -n fencepost get secret %(name)s --template '{{index .data "%(key)s" | base64decode}}'"""
    assert len(monitor["spec"]["endpoints"]) == 3
    for endpoint in monitor["spec"]["endpoints"]:
        tls, address = endpoint["tlsConfig"], addresses[endpoint["relabelings"][0]["regex"]]
        (shop.folder / "ca.pem").write_text(shop.run(read_secret % tls["ca"]["secret"]))
        token = shop.run(read_secret % endpoint["authorization"]["credentials"])
        options = f"--fail --cacert ca.pem --oauth2-bearer {token} --connect-to ::{address}:"
        assert "fencepost_owner" in shop.run(f"curl {options} https://{tls['serverName']}:7401/metrics")


def lose_the_voters_after_a_scheduled_backup(shop):
    earlier = set(shop.backups())
    wait_for("two scheduled backups to replace the others", lambda: earlier.isdisjoint(shop.backups()), LONG_S)
    shop.schedule_backups("0 0 29 2 *")
    running = "kubectl -n fencepost get cronjob fencepost-backup -o jsonpath={.status.active}"
    wait_for("the last backup", lambda: not shop.run(running), LONG_S)
    kept = shop.backups()
    assert len(kept) == 2
    shop.wait_for_ticks()  # effects that no backup records

    shop.run("kubectl -n fencepost delete pvc data-fencepost-voter-{1,2,3} --wait=false")
    voters = {pod["metadata"]["uid"] for pod in shop.pods() if pod["metadata"]["name"].startswith("fencepost-voter-")}
    assert len(voters) == 3
    # kubectl 1.34 can wait forever for the pods that replace them: https://github.com/kubernetes/kubernetes/pull/135563
    shop.run("kubectl -n fencepost delete pod fencepost-voter-{1,2,3} --wait=false")
    wait_for("the voters to stop", lambda: voters.isdisjoint(pod["metadata"]["uid"] for pod in shop.pods()), LONG_S)
    shop.run("kubectl -n fencepost create job no-voters --from cronjob/fencepost-backup")
    shop.run("kubectl -n fencepost wait job/no-voters --for condition=Failed --timeout 10m")
    assert "cannot reach fencepost-voter-1" in shop.run("kubectl -n fencepost logs job/no-voters")
    assert shop.backups() == kept


def restore(shop):
    shop.run("\n".join(commands(REFERENCE, "Keep backups on a volume")[1:]))
    shop.run_documented("voter --replicas 0", "--for delete", "BACKUP=", "fencepost restore")
    shop.run_documented("delete pvc --ignore-not-found", "voter --replicas 3")
    for n in range(3):
        shop.add_volume(f"restored{n}")
    shop.load_voters()
    check_the_restored_runs(shop)


def unfreeze(shop):
    wait_for("the end of the restore's freeze", lambda: shop.cli("unfreeze"), LONG_S)


def check_the_restored_runs(shop):
    unfreeze(shop)
    shop.wait_for_ticks()
    assert "restored" in shop.cli("runs --schedule shop/tick --state Skipped")
    assert shop.read("runs --schedule shop/invoices")[0]["state"] == "Succeeded"


def reach_the_first_page(shop):
    """Run the commands that test_tutorial_length.py counts, with no wait or retry between them."""
    write_the_manifests(shop)
    shop.use_chart(ROOT)
    shop.start_receiver()
    for n in range(5):
        shop.add_volume(f"volume{n}")
    (shop.folder / "alerts.toml").write_text(example(CLUSTER, "alerts.toml"))
    shop.run("touch shop-data/invoice-1")

    init, *install = section_commands("Install")
    cluster_id = re.search(r"cluster ID: (\S+)", shop.run(init))[1]
    shop.write_values(image="localhost/fencepost:1", clusterId=cluster_id)
    shop.run("\n".join([*install, *section_commands("Send alerts"), *section_commands("Deploy an application")]))
    assert "invoice-1" in shop.effects()
    assert list(shop.folder.glob("cluster/data/node*")) == []
    assert shop.cli("trigger shop/fail")
    wait_for("the page", lambda: "shop/fail" in (shop.folder / "notifications").read_text(), LONG_S)


def repeat_the_commands_that_store_secrets(shop):
    stored = shop.run("kubectl get secrets -o yaml")
    for fragment in ("worker add shop", "credential issue shop-app"):
        with pytest.raises(AssertionError, match="no objects passed to apply"):
            shop.run_documented(fragment, before="set +o pipefail")
    assert shop.run("kubectl get secrets -o yaml") == stored
    assert shop.run_documented("credential rotate shop") == "secret/shop-worker configured\n"
    shop.run_deploy_step("rollout restart")
    shop.run_deploy_step("rollout status")


def upload_a_backup(shop):
    """Back up to a WebDAV server on the node, first while it refuses writes."""
    shop.run("kubectl label namespace fencepost pod-security.kubernetes.io/enforce=restricted")
    (shop.folder / "offsite.env").write_text(
        "RCLONE_CONFIG_OFFSITE_TYPE=webdav\nRCLONE_CONFIG_OFFSITE_URL=http://10.244.0.1:8081\n"
    )
    serve = "setsid rclone serve webdav offsite --addr 10.244.0.1:8081 </dev/null >/dev/null 2>&1"
    read_only = shop.run(f"mkdir offsite; {serve} --read-only & echo $!").strip()
    shop.run_documented("generic backup-upload")
    # The documented time of day must not arrive during the test.
    shop.change_values(backup=documented_values("backup:")["backup"] | {"schedule": "0 0 29 2 *"})
    shop.run("kubectl -n fencepost create job refused --from cronjob/fencepost-backup")
    shop.run("kubectl -n fencepost wait job/refused --for condition=Failed --timeout 10m")
    assert "Failed to copy" in shop.run("kubectl -n fencepost logs job/refused -c upload")
    assert not shop.read("status").get("backup")

    shop.run(f"kill -KILL {read_only}")
    shop.run(f"{serve} &")
    shop.run_documented("create job first-backup", "wait job/first-backup")
    assert shop.read("status")["backup"]


def lose_the_namespace(shop):
    """Leave only the backup, the values and the Secrets' files."""
    shop.run("kubectl delete namespace fencepost; kubectl delete pv volume{0..4}; rm -r volume{0..4}")
    shop.run("mv cluster/credentials .; rm -r cluster")
    for n in range(5):
        shop.add_volume(f"restored{n}")


def test_a_first_installation_pages_and_outlives_its_namespace(images, tmp_path):
    with running_node() as node:
        for archive in images:
            node.control("import", archive)
        shop = Shop(node, tmp_path)
        reach_the_first_page(shop)
        repeat_the_commands_that_store_secrets(shop)
        upload_a_backup(shop)
        shop.wait_for_ticks()  # effects that no backup records
        lose_the_namespace(shop)
        shop.run_documented("--cluster-id", "install -m", before=f"CLUSTER_ID={shop.values['clusterId']}")
        shop.run_section("Restore from a backup")
        check_the_restored_runs(shop)
        shop.run_documented("notify test")
    assert max(Counter(shop.effects()).values()) == 1


def test_a_restore_of_22_runs_takes_nine_commands_in_a_voters_pod(images, tmp_path):
    with running_node() as node:
        for archive in images:
            node.control("import", archive)
        shop = Shop(node, tmp_path)
        shop.install()
        write_the_manifests(shop)
        shop.run_documented("worker add shop", "credential issue shop-app")
        shop.run_deploy_step("apply -f deployment.yaml")
        shop.run_deploy_step("rollout status")
        restore_trial.back_up_unfinished_work(shop)
        lose_the_namespace(shop)
        restore_trial.wait_for_a_missed_minute()
        shop.run_documented("--cluster-id", "install -m", before=f"CLUSTER_ID={shop.values['clusterId']}")
        shop.run_documented("BACKUP=", "fencepost restore")
        shop.run_documented("helm install", "generic fencepost-credentials", "generic ops-secrets")
        shop.load_voters()
        unfreeze(shop)
        restore_trial.wait_for_a_blocked_occurrence(shop)
        assert len(restore_trial.follow_the_printed_commands(shop)) <= 9
    restore_trial.check_the_effects(shop)


def test_no_incident_repeats_an_effect(images, tmp_path):
    with running_node() as node:
        for archive in images:
            node.control("import", archive)
        shop = Shop(node, tmp_path)
        install_the_chart(shop)
        deploy_the_application(shop)
        scrape_as_the_service_monitor_does(shop)
        roll_out_a_broken_release(shop)
        run_out_of_memory(shop)
        force_delete_a_busy_worker(shop)
        follow_the_recovery_advice(shop)
        containers = {each["containerID"] for each in shop.workers().values()}
        lose_the_voters_after_a_scheduled_backup(shop)
        restore(shop)
        assert {each["containerID"] for each in shop.workers().values()} == containers
    effects = Counter(shop.effects())
    assert {"leak", "invoice-1", "invoice-2-hangs", "invoice-3"} < effects.keys()
    assert [effect for effect, count in effects.items() if count > 1] == []

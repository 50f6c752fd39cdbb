"""The chart's optional parts and the guides' manifests, checked by a real API server."""

import re
import tomllib

import pytest
import yaml

from tests.support.helm import CHART, REQUIRED_VALUES, allow_pods, helm
from tests.support.kube_api import shared_api_server
from tests.support.pods import MARKS
from tests.support.processes import ROOT
from tests.support.production import example
from tests.support.releases import COMMITS, PREVIOUS, export_source

pytestmark = [*MARKS, pytest.mark.timeout(600)]

BACKUP = {"enabled": True, "existingClaim": "backups"}
UPLOAD = {"enabled": True, "upload": {"image": "uploader", "command": ["upload"]}}
SHOP, PROMETHEUS = ({"podSelector": {"matchLabels": {"app": name}}} for name in ("shop", "prometheus"))
CONTAINER = {"extraEnv": [{"name": "TEAM", "value": "a"}], "securityContext": {"readOnlyRootFilesystem": False}}
POD = CONTAINER | {
    "podLabels": {"tier": "pod", "app.kubernetes.io/component": "other"},
    "podSecurityContext": {"runAsUser": 1_000_660_000},
    "serviceAccount": {"annotations": {"identity": "a"}},
}
OPTIONS = {
    "commonLabels": {"team": "a", "tier": "common"},
    "voter": POD,
    "worker": POD | {"probes": True},
    "console": CONTAINER,
    "backup": POD | BACKUP,
    "networkPolicy": {"enabled": True, "clients": [SHOP], "monitoring": [PROMETHEUS]},
}


def run_helm(*words, values):
    done = helm(shared_api_server().admin_kubeconfig, *words, values=REQUIRED_VALUES | values)
    assert done.returncode == 0, done.stderr
    return done.stdout


def render(values, kind=None):
    objects = yaml.safe_load_all(run_helm("template", "fencepost", CHART, values=values))
    return [each for each in objects if kind in (None, each["kind"])]


def pod_templates(objects):
    """Return the pod template of each workload, by the workload's name."""
    specs = {}
    for each in objects:
        if each["kind"] == "CronJob":
            specs[each["metadata"]["name"]] = each["spec"]["jobTemplate"]["spec"]
        elif each["kind"] in {"StatefulSet", "Deployment", "Job"}:
            specs[each["metadata"]["name"]] = each["spec"]
    return {name.removeprefix("fencepost-"): spec["template"] for name, spec in specs.items()}


def admit_under_restricted(objects):
    """Have the API server validate the objects, and admit a pod of each workload; return the workloads' names."""
    api = shared_api_server()
    namespace = api.new_namespace("fencepost-voter", "fencepost-worker", "fencepost-backup")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api.request("PATCH", f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": labels}})
    metadata = {"namespace": namespace, "name": "test"}
    for each in objects:
        api.create(each | {"metadata": each["metadata"] | metadata}, dry_run=True)
    templates = pod_templates(objects)
    for each in templates.values():
        each["spec"].setdefault("volumes", []).append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
        api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": each["spec"]}, dry_run=True)
    return set(templates)


def test_the_chart_meets_the_restricted_standard():
    assert admit_under_restricted(render({})) == {"voter", "worker"}
    assert admit_under_restricted(render(OPTIONS)) == {"voter", "worker", "backup", "backup-reader"}
    assert admit_under_restricted(render({"backup": UPLOAD})) == {"voter", "worker", "backup"}


def test_the_guides_meet_the_restricted_standard():
    files = [example("jobs/production.md", name) for name in ("deployment.yaml", "release.yaml")]
    page = (ROOT / "docs/jobs/kubernetes-pods.md").read_text()
    (schedule,) = tomllib.loads("".join(re.findall(r"(?s)```toml\n(.*?)```", page)))["schedule"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {}, "spec": schedule["pod"]["spec"]}
    assert admit_under_restricted([pod, *map(yaml.safe_load, files)]) == {"shop-worker", "shop-release"}


@pytest.mark.parametrize("options", [[], ["--reuse-values"]], ids=["new defaults", "reused values"])
@pytest.mark.parametrize("release", ["0.6.0", "0.7.0", PREVIOUS])
def test_a_released_installation_upgrades_and_then_accepts_every_option(tmp_path, release, options):
    api = shared_api_server()
    namespace = f"--namespace={api.new_namespace()}"
    values = {"worker": {"pods": [allow_pods(api.new_namespace())]}}
    export_source(COMMITS[release], tmp_path / "released")

    def installed():
        objects = yaml.safe_load_all(helm(api.admin_kubeconfig, "get", "manifest", "fencepost", namespace).stdout)
        return {(each["kind"], each["metadata"]["name"]): each for each in objects if each}

    run_helm("install", "fencepost", tmp_path / "released" / CHART.relative_to(ROOT), namespace, values=values)
    before = installed()
    run_helm("upgrade", "fencepost", CHART, namespace, *options, values=values)
    assert installed().keys() == before.keys()
    assert "Probe" not in str(installed()["StatefulSet", "fencepost-worker"]), "the old image serves none"

    run_helm("upgrade", "fencepost", CHART, namespace, *options, values=OPTIONS)
    cron_job, defaults = installed()["CronJob", "fencepost-backup"], render(OPTIONS, "CronJob")[0]
    assert cron_job["spec"]["schedule"] == defaults["spec"]["schedule"]
    assert pod_templates([cron_job])["backup"]["spec"]["containers"][0]["args"][-2:] == ["--keep", "14"]

    run_helm("upgrade", "fencepost", CHART, namespace, *options, values={"holdClusterVersion": 7, "backup": UPLOAD})
    voter = pod_templates(installed().values())["voter"]["spec"]
    assert {"name": "FENCEPOST_HOLD_CLUSTER_VERSION", "value": "7"} in voter["containers"][0]["env"]
    run_helm("upgrade", "fencepost", CHART, namespace, *options, values={"holdClusterVersion": 0})
    assert "FENCEPOST_HOLD_CLUSTER_VERSION" not in str(installed())


def test_the_upload_runs_between_the_backup_and_its_record_without_their_token():
    pod = pod_templates(render({"backup": UPLOAD | BACKUP}))["backup"]["spec"]
    (backup, upload), (record,) = pod["initContainers"], pod["containers"]
    assert (backup["args"][0], upload["command"], record["args"]) == ("stage", ["upload"], ["record"])
    assert [each["image"] for each in (backup, upload, record)] == ["fencepost:test", "uploader", "fencepost:test"]
    own, shared = ({mount["name"] for mount in each["volumeMounts"]} for each in (upload, backup))
    assert own & shared == {"backups"}


def test_settings_reach_every_pod_and_keep_the_charts_own():
    objects = render(OPTIONS | {"worker": POD | {"pods": [allow_pods("jobs")]}})
    assert {each["metadata"]["labels"]["team"] for each in objects} == {"a"}
    accounts = {each["metadata"]["name"]: each["metadata"] for each in objects if each["kind"] == "ServiceAccount"}
    for name, template in pod_templates(objects).items():
        labels, pod = template["metadata"]["labels"], template["spec"]
        assert (labels["team"], labels["tier"], labels["app.kubernetes.io/component"]) == ("a", "pod", name)
        assert (pod["securityContext"]["runAsUser"], pod["securityContext"]["fsGroup"]) == (1_000_660_000, 7100)
        assert accounts[pod["serviceAccountName"]]["annotations"] == {"identity": "a"}
        for container in pod["containers"]:
            assert container["securityContext"]["readOnlyRootFilesystem"] is False
            assert name == "backup-reader" or CONTAINER["extraEnv"][0] in container["env"]


def test_an_existing_service_account_gets_the_roles():
    own = {"serviceAccount": {"existingName": "own"}}
    objects = render({"voter": own, "worker": own | {"pods": [allow_pods("jobs")]}, "backup": own | BACKUP})
    assert "ServiceAccount" not in {each["kind"] for each in objects}
    assert [subject["name"] for each in objects for subject in each.get("subjects", ())] == ["own"] * 3
    assert {each["spec"]["serviceAccountName"] for each in pod_templates(objects).values()} == {"own"}


def test_a_platform_can_assign_the_ids():
    templates = pod_templates(render({"platformAssignsIds": True, "backup": BACKUP}))
    assert re.findall(r"\b(runAsUser|runAsGroup|fsGroup)\b", str(templates)) == []


@pytest.mark.parametrize(
    ("values", "is_shared"),
    [({}, True), ({"platformAssignsIds": True}, False), ({"console": {"securityContext": {"runAsUser": 7100}}}, False)],
)
def test_a_console_with_the_voters_uid_cannot_see_its_process(values, is_shared):
    assert pod_templates(render(values))["voter"]["spec"]["shareProcessNamespace"] is is_shared


def test_enabling_backups_restarts_no_pod():
    assert render({"backup": BACKUP}, "StatefulSet") == render({}, "StatefulSet")


def test_the_network_policy_admits_only_the_listed_peers():
    voter, _ = render({"networkPolicy": {"enabled": True}}, "NetworkPolicy")
    assert [len(rule["from"]) for rule in voter["spec"]["ingress"]] == [1, 1], "a rule without peers admits everyone"
    voter, worker = render(OPTIONS, "NetworkPolicy")
    for peer, ports in ((SHOP, [7201, 7501]), (PROMETHEUS, [7401])):
        (rule,) = (each for each in voter["spec"]["ingress"] if peer in each["from"])
        assert [each["port"] for each in rule["ports"]] == ports
    assert "ingress" not in worker["spec"]

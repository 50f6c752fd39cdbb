"""`fencepost import --pods`."""

import pytest

from fencepost.errors import InputError
from fencepost.main import main
from fencepost.schedules.importing.job import Defaults
from fencepost.worker.protocol.targets import PodTarget
from tests.support.imported import run_import

PODS = Defaults(pods=True, namespace="ops")
CRONJOB = """\
apiVersion: batch/v1
kind: CronJob
metadata: {name: dump, namespace: db}
spec:
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          creationTimestamp: null
          labels: {app.kubernetes.io/name: dump}
          annotations: {note: "two\\nlines"}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          initContainers: [{name: wait, image: "wait:1"}]
          containers:
            - name: dump
              image: "postgres:17"
              args: ["$(HOST)", "$$", ""]
              env:
              envFrom: [{configMapRef: {name: db}}]
              resources: {limits: {cpu: 0.5}}
          volumes: [{name: tmp, emptyDir: {}}, {name: key, secret: {secretName: key, defaultMode: 0400}}]
"""


def convert(folder, old="", new=""):
    assert old in CRONJOB
    return run_import(folder, CRONJOB.replace(old, new), defaults=PODS)


def test_the_whole_template_survives_the_schedule_file(tmp_path):
    result = convert(tmp_path)
    container = {
        "name": "dump",
        "image": "postgres:17",
        "args": ["$(HOST)", "$$", ""],
        "envFrom": [{"configMapRef": {"name": "db"}}],
        "resources": {"limits": {"cpu": 0.5}},
    }
    assert result.only().pod == PodTarget(
        namespace="db",
        service_account="default",
        labels={"app.kubernetes.io/name": "dump"},
        annotations={"note": "two\nlines"},
        spec={
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "initContainers": [{"name": "wait", "image": "wait:1"}],
            "containers": [container],
            "volumes": [
                {"name": "tmp", "emptyDir": {}},
                {"name": "key", "secret": {"secretName": "key", "defaultMode": 256}},
            ],
        },
    )
    assert result.job_comments() == "# CronJob db/dump"


@pytest.mark.parametrize(
    ("old", "new", "note", "holds"),
    [
        ("Never", "OnFailure", "each retry is now a new pod", lambda pod: pod.spec["restartPolicy"] == "Never"),
        (", namespace: db", "", "set pod.namespace", lambda pod: pod.namespace is None),
        ("backoffLimit", "activeDeadlineSeconds", "timeout limits each one", lambda pod: pod.timeout_ms == 2000),
        (
            "env:",
            "livenessProbe: {grpc: {port: 1}}",
            "container dump has a livenessProbe",
            lambda pod: pod.spec["containers"][0]["livenessProbe"],
        ),
    ],
)
def test_differences_are_noted(tmp_path, old, new, note, holds):
    result = convert(tmp_path, old, new)
    assert holds(result.only().pod)
    assert note in result.job_comments()


@pytest.mark.parametrize("key", ["serviceAccount", "serviceAccountName"])
def test_a_named_service_account_is_kept(tmp_path, key):
    pod = convert(tmp_path, "restartPolicy: Never", f"{key}: backup").only().pod
    assert (pod.service_account, pod.spec[key]) == (None, "backup")


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("restartPolicy: Never", "nodeName: a", "pod.spec.nodeName"),
        ("name: wait", "name: wait, restartPolicy: Always", "would restart the container"),
        ("backoffLimit", "parallelism", "one pod per occurrence"),
        ("backoffLimit: 2", "podFailurePolicy: {rules: [{}]}", "podFailurePolicy is not translated"),
        ("creationTimestamp: null", "finalizers: [a/b]", "finalizers is not translated"),
        ("postgres:17", "postgres:${TAG}", "invalid image"),
        (
            "env:",
            """env: [{name: J, valueFrom: {fieldRef: {fieldPath: "metadata.labels['job-name']"}}}]""",
            "job-name, which",
        ),
        ("name: dump}", "name: null}", "metadata.labels"),
        ("volumes: [", "volumes: [null, ", "volumes[0] is empty"),
        ("cpu: 0.5", "on: 1", "limits is empty or has an invalid key"),
        *(("0.5", value, "limits.cpu is") for value in (".nan", "!!binary aGk=", "9" * 30)),
        ("          volumes", "        volumes", "unknown field `volumes`"),
    ],
)
def test_a_job_that_would_behave_differently_is_commented_out(tmp_path, old, new, reason):
    result = convert(tmp_path, old, new)
    assert not result.schedules
    assert reason in result.job_comments()


def test_names_from_several_namespaces_do_not_depend_on_order(tmp_path):
    documents = [CRONJOB, CRONJOB.replace("namespace: db", "namespace: other")]
    first, second = (run_import(tmp_path, "---\n".join(each), defaults=PODS) for each in (documents, documents[::-1]))
    assert len(first.schedules) == 2
    assert first.schedules == second.schedules


def test_other_formats_are_rejected(tmp_path):
    with pytest.raises(InputError, match="--pods applies only to Kubernetes"):
        run_import(tmp_path, "0 3 * * * /bin/true\n", defaults=PODS)


def test_the_option_selects_pod_targets(tmp_path, capsys):
    (tmp_path / "job.yaml").write_text(CRONJOB)
    assert main(["import", "--pods", str(tmp_path / "job.yaml")]) == 0
    assert '\npod.namespace = "db"\n' in capsys.readouterr().out

"""Importing Kubernetes CronJobs."""

import json
from pathlib import Path
from typing import Any

import pytest

from fencepost.errors import InputError
from fencepost.models.definitions import CatchUpBody, RetryBody
from fencepost.schedules.importing.job import Defaults
from fencepost.worker.protocol import SecretName
from tests.support.imported import Imported, run_import, runs

# In the form of `kubectl get cronjobs -A -o yaml`.
LIST = """\
apiVersion: v1
items:
- apiVersion: batch/v1
  kind: CronJob
  metadata:
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"batch/v1","kind":"CronJob","spec":{"schedule":"1 1 1 1 1"}}
    creationTimestamp: "2026-01-05T09:12:44Z"
    name: ledger-close
    namespace: billing
  spec:
    concurrencyPolicy: Forbid
    jobTemplate:
      spec:
        activeDeadlineSeconds: 600
        backoffLimit: 2
        template:
          spec:
            containers:
            - args: [--user, $(DB_USER), --literal, $$(DB_USER), --unset, $(NOBODY)]
              command: [/app/close]
              env:
              - {name: DB_USER, value: ledger}
              - name: DB_PASSWORD
                valueFrom: {secretKeyRef: {name: ledger-db, key: password}}
              image: registry.example/ledger:7
              name: close
              workingDir: /app
            restartPolicy: Never
    schedule: 30 2 * * *
    startingDeadlineSeconds: 1800
    suspend: false
    timeZone: Europe/Berlin
  status:
    lastScheduleTime: "2026-12-22T01:30:00Z"
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: ledger-close, namespace: staging}
  spec:
    jobTemplate: {spec: {template: {spec: {containers: [{image: busybox, command: [date]}]}}}}
    schedule: "@hourly"
kind: List
metadata:
  resourceVersion: ""
"""


def cronjob(
    folder: Path, container: dict[str, Any] | None = None, job: dict[str, Any] | None = None, **spec: Any
) -> Imported:
    work = {"image": "busybox:1.36", "command": ["date"], **(container or {})}
    template = {"spec": {"template": {"spec": {"containers": [work]}}, **(job or {})}}
    document = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "one"}}
    return run_import(
        folder, json.dumps({**document, "spec": {"schedule": "0 1 * * *", "jobTemplate": template, **spec}})
    )


def test_kubectl_list(tmp_path: Path) -> None:
    found = run_import(tmp_path, LIST)
    assert found.text.count("\n[[schedule]]") == 2
    assert "Secret billing/ledger-db into secrets/billing/ledger-db.password" in found.comments()
    assert "image registry.example/ledger:7" in found.comments()
    staging = found.schedules["ledger-close"]  # the same name in another namespace
    assert (staging.namespace, staging.cron, staging.overlap, staging.max_concurrent) == (
        "staging",
        "@hourly",
        "allow",
        1000,
    )
    assert staging.retry == RetryBody(7, backoff_ms=10_000, max_ms=360_000)
    assert staging.catch_up == CatchUpBody(window_s=30 * 86_400)


def test_policies_and_command(tmp_path: Path) -> None:
    (schedule,) = run_import(
        tmp_path, LIST.partition("- apiVersion: batch/v1\n  kind: CronJob\n  metadata: {")[0]
    ).schedules.values()
    assert (schedule.namespace, schedule.timezone, schedule.overlap) == ("billing", "Europe/Berlin", "queue_one")
    assert schedule.catch_up == CatchUpBody(window_s=1_800)
    assert schedule.retry == RetryBody(3, backoff_ms=10_000, max_ms=360_000)
    command = schedule.command
    assert command is not None
    assert command.argv == ("/app/close", "--user", "ledger", "--literal", "$(DB_USER)", "--unset", "$(NOBODY)")
    assert command.env == {"DB_USER": "ledger", "DB_PASSWORD": SecretName("ledger-db.password")}
    assert (command.cwd, command.timeout_ms) == ("/app", 600_000)


# The instants are those that the tests of robfig/cron, which Kubernetes and dkron use, expect of the same expressions.
@pytest.mark.parametrize(
    ("after", "expression", "expected"),
    [
        ("2012-03-11 05:00:00", "0 2 * * ?", ["2012-03-12 06:00:00"]),  # the clock jumps over it
        ("2012-11-04 04:00:00", "0 1 * * ?", ["2012-11-04 05:00:00", "2012-11-04 06:00:00", "2012-11-05 06:00:00"]),
        ("2012-11-04 04:00:00", "0 * * * ?", ["2012-11-04 05:00:00", "2012-11-04 06:00:00", "2012-11-04 07:00:00"]),
        ("2012-07-10 03:35:00", "0 0 */5 Oct Mon", ["2012-10-01 04:00:00"]),
        ("2012-07-10 03:35:00", "0 0 * Feb Mon/2", ["2013-02-01 05:00:00"]),
        ("2012-07-10 03:35:00", "0 0 9 Apr-Oct ?", ["2012-08-09 04:00:00"]),
    ],
)
def test_occurrences(tmp_path: Path, after: str, expression: str, expected: list[str]) -> None:
    (schedule,) = cronjob(tmp_path, schedule=expression, timeZone="America/New_York").schedules.values()
    assert runs(schedule, after, len(expected)) == expected


def test_either_day_field_may_match(tmp_path: Path) -> None:
    (schedule,) = cronjob(tmp_path, schedule="0 0 */10 * wed").schedules.values()
    assert runs(schedule, "2026-12-01 12:00:00", 4) == [
        "2026-12-02 00:00:00",  # a Wednesday
        "2026-12-09 00:00:00",
        "2026-12-11 00:00:00",  # the 11th
        "2026-12-16 00:00:00",
    ]


@pytest.mark.parametrize(
    ("container", "job", "spec", "why"),
    [
        ({}, {}, {"suspend": True}, "is suspended"),
        ({}, {"parallelism": 0}, {}, "parallelism: 0"),
        ({}, {"suspend": True}, {}, "suspend"),
        ({}, {}, {"timezone": "Asia/Tokyo"}, "timezone is not translated"),
        ({}, {}, {"schedule": "0 12 * * ? *"}, "expected 5 fields"),
        ({"volumeMounts": [{"name": "a", "mountPath": "/data"}]}, {}, {}, "volumeMounts /data"),
        ({"newField": 1}, {}, {}, "newField"),
        ({}, {"completions": 3}, {}, "completions: 3"),
        ({"command": None, "args": ["--now"]}, {}, {}, "entrypoint"),
        ({"envFrom": [{"configMapRef": {"name": "conf"}}]}, {}, {}, "envFrom"),
        (
            {"env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "conf", "key": "a"}}}]},
            {},
            {},
            "ConfigMap conf",
        ),
        ({"env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]}, {}, {}, "from its pod"),
    ],
)
def test_material_differences_block_the_job(
    tmp_path: Path, container: dict[str, Any], job: dict[str, Any], spec: dict[str, Any], why: str
) -> None:
    found = cronjob(tmp_path, container, job, **spec)
    assert not found.schedules
    assert why in found.comments()
    assert '\n# name = "one"' in found.text


def test_several_containers(tmp_path: Path) -> None:
    pod = {"spec": {"template": {"spec": {"containers": [{"image": "a"}, {"image": "b"}]}}}}
    assert "pod has 2 containers" in cronjob(tmp_path, jobTemplate=pod).comments()


def test_invalid_cronjob(tmp_path: Path) -> None:
    text = "kind: CronJob\nmetadata: {name: half}\nspec: {schedule: 5}\n"
    assert "# CronJob default/half\n# Not imported: " in run_import(tmp_path, text).text


def test_pod_fields_are_translated_or_noted(tmp_path):
    pod = {"containers": [{"command": ["a"], "resources": {}}], "dnsPolicy": "ClusterFirst"}
    pod |= {"activeDeadlineSeconds": 600, "nodeSelector": {"disk": "ssd"}}
    found = cronjob(tmp_path, job={"template": {"spec": pod}})
    assert found.only().command.timeout_ms == 600_000
    assert found.job_comments().endswith("# not translated: nodeSelector")


def test_dates_times_and_aliases_in_yaml(tmp_path):
    text = LIST.replace("[date]", "[&a date, 2024-02-30, 12:30, =, *a]")
    assert run_import(tmp_path, text).only().command.argv == ("date", "2024-02-30", "12:30", "=", "date")


def test_unrendered_helm_template(tmp_path):
    with pytest.raises(InputError, match="helm template"):
        run_import(tmp_path, "{{- if .Values.enabled }}\nkind: CronJob\n{{- end }}\n")


def reading_secrets(name, namespace, *keys):
    env = [{"name": f"V{i}", "valueFrom": {"secretKeyRef": {"name": s, "key": k}}} for i, (s, k) in enumerate(keys)]
    pod = {"containers": [{"name": "main", "image": "busybox", "command": ["true"], "env": env}]}
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": {"spec": pod}}}}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
    }


def imported_secrets(folder, manifests, namespace="k8s"):
    found = run_import(folder, json.dumps(manifests), defaults=Defaults(namespace=namespace))
    return {name: [*each.command.env.values()] for name, each in found.schedules.items()}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (("staging", ("db", "url")), ("prod", ("db", "url"))),
        (("prod", ("s" * 64, "username")), ("prod", ("s" * 64, "password"))),
        (("prod", ("db", "url")), ("prod", ("db", "URL"))),
        (("prod", ("a.b", "c")), ("prod", ("a", "b.c"))),
    ],
)
def test_different_secret_keys_never_share_a_file(tmp_path, first, second):
    manifests = [reading_secrets("a", *first), reading_secrets("b", *second), reading_secrets("c", *first)]
    names = imported_secrets(tmp_path, manifests)
    assert names["a"] == names["c"] != names["b"]
    assert imported_secrets(tmp_path, manifests[::-1]) == names


def test_secrets_in_separate_namespaces_keep_their_short_names(tmp_path):
    manifests = [reading_secrets("a", "staging", ("db", "url")), reading_secrets("b", "prod", ("db", "url"))]
    assert imported_secrets(tmp_path, manifests, None) == {"a": [SecretName("db.url")], "b": [SecretName("db.url")]}

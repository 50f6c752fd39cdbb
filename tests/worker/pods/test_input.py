"""Errors in pod targets, in the `[kubernetes]` table and in credentials."""

import sys

import msgspec
import pytest

from fencepost.cluster.errors import Unfit
from fencepost.config.files import load_worker
from fencepost.config.toml_file import InputError
from fencepost.process.worker.pod_engine import check_kubernetes_client
from fencepost.schedules.file_text import file_text
from fencepost.schedules.schedule_file import load_schedules
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.settings import KubernetesSettings
from tests.support.commands import HostClock
from tests.support.pods import MARKS
from tests.support.receiver import receiver

SPEC = 'spec.containers = [{ name = "a", image = "a" }]\n'
ALLOW = 'allow = [{ namespace = "*", kubernetes_namespace = "jobs", service_accounts = ["default"] }]\n'


def load_pod(folder, table):
    path = folder / "schedules.toml"
    path.write_text(f'[[schedule]]\nnamespace = "a"\nname = "b"\nevery = "1h"\n[schedule.pod]\n{table}')
    return load_schedules(path)


def load_config(folder, text):
    (folder / "token").touch(0o600)
    (folder / "token").write_text("t" * 43)
    base = 'name = "w"\npools = ["a"]\nslots = 1\ndata_dir = "."\ncredential = "token"\n'
    (folder / "worker.toml").write_text(f'{base}admission_urls = ["http://127.0.0.1:1"]\n{text}')
    return load_worker(folder / "worker.toml")


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ("", "exactly one of image and spec"),
        ('image = "a"\nresources.limit.memory = "1Gi"', ':7: .*unknown key "limit"; did you mean "limits"'),
        ('image = "a"\nresources.limits.memory = "1GB"', ":7: .*expected a Kubernetes quantity"),
        (SPEC + 'spec.nodeName = "n"', "bypasses the scheduling gate"),
        (SPEC + 'spec.restartPolicy = "OnFailure"', "would restart"),
        (SPEC + 'spec.initContainers = [{ name = "b", restartPolicy = "Always" }]', "would restart"),
        ('spec.containers = [{ name = "a", restartPolicyRules = [{ action = "Restart" }] }]', "would restart"),
        ('spec.containers = "a"', "expected a list of tables"),
        ('spec.containers = [{ name = "a", env = { A = "b" } }]', "expected a list such as"),
        (SPEC + 'env.FENCEPOST_RUN_ID = "x"', "reserved"),
        (SPEC + 'namespace = "../nodes"', "invalid Kubernetes namespace"),
        (SPEC + 'service_account = "a"\nspec.serviceAccount = "b"', "differ"),
    ],
)
def test_invalid_targets_are_rejected(tmp_path, table, error):
    with pytest.raises(InputError, match=error):
        load_pod(tmp_path, table)


def test_kubernetes_quantities_are_accepted(tmp_path):
    amounts = 'a = 0.5, b = "100m", c = 128974848, d = "129e6", e = "129M", f = "1.5Gi", g = ".5", h = "1k"'
    assert load_pod(tmp_path, f'image = "a"\nresources.requests = {{ {amounts} }}')


def test_an_exported_pod_loads_unchanged(tmp_path):
    body = load_pod(
        tmp_path, SPEC + 'spec.volumes = [{ name = "v", emptyDir = {} }]\nlabels."a.b/c" = "d"\ntimeout = "1h"'
    )
    (tmp_path / "exported.toml").write_text(file_text(msgspec.to_builtins(body)))
    assert load_schedules(tmp_path / "exported.toml") == body


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('serves = ["pod"]', "needs a .kubernetes. table"),
        (f"[kubernetes]\n{ALLOW}", "exactly one of"),
        (f'[kubernetes]\n{ALLOW}in_cluster = true\ncontext = "a"', "applies only with kubeconfig"),
        (f"[kubernetes]\n{ALLOW.replace('jobs', 'Jobs')}in_cluster = true", 'invalid name "Jobs"'),
    ],
)
def test_invalid_settings_are_rejected(tmp_path, text, error):
    with pytest.raises(InputError, match=error):
        load_config(tmp_path, text)


async def test_a_missing_client_names_the_extra(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "kubernetes_asyncio.config", None)
    with pytest.raises(Unfit, match=r"fencepost\[kubernetes]"):
        await check_kubernetes_client(KubernetesSettings((), tmp_path / "config"), HostClock())


@pytest.mark.parametrize("text", [pytest.param(each, marks=MARKS) for each in (None, "", "- a", 'token: "hunter2')])
async def test_an_unusable_kubeconfig_is_reported_without_its_content(tmp_path, text):
    if text is not None:
        (tmp_path / "config").write_text(text)
    with pytest.raises(Unfit, match="cannot load Kubernetes credentials") as error:
        await check_kubernetes_client(KubernetesSettings((), tmp_path / "config"), HostClock())
    assert '"hunter2' not in str(error.value)
    assert ("No such file" in str(error.value)) == (text is None)


@pytest.mark.host
@pytest.mark.parametrize(
    "user", ["token: s3cret", "user: {exec: {apiVersion: v1, command: a, env: [{name: A, value: s3cret}, {name: B}]}}"]
)
async def test_a_malformed_user_entry_is_not_quoted(tmp_path, caplog, user):
    (tmp_path / "config").write_text(
        "current-context: a\ncontexts: [{name: a, context: {cluster: a, user: a}}]\n"
        f"clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:1'}}}}]\nusers: [{{name: a, {user}}}]"
    )
    with pytest.raises(Unfit, match=r"Expected key (user|value)") as error:
        await check_kubernetes_client(KubernetesSettings((), tmp_path / "config"), HostClock())
    assert "s3cret" not in str(error.value) + caplog.text


@pytest.mark.host
async def test_a_token_that_the_server_echoes_is_masked(tmp_path):
    async def echo(writer):
        writer.write(b'HTTP/1.1 403 X\r\n\r\n{"message": "%s"}' % at.received[-1]["Authorization"].encode())

    async with receiver(echo) as at:
        (tmp_path / "config").write_text(
            "current-context: a\ncontexts: [{name: a, context: {cluster: a, user: a}}]\n"
            "clusters: [{name: a, cluster: {server: 'https://127.0.0.1:1'}}]\nusers: [{name: a, user: {token: s3cret}}]"
        )
        api = PodApi(KubernetesSettings((), tmp_path / "config"), {}, HostClock())
        await api.refresh_credentials()
        api._host = at.url  # a kubeconfig must use HTTPS, which the receiver lacks
        with pytest.raises(ApiError, match=r"403: Bearer \[hidden]$"):
            await api.get("jobs", "a")
        await api.close()

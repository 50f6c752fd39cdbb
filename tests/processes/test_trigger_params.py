"""Parameters from a schedule file and the CLI to a real command, webhook receiver and remote engine."""

import json
from contextlib import closing

import pytest

from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.receiver import write_secret
from tests.support.remote_engines import TOKEN, RemoteService
from tests.support.webhook_receiver import SECRET, WebhookReceiver

pytestmark = pytest.mark.processes

EXPORT = """
[[schedule]]
namespace = "test"
name = "export"
manual = true
params.path = {}
params.days = { default = 7 }
command.shell = 'echo "$PARAM_PATH $PARAM_DAYS" | tee -a effects.log'
"""
WEBHOOK = """
[[endpoint]]
namespace = "test"
name = "crm"
url = "{url}/crm"
sign_with = ["key"]

[[schedule]]
namespace = "test"
name = "export"
manual = true
retry.backoff = "100ms"
params = {{ note = {{}}, days = {{ default = 7 }}, dry = {{ default = false }} }}
webhook.endpoint = "crm"
{more}
"""
REMOTE = """
[[endpoint]]
namespace = "test"
name = "engine"
url = "{url}"
sign_with = []
headers.Authorization.secret = "engine"

[[schedule]]
namespace = "test"
name = "export"
manual = true
params.place = {{}}
remote.endpoint = "engine"
"""


def loopback_cluster(folder, **secrets):
    """Return a cluster, not yet started, whose worker may call loopback addresses and has the secrets."""
    cluster = Cluster(folder, voters=1)
    config = cluster.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    for name, value in secrets.items():
        write_secret(cluster.dir, name, value, "test")
    return cluster


def test_a_command_receives_parameters_literally_and_again_on_rerun(tmp_path):
    text = 'a=b"; $(echo expanded) `echo expanded`'
    with running_cluster(tmp_path, voters=1) as cluster:
        cluster.apply(EXPORT)
        assert cluster.call("trigger", "test/export", "--param", f"path={text}", "--wait").returncode == 0
        assert cluster.call("trigger", "test/export", "--param", "path=\udcff").returncode == 2
        (run,) = cluster.runs()
        cluster.apply(EXPORT.replace("7", "8"))
        assert cluster.call("rerun", run["run_id"], "--succeeded", "--wait").returncode == 0
    assert (tmp_path / "effects.log").read_text() == f"{text} 7\n" * 2


@pytest.mark.parametrize(
    ("more", "fields"),
    [
        ("", {}),
        (
            'webhook.body = \'{"kind": "full"}\'\nwebhook.secret_fields.pin.secret = "pin"',
            {"kind": "full", "pin": "s3cret"},
        ),
    ],
    ids=["default body", "body and secret field"],
)
def test_a_webhook_receiver_gets_signed_parameters_on_retry_and_redelivery(tmp_path, more, fields):
    text = 'ž", "days": {"secret": "pin"}, "\\'
    made = loopback_cluster(tmp_path, key=SECRET, pin="s3cret")
    with closing(WebhookReceiver(tmp_path)) as hooks, running_cluster(tmp_path, made=made) as cluster:
        hooks.answer = lambda _, request: 500 if request.number == 1 else 204  # 204 requires a valid signature
        definition = WEBHOOK.format(url=hooks.url, more=more)
        cluster.apply(definition)
        params = ("--param", f"note={text}", "--param", "dry=true")
        assert cluster.call("trigger", "test/export", *params, "--wait").returncode == 0
        (run,) = cluster.runs()
        cluster.apply(definition.replace("default = 7", "default = 8"))
        sent = len(hooks.received["/crm"])
        assert cluster.call("redeliver", run["run_id"], "--delivered").returncode == 0
        wait_for("the redelivery", lambda: len(hooks.received["/crm"]) > sent)
    (body,) = {request.body for request in hooks.received["/crm"]}
    assert json.loads(body) == {"note": text, "days": 7, "dry": True, **fields}


def test_a_remote_engine_gets_parameters_in_its_submission(tmp_path, request):
    service = RemoteService(tmp_path, 'ž "$HOME" \\')  # its jobs write to the path in the field `place`
    request.addfinalizer(service.kill)
    service.start()
    service.finish_job()
    with running_cluster(tmp_path, made=loopback_cluster(tmp_path, engine=f"Bearer {TOKEN}")) as cluster:
        cluster.apply(REMOTE.format(url=service.url))
        done = cluster.call("trigger", "test/export", "--param", f"place={service.file_prefix}", "--wait")
    assert (done.returncode, service.launch_count()) == (0, 1)

"""Runs the recipes of docs/jobs/notifications.md on a real cluster."""

import json
import re
from pathlib import Path

import pytest

from tests.support.alert_services import ROUTING_KEY, AlertWebhookHandler, SmtpHandler, serving
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.receiver import write_secret

pytestmark = pytest.mark.processes

PAGE = Path(__file__).parents[3] / "docs/jobs/notifications.md"
OUTPUT = "Bcc: other@example.com\n.\n~!id\n@everyone $(id) ž"


def recipe(heading):
    """Return a documented rule with `failed` added, because a condition and its recovery take two minutes."""
    rule = re.search(rf"(?s)## {heading}\n.*?```toml\n(.*?)```", PAGE.read_text())[1]
    return rule.replace('on = ["condition"]', 'on = ["condition", "failed"]')


def fail_a_job(cluster, fixed):
    argv = json.dumps(["sh", "-c", 'printf %s "$0"; test -e "$1"', OUTPUT, str(fixed)])
    cluster.apply(f'[[schedule]]\nnamespace = "later"\nname = "job"\nevery = "1h"\ncommand.argv = {argv}')
    cluster.cli("trigger", "later/job")


def test_services_accept_alerts_and_the_routing_key_is_never_stored(tmp_path):
    made = Cluster(tmp_path, voters=1)
    config = made.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    with serving(AlertWebhookHandler) as (port, received), running_cluster(tmp_path, made=made) as cluster:
        url = f"http://127.0.0.1:{port}"
        cluster.apply('[[schedule]]\nnamespace = "billing"\nname = "job"\nevery = "1h"\ncommand.argv = ["true"]')
        assert "no notification rule covers failures in billing" in cluster.cli("doctor").stdout
        write_secret(cluster.dir, "pagerduty-key", ROUTING_KEY, "ops")
        cluster.apply(re.sub(r'https://[^"]+', f"{url}/pagerduty", recipe("PagerDuty")))
        assert "no notification rule" not in cluster.cli("doctor").stdout
        for service in ("discord", "teams"):
            write_secret(cluster.dir, f"{service}-url", f"{url}/{service}", "ops")
            cluster.apply(recipe("Discord or Microsoft Teams").replace("discord", service))
        fail_a_job(cluster, tmp_path / "fixed")
        wait_for("three alerts", lambda: len(received) >= 3)
        (tmp_path / "fixed").touch()
        cluster.cli("trigger", "later/job")
        wait_for("the resolve", lambda: any(body.get("event_action") == "resolve" for _, _, body in received))
    assert {("discord", 204), ("teams", 202)} <= {each[:2] for each in received}
    paged = [(status, body["event_action"]) for service, status, body in received if service == "pagerduty"]
    assert paged == [(429, "trigger"), (202, "trigger"), (202, "resolve")]
    assert "@everyone" not in str(received)
    files = (path for path in tmp_path.rglob("*") if path.is_file())
    assert [path.name for path in files if ROUTING_KEY.encode() in path.read_bytes()] == ["pagerduty-key"]


@pytest.mark.host
def test_msmtp_delivers_job_output_as_text(tmp_path):
    with serving(SmtpHandler) as (port, received), running_cluster(tmp_path, voters=1) as cluster:
        settings = tmp_path / "msmtprc"
        settings.write_text(f"account default\nhost 127.0.0.1\nport {port}\nfrom fencepost@example.com\n")
        cluster.apply(recipe("Email").replace("/etc/msmtprc", str(settings)))
        fail_a_job(cluster, tmp_path / "fixed")
        wait_for("the mail", lambda: received)
    ((recipients, message),) = received
    assert recipients == ["<ops@example.com>"]
    assert message["Subject"].startswith("later/job failed (exit code 1)")
    assert message["Bcc"] is None
    assert message.get_content().rstrip().endswith(OUTPUT)

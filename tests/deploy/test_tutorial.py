"""The cluster tutorial and "Go to production" as printed, on hosts with systemd, and then the life of their consoles."""

import re
from contextlib import ExitStack

import pytest

from tests.support.debian_hosts import MISSING
from tests.support.debian_site import PATIENCE_S, TUTORIAL, Site, commands
from tests.support.examples import with_trigger
from tests.support.processes import wait_for
from tests.support.production import CLIENT, PAGE, WORKER, example

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # includes downloading the base image
    pytest.mark.skipif(bool(MISSING), reason=f"for hosts with systemd this machine lacks {MISSING}"),
]

CHAT = "192.88.99.7"
"""On each host's own loopback interface. Workers refuse private addresses, and this range is no longer in use."""
CHAT_SERVER = f"""
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/root/chat", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.end_headers()

TCPServer(("{CHAT}", 80), Handler).serve_forever()
"""
INVOICES = b"""
from pathlib import Path

def unsent_invoices():
    return [] if Path("/root/marked").exists() else ["invoice"]

def mark_sent(invoice):
    Path("/root/marked").touch()

def send(invoice):
    with open("/root/sent", "a") as file:
        print(invoice, file=file)
"""
CERTIFICATE = "/var/lib/fencepost-tls/issued.pem"


@pytest.fixture
def site(package, network, tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, package, network, stack)


def chat(site):
    return "\n".join(site.hosts[n].stdout_of("cat chat") for n in (1, 2, 3))


def serving(site, number=1):
    return [each["is_serving"] for each in site.status(number).get("consoles", ())]


def deploy_application(site, app):
    """Follow the first three steps of "Go to production", with a schedule that is due soon."""
    app.put("jobs.py", with_trigger(example(PAGE, "jobs.py"), 'every="10s"').encode())
    app.run("mkdir shop")
    app.put("shop/invoices.py", INVOICES)
    worker, client = (site.hosts[2].run(each).stdout.strip() for each in commands(PAGE, "1. Issue the secrets"))
    app.run(f"systemd-run --same-dir --setenv {WORKER}={worker} {commands(PAGE, '2. Run a worker')[0]}")
    app.run(f"{CLIENT}={client} {commands(PAGE, '3. Apply the schedules at each release')[0]}")


def check_that_only_a_certificate_is_shared(host):
    """Make the voter's service issue another certificate, which the console's service must serve without a restart."""
    pid = host.stdout_of("systemctl show -P MainPID fencepost-console")
    host.run(f"rm {CERTIFICATE}")
    wait_for("the renewal", lambda: "certificate reloaded" in host.stdout_of("journalctl -u fencepost-console"))
    assert host.stdout_of("systemctl show -P MainPID fencepost-console") == pid
    assert host.stdout_of(f"stat --format '%U %G %a' {CERTIFICATE}") == "fencepost fencepost-tls 640"
    host.run(f"sudo -u fencepost-worker test ! -r {CERTIFICATE}")
    user = host.stdout_of("systemctl show -P UID fencepost-console")
    as_console = f"setpriv --reuid {user} --regid fencepost-tls --clear-groups"
    host.run(f"{as_console} test -r {CERTIFICATE} -a ! -r /etc/fencepost/credentials/ca.key")


def test_ten_commands_reach_a_tested_alert_and_an_applications_first_job(site):
    site.start_tutorial()
    voters = first, second, _ = list(site.hosts.values())
    for host in voters:
        host.put("chat.py", CHAT_SERVER.encode())
        host.run(f"ip address add {CHAT}/32 dev lo && systemd-run python3 /root/chat.py")
    first.put("slack-url", f"http://{CHAT}/hook\n".encode())
    app = site.install(7)

    site.follow(1, commands(TUTORIAL, "2. Start the cluster") + commands(TUTORIAL, "3. Send alerts"))
    assert "ops/alerts" in chat(site)
    deploy_application(site, app)
    assert wait_for("the first job", lambda: app.stdout_of("cat sent"), PATIENCE_S) == "invoice"

    wait_for("three consoles", lambda: serving(site) == [True, True, True])
    assert re.findall(r"\S+:7[35]0\d", second.stdout_of("ss -Hltn | sort -k4")) == ["10.0.0.2:7501", "127.0.0.1:7302"]
    check_that_only_a_certificate_is_shared(second)
    rotated = first.run(commands(PAGE, "Rotate the secrets")[1]).stdout.strip()
    first.run("systemctl stop fencepost-console")
    assert "shop/invoices" in app.run(f"{CLIENT}={rotated} fencepost schedules").stdout

    for host in voters:
        host.run("systemctl stop fencepost-console")
    wait_for("the page", lambda: "No console is serving" in chat(site), PATIENCE_S)
    assert re.search(r"https://10\.0\.0\.\d:7501/", chat(site))
    for host in voters:
        host.run(re.search(r"wrong  console.toml: .* start it with `(.*)`", host.stdout_of("fencepost doctor"))[1])
    wait_for("three consoles", lambda: serving(site) == [True, True, True])


def test_an_existing_cluster_with_host_names_turns_on_remote_access(site):
    site.uses_names = True
    site.start_tutorial()
    site.follow(1, [each.replace(" --remote-access", "") for each in commands(TUTORIAL, "2. Start the cluster")])
    site.await_voters(1)
    assert serving(site) == []
    assert ":7501" not in site.hosts[2].stdout_of("ss -ltn")

    for number in (1, 2, 3):
        lines = commands("operate/remote-access.md", "Turn on remote access")
        site.follow(number, [each.replace("node1", f"node{number}") for each in lines])
    site.hosts[3].reboot()
    wait_for("three consoles", lambda: serving(site, 3) == [True, True, True], PATIENCE_S)
    secret = site.hosts[3].run(commands(PAGE, "1. Issue the secrets")[1])
    assert "https://host1:7501, https://host2:7501, https://host3:7501" in secret.stderr
    site.hosts[2].run(f"{CLIENT}={secret.stdout.strip()} fencepost schedules")

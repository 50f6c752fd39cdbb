"""An application and a CI job use the cluster from another network namespace, through the console."""

import os
import secrets
import subprocess
import sys

import pytest

from tests.explore.storms.network import ip
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, ROOT, Cluster, wait_for
from tests.support.system_calls import skip_unless_ci

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(240)]

SERVER, CLIENT = "10.0.0.1", "10.0.0.2"
SCHEDULE = '[[schedule]]\nnamespace = "shop"\nname = "report"\nevery = "1d"\n'
APPLICATION = """
import asyncio, fencepost
with fencepost.Client.from_config("app/app.toml") as client:
    client.submit("billing.charge", namespace="shop", id="Order-42", delay=1800)
job = fencepost.AsyncClient.from_config("app/app.toml").job("Order-42", namespace="shop")
print(asyncio.run(job.cancel()).state)
"""


@pytest.fixture
def hosts():
    """Yield the command prefixes of two new network namespaces that are linked only to each other."""
    names = [f"remote-{secrets.token_hex(4)}" for _ in range(2)]
    if os.geteuid() or subprocess.run(["ip", "netns", "add", names[0]], check=False).returncode:
        skip_unless_ci("cannot create network namespaces")
    try:
        ip("netns", "add", names[1])
        ip("-n", names[0], "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", names[1])
        for name, address in zip(names, (SERVER, CLIENT), strict=True):
            ip("-n", name, "address", "add", f"{address}/24", "dev", "eth0")
            for device in ("eth0", "lo"):
                ip("-n", name, "link", "set", device, "up")
        yield [["nsenter", f"--net=/run/netns/{name}"] for name in names]
    finally:
        for name in names:
            subprocess.run(["ip", "netns", "delete", name], check=False)


def serve_api(cluster):
    """Configure the console to serve the API over TLS, with a new self-signed certificate."""
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=console -keyout console.key -out console.pem -addext"
    command = ["openssl", *request.split(), f"subjectAltName=IP:{SERVER}"]
    subprocess.run(command, cwd=cluster.dir, check=True, capture_output=True)
    config = cluster.dir / "console.toml"
    lines = [line for line in config.read_text().splitlines() if not line.startswith("listen")]
    lines += [f'listen = "{SERVER}:7501"', "api = true", 'tls = { certificate = "console.pem", key = "console.key" }']
    config.write_text("\n".join(lines))


def test_an_issued_token_works_from_another_host_and_only_within_its_scope(tmp_path, hosts):
    server, client = hosts

    def run(host, words, code=0, program=FENCEPOST):
        config = "cluster/operator.toml" if host is server else "app/app.toml"
        env = {**ENVIRON, "PYTHONPATH": str(ROOT), "FENCEPOST_CONFIG": config}
        command = [*host, *program, *words.split()]
        done = subprocess.run(
            command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=HANG_S, check=False
        )
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    (tmp_path / "task.toml").write_text(SCHEDULE + 'call = { task = "billing.report" }\n')
    (tmp_path / "command.toml").write_text(SCHEDULE + 'command = { argv = ["true"] }\n')
    cluster = Cluster(tmp_path, voters=1)
    cluster.program = [*server, *FENCEPOST]
    serve_api(cluster)
    try:
        cluster.start("console")
        cluster.start_voters()
        wait_for("the console", lambda: "serving" in cluster.log("console").read_text())
        scope = "--namespaces shop --targets task:billing.* --rate-limit 200"
        issued = run(server, f"credential issue shop app {scope} --url https://{SERVER}:7501 --ca cluster/console.pem")
        assert (tmp_path / "app/credentials/shop.token").read_text().strip() not in issued
        assert "shop/* task:billing.* (200/s)" in run(server, "credentials")
        assert "cannot connect" in run(client, "status --config cluster/operator.toml", 1)
        assert "shop/report" in run(client, "apply -f task.toml --dry-run", 10)
        run(client, "apply -f task.toml --prune --yes")
        assert "limited to some targets" in run(client, "apply -f command.toml", 1)
        assert "not available remotely" in run(client, "credentials", 1)
        # Once the owner has waited for workers, a warning follows that none has the task.
        assert run(client, "", program=[sys.executable, "-c", APPLICATION]).startswith("Cancelled\n")
        run(server, "credential revoke shop")
        assert "revoked" in run(client, "trigger shop/report", 1)
    finally:
        cluster.stop()

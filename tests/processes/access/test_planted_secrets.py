"""Secrets appear only in the files that define them (C84).

The test plants a secret in every supported location, provokes every error that quotes input with interpreter debugging
enabled, and then searches all output and files.
"""

import asyncio
import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from fencepost.runner.authorization import MANAGEMENT
from tests.support.processes import ENVIRON, FENCEPOST, Cluster, running_cluster, wait_for
from tests.support.raw_http import request_bytes, send_raw
from tests.support.receiver import write_secret
from tests.support.side_effects import WAIT_FOR_RELEASE, release_jobs
from tests.support.webhook_receiver import SECRET, WebhookReceiver

pytestmark = pytest.mark.processes

MARK = "m4rk3r9z"  # too long to occur by chance in a key
PLACES = ("dns", "tls", "refuses", "hangs", "cuts")
ENDPOINT = """
[[endpoint]]
namespace = "ops"
name = "{name}"
url = {{ secret = "{name}" }}
headers = {{ Authorization = {{ secret = "header" }} }}
sign_with = ["key"]
timeout = "6s"
[[schedule]]
namespace = "ops"
name = "{name}"
every = "1d"
retry = {{ attempts = 1 }}
webhook.endpoint = "{name}"
"""
COMMANDS = {
    "fails": ["sh", "-c", "exit 3"],
    "crashes": ["sh", "-c", "kill -SEGV $$"],
    "stays": ["sleep", "60"],
    "absent": ["/no/such/program"],
}
COMMAND = """
[[schedule]]
namespace = "ops"
name = "{name}"
every = "1d"
idempotent = true
retry = {{ attempts = 1 }}
command = {{ argv = {argv}, timeout = "3s", env = {{ TOKEN = {{ secret = "{secret}" }} }} }}
"""


def planted(cluster: Cluster, port: int) -> list[str]:
    """Keep a marked secret in each file that a worker reads, and return the names of the schedules that use them."""
    at = {"dns": "no.such.host.invalid", "tls": f"127.0.0.1:{port}"}
    for name in PLACES:
        place = f"{MARK}-user:{MARK}-word@{at.get(name, f'127.0.0.1:{port}')}/{name}/{MARK}-path?key={MARK}-query"
        write_secret(cluster.dir, name, f"http{'s' if name == 'tls' else ''}://{place}", "ops")
    for name, text in {"header": f"Bearer {MARK}", "key": SECRET, "env": f"{MARK}-env", "open": f"{MARK}-open"}.items():
        write_secret(cluster.dir, name, text, "ops")
    (cluster.dir / "secrets" / "ops" / "open").chmod(0o644)
    commands = [COMMAND.format(name=name, argv=argv, secret="env") for name, argv in COMMANDS.items()]
    commands.append(COMMAND.format(name="unread", argv=["true"], secret="open"))
    waits = COMMAND.format(name="waits", argv=["sh", "-c", f"touch waiting; {WAIT_FOR_RELEASE}; exit 3"], secret="env")
    commands.append(waits.replace('"3s"', '"1h"'))
    cluster.apply("".join([*commands, *(ENDPOINT.format(name=name) for name in PLACES)]))
    return [*COMMANDS, "unread", "waits", *PLACES]


def answer(path: str, _: object) -> int | None:
    """Refuse a delivery, hang up on it, or let it wait for longer than it does."""
    if path.startswith("/hangs/"):
        time.sleep(12)
    return 500 if path.startswith("/refuses/") else None


def secrets_of(folder: Path) -> Iterator[str]:
    """Yield what nobody else may know of a folder of credentials: tokens, and a line out of the middle of each key."""
    for path in folder.iterdir():
        text = path.read_text()
        if path.suffix == ".token":
            yield text.strip()
        elif "PRIVATE KEY" in text:
            yield text.partition("PRIVATE KEY-----\n")[2].splitlines()[1]


def processes() -> str:
    """Return the process list, as everybody on the host reads it."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            found.append(path.read_bytes().replace(b"\0", b" ").decode(errors="replace"))
    return "\n".join(found)


def asked_wrongly(port: int) -> Iterator[str]:
    word = MARK.encode()
    for headers in (
        [b"Authorization: Bearer " + word],
        [b"Authorization: Basic " + word, b"Cookie: " + word],
        [b"Authorization: Bearer " + word + b"\0"],
        [b"Authorization : Bearer " + word],
        [b"X-Api-Key: " + word * 9_000],
        [b"Idempotency-Key: " + word, b"Content-Type: " + word],
    ):
        target = f"/v1/{MARK}?token={MARK}"
        yield str(asyncio.run(send_raw(port, request_bytes("POST", target, *headers, body=b'{"token": "%s"}' % word))))


def misled(cluster: Cluster) -> Iterator[str]:
    credentials, secrets = cluster.dir / "credentials", cluster.dir / "secrets" / "ops"
    token = credentials / "operator.token"
    address, pasted = cluster.folder / "address.toml", cluster.folder / "pasted.toml"
    address.write_text(f'management_urls = ["http://u:{MARK}@127.0.0.1:1"]\ncredential = "{token}"\n')
    pasted.write_text(f'management_urls = ["http://127.0.0.1:1"]\ncredential = "{token.read_text().strip()}"\n')
    for path in (address, pasted, token, credentials / "worker1.pem", secrets / "refuses", secrets / "key"):
        for words in (["status"], ["runner"], ["worker"], ["doctor"]):
            done = cluster.cli(*words, "--config", str(path), retry_for_s=0.1)
            assert done.returncode != 0, (words, path)
            yield done.stdout + done.stderr
        yield cluster.cli("apply", "-f", str(path)).stderr
    address.unlink()
    pasted.unlink()


def invited(cluster: Cluster) -> Iterator[str]:
    """Yield an invitation, and then what `join` says of it, broken and whole."""
    whole = cluster.cli("worker", "add", "web3").stdout.strip()
    yield whole
    for text in (whole[:-9], whole):
        words = [*FENCEPOST, "join", str(cluster.folder / "web3")]
        done = subprocess.run(words, input=text, capture_output=True, text=True, env=ENVIRON, check=False)
        assert done.returncode == (0 if text == whole else 2), done.stderr
        yield done.stdout + done.stderr


def answers(cluster: Cluster) -> Iterator[str]:
    token = (cluster.dir / "credentials" / "operator.token").read_text().strip()
    paths = [
        path
        for method, path in MANAGEMENT
        if method == "GET"
        and "{" not in path
        and path not in {"/v1/next", "/v1/why", "/v1/job", "/v1/matches", "/v1/definitions"}
    ]
    paths += ["/v1/matches?action=rerun", "/v1/definitions?names=ops/refuses"]
    for path in [*paths, *(f"/v1/runs/{run['run_id']}" for run in cluster.runs()), "/v1/schedules/ops/refuses"]:
        request = Request(f"http://127.0.0.1:{cluster.base + 201}{path}", headers={"Authorization": f"Bearer {token}"})
        with urlopen(request) as answer:
            yield answer.read().decode(errors="replace")
    for words in (["status"], ["doctor"], ["endpoints"], ["show", "ops/refuses"]):
        yield cluster.cli(*words).stdout
    backup = cluster.cli("backup", "--into", str(cluster.folder / "backups"), "--json").stdout
    yield backup + cluster.cli("backup", "verify", json.loads(backup)["file"]).stdout


def test_c84_planted_secrets_do_not_leak(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(ENVIRON, "PYTHONDEVMODE", "1")
    made, outputs, hooks = Cluster(tmp_path, voters=1, tls=True), list[str](), WebhookReceiver(tmp_path)
    hooks.answer = answer
    worker = made.dir / "worker.toml"
    worker.write_text('networks = ["127.0.0.0/8"]\n' + worker.read_text())
    try:
        with running_cluster(tmp_path, made=made) as cluster:
            names = planted(cluster, hooks.server.server_port)
            for name in names:
                outputs.append(cluster.cli("trigger", f"ops/{name}").stdout)
            wait_for("a running command", (tmp_path / "waiting").exists)
            outputs.append(processes())
            release_jobs(tmp_path)
            invitation, *of_join = invited(cluster)
            outputs += [*of_join, *misled(cluster)]
            outputs += asked_wrongly(cluster.base + 201)
            wait_for("all to fail", lambda: len(cluster.json("runs", "--state", "Failed")) == len(names))
            outputs += answers(cluster)
    finally:
        hooks.close()
    sent = {path.split("/")[1] for path in hooks.received if f"{MARK}-path?key={MARK}-query" in path}
    assert sent == {"refuses", "hangs", "cuts"}
    (tmp_path / "said").write_text("\n".join(outputs))
    secrets = [
        MARK,
        SECRET,
        invitation[40:],
        *secrets_of(made.dir / "credentials"),
        *secrets_of(tmp_path / "web3" / "credentials"),
    ]
    homes = {made.dir / "credentials", made.dir / "secrets" / "ops", tmp_path / "web3" / "credentials"}
    found = [
        (path, secret, content.partition(secret.encode())[0][-200:])
        for path in tmp_path.rglob("*")
        if path.is_file()
        for content in [path.read_bytes()]
        for secret in secrets
        if secret.encode() in content
    ]
    assert {path.parent for path, *_ in found} == homes, [each for each in found if each[0].parent not in homes]
    assert '"http_status":500' in "".join(outputs)

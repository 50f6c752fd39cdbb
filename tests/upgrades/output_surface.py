"""Lists the columns of a build's piped tables and the fields of its MCP results, one per line.

The lines quote the scenario below, so add to the scenario but do not reword it. Its schedules are due only on
29 February, so the output does not depend on the time of day.
"""

import itertools
import json
import os
import re
import shlex
import signal
import subprocess
from contextlib import contextmanager
from string import Template

from fencepost import Client
from fencepost.worker.engine.linux import host
from tests.support.processes import ENVIRON, FENCEPOST, wait_for
from tests.upgrades.observing import fields, run_command
from tests.upgrades.record_052dd86 import HANG, OldCluster, schedule

DEFINITIONS = (
    schedule("payout", '["sh", "-c", "echo no reply; exit 3"]', more="required = true\nidempotent = false")
    + schedule("lost", HANG)
    + schedule("spread", more='jitter = "1m"')
    + schedule("idle", '["true", "idle"]', more='pool = "unserved"')
    + """
[[pool]]
name = "unserved"
limit = 1

[[endpoint]]
namespace = "ops"
name = "shop"
url = { secret = "address" }
sign_with = []

[[schedule]]
namespace = "ops"
name = "hook"
manual = true
pool = "unserved"
webhook.endpoint = "shop"

[[notify]]
namespace = "other"
name = "mail"
on = ["failed"]
command.argv = ["true"]
"""
)
LEAP_DAY = "2024-02-29T00:00:00Z"
TABLES = (
    *("status", "schedules", "runs", "events", "unknown", "show $failed", "jobs", "tasks"),
    *("endpoints", "deliveries", "notify list", "credentials", "validate -f schedules.toml", "backup verify $backup"),
    *("next ops/payout", "next ops/payout --explain", "next ops/spread --explain"),
    f"why ops/payout --from {LEAP_DAY} --to {LEAP_DAY}",
    *("rerun --schedule ops/payout --may-have-run --dry-run", "cancel --namespace ops --task charge --dry-run"),
)
READS = (
    *((name, {}) for name in ("status", "unknown", "runs", "schedules")),
    ("runs", {"outstanding": True}),
    ("runs", {"limit": 1}),
    ("runs", {"nonsense": 1}),
    *((name, {"run": "$failed"}) for name in ("show", "logs", "events")),
    ("show", {"run": "$lost"}),
    ("why", {"schedule": "ops/payout", "from": LEAP_DAY, "to": LEAP_DAY}),
    ("next", {"schedule": "ops/payout", "explain": True}),
    ("propose_attestation", {"run": "$lost", "attempt": 1}),
    ("decisions", {}),
)
ATTESTER = {"attester": "ann", "statement": "it has exited", "evidence": "ps lists nothing"}
CHANGES = (
    ("trigger", {"schedule": "ops/idle"}),
    ("trigger", {"schedule": "ops/none"}),
    ("cancel", {"run": "$pending"}),
    ("resolve", {"run": "$failed", "done": True, "because": "paid by hand"}),
    ("attest", {"run": "$lost", "attempt": 1, "row_revision": "$revision", **ATTESTER}),
    ("disable", {"schedule": "ops/idle"}),
    ("freeze", {}),
)


def outputs(build, folder):
    """Run one voter and one worker of a build, and return the lines of the snapshots `columns` and `mcp`."""
    with OldCluster(folder, build, voters=1).running() as cluster:
        names = _prepare(cluster)
        columns = {*_piped_columns(cluster, names)}
        results = {*_mcp_fields(cluster, READS, names)}
        results |= {*_mcp_fields(cluster, CHANGES, names, "--allow-changes", "--recovery", "cluster/recovery.toml")}
    return {"columns": columns, "mcp": results}


def _prepare(cluster):
    """Give every table a row; return the values of the scenario's `$names`."""
    cluster.define(DEFINITIONS)
    cluster.run("backfill", "ops/payout", "--from", LEAP_DAY, "--to", LEAP_DAY)
    with Client.from_config(cluster.dir / "operator.toml") as client:
        pending = client.trigger("ops/hook").run_id
        client.submit("charge", namespace="ops", id="Due")
        client.submit("charge", namespace="ops", id="Later", delay=3_600)
    failed = cluster.wait_state("payout", "Failed")
    lost = _lose_a_run(cluster)
    cluster.run("backup", "--into", "backups")
    (backup,) = (cluster.folder / "backups").iterdir()
    wait_for("the stranded job and webhook", lambda: len(cluster.json("status")["stranded"]) == 2)
    # The status computes that list itself, and may do so before the owner's own survey has seen the runs.
    wait_for("the survey of both pools", lambda: _surveyed_pools(cluster) >= {"default", "unserved"})
    (attempt,) = cluster.json("show", lost)["attempts"]
    return {"pending": pending, "failed": failed, "lost": lost, "revision": attempt["row_revision"], "backup": backup}


def _surveyed_pools(cluster):
    survey = cluster.json("status")["survey"]
    return set(survey["ready_since"] if survey else ())


def _lose_a_run(cluster):
    """Kill a command and its keeper. The keeper is stopped first, so that it cannot record the exit."""
    run_id = cluster.launch("lost")
    keeper = host.read_process(int((cluster.folder / f"{run_id}.pid").read_text())).parent
    os.kill(keeper, signal.SIGSTOP)
    cluster.kill_job(run_id)
    os.kill(keeper, signal.SIGKILL)
    wait_for("the report", lambda: "cannot_tell" in cluster.json("show", run_id)["attempts"][-1]["evidence"])
    return run_id


def _piped_columns(cluster, names):
    for command in TABLES:
        done = run_command(cluster, shlex.split(Template(command).substitute(names)))
        found = [f"{command} -> {column}" for column in columns_in(done.stdout)]
        assert found, f"{command} printed no table: {done.stdout}{done.stderr}"
        yield from found


def columns_in(output):
    """Yield the position and heading of each column. A table is identified by its first heading."""
    for line in output.splitlines():
        if re.fullmatch("[A-Z][A-Z ]*", line):
            headings = re.split("  +", line)
            for position, heading in enumerate(headings, start=1):
                yield f"table {headings[0]}, column {position:02}: {heading}"


def _mcp_fields(cluster, calls, names, *options):
    with _mcp_server(cluster, options) as request:
        for tool, arguments in calls:
            text = json.dumps(arguments)
            expanded = json.loads(Template(text).substitute(names))
            result = request("tools/call", name=tool, arguments=expanded)["structuredContent"]
            yield f"{tool} {text} -> {result['certainty']}"
            yield from fields(result, f"{tool} {text} -> ")


@contextmanager
def _mcp_server(cluster, options):
    """Start the build's MCP server; yield a function that sends it a request and returns the result."""
    command = [*FENCEPOST, "mcp", "--config", "cluster/operator.toml", *options]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    env = {**ENVIRON, "PYTHONPATH": str(cluster.build)}
    ids = itertools.count()
    with subprocess.Popen(command, cwd=cluster.folder, env=env, **pipes) as server:

        def send(**message):
            print(json.dumps({"jsonrpc": "2.0", **message}), file=server.stdin, flush=True)

        def request(method, **params):
            send(id=next(ids), method=method, params=params)
            return json.loads(server.stdout.readline())["result"]

        request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo={"name": "t", "version": "1"})
        send(method="notifications/initialized")
        yield request

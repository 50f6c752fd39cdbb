"""Records the public surface of a release: `python -m tests.upgrades.surface VERSION`. Snapshots are never edited.

surface-declared.txt lists what the build and its OpenAPI files declare. surface-observed.txt lists the exit codes, JSON
fields, stdin replies, metrics and job environment variables that a running cluster of that build produced. Its lines
quote the scenario below, so add to the scenario but do not reword it.

`chart_surface.py` and `output_surface.py` add surface-chart.txt, surface-columns.txt and surface-mcp.txt.
"""

import json
import re
import shlex
import subprocess
import sys
import tempfile
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

import yaml
from prometheus_client.parser import text_string_to_metric_families

from fencepost import Client
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, wait_for
from tests.support.releases import COMMITS, export_source, fixtures_of, release_build, run_python
from tests.upgrades.chart_surface import chart_values
from tests.upgrades.freeze import MANIFEST, checksums
from tests.upgrades.observing import fields, run_command
from tests.upgrades.output_surface import outputs
from tests.upgrades.record_052dd86 import HANG, STATEMENT, OldCluster, schedule

LOST = ("a", "b", "c")
SCHEDULES = (
    schedule("env", '["sh", "-c", "env > env.txt"]')
    + schedule("daily", more='exclude = ["sun"]', when='cron = "0 9 * * *"')
    + schedule("stuck", more='pool = "unserved"', when='every = "1s"')
    + '[[pool]]\nname = "unserved"\nlimit = 1\n'
    + "".join(schedule(name, HANG) for name in LOST)
)
VERSION_2_SCHEDULES = """
[[schedule]]
namespace = "ops"
name = "export"
manual = true
params.customer = { type = "integer", description = "Customer number" }
command.shell = "env >> params.txt"

[[schedule]]
namespace = "ops"
name = "pod"
manual = true
pod.image = "registry.example.org/report:4"

[[endpoint]]
namespace = "ops"
name = "shop"
url = { secret = "address" }
sign_with = []
"""
VERSION_2_COMMANDS = (
    *("trigger ops/export", "trigger ops/export --param customer=42 --wait", "show ops/export --json"),
    *("show ops/pod --json", "disable ops/pod --until 2h", "disable ops/daily --until 2020-01-01T00:00:00Z"),
    *("schedules --json", "endpoints --json", "jobs --json", "job show ops/Order-42 --json"),
    *("job cancel ops/Order-42", "job cancel ops/none", "rerun $succeeded", "rerun $succeeded --succeeded"),
    "credential issue app app --namespaces ops --targets task --rate-limit 5 --url https://jobs.example.org",
    "credentials --json",
)
VERSION_2_LINES = (
    {"command": "trigger", "schedule": "ops/export", "param": ["customer=7"]},
    {"command": "disable", "schedule": "ops/export", "until": "2h"},
    "jobs",
    "job show ops/Order-42",
    "job cancel ops/Order-42",
)
VERSION_3_COMMANDS = (
    *("job reschedule ops/Order-43 --at 2h", "job reschedule ops/Order-43 --at 1m", "job show ops/Order-43 --json"),
    *("cancel --schedule ops/pod --pending --dry-run --json", "cancel --schedule ops/pod --pending"),
    *("worker pools none default", "voter invite node1"),
)
VERSION_3_LINES = (
    {"command": "disable", "schedule": "ops/export", "hold": True},
    "job reschedule ops/Order-43 --at 4h",
)
VERSION_4_COMMANDS = (
    *("runs --namespace ops --ended-since 1d --json", "jobs --task charge --json", "unknown --host none --json"),
    *("rerun --namespace ops --ended-since 1d --dry-run --json", "rerun --schedule ops/export --ended-since 1d"),
    *(
        "rerun --schedule ops/again --state Succeeded",
        "rerun --schedule ops/again --state Succeeded --succeeded --json",
    ),
    *("cancel --namespace ops --task charge --dry-run --json", "cancel --namespace ops --task charge"),
    *("schedules --allow-stale --json", "clock rewind", "voter invitations --json", "docs operate/tls"),
)
VERSION_5_COMMANDS = (
    *("tasks --json", "jobs --order newest --json", "apply -f deployed.toml --set shop --prune --yes"),
    "apply -f renamed.toml --set shop --prune --dry-run",
    "apply -f deployed.toml --set shop --prune --namespace ops --yes",
    "credential add support --role inspector",
    "credential issue shop-app --namespaces ops --targets task --print-secret --url https://jobs.example.org",
)
VERSION_6_COMMANDS = (
    *("validate -f deployed.toml", "apply -f deployed.toml --set shop --prune --strict --yes"),
    "apply -f unstated.toml --set shop --prune --strict --yes",
    "rerun $succeeded --succeeded --current",
)
LEAP_DAY = "--from 2024-02-29T00:00:00Z --to 2024-02-29T00:00:00Z"
VERSION_7_COMMANDS = (
    *("runs --outstanding --json", "rerun --outstanding --dry-run --json"),
    *("resolve --outstanding --done --because paid --dry-run --json", "resolve $succeeded --done --because paid"),
    *("resolve $failed --done --because paid", "show $failed --json", "rerun $failed"),
    *("resolve $failed --undo --because unpaid", "resolve --outstanding --not-needed --because withdrawn"),
    *(f"resolve ops/payout {LEAP_DAY} --done --because paid", f"resolve ops/none {LEAP_DAY} --done --because x"),
    *("cancel --schedule ops/payout --backfilled --dry-run --json", "delete ops/payout"),
)
VERSION_8_COMMANDS = (
    *("show ops/transfer --json", "show $unpaid --json", "why ops/transfer --json"),
    "runs --outstanding --schedule ops/transfer --json",
    *("rerun --schedule ops/transfer --dry-run --json", "rerun --schedule ops/transfer"),
    "rerun --schedule ops/transfer --may-have-run --dry-run --json",
    *("rerun $unpaid --state Pending", "rerun --schedule ops/transfer --state Pending --dry-run --json"),
    *("rerun $unpaid", "backup --into backups --unrecorded"),
)
VERSION_9_COMMANDS = (
    *("show $marked --json", "rerun $marked --as-of $mark", "rerun --as-of $mark $marked"),  # the second is outdated
    f"backfill ops/refund {LEAP_DAY} --as-of $mark",
    *("rerun --restored --dry-run --json", "rerun --restored"),
    f"attest --restored {shlex.join(STATEMENT)} --config cluster/recovery.toml",
)
VERSION_10_COMMANDS = (
    *("show ops/payroll --json", "next ops/payroll --json", "next 2w --origin 2037-01-09T09:00 --json"),
    "runs --outstanding --schedule ops/transfer --json",
    *("apply -f payment.toml --set pay --strict", "apply -f copy.toml --set pay", "apply -f copy.toml --strict"),
)
VERSION_11_COMMANDS = (
    *("show ops/once --json", "show $holder --json", "why ops/once --json", "runs --schedule ops/once --json"),
    *("trigger ops/once", "trigger ops/once --force --because test --wait"),
    *("show ops/salaries --json", "next ops/salaries --after 2037-01-01 -n 2 --explain --json"),
)
VERSION_12_COMMANDS = (
    "decisions --schedule ops/refund --json",
    *("trigger ops/named --period $year --wait", "trigger ops/named --period $year", "trigger ops/named --period 2999"),
    *("resolve ops/recorded --period $year --done --because paid", "trigger ops/recorded"),
    "resolve ops/recorded --period $year --undo --because unpaid",
    *("apply -f owned/jobs.toml", "apply -f reduced/jobs.toml", "apply -f reduced/jobs.toml --prune --yes"),
    *("apply -f twin.toml", "apply -f twin.toml --force", "show ops/kept --json"),
)
CORRECTED_DEFAULTS = {
    "rerun --namespace ops --ended-since 1d --dry-run --json": " --state Failed --state Quiesced --may-have-run",
    "rerun --schedule ops/export --ended-since 1d": " --may-have-run",
    "rerun --schedule ops/again --state Succeeded --succeeded --json": " --may-have-run",
    "rerun --outstanding --dry-run --json": " --may-have-run",
}
"""Options that select what a command did before the changelog's correction, so that its fields can be compared."""
SPAN = {"from": "2026-01-03T00:00:00Z", "to": "2026-01-05T00:00:00Z"}
COMMANDS = (
    *("status --json", "schedules --json", "runs --json", "events --json", "unknown --json", "show $a --json"),
    *("next ops/daily --explain --json", "next '0 9 * * *' --json", "show ops/daily --json", "why ops/stuck --json"),
    f"backfill ops/daily --from {SPAN['from']} --to {SPAN['to']} --dry-run --json",
    *("apply -f schedules.toml --dry-run", "apply -f changed.toml --dry-run", "trigger ops/none", "trigger ops/a"),
    f"attest $a 1 --row-revision $a_revision {shlex.join(STATEMENT)} --config cluster/recovery.toml",
)
ATTESTER = {"attester": "x", "statement": "y", "evidence": "z", "config": "cluster/recovery.toml"}
LINES = (
    *("help", "runs --limit 1", "events --run $a", "schedules", "enable ops/daily --catch-up", "clock accept"),
    "status --config cluster/operator.toml",
    *({"command": name} for name in ("help", "status", "freeze", "unfreeze", "clock accept", "nonsense")),
    *({"command": name, "limit": 1} for name in ("runs", "events")),
    *({"command": name} for name in ("schedules", "unknown")),
    {"command": "show", "run": "$b"},
    {"command": "next", "schedule": "ops/daily", "n": 1, "explain": True},
    *({"command": "backfill", "schedule": "ops/daily", **SPAN, "dry_run": dry} for dry in (True, False)),
    *({"command": name, "schedule": "ops/env"} for name in ("trigger", "disable", "enable", "delete")),
    {
        "command": "apply",
        "schedules": [{"namespace": "ops", "name": "x", "every_s": 999, "command": {"argv": ["true"]}}],
    },
    *({"command": "cancel", "run": run} for run in ("$pending", "$succeeded")),
    {"command": "attest", "run": "$b", "attempt": 1, "row_revision": "$b_revision", **ATTESTER},
    {"command": "attest", "worker": "worker1", "incarnation": "$incarnation", "row": "$c:1:$c_revision", **ATTESTER},
)


def documented(source):
    """Yield the parameters, status codes, headers, JSON fields and enum values of each OpenAPI operation."""
    for path in sorted((source / "contracts" / "openapi").glob("*.yaml")):
        document = yaml.load(path.read_text(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        for route, methods in (document.get("paths", {}) | document.get("webhooks", {})).items():
            for method, operation in methods.items():
                yield from _members(document, operation, f"{path.stem} {method} {route} ")


def _members(document, node, path):
    if isinstance(node, list):
        for each in node:
            yield from _members(document, each, path)
    if not isinstance(node, dict):
        return
    if "$ref" in node:
        *_, section, name = node["$ref"].split("/")
        yield from _members(document, document["components"][section][name], path)
    if "in" in node:
        yield (path := f"{path}{node['in']}:{node['name']}")
    yield from (f"{path}={value}" for value in node.get("enum", ()))
    for group, separator in (("responses", ""), ("headers", " "), ("properties", ".")):
        for name, each in node.get(group, {}).items():
            yield f"{path}{separator}{name}"
            is_error = group == "responses" and str(name) >= "400"  # all operations share these bodies
            yield from _members(document, each, f"{path.split()[0]} error" if is_error else f"{path}{separator}{name}")
    nested = ("parameters", "requestBody", "schema", "items", "additionalProperties", "anyOf", "oneOf", "allOf")
    yield from _members(document, [*map(node.get, nested), *node.get("content", {}).values()], path)


def observed(build, folder):
    """Run one voter and one worker of a build through a fixed scenario, and yield what they produce."""
    cluster = OldCluster(folder, build, voters=1)
    cluster.voters = []  # started here, with pipes
    with (cluster.dir / "node1.toml").open("a") as config:
        config.write("\n[timing]\ncontact_s = 6\n")
    command = [*FENCEPOST, "runner", "--config", "cluster/node1.toml"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=folder, env={**ENVIRON, "PYTHONPATH": str(build)}, **pipes) as voter:
        cluster.processes["node1"] = voter
        with cluster.running():
            names = _prepare(cluster)

            def expand(text):
                return re.sub(r"\$(\w+)", lambda found: names[found[1]], text)

            variables = re.findall(r"(?m)^FENCEPOST_\w+", (folder / "env.txt").read_text())
            yield from (f"environment {name}" for name in variables)
            yield from _metrics(cluster)
            yield from _commands(cluster, COMMANDS, expand)
            yield from _stdin_replies(voter, LINES, expand)

            cluster.define(VERSION_2_SCHEDULES + schedule("again"))
            cluster.cli("trigger", "ops/again")
            names["succeeded"] = cluster.wait_state("again", "Succeeded")
            with Client.from_config(cluster.dir / "operator.toml") as client:
                client.submit("charge", namespace="ops", id="Order-42", args={"order": 42}, delay=3_600)
            yield from _commands(cluster, VERSION_2_COMMANDS, expand)
            yield from _stdin_replies(voter, VERSION_2_LINES, expand)
            variables = re.findall(r"(?m)^PARAM_\w+", (folder / "params.txt").read_text())
            yield from (f"environment {name}" for name in variables)

            with Client.from_config(cluster.dir / "operator.toml") as client:
                client.submit("charge", namespace="ops", id="Order-43", args={"order": 43}, delay=3_600)
            cluster.cli("enable", "ops/pod")
            cluster.cli("trigger", "ops/pod")
            yield from _commands(cluster, VERSION_3_COMMANDS, expand)
            yield from _stdin_replies(voter, VERSION_3_LINES, expand)

            yield from _commands(cluster, VERSION_4_COMMANDS, expand)

            argv = '["echo", "deployed"]'
            (folder / "deployed.toml").write_text(schedule("deployed", argv))
            (folder / "renamed.toml").write_text(schedule("renamed", argv, more='renamed_from = ["deployed"]'))
            yield from _commands(cluster, VERSION_5_COMMANDS, expand)

            (folder / "unstated.toml").write_text(schedule("unstated", argv))
            names["succeeded"] = cluster.wait_state("again", "Succeeded")
            yield from _commands(cluster, VERSION_6_COMMANDS, expand)

            cluster.define(schedule("payout", '["false"]', more="required = true", when='cron = "0 0 29 2 *"'))
            cluster.cli("trigger", "ops/payout")
            names["failed"] = cluster.wait_state("payout", "Failed")
            yield from wait_for("the metric", lambda: [each for each in _metrics(cluster) if "outstanding" in each])
            yield from _commands(cluster, VERSION_7_COMMANDS, expand)

            declared = 'required = true\nrequired_within = "1h"\nidempotent = false'
            cluster.define(schedule("transfer", '["false", "x"]', more=declared, when='cron = "0 0 29 2 *"'))
            cluster.cli("trigger", "ops/transfer")
            names["unpaid"] = cluster.wait_state("transfer", "Failed")
            yield from _commands(cluster, VERSION_8_COMMANDS, expand)

            cluster.define(schedule("refund", '["false", "refund"]', more="required = true"))
            cluster.cli("trigger", "ops/refund")
            names["marked"] = cluster.wait_state("refund", "Failed")
            names["mark"] = cluster.json("show", names["marked"])["mark"]
            yield from _commands(cluster, VERSION_9_COMMANDS, expand)

            when = 'every = "2w"\norigin = "2037-01-09T09:00"'
            cluster.define(schedule("payroll", '["echo", "payroll"]', more="required = true", when=when))
            cluster.cli("trigger", "ops/payroll")
            cluster.wait_state("payroll", "Succeeded")
            for name in ("payment", "copy"):
                (folder / f"{name}.toml").write_text(schedule(name, '["echo", "paid"]', more="idempotent = false"))
            yield from _commands(cluster, VERSION_10_COMMANDS, expand)

            once = 'once = { id = "fee", per = "year" }\nidempotent = false'
            shift = 'exclude = ["sat,sun"]\nshift = { to = "previous" }'
            cluster.define(schedule("once", '["echo", "fee"]', more=once, when='cron = "59 23 31 12 *"'))
            cluster.define(schedule("salaries", '["echo", "salaries"]', more=shift, when='cron = "0 9 25 1 *"'))
            cluster.cli("trigger", "ops/once")
            names["holder"] = cluster.wait_state("once", "Succeeded")
            yield from _commands(cluster, VERSION_11_COMMANDS, expand)

            names["year"] = str(datetime.now(UTC).year)
            _prepare_version_12(cluster)
            yield from _commands(cluster, VERSION_12_COMMANDS, expand)


def _prepare_version_12(cluster):
    for name in ("named", "recorded"):
        once = f'once = {{ id = "{name}", per = "year" }}'
        cluster.define(schedule(name, f'["echo", "{name}"]', more=once, when='cron = "59 23 31 12 *"'))
    kept, dropped = (schedule(name, f'["echo", "{name}"]') for name in ("kept", "dropped"))
    files = {
        "owned/jobs.toml": kept + dropped,
        "reduced/jobs.toml": kept,
        "twin.toml": schedule("twin", '["echo", "kept"]'),
    }
    for name, text in files.items():
        (cluster.folder / name).parent.mkdir(exist_ok=True)
        (cluster.folder / name).write_text(text)


def _commands(cluster, lines, expand):
    for line in lines:
        done = run_command(cluster, shlex.split(expand(line) + CORRECTED_DEFAULTS.get(line, "")))
        if done.returncode == 0 and "--json" in line:
            yield from fields(json.loads(done.stdout), f"cli {line} -> ")
        elif done.returncode != 2 and "--json" not in line:  # otherwise this build lacks the command
            yield f"cli {line} -> exit {done.returncode}"


def _stdin_replies(voter, lines, expand):
    for line in lines:
        text = line if isinstance(line, str) else json.dumps(line)
        print(expand(text), file=voter.stdin, flush=True)
        reply = json.loads(voter.stdout.readline())
        if reply["certainty"] == "done" or re.search("nonsense|succeeded", text):
            yield f"stdin {text} -> {reply['certainty']}"
            yield from fields(reply, f"stdin {text} -> ")


def _prepare(cluster):
    (cluster.folder / "changed.toml").write_text(schedule("env"))
    cluster.define(SCHEDULES)
    cluster.cli("trigger", "ops/env")
    names = {"succeeded": cluster.wait_state("env", "Succeeded"), "pending": cluster.wait_state("stuck", "Pending")}
    wait_for("a range", lambda: cluster.runs("--state", "Skipped")[0].get("count", 0) > 1)
    cluster.cli("disable", "ops/stuck")
    names |= {name: cluster.launch(name) for name in LOST}
    # A worker that has lost its data folder cannot report these jobs, so they become Unknown in every release.
    cluster.kill("worker")
    for name in LOST:
        cluster.kill_job(names[name])
    (cluster.dir / "data" / "worker1").rename(cluster.folder / "lost")
    cluster.start("worker", program=cluster.build)
    wait_for("Unknown attempts", lambda: len(cluster.json("unknown")) == len(LOST))
    names["incarnation"] = lost = cluster.json("unknown")[0]["incarnation"]
    wait_for("the new worker", lambda: {each["incarnation"] for each in cluster.json("status")["workers"]} - {lost})
    revisions = {row["run_id"]: str(row["row_revision"]) for row in cluster.json("unknown")}
    return names | {f"{name}_revision": revisions[names[name]] for name in LOST}


def _metrics(cluster):
    bearer = {"Authorization": f"Bearer {(cluster.dir / 'credentials' / 'operator.token').read_text().strip()}"}
    request = urllib.request.Request(f"http://127.0.0.1:{cluster.base + 201}/metrics", headers=bearer)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as reply:
        for family in text_string_to_metric_families(reply.read().decode()):
            yield f"metric {family.name} {family.type}"
            yield from (f"metric {each.name} label {label}" for each in family.samples for label in each.labels)


def record(release):
    build, folder = release_build(release), fixtures_of(release)
    with tempfile.TemporaryDirectory() as scratch:
        source = Path(scratch, "source")
        export_source(COMMITS[release], source)
        done = run_python(f"{build}:{source}/sdk/python", ROOT / "tests" / "upgrades" / "declared_surface.py")
        assert done.returncode == 0, done.stderr
        found = {
            "declared": {*done.stdout.splitlines(), *documented(source)},
            "observed": {*observed(build, Path(scratch))},
            "chart": {*chart_values(source)},
        }
    with tempfile.TemporaryDirectory() as scratch:
        found |= outputs(build, Path(scratch))
    for kind, lines in found.items():
        with (folder / f"surface-{kind}.txt").open("x") as file:
            file.writelines(f"{line}\n" for line in sorted(lines))
    (folder / MANIFEST).write_text(checksums(folder))


if __name__ == "__main__":
    record(sys.argv[1])

"""The key tables of docs/reference/schedule-file.md, read from the schema that `fencepost schema` prints.

The schema takes each description from its struct's docstring. A last sentence `Default: ...` replaces the field's own
default. This module adds only the order of the keys, their examples and their links.
"""

import json
from functools import cache
from typing import NamedTuple

from fencepost.models.file_keys import DURATION_KEYS
from fencepost.schedules.json_schema import schedule_file_schema

HEADS = ("Key", "Description", "Default", "Example")


class Key(NamedTuple):
    """A key's example, and the phrase of its description that links to `target`."""

    example: str
    phrase: str = ""
    target: str = ""


TABLES = {
    "ScheduleBody": {
        "namespace": Key('"billing"'),
        "name": Key('"ledger-close"'),
        "renamed_from": Key('"close"', "former name", "pruning-and-renaming.md#renaming-a-schedule"),
        "cron": Key('"*/15 8-18 * * mon-fri"', "cron expression", "cron-and-time-zones.md"),
        "every": Key('"30s"'),
        "origin": Key(
            '"2027-01-08T09:00"', "first time", "cron-and-time-zones.md#intervals-with-an-origin-every-other-friday"
        ),
        "at": Key('"2026-12-01T10:00:00Z"'),
        "trigger": Key('[{ cron = "0 9 * * mon" }, { every = "6h" }]', "triggers", "#scheduletrigger"),
        "after": Key('"load"', "after each successful scheduled run", "../jobs/dependencies.md"),
        "manual": Key("true"),
        "params": Key("{ days = { default = 7 } }", "parameters", "../jobs/trigger-with-parameters.md"),
        "timezone": Key('"Europe/Berlin"'),
        "start": Key('"2026-12-01T00:00:00Z"'),
        "end": Key('"2026-12-31T23:59:59Z"'),
        "max_runs": Key("12", "number of scheduled runs", "#max_runs-and-end"),
        "dst_gap": Key('"skip"', "Daylight saving policy", "cron-and-time-zones.md#daylight-saving-time-dst"),
        "dst_fold": Key('"last"'),
        "exclude": Key('["sat,sun", "2026-12-24..2027-01-01"]', "exclusions", "cron-and-time-zones.md#exclusions"),
        "shift": Key('{ to = "previous" }', "business day", "cron-and-time-zones.md#business-days"),
        "catch_up": Key('{ window = "1d", policy = "all" }', "missed occurrences", "#catch_up"),
        "jitter": Key('"10m"', "start delay", "cron-and-time-zones.md#jitter"),
        "overlap": Key(
            '"cancel_previous"',
            "previous run is unfinished",
            "../jobs/limit-concurrency.md#per-schedule-overlap-policy",
        ),
        "max_concurrent": Key("3"),
        "queue_limit": Key("20"),
        "pool": Key('"reports"', "pool", "#pool"),
        "group": Key('"org-7"', "group", "../jobs/limit-concurrency.md#groups"),
        "on_unknown": Key('"prove"', "Unknown run", "#on_unknown"),
        "retry": Key("{ attempts = 3 }", "retry policy", "#retry"),
        "retention": Key('"90d"'),
        "keep": Key("10000"),
        "deadline": Key('"2h"'),
        "expect": Key('"26h"', "overdue", "#expect"),
        "required": Key("false", "outstanding", "required-work.md"),
        "required_within": Key('"1h"', "late", "required-work.md#late-work"),
        "idempotent": Key("false", "a repeat is harmless", "#idempotent"),
        "once": Key('{ id = "payout", per = "day" }', "at most one run", "../jobs/once.md#declare-once"),
        "shadow": Key("true", "without running them", "../jobs/migrate.md#shadow-mode"),
        "command": Key('{ argv = ["true"] }', "command", "#schedulecommand"),
        "webhook": Key('{ endpoint = "ledger" }', "HTTP request", "#schedulewebhook"),
        "call": Key('{ task = "billing.close-ledger" }', "Python function", "#schedulecall"),
        "remote": Key('{ endpoint = "renderer" }', "remote engine", "#scheduleremote"),
        "pod": Key('{ image = "debian:13" }', "Kubernetes pod", "#schedulepod"),
    },
    "TriggerBody": {
        "cron": Key('"0 9 * * mon"'),
        "every": Key('"6h"'),
        "origin": Key('"2027-01-08T09:00"'),
        "at": Key('"2026-12-01T10:00:00Z"'),
    },
    "CatchUpBody": {
        "window": Key('"1d"'),
        "policy": Key('"all"'),
        "limit": Key("10"),
    },
    "RetryBody": {
        "attempts": Key("5"),
        "backoff": Key('"10s"'),
        "factor": Key("1.5"),
        "max": Key('"1h"'),
        "jitter": Key('"30s"'),
        "on_exit_codes": Key("[75, -9]"),
    },
    "CommandTarget": {
        "argv": Key('["echo", "hello"]'),
        "shell": Key('"backup --full > backup.log"'),
        "env": Key('{ LEVEL = "1", TOKEN = { secret = "api" } }', "every command receives", "environment-variables.md"),
        "cwd": Key('"/srv/ledger"'),
        "timeout": Key('"30m"'),
        "user": Key('"backup"', "as this user", "../jobs/run-as-user.md"),
        "umask": Key('"027"'),
        "nofile": Key("4096"),
        "memory_mib": Key("2048"),
        "cpu": Key('"10m"'),
        "pipefail": Key("false", "pipeline", "#pipelines"),
    },
    "TaskTarget": {
        "task": Key('"billing.close-ledger"', "Python task", "../start/python.md"),
        "args": Key('{ month = "last" }'),
        "timeout": Key('"2h"'),
        "retry_on": Key('["OSError", "requests.Timeout"]'),
        "unset": Key(
            '{ pay = { currency = "omit" } }', "as unset", "python-tasks.md#default-values-of-pydantic-models"
        ),
        "defaults": Key("{}"),
        "base64_args": Key("[]"),
    },
    "PodTarget": {
        "image": Key('"debian:13"'),
        "command": Key('["report", "--daily"]'),
        "args": Key('["--verbose"]'),
        "resources": Key('{ limits = { cpu = 1, memory = "1Gi" } }'),
        "spec": Key('{ containers = [{ name = "job", image = "debian:13" }] }'),
        "env": Key('{ MODE = "full" }'),
        "namespace": Key('"jobs"'),
        "service_account": Key('"reports"'),
        "labels": Key('{ team = "billing" }'),
        "annotations": Key('{ "example.com/owner" = "billing" }'),
        "timeout": Key('"2h"'),
    },
    "RemoteTarget": {
        "endpoint": Key('"renderer"', "endpoint", "#endpoint"),
        "body": Key('\'{"size": "a4"}\''),
        "timeout": Key('"2h"'),
    },
    "WebhookTarget": {
        "endpoint": Key('"ledger"', "endpoint", "#endpoint"),
        "body": Key("'{\"close\": true}'"),
        "method": Key('"PUT"'),
        "secret_fields": Key('{ token = { secret = "api-token" } }'),
    },
    "EndpointBody": {
        "namespace": Key('"billing"'),
        "name": Key('"ledger"'),
        "url": Key('{ secret = "slack" }', "secret", "../jobs/secrets.md"),
        "sign_with": Key('["ledger-hook"]'),
        "headers": Key('{ Authorization = { secret = "ledger-token" } }'),
        "timeout": Key('"5s"'),
        "places": Key("2"),
    },
    "NotifyBody": {
        "namespace": Key('"billing"', "cluster events", "../jobs/notifications.md#event-types"),
        "name": Key('"on-call"'),
        "on": Key('["failed", "recovered"]', "event types", "../jobs/notifications.md#event-types"),
        "schedules": Key('"backup-*"'),
        "endpoint": Key('"slack"'),
        "command": Key('{ argv = ["/etc/fencepost/mail-ops"] }', "command", "#schedulecommand"),
        "body": Key('"events"', "structured events", "../../contracts/openapi/scheduler.yaml"),
        "routing_key": Key('{ secret = "pagerduty-key" }'),
        "run_in": Key('"ops"'),
        "pool": Key('"edge"'),
    },
    "PoolBody": {
        "name": Key('"reports"'),
        "limit": Key("4"),
        "rate": Key('"600/m"', "any window", "../jobs/limit-concurrency.md#rates"),
        "per_group": Key("{ limit = 1 }", "each group", "#poolper_group"),
    },
    "PerGroupBody": {
        "limit": Key("1", "concurrent attempts", "../jobs/limit-concurrency.md#one-running-job-per-key"),
        "rate": Key('"2/s"'),
    },
    "CalendarForm": {
        "name": Key('"de"'),
        "dates": Key('["2026-10-03", "2026-12-24..2026-12-26"]'),
        "file": Key('"holidays-de.toml"'),
    },
}
"""The keys of each table by the name of its struct and marker, in the order of the page."""

_PLAIN_NAMES = {"name", "namespace"}
_WHOLE_SECONDS = {key for field, key in DURATION_KEYS.items() if field.endswith("_s")}


@cache
def _definitions():
    return schedule_file_schema()["definitions"]


def rows(name):
    """Yield the key, description, default and example of each key of a table."""
    table = _definitions()[name]
    unlisted = table["properties"].keys() - TABLES[name].keys() - {"kind"}
    assert not unlisted, f"add an example of {name}'s {unlisted} to {__name__}.TABLES"
    for key, (example, phrase, target) in TABLES[name].items():
        text, _, default = _describe(key, table["properties"][key]).partition(" Default: ")
        assert text, f"describe {key} in the docstring of {name}"
        text = text[0].upper() + text[1:] + " In whole seconds." * (key in _WHOLE_SECONDS)
        if phrase:
            assert phrase in text, f"the description of {name}'s {key} has lost the phrase of its link"
            text = text.replace(phrase, f"[{phrase}]({target})", 1)
        yield f"`{key}`", text, default.removesuffix(".") or _name_default(key, table), f"`{example}`"


def _describe(key, schema):
    """Return a key's description. A target has that of its table, and a plain name needs none."""
    if "description" in schema:
        return schema["description"]
    if "$ref" in schema:
        return _definitions()[schema["$ref"].rpartition("/")[2]]["description"]
    return "A [name](#syntax)." if key in _PLAIN_NAMES else ""


def _name_default(key, table):
    if key in table["required"]:
        return "required"
    if any({"required": [key]} in alternatives["oneOf"] for alternatives in table.get("allOf", ())):
        return "–"
    schema = table["properties"][key]
    return f"`{json.dumps(schema['default'])}`" if "default" in schema else "none"

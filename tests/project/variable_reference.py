"""The tables of docs/reference/environment-variables.md, read from the source.

The comment beside or directly above the line that defines a variable describes it.
"""

import re
from functools import cache
from itertools import pairwise
from pathlib import Path

ROOT = Path(__file__).parents[2]
HEADS = ("Variable", "Description")
GROUPS = {
    "job_variables": (
        "NAMESPACE",
        "SCHEDULE",
        "SCHEDULE_ID",
        "SCHEDULED_FOR",
        "SCHEDULED_FOR_LOCAL",
        "SHIFTED_TO",
        "RUN_ID",
        "ATTEMPT",
        "IDEMPOTENCY_KEY",
        "FENCING_TOKEN",
        "SUBJECT",
        "NOTICE",
    ),
    "voter_variables": ("HOLD_CLUSTER_VERSION",),
    "worker_variables": (
        "WORKER_SECRET",
        "WORKER_SECRET_FILE",
        "CLIENT_SECRET",
        "CLIENT_SECRET_FILE",
        "CONFIG",
        "SLOTS",
        "POOLS",
        "DATA_DIR",
        "TERMINATION_GRACE",
        "EXIT_WHEN_STUCK",
        "MAX_MEMORY_MIB",
        "LISTEN_PROBES",
        "HOST_ID",
    ),
}
"""The variables of each table by the name of its marker, without their prefix, in the order of the page."""
UNLISTED = {"DEV_PIPE", "DEV_HELD", "DEV_CONSOLE_SOCKET", "LOCAL_CONFIG", "TEST_PID", "TASK_MODULES"}
"""Three internal variables, and a Django setting."""

_RESTARTS = "../operate/pause-and-drain.md#restart-a-stuck-or-leaking-worker-automatically"
LINKS = {
    "SCHEDULED_FOR_LOCAL": ("local time", "cron-and-time-zones.md#the-local-date-and-time-of-a-run"),
    "SHIFTED_TO": ("`shift`", "cron-and-time-zones.md#business-days"),
    "RUN_ID": ("run ID", "run-states.md#run-ids"),
    "FENCING_TOKEN": ("permit", "run-states.md#states-of-an-attempt"),
    "SUBJECT": ("notification commands", "../jobs/notifications.md"),
    "HOLD_CLUSTER_VERSION": ("cluster version", "../operate/upgrade.md#cluster-version"),
    "WORKER_SECRET": ("embedded worker", "../jobs/production.md#embed-a-worker-in-an-application"),
    "SLOTS": ("`slots`", "configuration.md#workertoml"),
    "POOLS": ("pools", "../jobs/limit-concurrency.md#across-schedules-pools"),
    "TERMINATION_GRACE": ("`termination_grace_s`", "../operate/pause-and-drain.md#set-the-grace-period"),
    "EXIT_WHEN_STUCK": ("`exit_when_stuck`", _RESTARTS),
    "MAX_MEMORY_MIB": ("`max_memory_mib`", _RESTARTS),
    "LISTEN_PROBES": ("health checks", "metrics-and-health-checks.md#worker-health-checks"),
}
"""The phrase of a variable's description that links to another page, and that page."""


@cache
def _source():
    return "".join(path.read_text() for top in ("fencepost", "runner", "worker") for path in (ROOT / top).rglob("*.py"))


def variables():
    """Return the variables that the source names, without their prefix."""
    return set(re.findall(r"FENCEPOST_(\w+)", _source()))


@cache
def _descriptions():
    """Return the comments on each variable's definition, which is a constant's value or a dictionary's key."""
    found = {}
    for above, line in pairwise(map(str.strip, _source().splitlines())):
        code, _, comment = line.partition("  # ")
        if not comment and above.startswith("# "):
            comment = above.removeprefix("# ")
        if comment and "FENCEPOST_" in code:
            for value, key in re.findall(r'= "FENCEPOST_(\w+)"|"FENCEPOST_(\w+)"(?::|\] =)', code):
                found.setdefault(value or key, []).append(comment)
    return found


def rows(group):
    """Yield the names and description of each row. Variables that one line defines share a row."""
    shared = {}
    for name in GROUPS[group]:
        comments = _descriptions().get(name, [])
        assert len(comments) == 1, f"describe FENCEPOST_{name} in one comment, beside or above its definition"
        shared.setdefault(comments[0], []).append(name)
    for comment, names in shared.items():
        yield ", ".join(f"`FENCEPOST_{name}`" for name in names), _with_link(names[0], comment)


def _with_link(name, text):
    if name not in LINKS:
        return text
    phrase, target = LINKS[name]
    assert phrase in text, f"the description of FENCEPOST_{name} has lost the phrase of its link"
    return text.replace(phrase, f"[{phrase}]({target})", 1)

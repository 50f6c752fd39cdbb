"""The written text at the top of each generated page, by path in docs/."""

INTRODUCTIONS = {
    "internals/state-machines.md": """\
# State machines

[Run states](../reference/run-states.md) defines the states, and the [runner \
design](../../runner/DESIGN.md#state-machines) the commands. *Unless* lists the reasons for a rejection, in the \
order of evaluation.""",
    "reference/cautions.md": """\
# Verdicts and evidence in JSON

Before a script runs work again, it can read Fencepost's [verdict](../jobs/run-work-again.md#verdicts) on whether \
that work has already run. The verdict is in the JSON of outstanding work and its suggested `action`, of a finished \
run, and of a dry run of a rerun or backfill. The field `reasons` lists the evidence. Each row has a `code` from the \
table below, details such as a run's ID, and a sentence in `text`. The wording may change, and later releases may add codes.

| Field | Value |
|---|---|
| `verdict` | `never_launched`, `may_have_run` or `succeeded`. Treat any other value, or none, as `may_have_run`. |
| `caution` | The verdict and its rows as text; null if no row has a `text`. An item's `note` repeats it. |
| `may_have_run` | True if an item has any row besides `attempt_failed`, `stands_in`, `edited` and `upstream_run`. |""",
    "reference/conditions.md": """\
# Conditions

`status`, `top`, `doctor`, the console, \
[notifications](../jobs/notifications.md#conditions) and the metric `fencepost_condition` all show the same list of \
[conditions](glossary.md#failures). `status` prints "No action needed" only if every condition has the severity `info`, none of them is the condition `failing`, and no work [awaits a decision](decisions.md). \
Programs read the field `conditions` of \
`fencepost status --json`. If you call `GET /v1/status` yourself, ask the owner: other voters omit the conditions of workers, clocks and waiting work.

| Severity | Meaning | `doctor` |
|---|---|---|
| `critical` | Work is stopped, failing or at immediate risk. | Fails |
| `warning` | Act before work is affected, or more of it. | Prints a note |
| `info` | Nothing is urgent, and nobody is notified. | Prints a note |

A condition that reports an application's failed work is a note in `doctor`, whatever its severity. \
`doctor --strict` fails on it.

A condition that another one explains is marked as its [symptom](alerts.md#symptoms). \
A credential that is limited to some namespaces sees only their conditions and those of the cluster.""",
    "reference/http-routes.md": """\
# HTTP routes and schemas

For retries, stale reads and rate limits, see [HTTP API](http-api.md). [Permissions by route](permissions.md) has the roles that may call each route, and shows which return 403 to a credential that is restricted to some namespaces.""",
    "reference/permissions.md": """\
# Permissions by route

The [roles](authentication.md#roles) that may call each route. The console forwards only the remote routes. The last \
column applies to namespace-restricted credentials: "theirs, else 404" means that they reach only their own namespaces, and get 404 for any other.""",
    "reference/python-client.md": """\
# Python API

These are the public names of `fencepost` and `fencepost.testing`; `help()` prints the same descriptions. See also \
[examples and error handling](../jobs/schedule-from-python.md), and [how arguments are \
encoded](python-tasks.md#how-the-client-encodes-arguments). The clients are typed and import no server or Linux-only \
code, but are tested on Linux only.

A `Duration` is a `timedelta`, seconds or text such as `"1h30m"`, rounded up to the setting's unit (seconds or milliseconds). It is also accepted within `retry` and other \
settings. A `datetime` needs a time zone. In results, times are RFC 3339 strings, an absent field is \
`msgspec.UNSET`, and `state` is a `Literal`, so a strict type checker catches a misspelled state.""",
    "reference/timing.md": """\
# Timing settings

The keys of `[timing]` in the [configuration files](configuration.md), with their defaults in seconds.""",
}

"""The tables of docs/reference/configuration.md, read from the structs that the files are decoded into.

The comment beside a field describes it. It may begin with what a string holds, as in `# path: Token file.`
"""

import json
import re
from inspect import getsource

import msgspec
from msgspec import inspect

from fencepost.config import client_file, console_file, files
from fencepost.worker.engine.pods.settings import AllowRule

HEADS = ("Key", "Type", "Default", "Description")
_FORMS = (
    files._NodeForm,
    files._ListenForm,
    files._AdmissionForm,
    files._CredentialsForm,
    files.NodeTlsForm,
    files.RemoteAccessForm,
    files._PrincipalForm,
    files.JobQuotaForm,
    files._WorkerForm,
    files.SlotsForm,
    files._WorkerListenForm,
    files.WorkerTlsForm,
    files.ProxyForm,
    files.KubernetesForm,
    AllowRule,
    client_file._ClientForm,
    client_file._ClientTlsForm,
    console_file._ConsoleForm,
    console_file._TlsForm,
)
FORMS = {form.__name__.removeprefix("_"): form for form in _FORMS}
"""The struct of each table by the name of its marker, in the order of the page."""

LINKS = {
    "Timeouts": "timing.md",
    "links runs to a log system": "../jobs/job-logs.md#link-runs-to-your-log-system",
    "notifications": "../jobs/notifications.md",
    "health checks and metrics": "metrics-and-health-checks.md",
    "owner": "glossary.md#the-cluster",
    "load balancer": "../operate/tls.md#put-a-load-balancer-before-the-voters",
    "terminates TLS": "../operate/tls.md",
    "roles": "authentication.md",
    "pools": "../jobs/limit-concurrency.md#across-schedules-pools",
    "ledger": "glossary.md#the-cluster",
    "may run as": "../jobs/run-as-user.md",
    "instances": "../jobs/production.md#multiple-instances",
    "Secrets": "../jobs/secrets.md",
    "worker's log": "../jobs/job-logs.md",
    "output of finished jobs": "../jobs/job-logs.md#retention-and-eviction",
    "Exit for a restart": "../operate/pause-and-drain.md#restart-a-stuck-or-leaking-worker-automatically",
    "remote jobs": "schedule-file.md#scheduleremote",
    "health checks": "metrics-and-health-checks.md#worker-health-checks",
    "single sign-on proxy": "../operate/console.md#single-sign-on-sso",
    "reloaded": "../operate/remote-access.md#certificate-renewal",
}
"""The phrases that link to another page wherever a description has them."""
_LINKED = re.compile("|".join(rf"(?<![\w`]){re.escape(phrase)}(?![\w`])" for phrase in LINKS))


def rows(form):
    """Yield the key, type, default and description of each field."""
    comments = dict(re.findall(r"(?m)^    (\w+): .*?  # (.+)$", getsource(form)))
    for field in msgspec.structs.fields(form):
        kind = inspect.type_info(field.type)
        holds, text = re.fullmatch(r"(?:(\w+): )?(.*)", comments.get(field.name, "")).groups()
        type_name = _name_type(kind, holds)
        assert text or "table" in type_name, f"describe {form.__name__}.{field.name} in a comment beside it"
        linked = _LINKED.sub(lambda found: f"[{found[0]}]({LINKS[found[0]]})", text)
        yield f"`{field.encode_name}`", type_name, _name_default(field, type_name), linked or "See below."


def _name_type(kind, holds):
    match kind:
        case inspect.UnionType():
            members = (each for each in kind.types if not isinstance(each, inspect.NoneType))
            return " or ".join(_name_type(each, holds) for each in members)
        case inspect.LiteralType():
            return ", ".join(f'`"{value}"`' for value in kind.values)
        case inspect.ListType():
            item = _name_type(kind.item_type, holds)
            return f"list of {item}s" if item in {"string", "table"} else f"list of {item}"
        case inspect.StructType() | inspect.DictType():
            return "table"
        case _:
            return (
                holds
                or {inspect.StrType: "string", inspect.IntType: "integer", inspect.BoolType: "boolean"}[type(kind)]
            )


def _name_default(field, type_name):
    if field.required:
        return "required"
    if field.default is None:
        return "all" if type_name.startswith("list") else "none"  # an optional list is a restriction
    value = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return f"`{json.dumps(value)}`"

"""`fencepost webhook listen`: copies of what schedules send, for a program that is being written on this machine."""

import http.client
from argparse import Namespace
from base64 import b64encode
from pathlib import Path
from secrets import token_bytes
from typing import Any, Final

import msgspec

from fencepost.cli.parser import Commands, add_command, text_argument
from fencepost.cli.shell import OTHER_FORM, Shell, add_read, schedule_name
from fencepost.errors import Exit, Failure, Mistake
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.webhook_request import Request, request_of
from fencepost.worker.protocol import Binding, Claim, Endpoint, WebhookTarget

LOOK_S: Final = 0.5  # between two looks for new runs
NEWEST: Final = "200"
ANSWER_S: Final = 30.0
_TEXTS: Final = ("cluster_id", "occurrence", "owner", "worker", "incarnation", "ledger", "digest", "authority")


def add_listen(commands: Commands) -> None:
    """Add the command."""
    webhook = add_command(commands, "webhook", "Test a webhook receiver during development.")
    actions = webhook.add_subparsers(dest="action", required=True, metavar="ACTION")
    what = "Forward copies of new deliveries to your receiver. Deliveries to the real endpoints are unaffected."
    listen = add_read(actions, "listen", what, _listen)
    listen.add_argument(
        "--forward-to",
        required=True,
        type=text_argument,
        metavar="URL",
        help="receiver URL, such as http://localhost:8000/hook",
    )
    listen.add_argument("--schedule", metavar="NS/NAME", help="forward only this schedule's deliveries")


class _OneSecret(SecretFiles):
    """A secret of this command's own, since the real ones stand on workers alone."""

    def __init__(self) -> None:
        super().__init__(Path())
        self.text = f"whsec_{b64encode(token_bytes(32)).decode()}"

    def read(self, namespace: str, name: str) -> str:
        del namespace, name
        return self.text


def _listen(arguments: Namespace, shell: Shell) -> Exit:
    if shell.sleep is None or arguments.json:
        raise Mistake("`webhook listen` is for a shell, and for text")
    if not arguments.forward_to.startswith(("http://", "https://")):
        raise Mistake("--forward-to takes an address that begins with http:// or https://")
    query = {"limit": NEWEST}
    if arguments.schedule is not None:
        name = schedule_name(arguments.schedule)
        query["schedule"] = f"{name.namespace}/{name.name}"
    try:
        _follow(shell, query, arguments.forward_to)
    except (KeyError, TypeError, ValueError) as fault:
        raise Failure(OTHER_FORM) from fault
    return Exit.DONE


def _follow(shell: Shell, query: dict[str, str], url: str) -> None:
    """Look for new runs until interrupted."""
    assert shell.sleep is not None, "it was looked at before"
    seen = {run["run_id"] for run in _runs(shell, query)}
    secret = _OneSecret()
    shell.write(f"copies go to {url}, signed with {secret.text} (Ctrl-C ends this)", None)
    while True:
        for run in reversed(_runs(shell, query)):
            if run["run_id"] not in seen:
                seen.add(run["run_id"])
                _copy(shell, run, url, secret)
        shell.sleep(LOOK_S)


def _runs(shell: Shell, query: dict[str, str]) -> list[dict[str, Any]]:
    """Return the newest runs; what was skipped has none."""
    return [run for run in shell.client.read("/v1/runs", query).content if run["run_id"] is not None]


def _copy(shell: Shell, run: dict[str, Any], url: str, secret: SecretFiles) -> None:
    """Send what a run sends, if it is a delivery, and say how the program answered."""
    name = f"{run['namespace']}/{run['schedule']}"
    (schedule,) = shell.client.read(f"/v1/schedules/{name}").content["schedules"]
    if schedule.get("webhook") is None:
        return
    at = run["scheduled_for"] or run["triggered_at"]
    told_of = {"namespace": run["namespace"], "schedule_id": run["schedule_id"], "run_id": run["run_id"], "attempt": 1}
    binding = msgspec.convert(dict.fromkeys(_TEXTS, "") | {"generation": 0, "epoch": 0} | told_of, Binding)
    target = msgspec.convert(schedule["webhook"], WebhookTarget)
    endpoint = Endpoint(url, timeout_ms=1, sign_with=("own",))
    claim = Claim(binding, run["schedule"], at, run["idempotency_key"], target, 0, endpoint)
    try:
        request = request_of(claim, secret, now_ms=shell.now_ms())
    except Refused as refused:
        raise Mistake(f"--forward-to: {refused}") from None
    shell.write(f"{at}  {name}  {_answer(request)}", None)


def _answer(request: Request) -> str:
    form = http.client.HTTPSConnection if request.url.scheme == "https" else http.client.HTTPConnection
    connection = form(request.url.raw_host or "", request.url.port, timeout=ANSWER_S)
    try:
        connection.request(request.method, request.url.raw_path_qs, request.body, dict(request.headers))
        answer = connection.getresponse()
    except (OSError, http.client.HTTPException) as fault:
        return f"no answer ({fault})"
    else:
        return f"{answer.status} {answer.reason}"
    finally:
        connection.close()

"""`fencepost webhook listen`: forwards copies of deliveries to a receiver under development."""

import http.client
from argparse import Namespace
from base64 import b64encode
from pathlib import Path
from secrets import token_bytes
from typing import Final

import msgspec

from fencepost.cli.arguments import full_name
from fencepost.cli.parser import Commands, add_command, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.client import api
from fencepost.client.blocking_http import new_connection
from fencepost.client.records import first_due, schedule_of
from fencepost.errors import Exit, Failure, InputError
from fencepost.models.runs import RunForm
from fencepost.runner.ids import format_timestamp
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http.webhook_request import Request, build_request
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Binding, Claim, Endpoint, WebhookTarget

POLL_S: Final = 0.5
RUNS_PER_POLL: Final = 200
LOOKBACK_MS: Final = 10_000
"""How long after its scheduled time a run may appear and still be found beyond the first page."""
TIMEOUT_S: Final = 30.0
_UNUSED_BINDING_FIELDS: Final = (
    "cluster_id",
    "occurrence",
    "owner",
    "worker",
    "incarnation",
    "ledger",
    "digest",
    "authority",
)


def register(commands: Commands) -> None:
    webhook = add_command(commands, "webhook", "Test a webhook receiver during development.")
    actions = webhook.add_subparsers(dest="action", required=True, metavar="ACTION")
    description = "Forward copies of new deliveries to your receiver. Deliveries to the real endpoints are unaffected."
    listen = add_read(actions, "listen", description, _listen, may_be_stale=False)
    listen.add_argument(
        "--forward-to",
        required=True,
        type=text_argument,
        metavar="URL",
        help="receiver URL, such as http://localhost:8000/hook",
    )
    listen.add_argument("--schedule", metavar="NS/NAME", help="forward only this schedule's deliveries")


class _TemporarySecret(SecretFiles):
    """A temporary signing secret, because the real ones exist only on workers."""

    def __init__(self) -> None:
        super().__init__(Path())
        self.text = f"whsec_{b64encode(token_bytes(32)).decode()}"

    def read(self, namespace: str, name: str) -> str:
        """Return the temporary secret, whichever name is requested."""
        del namespace, name
        return self.text


def _listen(arguments: Namespace, shell: Shell) -> Exit:
    """Validate the options, then send a copy of each new webhook delivery to --forward-to until interrupted."""
    if shell.sleep is None or arguments.json:
        raise InputError("`webhook listen` is available only in a shell, without --json")
    if not arguments.forward_to.startswith(("http://", "https://")):
        raise InputError("--forward-to must start with http:// or https://")
    _forward_new_deliveries(
        shell, None if arguments.schedule is None else full_name(arguments.schedule), arguments.forward_to
    )
    return Exit.DONE


def _forward_new_deliveries(shell: Shell, schedule: str | None, url: str) -> None:
    """Print a temporary signing secret, then forward a copy of each new delivery to `url` until interrupted."""
    assert shell.sleep is not None
    polled_ms = shell.now_ms()
    seen = {run.run_id for run in _fetch_latest_runs(shell, schedule, polled_ms)}
    secret = _TemporarySecret()
    shell.write(f"forwarding to {url}, signed with {secret.text} (Ctrl-C to stop)", None)
    while True:
        previous_ms, polled_ms = polled_ms, shell.now_ms()
        for run in reversed(_fetch_latest_runs(shell, schedule, previous_ms)):
            if run.run_id not in seen:
                seen.add(run.run_id)
                _forward(shell, run, url, secret)
        shell.sleep(POLL_S)


def _fetch_latest_runs(shell: Shell, schedule: str | None, since_ms: int) -> list[RunForm]:
    """Fetch the latest page of runs, and further pages back to `LOOKBACK_MS` before `since_ms`; newest first."""
    call, since = api.runs(schedule=schedule, limit=RUNS_PER_POLL), format_timestamp(since_ms - LOOKBACK_MS)
    pages = [shell.client.read(call)]
    while (cursor := pages[-1].next_page) is not None:
        pages.append(shell.client.read(call.with_query(since=since, before=cursor)))
    return [run for page in pages for run in page.value if isinstance(run, RunForm)]


def _fetch_webhook(shell: Shell, name: str) -> WebhookTarget | None:
    """Return a schedule's webhook target; None if it has another target, was deleted or is a one-off job."""
    try:
        schedules = shell.client.read(api.definition(name)).value.schedules
    except Failure as error:
        if error.code in {"schedule_deleted", "is_job"}:
            return None
        raise
    return next((each.webhook for each in schedules), None)


def _forward(shell: Shell, run: RunForm, url: str, secret: SecretFiles) -> None:
    """If the run is a webhook delivery, send a copy to `url`, signed with `secret`, and print the response status.

    The copy is built from the schedule's current definition, which is fetched from the cluster.
    """
    name, at = schedule_of(run), first_due(run)
    target = _fetch_webhook(shell, name)
    if target is None:
        return
    identity = {"namespace": run.namespace, "schedule_id": run.schedule_id, "run_id": run.run_id, "attempt": 1}
    binding = msgspec.convert(
        dict.fromkeys(_UNUSED_BINDING_FIELDS, "") | {"generation": 0, "epoch": 0} | identity, Binding
    )
    endpoint = Endpoint(url, timeout_ms=1, sign_with=("own",))
    claim = Claim(binding, run.schedule, at, run.idempotency_key, target, 0, endpoint, shifted_to=run.shifted_to)
    try:
        request = build_request(claim, secret, now_ms=shell.now_ms())
    except Refused as refused:
        raise InputError(f"--forward-to: {refused}") from None
    shell.write(f"{at}  {name}  {_send(request)}", None)


def _send(request: Request) -> str:
    """Send the request once; return its status line, or a description of the connection error."""
    connection = new_connection(str(request.url.origin()), None, TIMEOUT_S)
    try:
        connection.request(request.method, request.url.raw_path_qs, request.body, dict(request.headers))
        response = connection.getresponse()
    except (OSError, http.client.HTTPException) as error:
        return f"no response ({error})"
    else:
        return f"{response.status} {response.reason}"
    finally:
        connection.close()

"""`fencepost attest`. An attestation is bound to the row revisions that the attester saw."""

import argparse
from argparse import Namespace
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.cli.parser import Commands, Parser, between, text_argument
from fencepost.cli.restore_wait import send_after_reports
from fencepost.cli.run_lookup import NO_RUN, RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import PAGE, Shell, add_change
from fencepost.client import api
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import attested_rows, format_row, preview_host, runs_elsewhere
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import is_attestable, printed_name
from fencepost.commands.attest_restored import attest_restored
from fencepost.config.host_id import HOST_FORM, is_host_id
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, Forbidden, InputError, Uncertain
from fencepost.models.calls import Change
from fencepost.models.common import MAX_ATTEMPT, MAX_ATTESTED, Decided
from fencepost.models.recovery.attestations import (
    ATTEST,
    ATTEST_HOST,
    ATTEST_INCARNATION,
    AttestBody,
    AttestedBody,
    AttestHostBody,
    AttestIncarnationBody,
)
from fencepost.models.runs import AttemptInFull, ShowForm, UnknownForm
from fencepost.runner.management.api.plain_line import is_one_plain_line

MAX_STATEMENT_CHARS: Final = 1_024
MAX_REVISION: Final = 2**53  # the largest integer that every JSON parser preserves
_USAGE: Final = "specify RUN N, --host H, --restored, or --worker W --incarnation I (see `fencepost attest --help`)"


class _NothingToAttest(Failure):
    """The cluster has no attestable attempt that matches the arguments."""


def register(commands: Commands) -> None:
    attest = add_change(
        commands,
        "attest",
        "Record a person's confirmation that work has stopped. Covers one attempt, a lost host or a restore. Requires the recovery role and cannot be undone.",
        _attest,
    )
    attest.usage = (
        "%(prog)s (RUN N [--row-revision R] | (--host H | --worker W --incarnation I) [--row RUN:N:R ...]"
        " | --restored [--as-of TOKEN])"
        " --attester NAME --statement TEXT --evidence TEXT [--despite-evidence TEXT] [--config FILE] [--key K]"
    )
    attest.add_argument("run", metavar="RUN", nargs="?", type=text_argument, help=RUN_HELP)
    attest.add_argument("attempt", metavar="N", nargs="?", type=between(1, MAX_ATTEMPT), help="attempt number")
    add_attestation_options(attest)
    attest.add_argument(
        "--row-revision",
        type=between(0, MAX_REVISION),
        metavar="R",
        help="revision of the attempt that you checked, from `unknown --json` (default: confirm at the terminal)",
    )
    attest.add_argument(
        "--host",
        type=_host_argument,
        metavar="H",
        help="preview and attest the attempts that ran on this lost host or Kubernetes node, as listed by `unknown`",
    )
    attest.add_argument(
        "--worker",
        type=text_argument,
        metavar="W",
        help="attest all commands and tasks of one lost process (incarnation) of this worker",
    )
    attest.add_argument(
        "--incarnation", type=text_argument, metavar="I", help="that process's ID, from `unknown --json`"
    )
    attest.add_argument(
        "--row",
        dest="rows",
        action="append",
        type=_parse_row,
        metavar="RUN:N:R",
        help="an attempt of that host or incarnation and the revision that you checked; repeatable (default: confirm at the terminal)",
    )
    attest.add_argument(
        "--despite-evidence",
        dest="despite",
        type=_statement_argument,
        metavar="TEXT",
        help="override a last report that the work is still running; the reason goes into the audit log",
    )
    description = "preview and attest all runs that a restore left unconfirmed, on every host; launches none of them"
    attest.add_argument("--restored", action="store_true", help=description)
    description = "with --restored, the token of the preview that you checked (default: confirm at the terminal)"
    attest.add_argument("--as-of", metavar="TOKEN", type=text_argument, help=description)


def add_attestation_options(command: Parser) -> None:
    for name, metavar, description in (
        ("--attester", "NAME", "name of the person who made the check"),
        ("--statement", "TEXT", "that person's statement of which work has stopped"),
        ("--evidence", "TEXT", "how it was verified, such as commands and their output"),
    ):
        command.add_argument(name, required=True, type=_statement_argument, metavar=metavar, help=description)


def _statement_argument(text: str) -> str:
    """Return an argument for the audit log; raise a usage error unless it is one non-blank line within the limit."""
    if not is_one_plain_line(text_argument(text)):
        raise argparse.ArgumentTypeError("expected one line of plain text, without control characters")
    if not text.strip() or len(text) > MAX_STATEMENT_CHARS:
        raise argparse.ArgumentTypeError(f"expected non-blank text of at most {MAX_STATEMENT_CHARS} characters")
    return text


def _host_argument(text: str) -> str:
    if not is_host_id(text):
        raise argparse.ArgumentTypeError(f"{quoted(text)} is not a host ID: {HOST_FORM}")
    return text


def _parse_row(text: str) -> tuple[str, int, int]:
    run_id, *numbers = text_argument(text).split(":")
    if not run_id or len(numbers) != len(_ROW_NUMBERS):
        raise argparse.ArgumentTypeError("expected a run, an attempt and a row revision, such as RUN:1:42")
    n, revision = (between(*bounds)(number) for bounds, number in zip(_ROW_NUMBERS, numbers, strict=True))
    return run_id, n, revision


_ROW_NUMBERS: Final = ((1, MAX_ATTEMPT), (0, MAX_REVISION))


def _attest(arguments: Namespace, shell: Shell) -> Exit:
    """Build the attestation, asking for confirmation if needed, then submit it and print the result."""
    _check_placeholders(arguments)
    if arguments.restored:
        return _attest_restored(arguments, shell)
    if arguments.as_of is not None:
        raise InputError("--as-of needs --restored; other attestations take --row-revision or --row")
    try:
        attestation = _prepare_attestation(arguments, shell)
    except Failure as error:
        if not isinstance(error, _NothingToAttest) and error.code not in {"no_such_schedule", "no_such_run"}:
            raise
        shell.settle_lookup(error, _attempt_request(arguments, NO_RUN, attempt=1, row_revision=0), arguments)
    if attestation.summary:
        shell.write("\n".join(f"attesting {cell(line)}" for line in attestation.summary), None)
    try:
        return send_after_reports(shell, lambda: shell.change(arguments, attestation.call))
    except Forbidden as error:
        raise Forbidden(f"{error}; {_forbidden_advice(shell)}") from error
    except Uncertain as lost:
        # If it was done, the rows have other revisions now, and the same key with another body would be refused.
        lost.retry_options = attestation.repeat_with
        raise


def _check_placeholders(arguments: Namespace) -> None:
    """Raise InputError if a printed command was pasted unchanged."""
    given = {
        "--attester": arguments.attester,
        "--statement": arguments.statement,
        "--evidence": arguments.evidence,
        "--despite-evidence": arguments.despite,
    }
    unfilled = ", ".join(f"{option} {text}" for option, text in given.items() if text in {"NAME", "TEXT"})
    if unfilled:
        wanted = "your name, which work has stopped, and how you verified that"
        raise InputError(f"nothing was attested, because placeholders remain ({unfilled}); give {wanted}")


def _attest_restored(arguments: Namespace, shell: Shell) -> Exit:
    others = ("run", "row_revision", "host", "worker", "incarnation", "rows", "despite")
    if any(getattr(arguments, name) is not None for name in others):
        raise InputError("--restored takes no other selection and no --despite-evidence; remove those, or give RUN N")
    try:
        return attest_restored(arguments, shell)
    except Forbidden as error:
        raise Forbidden(f"{error}; {_forbidden_advice(shell)}") from error


def _forbidden_advice(shell: Shell) -> str:
    return f"attest with a recovery credential, such as --config {shell.recovery_config() or 'DIR/recovery.toml'}"


@dataclass(frozen=True, slots=True)
class Attestation:
    """A prepared attestation.

    Attributes:
        summary: one line per attempt, printed before sending.
        repeat_with: options that make a retry identical, because success changes the row revisions.
    """

    call: Change[Decided]
    summary: tuple[str, ...]
    repeat_with: Mapping[str, Sequence[object]]


def _prepare_attestation(arguments: Namespace, shell: Shell) -> Attestation:
    """Build the request, fetching and confirming any row revisions that were not given.

    Raises:
        InputError: the arguments select not exactly one attempt, host or incarnation, or a required revision is missing.
        Failure: there is nothing to attest, or the rows cannot be read.
    """
    attempt_selector = (arguments.run, arguments.attempt)
    incarnation_selector = (arguments.worker, arguments.incarnation)
    if None not in attempt_selector and not any((*incarnation_selector, arguments.host, arguments.rows)):
        return _prepare_for_attempt(arguments, shell)
    if attempt_selector == (None, None) and arguments.row_revision is None:
        if all(incarnation_selector) and arguments.host is None:
            return _prepare_for_incarnation(arguments, shell)
        if arguments.host is not None and incarnation_selector == (None, None):
            return _prepare_for_host(arguments, shell)
    raise InputError(_USAGE)


def _prepare_for_attempt(arguments: Namespace, shell: Shell) -> Attestation:
    """Build one attempt's attestation; without --row-revision, fetch the attempt and require confirmation."""
    run_id = resolve_run_for_change(arguments, shell)
    row_revision = arguments.row_revision
    if row_revision is None:
        run = shell.read(api.run(run_id))
        row = _find_attempt(run, arguments.attempt)
        if not is_attestable(row):
            raise _NothingToAttest(f"attempt {row.n} of run {run_id} is {row.state}: there is nothing to attest")
        row_revision = row.row_revision
        evidence = "; ".join(row.evidence.splitlines()) or "no evidence recorded"
        line = f"attempt {row.n} of run {run_id} on worker {row.worker} is {row.state}: {evidence}"
        _confirm_current_revisions(shell, [line], f"--row-revision {row_revision}", [run])
    retry_options = {"row_revision": [row_revision]} if arguments.row_revision is None else {}
    return Attestation(_attempt_request(arguments, run_id, arguments.attempt, row_revision), (), retry_options)


def _attempt_request(arguments: Namespace, run_id: str, attempt: int, row_revision: int) -> Change[Decided]:
    body = AttestBody(
        run_id=run_id,
        attempt=attempt,
        attester=arguments.attester,
        statement=arguments.statement,
        evidence=arguments.evidence,
        row_revision=row_revision,
        despite_evidence=arguments.despite,
    )
    return ATTEST.call(body)


def _prepare_for_incarnation(arguments: Namespace, shell: Shell) -> Attestation:
    """Build an incarnation's attestation; without --row, fetch its attempts and require confirmation."""
    if arguments.rows is None:
        rows = _fetch_unconfirmed(arguments.worker, arguments.incarnation, shell)
        listed, summary = attested_rows(rows), tuple(map(_describe_attempt, rows))
        _confirm_current_revisions(shell, summary, _row_options(listed), rows)
    else:
        listed = tuple(AttestedBody(*row) for row in arguments.rows)
        summary = tuple(f"attempt {row.attempt} of run {row.run_id}" for row in listed)
    body = AttestIncarnationBody(
        worker=arguments.worker,
        incarnation=arguments.incarnation,
        attester=arguments.attester,
        statement=arguments.statement,
        evidence=arguments.evidence,
        attempts=listed,
        despite_evidence=arguments.despite,
    )
    return Attestation(ATTEST_INCARNATION.call(body), summary, _repeat_with(arguments, listed))


def _prepare_for_host(arguments: Namespace, shell: Shell) -> Attestation:
    """Build a host's attestation; without --row, preview its attempts and require confirmation."""
    if arguments.rows is None:
        listed = _confirm_host(arguments.host, shell)
    else:
        listed = tuple(AttestedBody(*row) for row in arguments.rows)
    body = AttestHostBody(
        host=arguments.host,
        attester=arguments.attester,
        statement=arguments.statement,
        evidence=arguments.evidence,
        attempts=listed,
        despite_evidence=arguments.despite,
    )
    return Attestation(ATTEST_HOST.call(body), (), _repeat_with(arguments, listed))


def _confirm_host(host: str, shell: Shell) -> tuple[AttestedBody, ...]:
    """Show what an attestation for the host covers, and return those attempts once a person has confirmed them.

    Raises:
        InputError: there is no terminal; the message has the options that select the previewed attempts.
        Failure: there is nothing to attest, or the answer is no.
    """
    rows = shell.client.read_all(api.unknown(host=host, limit=PAGE)).value
    preview = preview_host(host, rows, shell.client.full_status().value if rows else None)
    if not preview.covered:
        problem = f"host {host} has no attempts to attest; see `fencepost unknown`"
        if not rows:
            problem += ". If it has only just been lost, repeat this once `fencepost status` shows it as out of contact"
        raise _NothingToAttest(". ".join((problem, *(each.removesuffix(".") for each in preview.warnings))))
    listed, count = attested_rows(preview.covered), plural(len(preview.covered), "attempt")
    lines = [
        f"This attestation covers {count} on host {host}, and no pod or remote job that runs elsewhere:",
        *(f"  {cell(_describe_attempt(row))}, worker {cell(row.worker)}" for row in preview.covered),
        *preview_queues(preview.covered),
        *map(cell, preview.warnings),
    ]
    if shell.confirm is None:
        shell.write("\n".join(lines), None)
        raise InputError(
            f"nothing was attested; once you have verified that this work stopped, add {_row_options(listed)}"
        )
    if not shell.confirm("\n".join((*lines, f"Have you verified that this work has stopped on {host}? [y/N]"))):
        raise Failure("nothing was attested")
    return listed


def _row_options(listed: Sequence[AttestedBody]) -> str:
    return " ".join(f"--row {format_row(row)}" for row in listed)


def _repeat_with(arguments: Namespace, listed: Sequence[AttestedBody]) -> Mapping[str, Sequence[object]]:
    return {"row": list(map(format_row, listed))} if arguments.rows is None else {}


def _confirm_current_revisions(
    shell: Shell, rows: Sequence[str], options: str, attested: Sequence[ShowForm | UnknownForm]
) -> None:
    """Ask at a terminal whether the current rows are meant.

    Raises:
        InputError: there is no terminal. A script must give the revisions that its author saw.
        Failure: the answer is no.
    """
    current_rows = "; ".join(cell(row) for row in rows)
    queued = list(preview_queues(attested))
    if shell.confirm is None:
        if queued:
            shell.write("\n".join(queued), None)
        raise InputError(
            f"a row revision is required: {current_rows}; once you have verified that the work stopped, add {options}"
        )
    if not shell.confirm("\n".join((*map(cell, rows), *queued, "Have you verified that this work has stopped? [y/N]"))):
        raise Failure("nothing was attested")


def _find_attempt(run: ShowForm, n: int) -> AttemptInFull:
    """Return attempt `n` of the run; raise Failure if there is none."""
    for attempt in run.attempts:
        if attempt.n == n:
            return attempt
    raise _NothingToAttest(f"run {quoted(run.run_id)} has no attempt {n}; see `fencepost show`")


def _fetch_unconfirmed(worker: str, incarnation: str, shell: Shell) -> Sequence[UnknownForm]:
    """Fetch up to `MAX_ATTESTED` commands and tasks of the incarnation; raise `Failure` if there are none."""
    call = api.unknown(worker=worker, incarnation=incarnation, limit=MAX_ATTESTED)
    listed = shell.client.read_to_limit(call, "after")
    shell.warn_if_stale(listed)
    rows = listed.value
    if elsewhere := sum(map(runs_elsewhere, rows)):
        shell.warn(
            f"not covered: {plural(elsewhere, 'pod or remote job', 'pods or remote jobs')} of this incarnation,"
            " which may still be running elsewhere; see `fencepost unknown`"
        )
    if not (rows := [row for row in rows if not runs_elsewhere(row)]):
        subject = f"incarnation {quoted(incarnation)} of worker {quoted(worker)}"
        raise _NothingToAttest(f"{subject} has no attempts to attest; see `fencepost unknown`")
    return rows


def _describe_attempt(row: UnknownForm) -> str:
    since = f" since {row.since}" if row.since is not None else ""
    in_pod = f" in pod {row.worker_pod.label}" if row.worker_pod else ""
    return f"attempt {row.attempt} of run {row.run_id} ({printed_name(row)}){in_pod}, {row.state}{since}"

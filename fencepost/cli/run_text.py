"""What became of runs and attempts, for people."""

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from itertools import groupby, islice
from typing import Any, Final

from fencepost.cli.output import (
    Bad,
    Page,
    Part,
    RelativeTime,
    ShellCommand,
    Table,
    Verbatim,
    cell,
    format_duration,
    state,
)
from fencepost.runner.management.forms.explain import WHY

Row = Mapping[str, Any]
MOST_COMMANDS: Final = 20
_LOST: Final = (WHY["worker_out_of_contact"], WHY["incarnation_replaced"])
_SENTENCE: Final = re.compile(r"(?<=\.) (?=[A-Z])")


def runs(rows: Sequence[Row], *, is_filtered: bool = True) -> Page:
    """Return runs and skipped ranges, newest first as they came."""
    headings = ("SCHEDULE", "PLANNED FOR", "STATE", "TOOK", "RUN", "WHY")
    empty = "There is no such run." if is_filtered else "No run is on record."
    return [Table(headings, list(map(run_row, rows)), empty=empty)]


def run_row(row: Row) -> tuple[object, ...]:
    """Return a run or a skipped range as a row: schedule, instant, state, how long it took, id, why."""
    name = f"{row['namespace']}/{row['schedule']}"
    return name, _instant(row), _state(row), _took(row["attempts"]), row["run_id"], "; ".join(_why(row))


def _state(row: Row) -> str:
    return state(row["state"], stuck=row["reason"] == "unresolved")


def _instant(row: Row) -> str:
    return str(row["scheduled_for"] or row["triggered_at"])


def _why(row: Row) -> Iterator[str]:
    """Yield why a run is in its state, with the exit code or the answer of its last attempt, and what else is special."""
    last = row["attempts"][-1] if row["attempts"] else {}
    if row["reason"] == "exit" and last.get("exit_code") is not None:
        yield f"exit {last['exit_code']}"
    elif row["reason"] == "http" and last.get("http_status"):
        yield f"HTTP {last['http_status']}"
    elif row["reason"]:
        yield f"{row['reason']} with run {row['blocked_by']}" if row.get("blocked_by") else row["reason"]
    if len(row["attempts"]) > 1:
        yield f"attempt {last['n']}"
    if row.get("count", 1) > 1:
        yield f"{row['count']} times, until {row['scheduled_until']}"
    if row.get("triggered_at"):
        yield "triggered"


def _took(attempts: Sequence[Row]) -> str | None:
    """Return how long the last attempt ran."""
    if not attempts or not attempts[-1].get("started_at") or not attempts[-1].get("ended_at"):
        return None
    began, ended = (datetime.fromisoformat(attempts[-1][key]) for key in ("started_at", "ended_at"))
    return format_duration(max(0.0, (ended - began).total_seconds())).replace(" ", "")


def events(rows: Sequence[Row]) -> Page:
    """Return the trail, newest first as it came, each line with the evidence that it stands on."""
    listed = [
        (
            *(row["at"], row["run_id"], row["attempt"], row["op"], row["from"], row["to"], row.get("run_state")),
            *(row["actor"], row["revision"]),
            "; ".join(each for each in (row["why"], row.get("evidence")) if each),
        )
        for row in rows
    ]
    headings = ("AT", "RUN", "N", "OP", "FROM", "TO", "RUN IS", "ACTOR", "REVISION", "WHY")
    return [Table(headings, listed, spare=("REVISION", "ACTOR", "FROM", "RUN IS"), empty="Nothing has happened yet.")]


def unknown(rows: Sequence[Row], recovery: str | None = None) -> Page:
    """Return the attempts that a human may attest, by worker and incarnation as they came; `recovery` as in `run`."""
    listed = [
        (
            *(f"{row['namespace']}/{row['schedule']}", row["run_id"], row["attempt"]),
            f"{row['state']}, released" if row["released"] else state(row["state"], stuck=True),
            row["since"] and RelativeTime(row["since"]),
            *(row["worker"], row["incarnation"], row["row_revision"], row["why"]),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "RUN", "N", "STATE", "SINCE", "WORKER", "INCARNATION", "REVISION", "WHY")
    table = Table(headings, listed, spare=("REVISION", "INCARNATION"), empty="Nothing is uncertain.")
    if not rows:
        return [table]
    first = "First start each worker again that was out of contact, unless it runs: as a rule its report resolves what it left."
    may_report = any(row["why"] == WHY["worker_out_of_contact"] for row in rows)
    hint = "`fencepost show RUN` tells what is known of each. Once you made sure that nothing of an attempt is alive, with recovery.toml:"
    return [table, "", *([first] if may_report else []), hint, *islice(_attest_commands(rows, recovery), MOST_COMMANDS)]


def _attest_commands(rows: Sequence[Row], recovery: str | None) -> Iterator[ShellCommand]:
    """Yield one command for all that a lost process life left, else one for each attempt.

    The command for all retires that life, so it is none for a worker that is there and cannot tell how some of it ended.
    """
    for (worker, incarnation), found in groupby(rows, key=lambda row: (row["worker"], row["incarnation"])):
        left = list(found)
        if len(left) > 1 and any(row["why"].startswith(_LOST) for row in left):
            yield _attest(f"--worker {cell(worker)} --incarnation {cell(incarnation)}", recovery)
            continue
        for row in left:
            yield attest_command(row["run_id"], row["attempt"], row["row_revision"], recovery)


def attest_command(run_id: str, n: int, row_revision: int, recovery: str | None = None) -> ShellCommand:
    """Return the command that attests an attempt as it was read; its texts are the person's own. `recovery` as in `run`."""
    return _attest(f"{cell(run_id)} {n} --row-revision {row_revision}", recovery)


def _attest(what: str, recovery: str | None) -> ShellCommand:
    config = recovery or "DIR/recovery.toml"
    return ShellCommand(f"  fencepost attest {what} --config {config} --attester NAME --statement TEXT --evidence TEXT")


def run(answer: Row, recovery: str | None = None) -> Page:
    """Return one run: how it stands, what is known of it, what is not and why, and its attempts.

    Args:
        recovery: the configuration that attests, as the person would type it; None if it is not known.
    """
    is_unknown = answer["state"] == "Unknown"
    page: list[Part] = [Table((), list(_sheet(answer)))]
    if answer.get("waits_for"):
        page += ["", f"Waits for: {answer['waits_for']}"]
    if answer.get("restored"):
        page += ["", "This result comes from a backup; the job may have run between that backup and the restore."]
    if answer["unknown_because"]:
        first, *more = _paragraphs(answer["unknown_because"])
        page += ["", Bad(f"Unknown because: {first}") if is_unknown else f"Not known because: {first}", *more]
    if answer["attempts"]:
        page += ["", _attempts(answer["attempts"])]
    said = "what came of" if answer.get("endpoint") else "end of the output of"
    for each in answer["attempts"]:
        if not is_attestable(each):  # else it was told above
            page += _lines(f"said of attempt {each['n']}", each["evidence"])
        page += _lines(f"{said} attempt {each['n']}", each["tail"])
    for each in filter(is_attestable, answer["attempts"]):
        page += ["", f"Once you made sure that nothing of attempt {each['n']} is alive:"]
        page += [attest_command(answer["run_id"], each["n"], each["row_revision"], recovery)]
    return [*page, "", f"`fencepost events --run {cell(answer['run_id'])}` tells how it came to this."]


def _paragraphs(because: str) -> list[str]:
    """Return what a voter says of an uncertain run, each sentence by itself; the command to attest it follows later.

    Evidence is words of others, and no part of it may pass for a sentence of the voter.
    """
    told, _, commands = because.rpartition(", then say so: ")
    known, evidence, rest = (f"{told}." if commands and told else because).partition(" Evidence: ")
    return [*_SENTENCE.split(known), *([f"{evidence.strip()} {rest}"] if evidence else [])]


def _sheet(answer: Row) -> Iterator[tuple[str, object]]:
    """Yield what a run is, by name."""
    yield "schedule", f"{answer['namespace']}/{answer['schedule']}"
    yield "run", Verbatim(answer["run_id"])
    yield "state", _state(answer)
    if why := "; ".join(_why(answer)):
        yield "why", why
    yield ("triggered" if answer.get("triggered_at") else "planned for"), _instant(answer)
    if answer.get("caught_up"):
        yield "caught up", f"{format_duration(answer['late_s'])} late, by the policy {answer['caught_up']}"
    if answer.get("endpoint"):
        yield "endpoint", answer["endpoint"]
        yield "key", answer["idempotency_key"]
    if "retry" in answer:
        yield "retry", _policy(answer["retry"])


def _attempts(attempts: Sequence[Row]) -> Table:
    rows = [
        (
            *(each["n"], _stands(each), each["worker"], each["started_at"], _took([each])),
            f"HTTP {each['http_status']}" if each.get("http_status") else each["exit_code"],
            *(each["incarnation"], each["epoch"], each["permit"], each["reason"]),
        )
        for each in attempts
    ]
    headings = ("N", "STATE", "WORKER", "STARTED", "TOOK", "EXIT", "INCARNATION", "EPOCH", "PERMIT", "WHY")
    return Table(headings, rows, spare=("EPOCH", "INCARNATION", "PERMIT"))


def _stands(attempt: Row) -> str:
    marks = [mark for mark in ("unresolved", "released") if attempt.get(mark)]
    return type(state(attempt["state"], stuck="unresolved" in marks))(", ".join([attempt["state"], *marks]))


def is_attestable(attempt: Row) -> bool:
    """Return whether a human may attest an attempt of `show`."""
    return attempt["state"] == "Unknown" or (attempt["state"] == "Cancelling" and bool(attempt.get("unresolved")))


def _lines(title: str, text: str) -> list[Part]:
    """Return a text of several lines under its title, each line printable by itself; nothing for none."""
    lines = [Verbatim(f"  {cell(line)}") for line in text.rstrip("\n").split("\n")]
    return ["", f"{title}:", *lines] if text else []


def _policy(retry: Row) -> str:
    """Return a retry policy in words: `3 attempts; pauses of 1 s, each later one 2 times as long, at most 300 s`."""
    if retry["attempts"] == 1:
        return "1 attempt"
    first_s, most_s = (f"{retry[key] / 1_000:g} s" for key in ("backoff_ms", "max_ms"))
    codes = retry["on_exit_codes"]
    only = "" if codes is None else f"; only after exit codes {', '.join(map(str, codes))}"
    pauses = f"pauses of {first_s}, each later one {retry['factor']:g} times as long, at most {most_s}"
    attempts = f"{retry['attempts']} attempts" if retry["attempts"] else "as often as its deadline leaves time for"
    return f"{attempts}; {pauses}{only}"

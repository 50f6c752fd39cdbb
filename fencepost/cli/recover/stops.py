"""The first step: asks whether unconfirmed attempts have stopped, and attests them in the person's name."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from fencepost.cli.output import Part, ShellCommand, Warn
from fencepost.cli.recover import stop_text
from fencepost.cli.recover.accounts import Account
from fencepost.cli.recover.dialog import LATER, NO, SOME, YES, Dialog
from fencepost.cli.recover.prompts import Kind, Subject
from fencepost.cli.recover.run_groups import natural_key
from fencepost.cli.recover.screens import Detail, Screen
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.stop_groups import (
    Attestation,
    Situation,
    Testimony,
    attest_alone,
    attest_together,
    group_attempts,
    is_whole,
)
from fencepost.cli.recover.undecided import fetch_run, find_unconfirmed, list_unconfirmed
from fencepost.client import stop_checks
from fencepost.client.formatting import plural, printable
from fencepost.client.grouping import group_by
from fencepost.client.lost_hosts import pod_to_check, runs_elsewhere
from fencepost.client.records import printed_name
from fencepost.conditions import health
from fencepost.errors import Failure, NoResponse
from fencepost.manual import cite
from fencepost.models.runs import UnknownForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate

CHECK_AGAIN: Final = "check again"
TRY_AGAIN: Final = "try again"
_GUIDE: Final = cite("docs/incidents/attestation-rejected.md")
_AWAITS_WORKERS: Final = (
    "After a failover or a restart, the cluster gives every worker time to reconnect, even one whose host is gone."
    " This one has not done so. Wait for that time to pass, and try again."
)


def ask_about_stops(session: Session) -> None:
    """Ask about each group once, and again whenever it changes. The summary covers attempts from before a restore."""
    rows = [row for row in find_unconfirmed(session) if not row.restored]
    account = session.recovery
    permitted = [row for row in rows if account is not None and account.covers(row.namespace)]
    if len(permitted) < len(rows):
        session.refer(
            "Only a recovery credential for its namespace can confirm that work has stopped. If you have one, add"
            " --recovery-config FILE. Otherwise, ask a colleague who has one to run:",
            ShellCommand(f"  {session.scope.command} --config DIR/recovery.toml"),
        )
    if account is not None:
        _ask_about_all(session, account, _ask_about_hosts(session, account, permitted))


def _ask_about_hosts(session: Session, account: Account, rows: Sequence[UnknownForm]) -> list[UnknownForm]:
    """Ask whether each silent host is gone, if its work would take several checks. Return the other attempts."""
    local = (row for row in rows if row.host and not runs_elsewhere(row) and not pod_to_check(row))
    answered: set[tuple[str, int]] = set()
    for on_host in group_by(local, lambda row: row.host):
        if len(on_host) > 1:
            answered.update(map(_identify, _ask_about_host(session, account, on_host)))
    return [row for row in rows if _identify(row) not in answered]


def _ask_about_host(session: Session, account: Account, rows: Sequence[UnknownForm]) -> Sequence[UnknownForm]:
    """Return the attempts about which not to ask again."""
    host, status = rows[0].host or "", session.read_workers()
    current = {_identify(row): row for row in list_unconfirmed(session) if not row.restored}
    rows = _by_name(current[key] for key in map(_identify, rows) if key in current)
    situations = list(group_attempts(rows, status))
    if len(situations) <= 1 or host in _live_hosts(status) or any(each.is_in_contact for each in situations):
        return []
    dialog = _dialog_about(session, rows)
    choices = {
        YES: "I have checked, and confirm that all this work has stopped",
        NO: "it is up, or I am not sure; show how to check each kind of work",
    }
    screen = [session.take_heading(), *stop_text.describe_host(host, rows)]
    answer = dialog.choose(Kind.HOST_GONE, f"Is host {printable(host)} gone?", choices, screen)
    if answer == NO:
        return []
    if answer == YES and (testimony := _take_testimony(session, account, dialog, stop_text.statement_for_host(host))):
        return _attest(session, account, situations[0], rows, testimony)
    dialog.show("Left for later.")
    return rows


def _by_name(rows: Iterable[UnknownForm]) -> list[UnknownForm]:
    return sorted(rows, key=lambda row: natural_key(printed_name(row)))


def _live_hosts(status: StatusForm) -> set[str]:
    return {each.host for each in status.workers or () if each.host and not health.is_out_of_contact(each, status)}


def _dialog_about(session: Session, rows: Iterable[UnknownForm]) -> Dialog:
    return session.dialog.about(
        Subject(number, printed_name(row), row.run_id, row.scheduled_for, row.scheduled_for, row.attempt, row.host)
        for number, row in enumerate(rows, 1)
    )


def _ask_about_all(session: Session, account: Account, rows: Sequence[UnknownForm]) -> None:
    while rows and (rows := _refresh(session, rows)):
        status = session.read_workers()
        groups = group_attempts(rows, status)
        # A restart comes first: its report may also settle the worker's other groups, or add to their evidence.
        situation = max(groups, key=lambda each: stop_text.may_settle_by_restart(each, groups[each]))
        group = _by_name(groups[situation])
        screen = [session.take_heading(), *_describe(session, situation, group, status)]
        answered = set(map(_identify, _ask_about_group(session, account, situation, group, screen)))
        rows = [row for row in rows if _identify(row) not in answered]


def _identify(row: UnknownForm) -> tuple[str, int]:
    return row.run_id, row.attempt


def _refresh(session: Session, rows: Sequence[UnknownForm]) -> list[UnknownForm]:
    """Read the attempts again, and report those that no longer need an attestation."""
    current = {_identify(row): row for row in list_unconfirmed(session) if not row.restored}
    for row in rows:
        if _identify(row) not in current and (run := fetch_run(session, row.run_id)):
            session.dialog.show(f"Run {row.run_id} of {printed_name(row)} has changed, and is now {run.state}.")
    return [current[key] for key in map(_identify, rows) if key in current]


def _describe(
    session: Session, situation: Situation, rows: Sequence[UnknownForm], status: StatusForm
) -> Iterator[Part | Detail]:
    runs = [run for row in rows if (run := fetch_run(session, row.run_id))]
    before_kill = list(_warn_of_live_workers(session, rows)) if stop_text.must_kill_live_worker(situation, rows) else []
    yield from stop_text.describe_group(situation, rows, runs, _live_hosts(status), before_kill)
    if situation.place in session.attested_places:
        yield Detail([stop_text.explain_further_question(situation, rows)])


def _warn_of_live_workers(session: Session, rows: Sequence[UnknownForm]) -> Iterator[str]:
    for worker in sorted({row.worker for row in rows if row.worker}):
        active = session.client.read_to_limit(stop_checks.other_work_call(worker), "before").value
        # A drain also keeps a job from starting between this list and the kill.
        idle = f"Worker {worker} is still in contact. Before you kill it, run `fencepost drain {worker}`."
        yield stop_checks.describe_other_work(worker, active) or idle


def _ask_about_group(
    session: Session, account: Account, situation: Situation, rows: Sequence[UnknownForm], screen: Screen
) -> Sequence[UnknownForm]:
    """Return the attempts about which not to ask again."""
    choices = {YES: "I have checked, and confirm it in my name", NO: "leave it as it is"}
    if len(rows) > 1:
        choices[SOME] = "answer for only some of them"
    choices[CHECK_AGAIN] = "see whether a worker has reported"
    question = "Has it stopped?" if len(rows) == 1 else f"Have all {len(rows)} stopped?"
    dialog = _dialog_about(session, rows)
    answer = dialog.choose(Kind.STOPPED, question, choices, screen, stop_text.describe_subject(situation, rows))
    if answer == CHECK_AGAIN:
        return []
    if answer == SOME:
        picked = [rows[number - 1] for number in sorted(dialog.pick())]
        _ask_about_all(session, account, picked)
        return picked or rows
    if answer == YES and (testimony := _take_testimony(session, account, dialog, stop_text.statement_for(rows))):
        return _attest(session, account, situation, rows, testimony)
    session.dialog.show("Left for later.")
    return rows


def _take_testimony(session: Session, account: Account, dialog: Dialog, statement: str) -> Testimony | None:
    dialog.show(
        "",
        f"Using {account.path or f'the credential {account.label}'}, you state:",
        Warn(f'  "{statement}"'),
        "This cannot be undone. It does not stop the job or undo its effects. If it is wrong, work can run twice.",
    )
    attester = session.attester or dialog.ask_text(Kind.ATTESTER, "Your name:")
    if attester is None:
        return None
    evidence = dialog.ask_text(Kind.EVIDENCE, "What did you check, and what did you see?")
    if evidence is None or not dialog.confirm(YES, f"confirm this as {attester}"):
        return None
    session.attester = attester
    return Testimony(attester, statement, evidence)


def _attest(
    session: Session, account: Account, situation: Situation, shown: Sequence[UnknownForm], testimony: Testimony
) -> Sequence[UnknownForm]:
    """Attest the attempts as they were shown. Return those about which not to ask again."""
    attested: list[UnknownForm] = []
    refusals: list[tuple[Attestation, Failure]] = []
    while rows := [row for row in shown if row not in attested]:
        listed = list_unconfirmed(session)
        if changes := list(_describe_changes(rows, listed)):
            session.dialog.show(Warn("Not confirmed, because this changed while you were answering:"), *changes)
            return attested
        if refusals:
            if not _ask_to_retry(session, account, refusals, testimony):
                break
            refusals = []
            continue  # the person may have taken minutes, so compare again
        # A list for some namespaces does not show what else the worker ran.
        if session.own.caller.namespaces is None and is_whole(situation, rows, listed):
            requests = [attest_together(rows, testimony)]
        else:
            requests = [attest_alone(row, testimony) for row in rows]
        for request in requests:
            if refusal := _send(session, account, request):
                refusals.append((request, refusal))
            else:
                attested += request.rows
                session.attested_places.add(situation.place)
    return shown


def _describe_changes(shown: Sequence[UnknownForm], listed: Sequence[UnknownForm]) -> Iterator[str]:
    current = {_identify(row): row for row in listed}
    for old in shown:
        new = current.get(_identify(old))
        if new is None:
            yield f"- Run {old.run_id} no longer needs it: its worker has reported, or a colleague has confirmed its stop."
        elif (new.row_revision, new.restored) != (old.row_revision, old.restored):
            yield f"- Run {old.run_id} has a new report or state: {new.why}."
        elif not _requested_starts(new) <= _requested_starts(old):
            yield f"- Confirming the stop of run {old.run_id} would now start work that was not listed."


def _requested_starts(row: UnknownForm) -> set[str]:
    """Return the runs that an attestation starts, except later occurrences, which may come faster than any answer."""
    queued = {each.run_id for each in row.queued.runs if each.origin != "scheduled"} if row.queued else set()
    return queued | {row.run_id} if row.will_retry else queued


def _send(session: Session, account: Account, request: Attestation) -> Failure | None:
    """Return the refusal, if any."""
    rows = request.rows
    work = f"{plural(len(rows), 'run')} ({abbreviate(sorted(set(map(printed_name, rows))))})"
    with session.changing(f"your answer for {work}"):
        try:
            account.client.change(request.call, session.new_key())
        except NoResponse:
            raise
        except Failure as refusal:
            return refusal
        session.record(f"Confirmed as stopped: {work}.")
    session.attested.update(row.run_id for row in rows)
    session.has_queued_work |= any(row.will_retry for row in rows)
    return None


def _are_workers_unseen(session: Session, request: Attestation) -> bool:
    """Return whether the workers of these attempts have neither reported on them nor polled the current owner."""
    if any(report.reason == "cannot_tell" for row in request.rows for report in row.reports):
        return False  # that report may say that the job is alive, which no wait changes
    workers = session.read_workers().workers
    if workers is None:
        return False
    return {row.worker for row in request.rows}.isdisjoint(each.name for each in workers)


def _ask_to_retry(
    session: Session, account: Account, refusals: Sequence[tuple[Attestation, Failure]], testimony: Testimony
) -> bool:
    paragraphs: list[list[Part]] = []
    for request, refusal in refusals:
        runs = abbreviate([row.run_id for row in request.rows])
        paragraph: list[Part] = [Warn(f"Not confirmed ({runs}): {refusal.summary.removesuffix('.')}.")]
        is_awaited = refusal.code in {"still_alive", "in_contact"} and _are_workers_unseen(session, request)
        if is_awaited:
            paragraph.append(_AWAITS_WORKERS)
        session.dialog.show(*paragraph)
        if refusal.code == "still_alive" and not is_awaited:
            override = f"{_command(account, request, testimony)} --despite-evidence TEXT"
            paragraph += [
                "If you know that this report is wrong, say why in place of TEXT:",
                ShellCommand(f"  {override}"),
            ]
        paragraphs.append([*paragraph, f"See {_GUIDE}."])
    session.dialog.show("If the work has only just stopped, Fencepost can take a minute to accept that.")
    dialog = _dialog_about(session, (row for request, _ in refusals for row in request.rows))
    if dialog.choose(Kind.RETRY_ATTESTATION, "What now?", {TRY_AGAIN: "send the same answer"}) != LATER:
        return True
    for paragraph in paragraphs:
        session.refer(*paragraph)
    return False


def _command(account: Account, request: Attestation, testimony: Testimony) -> str:
    config = [] if account.path is None else ["--config", str(account.path)]
    texts = [word for name, text in testimony._asdict().items() for word in (f"--{name}", text)]
    return shlex.join(["fencepost", "attest", *request.selector, *config, *texts])

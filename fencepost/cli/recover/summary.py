"""The last step: what changed, and what still needs a person."""

import shlex
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Final

from fencepost.cli.output import Bad, Good, Part, ShellCommand, Warn
from fencepost.cli.recover.run_groups import group_by_work, work_of
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.undecided import Listed, fetch_run, find_unconfirmed, list_decisions, unfold
from fencepost.cli.recover.wording import RESTORE_GUIDE
from fencepost.client import api
from fencepost.client.formatting import plural
from fencepost.client.records import is_of_job, printed_name, schedule_of
from fencepost.conditions import needing_action
from fencepost.conditions.definition import Condition
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.queries import MAX_ROWS
from fencepost.models.recovery.restored import LIST_COMMAND, attest_restored_command
from fencepost.models.status.cluster import StatusForm

MAX_LINES: Final = 20
_ASKED_ABOUT: Final = frozenset({"unresolved", "outstanding", "failing"})
"""The conditions of the work that the questions cover. Some last until a rerun has succeeded."""


def describe_changes(session: Session) -> Iterator[Part]:
    """This sends no request, so it also works after an interruption or without a cluster."""
    yield from ("", "=== Summary ===", "")
    if session.changes:
        yield from ("What you changed:", *_first_lines([f"- {each}" for each in session.changes]))
    elif not session.unconfirmed:
        yield "You changed nothing."
    for description in session.unconfirmed:
        yield Bad(f"No reply confirmed all of {description}. It may have taken effect, so do not do that work by hand.")


def describe_unsettled(session: Session) -> Iterator[Part]:
    """Yield what the answers so far have left to do, if the cluster cannot be read again."""
    yield from (f"- {advice}" for advice in session.partly_done.values())
    if names := sorted(session.waiting_dependants):
        yield Warn(f'An answer of "done" starts no dependant, so these may still have to run: {", ".join(names)}.')


def list_remaining(session: Session) -> list[str]:
    """Read the cluster again, because a rerun may have failed, or a colleague may have answered."""
    counts = Counter[tuple[str, str, str]]()
    unconfirmed = find_unconfirmed(session)
    for row in unconfirmed:
        work = f"task {row.task} in {row.namespace}" if row.task else printed_name(row)
        counts[work, "run", "not confirmed as stopped"] += 1
    scope, stuck = session.scope, {row.run_id for row in unconfirmed}
    cancelling = api.runs(namespace=scope.namespace, schedule=scope.schedule, state="Cancelling")
    for run in session.client.read_history(cancelling):
        if run.run_id not in stuck:
            counts[printed_name(run), "run", "being cancelled; give the worker a minute to confirm that"] += 1
    for group in group_by_work(list_decisions(session, *RESOLVABLE, brief=True)):
        work = work_of(group).name
        for each in unfold(group):
            if each.item.count > 1 or each.key not in session.partly_done:
                noun, what = _describe_item(session, each)
                counts[work if each.item.run_id else each.name, noun, what] += each.item.count
    counted = [f"- {work}: {plural(count, noun)} {what}." for (work, noun, what), count in counts.items()]
    return [*(f"- {advice}" for advice in session.partly_done.values()), *counted]


def _describe_item(session: Session, listed: Listed) -> tuple[str, str]:
    """Return a noun and its predicate."""
    item = listed.item
    if item.cause == "contradicted":
        return "resolution", "contradicted by a worker"
    if item.run_id is None:
        return "scheduled run", "skipped"
    if item.state == "Failed" and listed.key in session.rerun_failures:
        return "run", _describe_failed_rerun(session, listed.key)
    return "run", "stopped without a result" if item.state == "Quiesced" else item.state.lower()


def _describe_failed_rerun(session: Session, run_id: str) -> str:
    """A run is also Failed again if its rerun was cancelled or withdrawn while it waited."""
    if (run := fetch_run(session, run_id)) is None:
        return "failed"
    earlier = {each.n for each in session.rerun_failures[run_id].attempts}
    has_new_permit = any(each.permit is not None and each.n not in earlier for each in run.attempts)
    return "failed again after your rerun" if has_new_permit else "failed, and your rerun did not start"


def describe_rest(session: Session, status: StatusForm, remaining: list[str]) -> Iterator[Part]:
    yield ""
    if remaining:
        yield from (Warn("Still needs a person:"), *_first_lines(remaining))
    else:
        yield Good(f"Nothing{session.scope.name and f' in {session.scope.name}'} awaits a decision.")
    is_reported = any(each.name in _ASKED_ABOUT or each.finding.awaits_decision for each in needing_action(status))
    if (session.has_queued_work or is_reported) and (unfinished := list(_list_unfinished(session))):
        yield from ("Still unfinished, with no answer needed:", *_first_lines(unfinished))
        yield "`fencepost status` can report work until its rerun succeeds, and shows why a run cannot start."
    if not remaining and not session.changes and status.runs.get("Active"):
        yield "If a worker has only just died, its runs appear here once `fencepost status` shows it as out of contact."
    for paragraph in session.referrals:
        yield from ("", *paragraph)
    yield from describe_restore(session, status)
    problems = [each for each in needing_action(status) if not each.is_symptom]
    if remaining or session.changes:
        # Work outside the scope was not asked about.
        problems = [each for each in problems if each.name not in _ASKED_ABOUT or not _is_in_scope(session, each)]
    if problems:
        lines = list(
            dict.fromkeys(f"- {each.cause if each.name in _ASKED_ABOUT else each.message}" for each in problems)
        )
        yield from ("", "`fencepost status` also reports:", *_first_lines(lines))
    if session.has_queued_work:
        yield from ("", "Queued work can still fail. Check `fencepost status` once it has had time to run.")
    if remaining:
        yield from ("", f"To continue, run `{session.scope.command}` again.")


def _list_unfinished(session: Session) -> Iterator[str]:
    scope = session.scope
    for state, activity in (("Pending", "waiting to start"), ("Active", "in progress")):
        call = api.runs(namespace=scope.namespace, schedule=scope.schedule, state=state, limit=MAX_ROWS)
        runs = list(islice(session.client.read_history(call), MAX_ROWS))
        bound = "at least " if len(runs) == MAX_ROWS else ""
        counts = Counter(f"one-off jobs in {run.namespace}" if is_of_job(run) else schedule_of(run) for run in runs)
        yield from (f"- {work}: {bound}{plural(count, 'run')} {activity}." for work, count in sorted(counts.items()))


def _is_in_scope(session: Session, condition: Condition) -> bool:
    return session.scope.includes(f"{condition.finding.namespace}/{condition.finding.subject}")


def describe_restore(session: Session, status: StatusForm) -> Iterator[Part]:
    if status.generation == 1:
        return
    restored = session.client.read(api.restored()).value.summary
    if not (restored.unattested or restored.rerunnable or restored.undecided):
        return
    yield ""
    yield Warn(
        "A restore left runs without a result. They may have run after the backup, on any host."
        f" Follow {RESTORE_GUIDE}. Its next command is:"
    )
    path = session.recovery and session.recovery.path
    attest = attest_restored_command(shlex.quote(str(path)) if path else None)
    yield ShellCommand(f"  {attest if restored.unattested else LIST_COMMAND}")


def _first_lines(lines: list[str]) -> list[str]:
    return lines if len(lines) <= MAX_LINES else [*lines[:MAX_LINES], f"- and {len(lines) - MAX_LINES} more"]

"""Runs the steps in order, and prints a summary however they end."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Final

from fencepost.cli.output import Bad, Part, Warn
from fencepost.cli.recover import summary
from fencepost.cli.recover.backlog import Backlog, ListedRun, find_backlog
from fencepost.cli.recover.chains import upstreams_of
from fencepost.cli.recover.dialog import Quit
from fencepost.cli.recover.runs import ask_about_runs
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.skips import ask_about_skips
from fencepost.cli.recover.stops import ask_about_stops
from fencepost.client import api
from fencepost.client.records import is_of_job, schedule_of
from fencepost.client.review import as_sentence
from fencepost.client.skipped_work import NOT_SUCCEEDED
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.manual import cite
from fencepost.models.once import UPSTREAM_SETTLED

MANY_RUNS: Final = 1_000
"""Reading more than this would delay the first question by more than a few seconds."""
FIRST_RUNS: Final = 200


def recover(session: Session) -> Exit:
    """Return DONE if nothing awaits a decision, UNKNOWN if a change got no reply, and otherwise REFUSED."""
    _check_scope(session)
    session.dialog.show(*_introduce(session))
    session.dialog.show("Looking for work that awaits a decision...")
    try:
        with suppress(Quit):
            _ask_everything(session)
        status = session.client.full_status().value
        remaining = summary.list_remaining(session, status)
        rest = list(summary.describe_rest(session, status, remaining))
    except (KeyboardInterrupt, Failure, Uncertain) as error:
        resume = f"Run `{session.resume_command}` again. It continues from what the cluster has recorded."
        session.dialog.show("", *summary.describe_changes(session), *summary.describe_unsettled(session), "", resume)
        if not isinstance(error, Uncertain):
            raise
        session.dialog.show(Bad(as_sentence(str(error))))  # `main` would advise --key, which this command does not need
        return Exit.UNKNOWN
    session.dialog.show(*summary.describe_changes(session), *rest)
    return Exit.REFUSED if remaining else Exit.DONE


def _check_scope(session: Session) -> None:
    """Raise Failure for a mistyped name, for which "nothing awaits a decision" would be false comfort."""
    namespace, schedule = session.scope.namespace, session.scope.schedule
    if namespace is None:
        return
    if not session.own.covers(namespace):
        raise Failure(
            f"the credential {session.own.label} has no access to namespace {namespace}; use another --config"
        )
    runs = session.client.read_to_limit(api.runs(namespace=namespace, schedule=schedule, limit=1), "before").value
    if runs and is_of_job(runs[0]) and schedule is not None:
        raise Failure(f"{schedule} is a one-off job; give only its namespace: `fencepost recover {namespace}`")
    if not runs and schedule is None:
        raise Failure(f"no namespace named {namespace} has any runs; for all work, run `fencepost recover`")


def _introduce(session: Session) -> Iterator[Part]:
    yield "Nothing changes until you answer. Enter leaves a question for later, and Ctrl-C is safe at any time."
    if session.recovery is not None:
        yield f"To confirm that work has stopped, this uses the recovery credential {session.recovery.label}."
    if (namespaces := session.own.caller.namespaces) is not None:
        yield f"Your credential shows only these namespaces: {', '.join(namespaces)}."
    status = session.read(api.status())
    if status.rollback is not None:
        raise Failure(
            "the voters' data was rolled back, so their records do not show what has run;"
            f" see `fencepost status` and {cite('docs/incidents/data-rolled-back.md')}"
        )
    if status.frozen is not None:
        yield Warn("The cluster is frozen, so no work starts until `fencepost unfreeze`.")
    yield from summary.describe_restore(session, status)


def _ask_everything(session: Session) -> None:
    """Each step lists its work after the previous one, whose answers add to it or settle it."""
    session.heading = "Has it stopped?"
    ask_about_stops(session)
    session.heading = "Was it done?"
    _ask_about_results(session)
    session.heading = "What was skipped meanwhile?"
    _ask_down_the_chains(session)


def _ask_down_the_chains(session: Session) -> None:
    """Ask about upstreams first. Their answers run a dependant, let a person run it, or add it to the backlog."""
    count_upstreams = cache(lambda name: len(list(upstreams_of(session, name))))

    def depth_of(name: str, reason: str | None) -> int:
        follows_upstream = reason in {NOT_SUCCEEDED, UPSTREAM_SETTLED} or name in offered
        return count_upstreams(name) if follows_upstream else 0

    backlog, depth = find_backlog(session, with_skips=True), 0
    while True:
        offered = {each.schedule for each in session.offered}
        unasked = (each for each in backlog.runs if each.state == "Skipped" or each.run_id in backlog.blocker_ids)
        runs = [(depth_of(each.work.name, each.reason), each) for each in unasked]
        ranges = [(depth_of(schedule_of(each), each.reason), each) for each in backlog.ranges]
        if all(at < depth for at, _ in (*runs, *ranges)):
            return
        changes_before = len(session.changes)
        ask_about_runs(session, [each for at, each in runs if at == depth])
        ask_about_skips(session, [each for at, each in ranges if at == depth])
        if len(session.changes) > changes_before:
            backlog = find_backlog(session, with_skips=True)
        depth += 1


def _ask_about_results(session: Session) -> None:
    """After a large outage, ask about some runs before reading the rest, so that the person sees its errors at once."""
    backlog = find_backlog(session, with_skips=False, max_runs=MANY_RUNS)
    if len(backlog.runs) < MANY_RUNS:
        ask_about_runs(session, _finished_runs(backlog))
        return
    if first := _finished_runs(backlog)[:FIRST_RUNS]:
        session.dialog.show(
            f"At least {MANY_RUNS:,} runs have not succeeded. The first questions are about {len(first)} of them."
            " The others are read afterwards, and are asked about in larger groups."
        )
        ask_about_runs(session, first)
        session.dialog.show("", "Looking for the other runs...")
    asked = {each.run_id for each in first}
    others = _finished_runs(find_backlog(session, with_skips=False))
    ask_about_runs(session, [each for each in others if each.run_id not in asked])


def _finished_runs(backlog: Backlog) -> list[ListedRun]:
    return [*backlog.runs_in("Quiesced"), *backlog.runs_in("Failed", "Cancelled")]

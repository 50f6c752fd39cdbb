"""Runs the steps in order, and prints a summary however they end."""

from collections.abc import Iterator
from contextlib import suppress

from fencepost.cli.output import Bad, Part, Warn
from fencepost.cli.recover import summary
from fencepost.cli.recover.dialog import Quit
from fencepost.cli.recover.runs import ask_about_runs
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.skips import ask_about_skips
from fencepost.cli.recover.stops import ask_about_stops
from fencepost.cli.recover.undecided import list_decisions
from fencepost.client import api
from fencepost.client.records import is_of_job
from fencepost.client.review import as_sentence
from fencepost.errors import BadRequest, Exit, Failure, Uncertain
from fencepost.manual import cite


def recover(session: Session) -> Exit:
    """Return DONE if nothing awaits a decision, UNKNOWN if a change got no reply, and otherwise REFUSED."""
    _check_scope(session)
    session.dialog.show(*_introduce(session))
    session.dialog.show("Looking for work that awaits a decision...")
    try:
        with suppress(Quit):
            _ask_everything(session)
        status = session.client.full_status().value
        remaining = summary.list_remaining(session)
        rest = list(summary.describe_rest(session, status, remaining))
    except BadRequest:  # as from an older voter, which would refuse a second session too
        if session.changes or session.unconfirmed:
            session.dialog.show("", *summary.describe_changes(session), *summary.describe_unsettled(session), "")
        raise
    except (KeyboardInterrupt, Failure, Uncertain) as error:
        resume = f"Run `{session.scope.command}` again. It continues from what the cluster has recorded."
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
    finished = list_decisions(session, "Quiesced", "Failed", "Cancelled", progress="runs listed")
    ask_about_runs(session, sorted(finished, key=lambda each: each.state != "Quiesced"))
    session.heading = "What was skipped meanwhile?"
    _ask_down_the_chains(session)


def _ask_down_the_chains(session: Session) -> None:
    """Ask about upstreams first. Their answers run a dependant, let a person run it, or add it to the list."""
    skipped, depth = list_decisions(session, "Skipped", progress="skips listed"), 0
    while any(len(each.upstreams) >= depth for each in skipped):
        changes_before = len(session.changes)
        at_depth = [each for each in skipped if len(each.upstreams) == depth]
        ask_about_runs(session, [each for each in at_depth if each.run])
        ask_about_skips(session, [each for each in at_depth if each.skip])
        if len(session.changes) > changes_before:
            skipped = list_decisions(session, "Skipped")
        depth += 1

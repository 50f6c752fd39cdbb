"""Names the way in which a run failed, so that one answer never covers two kinds of failure."""

import sqlite3
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256

import msgspec

from fencepost.error_digest import Identifiers, digest_stored_error, find_identifiers
from fencepost.runner.checkpoint.records import Attempt, Run
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.ids import is_job, job_id
from fencepost.runner.management.advice.rerun.verdict import describe_ending
from fencepost.worker.protocol import RemoteTarget, Target, TaskTarget, WebhookTarget


def failure_group(db: sqlite3.Connection, run: Run, attempts: Sequence[Attempt]) -> str:
    """Return `group_key` with the identifiers in the run's stored target. A run that is partly done stands alone."""
    if events.is_partly_done(db, run):
        return sha256(run.run_id.encode()).hexdigest()[:16]
    target = queries.verified_target(db, run.schedule_id, run.digest) if any(each.tail for each in attempts) else None
    return group_key(run, attempts, identifiers_of(run.schedule, target))


def group_key(run: Run, attempts: Sequence[Attempt], identifiers: Identifiers) -> str:
    """Return a key that is equal for runs of the same task or endpoint whose attempts failed in the same ways.

    Earlier attempts count, because one may time out after its effect, and its retry then be refused. How often an
    error was repeated does not.
    """
    relevant = [each for each in attempts[:-1] if was_launched(each)] + list(attempts[-1:])
    digests = {tail: digest_stored_error(tail, identifiers) for tail in {each.tail for each in relevant}}
    # What was cut from an error may be all that tells it from another.
    stands_alone = None in digests.values()
    # An exit code without a message means something else to each program.
    is_silent_program = any(each.kind in {"command", "pod"} and each.exit_code and not each.tail for each in relevant)
    endings = [
        (each.state, each.reason, each.exit_code, each.http_status, each.failure_kind, digests[each.tail])
        for each in relevant
    ]
    parts = (
        (run.namespace, run.needs, run.endpoint, run.state, run.reason),
        (run.run_id if stands_alone else None, run.schedule_id if is_silent_program else None),
        (list(dict.fromkeys(endings)), endings[-1:]),
    )
    return sha256(msgspec.json.encode(parts)).hexdigest()[:16]


def endings_of(attempts: Sequence[Attempt]) -> list[str]:
    """Return the ways in which the launched attempts ended, as their rows of evidence tell them apart."""
    return sorted({describe_ending(each) for each in attempts if was_launched(each)})


def identifiers_of(name: str, target: Target | None) -> Identifiers:
    """Return what identifies a run, given the name of its schedule or job and its target."""
    arguments = target.args if isinstance(target, TaskTarget) else {}
    if isinstance(target, WebhookTarget | RemoteTarget):
        with suppress(msgspec.DecodeError, RecursionError):  # a body need not be JSON
            arguments = {"": msgspec.json.decode(target.body)}
    return find_identifiers(job_id(name) if is_job(name) else None, arguments)

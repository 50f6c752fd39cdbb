"""Shows whether work can start before a person queues it, and how a trial went before they queue the rest."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, Good, Part, Warn
from fencepost.cli.recover.run_details import describe_output
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.undecided import fetch_run
from fencepost.client.formatting import plural
from fencepost.client.records import IN_PROGRESS, describe_withdrawal
from fencepost.conditions import health
from fencepost.models.runs import ShowForm

TRIAL_WAIT_S: Final = 10


def warn_of_missing_workers(session: Session, pools: Iterable[str]) -> Iterator[Part]:
    """Yield a warning for each pool in which a queued run would have to wait for a worker."""
    status = session.read_workers()
    if status.workers is None:  # only the owner knows them, and it did not answer
        return
    for pool in sorted(set(pools)):
        if not status.workers or health.pool_problem(pool, status):
            yield Warn(f"No worker in pool {pool} is ready. Work that you run in that pool waits until one is.")


def await_trial(session: Session, run_ids: Sequence[str]) -> list[ShowForm]:
    """Return these runs once they have finished, or as they are after `TRIAL_WAIT_S`."""
    runs = _fetch_runs(session, run_ids)
    if is_unfinished(runs):
        session.dialog.show(f"Waiting up to {TRIAL_WAIT_S} s for the result of {plural(len(runs), 'run')}...")
    for _ in range(TRIAL_WAIT_S):
        if not is_unfinished(runs):
            break
        session.dialog.pause(1)
        runs = _fetch_runs(session, run_ids)
    return runs


def _fetch_runs(session: Session, run_ids: Sequence[str]) -> list[ShowForm]:
    return [run for run_id in run_ids if (run := fetch_run(session, run_id)) is not None]


def is_unfinished(trial: Iterable[ShowForm]) -> bool:
    return any(run.state in IN_PROGRESS for run in trial)


def describe_trial(session: Session, trial: Sequence[ShowForm]) -> Iterator[Part]:
    if trial:
        yield "The work that you have just queued:"
    for run in trial:
        if run.state == "Succeeded":
            yield Good(f"- Run {run.run_id} succeeded.")
        elif withdrawal := describe_withdrawal(run):
            yield Bad(f"- Run {run.run_id} is {run.state}. {withdrawal}")
        elif run.state in IN_PROGRESS:
            waiting = f", and waits for {run.waiting.summary}" if run.waiting else ""
            yield Warn(f"- Run {run.run_id} has no result yet{waiting}.")
        elif run.state in {"Unknown", "Quiesced"} and not run.never_launched:
            yield Bad(f"- Run {run.run_id} is {run.state}, so its work may have been done.")
        else:
            yield Bad(f"- Run {run.run_id} did not succeed, and is {run.state}.")
            yield from describe_output(session, run, "The end of its output:")

"""What is known of an uncertain run and what is not, in words that recovery staff can act on."""

import re
from collections.abc import Sequence
from types import MappingProxyType
from typing import Final

from fencepost.runner.checkpoint.apply.freeze import Freeze
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState
from fencepost.runner.checkpoint.states.attempt import PROVED
from fencepost.runner.checkpoint.states.evidence import ALIVE, GONE
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.ids import instant_text
from fencepost.runner.schedule_spec import REMOTE
from fencepost.runner.workers.task_fit import CallTrouble

FIRST_ELECTION: Final = "the first election of a new cluster needs all its voters, later ones a majority"
WHY: Final = MappingProxyType(
    {
        "worker_out_of_contact": "its worker was out of contact",
        "cannot_tell": "its worker cannot tell what became of it",
        "not_held": "its worker does not hold it (any more)",
        "incarnation_replaced": "its worker was started again and cannot observe it any more",
        "stop_deadline": "its worker did not confirm the stop in time",
        "restored": "the cluster was restored from a backup, and what happened since that was taken is not known",
    }
)


def unknown_because(run: Run, attempts: Sequence[Attempt]) -> str | None:
    """Return what is known and what is not of the attempts that cannot be confirmed; None if there is none.

    What a human attested stays not known: only that nothing of it is alive is on record.
    """
    uncertain = [attempt for attempt in attempts if _is_uncertain(attempt)]
    if not uncertain:
        return " ".join(_quiesced(attempt) for attempt in attempts if attempt.state is AttemptState.QUIESCED) or None
    told = [_attempt(run, attempt) for attempt in uncertain]
    if all(attempt.released for attempt in uncertain):
        told.append("Its schedule lets go of such a run: it holds no place, and nobody has to resolve it.")
        told.append("Nothing of it is launched again.")
    else:
        slot = " and the schedule's overlap slot" if run.holds_slot else ""
        kept = f"its places in pool {run.pool}{slot}"
        told.append(f"Until this is resolved, {kept} stay reserved, and nothing of this run is launched again.")
    commands = " and ".join(_attest(attempt) for attempt in uncertain)
    return f"{' '.join(told)} {_hope(run, uncertain)}, then say so: {commands}"


def why_uncertain(run: Run, attempt: Attempt) -> str:
    """Return why the outcome of an attempt cannot be confirmed, as a part of a sentence."""
    if _ended_with_its_process(run, attempt):
        proof = ", or the next start of its machine" if run.on_unknown == "prove" else ""
        resolved = "" if attempt.released else f": only a person resolves it{proof}"
        return f"its process is dead, and no report will come{resolved}"
    reason = attempt.reason or "no report came"
    lives = ", and the last word heard says that it lives" if attempt.last_word == ALIVE else ""
    return WHY.get(reason, reason.replace("_", " ")) + lives


def waits_for(
    run: Run,
    *,
    slot_run_id: str | None,
    first_in_line: str | None,
    pool: Pool | None,
    now_ms: int,
    call: CallTrouble | None = None,
    shared: bool = False,
) -> str | None:
    """Return what a Pending run waits for; None for any other run.

    Args:
        slot_run_id: the run that owns the schedule's overlap slot.
        first_in_line: the schedule's oldest Pending run.
        pool: the run's pool.
        now_ms: the checkpoint's instant.
        call: what workers say against its call, or that none serves its pool.
        shared: another namespace plans work for the same pool.
    """
    if run.state is not RunState.PENDING:
        return None
    if slot_run_id not in {None, run.run_id}:
        return f"its turn: run {slot_run_id} of the same schedule is not finished"
    if slot_run_id is None and first_in_line not in {None, run.run_id}:
        return f"its turn: run {first_in_line} of the same schedule comes first"
    if run.not_before_ms > now_ms:
        return f"the instant {instant_text(run.not_before_ms)}, before which it is not claimed"
    if pool is not None and pool.held >= pool.limit:
        return f"a place in pool {pool.name}: {pool.held} of {pool.limit} are taken"
    return f"{_worker_for(run, call, shared=shared)}; `fencepost status` lists the workers"


def _worker_for(run: Run, call: CallTrouble | None, *, shared: bool) -> str:
    if call is not None and call.waits:
        return f"a worker that can take it: {call.words}"
    what = "has room" if run.endpoint is None else "sends webhooks and has room"
    if run.needs is not None:
        has = "reaches remote engines" if run.needs == REMOTE else f"has the task {run.needs}"
        what = f"{has}, and has room"
    last = " (the last free place is kept for a namespace that has none)" if shared else ""
    return f"a worker of pool {run.pool} that {what}{last}"


def waits_for_unfreeze(freeze: Freeze) -> str:
    """Return what every Pending run waits for while the checkpoint is frozen."""
    since = f"frozen since {instant_text(freeze.since_ms)} by {freeze.by}"
    return f"the unfreeze: {since}, and nothing is claimed meanwhile; `fencepost unfreeze` ends that"


def _quiesced(attempt: Attempt) -> str:
    who = "its host proved" if attempt.reason == PROVED else "a human attested"
    attested = f"Of attempt {attempt.n} {who} that nothing is alive. {_permit(attempt)}"
    return f"{attested} Not known, and not to become so: how it ended, and what it did."


def _hope(run: Run, uncertain: Sequence[Attempt]) -> str:
    """Return what could still resolve it, and what a person has to make sure of."""
    if all(_ended_with_its_process(run, attempt) for attempt in uncertain):
        later = "Of later runs `on_unknown` in the schedule can let go without a person."
        return f"{later} Make sure that nothing goes on that the function began elsewhere"
    sure = "make sure on the worker's host that nothing of the work is alive"
    if all(attempt.reason == RESTORED for attempt in uncertain):
        return f"What its worker reports of it is kept as evidence and resolves nothing: {sure}"
    if all(_may_be_found_again(run, attempt) for attempt in uncertain):
        return f"If its worker does not run, start that again first: as a rule its report resolves this. If none can come, {sure}"
    return f"A report of its worker would still resolve it. If none can come, {sure}"


def _ended_with_its_process(run: Run, attempt: Attempt) -> bool:
    """Return whether a later life of the worker said that the process is dead in which a function was called.

    Of a command and a remote job such a life may still find the real end; of a function nobody can.
    """
    is_call = run.needs not in {None, REMOTE} and not has_keeper(attempt)
    return is_call and attempt.last_word == GONE and attempt.reason != RESTORED


def _may_be_found_again(run: Run, attempt: Attempt) -> bool:
    """Return whether the next life of the worker can find the real end: of what goes on without it, and was not looked for yet."""
    goes_on = run.needs == REMOTE or (run.needs is None and run.endpoint is None) or has_keeper(attempt)
    return goes_on and attempt.reason == "worker_out_of_contact" and attempt.last_word is None


def has_keeper(attempt: Attempt) -> bool:
    """Return whether the execution ID has the form BOOT/PID/START of a command or an isolated task."""
    return re.fullmatch(r"[0-9a-f-]{36}/\d+/\d+", attempt.execution_id or "") is not None


def _is_uncertain(attempt: Attempt) -> bool:
    lost_stop = attempt.state is AttemptState.CANCELLING and attempt.unresolved
    return attempt.state is AttemptState.UNKNOWN or lost_stop


def _attempt(run: Run, attempt: Attempt) -> str:
    wanted = (
        "was cancelled, and its stop is not confirmed" if attempt.state is AttemptState.CANCELLING else "is unknown"
    )
    where = f" on worker {attempt.worker} (incarnation {attempt.incarnation})" if attempt.incarnation else ""
    return " ".join(
        [
            f"Attempt {attempt.n}{where} {wanted}: {_sentence(why_uncertain(run, attempt))}",
            _launch(attempt, has_ended=_ended_with_its_process(run, attempt)),
            *(["Evidence: " + _sentence("; ".join(attempt.evidence.splitlines()))] if attempt.evidence else []),
        ]
    )


def _attest(attempt: Attempt) -> str:
    words = "--attester NAME --statement TEXT --evidence TEXT"
    row = f"{attempt.run_id} {attempt.n} --row-revision {attempt.revision}"
    return f"fencepost attest {row} --config DIR/recovery.toml {words}"


def _sentence(text: str) -> str:
    return text if text.endswith((".", "!", "?")) else f"{text}."


def _permit(attempt: Attempt) -> str:
    if attempt.token is None or attempt.admitted_ms is None:
        return "Known: no permit is on record."
    return f"Known: its permit was committed at {instant_text(attempt.admitted_ms)} (token {attempt.token})."


def _launch(attempt: Attempt, *, has_ended: bool) -> str:
    permit = _permit(attempt)
    if attempt.execution_id is None:
        return f"{permit} Not known: whether it was launched, whether it is alive, and how it ended."
    since = f", started at {instant_text(attempt.started_ms)}" if attempt.started_ms is not None else ""
    accepted = f"{permit} The engine accepted it as {attempt.execution_id}{since}."
    if has_ended:
        return f"{accepted} Not known: how far it came, and whether something goes on that it began elsewhere."
    return f"{accepted} Not known: whether it is alive, and how it ended."

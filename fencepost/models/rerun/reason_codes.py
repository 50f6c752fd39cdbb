"""The code of each reason for caution. The manual's table is generated from this one. Never rename a code."""

from collections.abc import Mapping
from typing import Final, NamedTuple


class Code(NamedTuple):
    """What a code means.

    Attributes:
        applies: the row of the manual.
        sentence: with the placeholders of `reason_text`; empty if the reason calls for no caution.
        may_have_run: the reason sets that field of a response.
    """

    applies: str
    sentence: str
    may_have_run: bool = True


EDITED_SINCE: Final = "The schedule has been edited since"

OTHER_RUNS: Final = {
    "other_run": Code(
        "Another run of the schedule may have had an effect, or is unfinished.",
        "{a_run} {result} (run {run_id}); it may {do} this work.{other_params}",
    ),
    "more_runs": Code(
        "There are more such runs than are named.",
        "{more_runs} may have done this work, of which {succeeded} succeeded.",
    ),
    "unlisted_runs": Code(
        "There were too many runs to search, or the overlapping run is no longer on record.",
        "{a_run} that is not listed here may have done this work.",
    ),
}
_HISTORY: Final = {
    "forced": Code(
        "The work was backfilled with `--force`.",
        "It was backfilled with an override; it may have run before that.",
    ),
    "restored": Code(
        "The cluster was restored since the previous occurrence.",
        "The cluster was restored {when}; this work may have run or been resolved after the backup.",
    ),
    "retimed": Code(
        "The schedule was retimed since the previous occurrence.",
        "The schedule's times changed {when}; a run at another time may have done this work.",
    ),
    "removed": Code(
        "The schedule was deleted or pruned when the work was due, so another one may have taken its place.",
        "The schedule was removed {when}; another schedule may have done this work before it was applied again.",
    ),
    "pruned": Code(
        "The work is older than `retention`, which may have pruned a manual run.",
        "The schedule's history of that time has been pruned; a manual run may have done this work.",
    ),
    "more_dependants": Code(
        "A success would start too many dependants to search.",
        "Its success starts its dependants, whose work a manual run may have done.",
    ),
    "upstream_manual_run": Code(
        "The upstream is resolved as done, but a manual run that may be meant to do its work has not succeeded.",
        "A manual run of its upstream {result} (run {run_id}); if this work needs that run, wait until it has succeeded.",
        may_have_run=False,
    ),
    "upstream_unfinished": Code(
        "The work is a manual run, and the success of an unfinished upstream run will start its schedule.",
        "An upstream run {result} (run {run_id}), and its success starts this schedule; that may do this work.",
    ),
    "stands_in": Code(
        "The work is a manual run, and its schedule has a calendar, an upstream or a later manual run.",
        "It is a manual run, so another run of its schedule may be for the same work; if so, run only one of them.",
        may_have_run=False,
    ),
}
OWN_ATTEMPTS: Final = {
    "partly_done": Code(
        "A person answered that the run is partly done.",
        "It was reported as partly done; a rerun would repeat that part.",
    ),
    "maybe_delivered": Code(
        "A webhook got no response.",
        "It may have been delivered; a redelivery has the same idempotency key.",
    ),
    "attempt_succeeded": Code(
        "An earlier attempt succeeded.",
        "An earlier attempt succeeded; the work is probably done.",
    ),
    "attempt_interrupted": Code(
        "A timeout or shutdown interrupted an attempt.",
        "{it_ran} and was interrupted; it may have finished.",
    ),
    "attempt_lost": Code(
        "An attempt was stopped or lost without a result.",
        "It was stopped or lost without a result; it may have run, and may have finished.",
    ),
    "attempt_timed_out": Code("An attempt failed by a timeout.", "{it_ran} and timed out; it may have finished."),
    "attempt_killed": Code(
        "A signal or a limit killed an attempt.",
        "{it_ran} and was killed; it may have finished.",
    ),
    "attempt_gave_up": Code(
        "A task asked for a retry after a stop request.",
        "{it_ran} and gave up when asked to stop; it may have had effects, and a rerun starts from the top.",
    ),
    "attempt_undeclared_retry": Code(
        "A task raised an exception in a `retry_on` that was not declared with `idempotent=False`.",
        "{it_ran} and failed; it may have had effects, because retry_on was not declared with idempotent=False.",
    ),
    "attempt_failed": Code(
        "An attempt ran and failed.",
        "{it_ran} and failed; it may have had effects before that.",
        may_have_run=False,
    ),
    "several_attempts": Code(
        "More than one attempt may have had an effect.",
        "Each of {count} attempts may have had an effect, most recently attempt {attempt}.",
        may_have_run=False,
    ),
    "idempotent_cut_off": Code("An attempt of idempotent work was cut off. This alone causes no caution.", ""),
}
_EDITS: Final = {
    "edited": Code(
        "A backfill or a dependant would run under an edited definition.",
        EDITED_SINCE + " ({keys}); check that its current definition is right for this work.",
        may_have_run=False,
    ),
    "maybe_edited": Code(
        "The audit log cannot rule out such an edit.",
        "The schedule may have been edited since; check that its current definition is right for this work.",
        may_have_run=False,
    ),
}
DEFINITIONS: Final = {
    "two_definitions": Code(
        "The schedule was edited after the run, and a rerun can use either definition.",
        EDITED_SINCE + " ({keys}); check which definition is right for this work.",
        may_have_run=False,
    ),
    "incompatible_definition": Code(
        "The schedule was edited after the run, and a rerun cannot use the new definition.",
        EDITED_SINCE + " ({keys}), but this run can only repeat the old definition.",
        may_have_run=False,
    ),
    "old_definition": Code(
        "The offered rerun uses the old definition.",
        "{new_definition}The next command runs the old one.",
        may_have_run=False,
    ),
}
_NO_COMMAND: Final = {
    "unconfirmed": Code(
        "The run is Unknown or Cancelling, and needs an attestation.",
        "It may have run, and may still be running.",
    ),
    "reported_success": Code(
        "The work reported success, so a rerun needs an override.",
        "Its work reported success, so it may have run: check its effects.",
    ),
    "processes_killed": Code(
        "The work reported success before its background work had finished, and that work was stopped.",
        "It did not wait for its background work, which was stopped, and may be incomplete.",
    ),
    "last_seen_running": Code(
        "The work was last seen running, so a rerun needs an override.",
        "Its work may have run, and was last seen running: check its host and its effects.",
    ),
    "after_backup": Code(
        "A restore may have lost the work's run, so running it needs an override.",
        "It may have run after the backup from which the cluster was restored: check its effects.",
    ),
    "repeats_period": Code(
        "A new time would have added a run to the occurrence's period, so a backfill needs an override.",
        "It was skipped because the new time would have repeated its period; its work may have run at the old time,"
        " under another idempotency key.",
    ),
    "period_held": Code(
        "Another run or a resolution holds the work's period of `once`, so running it needs an override.",
        "Its period is held by {holder}{differences}. That may stand for this work: check its effects.",
    ),
    "period_possibly_held": Code(
        "The work's period of `once` is possibly held, so running it needs an override.",
        "Its period may have had a run in lost or pruned history, or under another scheduler: check its effects.",
    ),
    "possibly_launched": Code(
        "The records cannot rule out that a skipped occurrence ran, so a backfill needs an override.",
        "It may have run: check its effects.",
    ),
}
_RESTORED_RUNS: Final = {
    "from_backup": Code(
        "`rerun --restored` repeats work that may have run or been cancelled after the backup.",
        "{backup_age} This work may have run or been cancelled since, and a provider may have forgotten its idempotency"
        " keys. Resolve the runs that were cancelled, and check that a repeat of the others is still wanted and harmless.",
    ),
    "submitted_jobs": Code(
        "`rerun --restored` can repeat the jobs that a restored run submitted after the backup.",
        "If a run submitted jobs after the backup, its rerun repeats them, even under the same IDs and with"
        " idempotent=False, because the restore lost those IDs. Check the effects of such jobs first.",
    ),
    "declaration_checked": Code(
        "`rerun --restored` leaves out a task that is no longer idempotent, if every worker declares that.",
        "If a task now declares idempotent=False on every worker, its reruns are withdrawn before they start.",
        may_have_run=False,
    ),
}

CODES: Final[Mapping[str, Code]] = {
    **OTHER_RUNS,
    **_HISTORY,
    **OWN_ATTEMPTS,
    **_EDITS,
    **DEFINITIONS,
    **_NO_COMMAND,
    **_RESTORED_RUNS,
}

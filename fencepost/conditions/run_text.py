"""Words the work of a condition, and how its latest run ended."""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.interruptions import describe_interruption
from fencepost.models.status.latest_run import LatestRunForm
from fencepost.models.wording import plural

_PLAIN_NAME: Final = re.compile(r"[\w-]+([:/][\w-]+)*", re.ASCII)
"""Callers choose job IDs and groups freely. One that could be an address, a link or markup stays out of messages."""
_STATES: Final[dict[str | None, str]] = {
    "Failed": "failed",
    "Skipped": "was skipped",
    "Cancelled": "was cancelled",
    "Unknown": "has an unknown outcome",
    "Cancelling": "has an unknown outcome",
}


def count_work(count: int, unit: str, *, has_more: bool = False) -> str:
    return f"{count:,} or more {unit}s" if has_more else f"{count:,} {unit}{'s' * (count != 1)}"


def name_job(namespace: str, job_id: str | None, count: int = 1) -> str | None:
    """Return the name that `recover`, `runs` and the console give a job; None for several, or an ID that is not plain."""
    return f"{namespace}/job:{job_id}" if count == 1 and job_id and _PLAIN_NAME.fullmatch(job_id) else None


def label_work(namespace: str, name: str, count: int, unit: str, job_id: str | None, *, has_more: bool = False) -> str:
    """Return `shop/mail (3 jobs)`, or `shop/job:order-7 (mail)` if there is only that job."""
    job = name_job(namespace, job_id, count)
    return f"{job} ({name})" if job else f"{namespace}/{name} ({count_work(count, unit, has_more=has_more)})"


def name_groups(first: Sequence[str], count: int) -> str:
    """Return `group org-7`, or `9 groups, such as org-7`."""
    names = [*filter(_PLAIN_NAME.fullmatch, first)]
    if len(names) == count:
        return f"group{'s' * (count > 1)} {', '.join(names)}"
    return plural(count, "group") + (f", such as {', '.join(names)}" if names else "")


def describe_end(run: LatestRunForm) -> str:
    """Return the predicate of a sentence about an unsuccessful run, with its period."""
    withdrawn = " Its rerun was withdrawn before it started." if run.rerun_withdrawn else ""
    if run.failed_later:
        end = f"lost an attempt, and then failed{_reason_suffix(run)}"
    elif run.never_launched:
        end = "never launched"
    elif run.state == "Quiesced":
        end = describe_interruption(run.stop_cause)
    else:
        end = _STATES.get(run.state, "did not succeed") + _reason_suffix(run)
    blocks = "" if run.blocked_group is None else f", and blocks {name_groups([run.blocked_group], 1)}"
    partly = " It was reported as partly done." if run.is_partly_done else ""
    return f"{end}{blocks}.{partly}{withdrawn}"


def describe_doubt(run: LatestRunForm) -> str:
    """Return what a reader must not assume about a run that has no result; empty for any other."""
    is_in_doubt = run.state in {"Quiesced", "Unknown", "Cancelling"} and not (run.never_launched or run.is_partly_done)
    return "It may have run, wholly or in part." if is_in_doubt else ""


def exception_of(run: LatestRunForm) -> str | None:
    """Return the class that a run raised, unless that was only its response to a timeout."""
    return None if run.reason == "timeout" else run.exception


def error_of(run: LatestRunForm, status: StatusForm) -> str | None:
    """Return a run's error. After a shutdown, it would show only where the run was stopped."""
    return None if run.stop_cause == "shutdown" else status.errors.get(run.run_id or "")


def _reason_suffix(run: LatestRunForm) -> str:
    if exception := exception_of(run):
        return f" (raised {exception})"
    if (run.reason == "exit" or run.failed_later) and run.exit_code is not None:
        return f" (exit code {run.exit_code})"
    if run.http_status is not None:
        return f" (HTTP status {run.http_status})"
    return f" ({run.reason.replace('_', ' ')})" if run.reason and run.state in {"Failed", "Skipped"} else ""

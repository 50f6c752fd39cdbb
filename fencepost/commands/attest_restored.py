"""`fencepost attest --restored`, which gives one statement for all the runs that a restore left unconfirmed.

The preview's token has the cluster's generation and revision, and covers the restored attempts that are unchanged since.
An attested attempt leaves that set and no other joins it, so the same token resumes an interrupted command.
"""

import hashlib
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from fencepost.cli.restore_wait import send_after_reports
from fencepost.cli.selection import PROGRESS_INTERVAL_MS, warn_of_refusals
from fencepost.cli.shell import Shell
from fencepost.cli.text import restored_text
from fencepost.client import api
from fencepost.client.bulk import BulkResult
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import UNKNOWN_PAGE, attested_rows
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import printed_name
from fencepost.conditions import health
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
from fencepost.models.bulk import MAX_BATCH
from fencepost.models.recovery.restored import ATTEST_RESTORED, AttestRestoredBody, RestoredDetails
from fencepost.models.rerun.marks import OUTDATED, Mark, is_mark
from fencepost.models.runs import UnknownForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate

MAX_GROUPS: Final = 20
_SCOPE: Final = "on every worker host, and in every pod and remote job"


def attest_restored(arguments: Namespace, shell: Shell) -> Exit:
    """Preview the restored attempts or check a token, attest them, and print what remains. Exits with 1 if any is left."""
    if arguments.as_of is not None and not is_mark(arguments.as_of.partition("-")[0]):
        raise InputError(f"--as-of {quoted(arguments.as_of)} is not a token from the preview; omit it to get one")
    details = send_after_reports(shell, partial(shell.read, api.restored()), lambda each: each.retry_after_s)
    if details.retry_after_s is not None:
        raise Failure(f"workers may still report work from before the restore; try again in {details.retry_after_s} s")
    if details.generation == 1:
        raise Failure("this cluster has not been restored from a backup; see `fencepost unknown`")
    token = arguments.as_of or _token(details)
    mark = _check_token(token, details)
    restored = [row for row in shell.client.read_all(api.unknown(limit=UNKNOWN_PAGE)).value if row.restored]
    running = set(details.running)
    stopped = [row for row in restored if row.run_id not in running]
    covered = [row for row in stopped if row.row_revision <= mark.revision]
    if running:
        shell.warn(
            f"not covered: {plural(len(running), 'run')} reported as still running: {abbreviate(details.running)}"
        )
    if changed := len(stopped) - len(covered):
        shell.warn(f"not covered: {plural(changed, 'attempt')} that changed after the preview")
    if covered and arguments.as_of is None:
        _confirm(covered, token, shell)
    result = _send_batches(covered, mark, token, arguments, shell)
    left = len(restored) - len(result.changed)
    _print_result(result, left, shell)
    return Exit.REFUSED if left else Exit.DONE


def _token(details: RestoredDetails) -> str:
    mark = Mark(details.generation, details.revision)
    return f"{mark}-{_digest(details.running)}" if details.running else str(mark)


def _digest(run_ids: Sequence[str]) -> str:
    return hashlib.sha256(" ".join(run_ids).encode()).hexdigest()[:12]


def _check_token(token: str, details: RestoredDetails) -> Mark:
    """Return a token's mark. Raises Failure if it could cover an attempt that its preview did not."""
    text, _, left_out = token.partition("-")
    mark = Mark.parse(text)
    if mark.generation != details.generation or mark.revision > details.revision:
        problem = "it is not from this restore"
    elif left_out and left_out != _digest(details.running):
        # A worker that falls silent stops listing its runs, which changes no revision.
        problem = "the list of running work has changed since the preview"
    else:
        return mark
    raise Failure(f"--as-of {cell(token)} is out of date: {problem}; omit it for a new preview", code=OUTDATED)


def _confirm(covered: Sequence[UnknownForm], token: str, shell: Shell) -> None:
    """Show the preview. Raises Failure if the answer is no, or InputError with the token if there is no terminal."""
    groups = Counter(f"jobs of {row.task} in {row.namespace}" if row.task else printed_name(row) for row in covered)
    lines = [f"This attestation covers {plural(len(covered), 'restored run')}, {_SCOPE}:"]
    lines += [f"  {cell(name)}: {count:,}" for name, count in groups.most_common(MAX_GROUPS)]
    if len(groups) > MAX_GROUPS:
        lines.append(f"  and {len(groups) - MAX_GROUPS:,} more schedules or tasks; see `fencepost unknown`")
    lines += preview_queues(covered)
    lines.append(_describe_absent_workers(covered, shell.client.full_status().value))
    lines.append("The cluster does not know of workers that were added after the backup; check those too.")
    if shell.confirm is None:
        shell.write("\n".join(lines), None)
        raise InputError(f"nothing was attested; once you have verified that this work stopped, add --as-of {token}")
    if not shell.confirm("\n".join((*lines, f"Have you verified that this work has stopped {_SCOPE}? [y/N]"))):
        raise Failure("nothing was attested")


def _describe_absent_workers(rows: Sequence[UnknownForm], status: StatusForm) -> str:
    if status.workers is None:
        raise Failure("the owner did not list its workers, so nothing was attested; try again")
    known = {worker.name for worker in status.workers}
    known.update(status.unheard or (), (row.worker for row in rows if row.worker))
    absent = known - {worker.name for worker in status.workers if not health.is_out_of_contact(worker, status)}
    if not absent:
        return "Every known worker has reconnected."
    return f"These workers have not reconnected, and may be running any of it: {', '.join(map(cell, sorted(absent)))}."


def _send_batches(
    rows: Sequence[UnknownForm], mark: Mark, token: str, arguments: Namespace, shell: Shell
) -> BulkResult:
    result = BulkResult(shell.key(arguments), len(rows))
    shown_ms = shell.now_ms()
    if len(rows) > MAX_BATCH:  # the process may be killed before it can print this
        shell.warn(f"attesting {len(rows):,} runs; if this is interrupted, repeat it with --as-of {token}")
    for first in range(0, len(rows), MAX_BATCH):
        progress = f"{first:,} of {len(rows):,} runs"
        if shell.now_ms() - shown_ms >= PROGRESS_INTERVAL_MS:
            shell.warn(f"{progress} done")
            shown_ms = shell.now_ms()
        batch = attested_rows(rows[first : first + MAX_BATCH])
        body = AttestRestoredBody(mark.generation, arguments.attester, arguments.statement, arguments.evidence, batch)
        send = partial(shell.client.change, ATTEST_RESTORED.call(body), result.key, arguments.because)
        try:
            result.add(_send_across_failover(shell, send).value.results)
        except (Uncertain, KeyboardInterrupt) as error:
            reason = f"stopped after {progress}, and the next batch is unconfirmed: {str(error) or 'interrupted'}"
            is_final = isinstance(error, Uncertain) and error.is_final
            raise Uncertain(result.key, reason, {"as_of": [token]}, is_final=is_final) from error
        except Failure as error:
            if not result.changed:
                raise
            shell.warn(f"stopped after {progress}: {error}")
            break
    return result


def _send_across_failover[T](shell: Shell, send: Callable[[], T]) -> T:
    """Send a batch, and once more if it is unconfirmed. A new owner cannot settle it until it has waited for its workers."""
    try:
        return send_after_reports(shell, send)
    except Uncertain:
        with suppress(Failure):  # a later refusal does not show that the first try had no effect
            return send_after_reports(shell, send)
        raise


def _print_result(result: BulkResult, left: int, shell: Shell) -> None:
    """Print the total and the next steps. A failure only warns, because the attestations are made."""
    warn_of_refusals(result, shell)
    if left:
        shell.warn(
            f"{plural(left, 'restored run')} not attested; check again, then repeat this without --as-of or --key"
        )
    summary = f"attested {plural(len(result.changed), 'restored run')}, and launched none"
    try:
        page = [summary, *restored_text.next_steps(shell.read(api.restored()))]
        shell.write(shell.render(page, False), None)  # noqa: FBT003 -- signature of `Render`
    except (Failure, OutputError) as error:
        shell.warn(f"{summary}; see `fencepost status` for the next steps: {error}")

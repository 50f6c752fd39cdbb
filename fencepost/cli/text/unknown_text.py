"""Output of `fencepost unknown`: the unconfirmed attempts, and the next step."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import ByDestination, Page, Part, RelativeTime, ShellCommand, Table, state
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import is_proved_stopped, recovery_advice
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import printed_name
from fencepost.models.recovery.recovery_advice import RecoveryAdvice
from fencepost.models.recovery.restored import attest_restored_command
from fencepost.models.runs import UnknownForm
from fencepost.models.wording import abbreviate

MAX_COMMANDS: Final = 20


def unknown(rows: Sequence[UnknownForm], recovery_config: str | None = None) -> Page:
    """Format a table of unconfirmed attempts. `recover` needs a terminal, so a pipe also gets `attest` commands.

    Args:
        recovery_config: the path to print in those commands, or None for a placeholder.
    """
    if not rows:
        return ["No unconfirmed attempts."]
    rows = sorted(rows, key=lambda row: row.released)  # those that block other work come first
    cells = [
        (
            *(printed_name(row), row.run_id, row.attempt),
            f"{row.state}, released" if row.released else state(row.state, stuck=True),
            *(row.since and RelativeTime(row.since), row.worker, row.host, _why_unknown(row)),
        )
        for row in rows
    ]
    page: list[Part] = [Table(("SCHEDULE", "RUN", "N", "STATE", "SINCE", "WORKER", "HOST", "WHY"), cells)]
    if queued := list(preview_queues(rows)):
        page += ["", *queued]
    by_hand = ["", "Without a terminal:", *_advice_by_engine(rows), *_attest_commands(rows, recovery_config)]
    return [*page, "", "Run `fencepost recover`.", ByDestination(pipe=by_hand)]


def _why_unknown(row: UnknownForm) -> str:
    """Return the last column. The task and pod share it, because scripts read the others by position."""
    subjects = [f"task {row.task}"] if row.task else []
    if row.worker_pod:
        subjects.append(f"pod {row.worker_pod.label}")
    return f"{' in '.join(subjects)}: {row.why}" if subjects else row.why


def _advice_by_engine(rows: Sequence[UnknownForm]) -> Iterator[str]:
    """Yield a paragraph for each engine whose work may still be running."""
    groups: dict[RecoveryAdvice, list[UnknownForm]] = {}
    for row in rows:
        if not row.never_launched and not is_proved_stopped(row):
            groups.setdefault(recovery_advice(row), []).append(row)
    for advice, group in groups.items():
        names = abbreviate(sorted({printed_name(row) for row in group}))
        sentences = [f"{cell(names)}: {advice.fate}"]
        if advice.restart_resolves and any(row.reason == "worker_out_of_contact" for row in group):
            sentences.append("First restart any worker that is down: its report usually settles its attempts.")
        yield " ".join([*sentences, f"Before you attest, {advice.verification}"])


def _attest_commands(rows: Sequence[UnknownForm], recovery_config: str | None) -> Iterator[str]:
    """Yield one command for all restored runs, and one for each other attempt, up to `MAX_COMMANDS`."""
    if any(row.restored for row in rows):
        yield ShellCommand(f"  {attest_restored_command(recovery_config)}")
    others = [row for row in rows if not row.restored]
    for row in others[:MAX_COMMANDS]:
        yield ShellCommand(f"  {attest_command(row.run_id, row.attempt, row.row_revision, recovery_config)}")
    if omitted := others[MAX_COMMANDS:]:
        yield f"{plural(len(omitted), 'more command')} omitted. `fencepost attest --host HOST` covers a whole host."


def attest_command(run_id: str, n: int, row_revision: int, recovery_config: str | None) -> str:
    """Return the command that attests attempt `n` at this revision, with placeholders for the attester's input."""
    options = f"--config {recovery_config or 'DIR/recovery.toml'} --attester NAME --statement TEXT --evidence TEXT"
    return f"fencepost attest {cell(run_id)} {n} --row-revision {row_revision} {options}"

"""Output of `fencepost unknown`: unconfirmed attempts, their checks, and the commands that attest them.

`recovery_config` is the path to print in attest commands, or None for a placeholder.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched
from typing import Final

from fencepost.cli.output import ByDestination, Page, Part, RelativeTime, ShellCommand, Table, state
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import (
    attested_rows,
    cause_checks,
    format_row,
    group_by_pod_worker,
    has_exited,
    is_proved_stopped,
    pod_to_check,
    recovery_advice,
    runs_elsewhere,
)
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import printed_name
from fencepost.models.common import MAX_ATTESTED
from fencepost.models.recovery.recovery_advice import RecoveryAdvice, pod_checks
from fencepost.models.recovery.restored import attest_restored_command
from fencepost.models.runs import AttemptInFull, UnknownForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate
from fencepost.worker.protocol.worker_pod import WorkerPod

MAX_COMMANDS: Final = 20
_INCARNATION_LOST: Final = frozenset({"worker_out_of_contact", "incarnation_replaced"})


def unknown(rows: Sequence[UnknownForm], recovery_config: str | None = None, status: StatusForm | None = None) -> Page:
    """Format a table of unconfirmed attempts, recovery advice and up to `MAX_COMMANDS` commands that attest them."""
    rows = sorted(rows, key=lambda row: row.released)  # those that block other work come first
    cells = [
        (
            *(printed_name(row), row.run_id, row.attempt),
            f"{row.state}, released" if row.released else state(row.state, stuck=True),
            *(row.since and RelativeTime(row.since), row.worker, row.incarnation, row.row_revision),
            *(row.host, _why_unknown(row)),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "RUN", "N", "STATE", "SINCE", "WORKER", "INCARNATION", "REVISION", "HOST", "WHY")
    page: list[Part] = [Table(headings, cells, hidden=("REVISION", "INCARNATION"), empty="No unconfirmed attempts.")]
    if not rows:
        return page
    listed = rows
    page.append(ByDestination(terminal=["", "Run `fencepost recover` to be guided through these, or continue below."]))
    if queued := list(preview_queues(rows)):
        page += ["", *queued]
    if restored := [row for row in rows if row.restored]:
        page += _restored_advice(restored, recovery_config)
    rows = [row for row in rows if not row.restored]
    if unlaunched := [row for row in rows if row.never_launched]:
        steps = "Attest:" if all(row.will_retry for row in unlaunched) else "Attest, then rerun:"
        page += ["", f"{plural(len(unlaunched), 'run')} never launched, and had no effect. {steps}"]
        page += _first_commands(_proved_commands(unlaunched, listed, recovery_config))
    rows = [row for row in rows if not row.never_launched]
    if proved := list(filter(is_proved_stopped, rows)):
        steps = "Attest:" if all(row.will_retry for row in proved) else "Check the effects, then attest:"
        page += ["", f"{plural(len(proved), 'attempt')} proved stopped, with no result. {steps}"]
        page += _first_commands(_proved_commands(proved, listed, recovery_config))
        page += cause_check_text(proved)
    if not (rows := [row for row in rows if not is_proved_stopped(row)]):
        return page
    page += ["", *_advice_by_engine(rows)]
    pods = group_by_pod_worker(rows)
    for group in pods[:MAX_COMMANDS]:
        page += pod_check_text(group[0].worker_pod or None, group[0].host)
        page += ["Then attest:", *_first_commands(_attest_commands(group, recovery_config, status))]
    page += _count_omitted(len(pods), "more pod")
    if pods:
        page.append("")
    if not (rows := [row for row in rows if not pod_to_check(row)]):
        return [*page, "See `fencepost show RUN` for an attempt's start and the evidence."]
    page.append("See `fencepost show RUN` for the evidence. After verifying that the work has stopped, attest it:")
    return [*page, *_first_commands(_attest_commands(rows, recovery_config, status))]


def _restored_advice(rows: Sequence[UnknownForm], recovery_config: str | None) -> list[Part]:
    return [
        "",
        *_advice_by_engine(rows),
        f"{plural(len(rows), 'restored run')} may never have run, or may be running on any host. Preview one attestation:",
        ShellCommand(f"  {attest_restored_command(recovery_config)}"),
    ]


def _first_commands(commands: Iterable[ShellCommand]) -> list[Part]:
    found = list(commands)
    return [*found[:MAX_COMMANDS], *_count_omitted(len(found), "more command")]


def _count_omitted(total: int, noun: str) -> list[str]:
    if total <= MAX_COMMANDS:
        return []
    return [f"{plural(total - MAX_COMMANDS, noun)} omitted. Attest these and list again, or see `fencepost show RUN`."]


def _why_unknown(row: UnknownForm) -> str:
    """Return the last column. The task and pod share it, because scripts read the others by position."""
    subjects = [f"task {row.task}"] if row.task else []
    if row.worker_pod:
        subjects.append(f"pod {row.worker_pod.label}")
    return f"{' in '.join(subjects)}: {row.why}" if subjects else row.why


def _advice_by_engine(rows: Sequence[UnknownForm]) -> Iterator[str]:
    """Yield a paragraph for each engine. If there are several, each begins with the work that it applies to."""
    groups: dict[RecoveryAdvice, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(recovery_advice(row), []).append(row)
    for advice, group in groups.items():
        names = abbreviate(sorted({printed_name(row) for row in group}))
        sentences = [f"{cell(names)}: {advice.fate}" if len(groups) > 1 else advice.fate]
        silent = [row for row in group if row.reason == "worker_out_of_contact" and not row.restored]
        if silent and advice.restart_resolves:
            sentences.append("First restart any worker that is down: its report usually settles its attempts.")
            if any("/" in (row.worker or "") for row in silent):
                sentences.append("One process on the same data_dir reports for all instances (NAME/ID) that are down.")
        yield " ".join([*sentences, f"Before you attest, {advice.verification}"])


def pod_check_text(pod: WorkerPod | None, host: str | None) -> Iterator[Part]:
    """Yield a paragraph with the commands that show whether a worker's container has exited."""
    if pod is None:
        return
    yield from ("", f"Check pod {pod.label}.")
    for check in pod_checks(pod, host):
        yield from (cell(check.instruction), ShellCommand(f"  {check.command}"))


def cause_check_text(attempts: Sequence[UnknownForm | AttemptInFull]) -> Iterator[Part]:
    for check in cause_checks(attempts)[:MAX_COMMANDS]:
        yield from ("", cell(check.instruction), ShellCommand(f"  {check.command}"))


def _proved_commands(
    rows: Sequence[UnknownForm], listed: Sequence[UnknownForm], recovery_config: str | None
) -> Iterator[ShellCommand]:
    """Yield one command per host or pod's worker. It lists its attempts, so that it covers none without a proof.

    Args:
        listed: all unconfirmed attempts. An incarnation can only be attested with all of its own.
    """
    totals = Counter(map(_group_selector, listed))
    groups: dict[str | None, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(_group_selector(row) if row.host else None, []).append(row)
    for selector, group in groups.items():
        is_partial = bool(group[0].worker_pod) and totals[selector] > min(len(group), MAX_ATTESTED)
        if selector is None or len(group) == 1 or is_partial:
            yield from (attest_command(row.run_id, row.attempt, row.row_revision, recovery_config) for row in group)
            continue
        options = [f"--row {cell(format_row(row))}" for row in attested_rows(group)]
        for batch in batched(options, MAX_ATTESTED, strict=False):
            yield _attest_command_hint(" ".join([selector, *batch]), recovery_config)


def _attest_commands(
    rows: Sequence[UnknownForm], recovery_config: str | None, status: StatusForm | None
) -> Iterator[ShellCommand]:
    """Yield one command per lost host or incarnation, and then one for each remaining attempt.

    Those forms retire incarnations, so they are not suggested for a worker that is still in contact.
    """
    groups: dict[str | None, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(_group_selector(row), []).append(row)
    singles = groups.pop(None, [])
    for selector, group in groups.items():
        is_lost = any(row.reason in _INCARNATION_LOST or row.kind == "pod" for row in group)
        if selector and len(group) > 1 and (is_lost or all(has_exited(row, status) for row in group)):
            yield _attest_command_hint(selector, recovery_config)
        else:
            singles += group
    singles.sort(key=lambda row: row.released)
    yield from (attest_command(row.run_id, row.attempt, row.row_revision, recovery_config) for row in singles)


def _group_selector(row: UnknownForm) -> str | None:
    """Return the options of `attest` for the widest group that includes the attempt, if any."""
    # A worker's pod usually dies on a healthy node, where other workers may only be cut off.
    if row.host is not None and not row.restored and not row.worker_pod:
        return f"--host {cell(row.host)}"
    return None if runs_elsewhere(row) else f"--worker {cell(row.worker)} --incarnation {cell(row.incarnation)}"


def attest_command(run_id: str, n: int, row_revision: int, recovery_config: str | None = None) -> ShellCommand:
    """Return the command that attests attempt `n` at this revision, with placeholders for the attester's input."""
    return _attest_command_hint(f"{cell(run_id)} {n} --row-revision {row_revision}", recovery_config)


def _attest_command_hint(selector: str, recovery_config: str | None) -> ShellCommand:
    """Return a `fencepost attest` command line for `selector`, with placeholders for the attester's input."""
    config = recovery_config or "DIR/recovery.toml"
    return ShellCommand(
        f"  fencepost attest {selector} --config {config} --attester NAME --statement TEXT --evidence TEXT"
    )

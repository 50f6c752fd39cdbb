"""The screen of "Has it stopped?": what happened, what is proved, how to check, and what an attestation starts."""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from fencepost.cli.output import Bad, Part, RelativeTime, ShellCommand, Table, Verbatim, Warn
from fencepost.cli.recover.screens import Detail
from fencepost.cli.recover.stop_groups import Situation
from fencepost.client.formatting import cell, plural
from fencepost.client.lost_hosts import pod_to_check, recovery_advice, runs_elsewhere
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import printed_name
from fencepost.client.stop_checks import GROUNDS_BY_KIND, WORKER_POD, node_searches, pod_deletion, process_search
from fencepost.models.recovery.recovery_advice import COMMAND, IN_PROCESS, pod_checks
from fencepost.models.runs import AttemptInFull, ShowForm, UnknownForm
from fencepost.models.wording import abbreviate

_NOUNS: Final = {IN_PROCESS: "Python task", "task": "Python task", "pod": "pod", "remote": "remote job"}
_RESTART_WARNING: Final = Warn(
    "Warning: a start kills any job whose supervisor process has died, and a restart interrupts Python tasks."
    " If a job must finish, look for its processes first."
)
_IN_PROCESS_ID: Final = re.compile(r"process ([0-9]+)")
_POD_ID: Final = re.compile(r"[^/]+/([^/]+)/[^/]+")
"""The execution IDs of an in-process task, and of a pod: NAMESPACE/POD/UID."""


def describe_group(
    situation: Situation,
    rows: Sequence[UnknownForm],
    runs: Sequence[ShowForm],
    live_hosts: set[str],
    before_kill: Sequence[str],
) -> Iterator[Part | Detail]:
    """Yield the screen.

    Args:
        runs: the details of `rows`.
        live_hosts: the hosts from which some worker is in contact.
        before_kill: the warnings that precede a check for which the person must kill a worker.
    """
    subject = _name_group(situation, rows)
    listed = {(row.run_id, row.attempt) for row in rows}
    attempts = {run.run_id: each for run in runs for each in run.attempts if (run.run_id, each.n) in listed}
    have_exited = listed == {(run.run_id, run.attempts[-1].n) for run in runs if run.process_exited}
    if situation.never_launched or situation.is_proved or have_exited:
        yield Bad(f"{subject} ended without a result.")
    else:
        yield Bad(f"{subject} may have stopped, or may still be running.")
    yield _table(rows, attempts)
    yield from _describe_events(rows)
    if may_settle_by_restart(situation, rows):
        yield from _advise_restart(situation, rows)
    elif situation.kind == IN_PROCESS and _awaits_report(situation, rows):
        advice = f"Unless the host is gone, start {_name_workers(rows)} again, whose report shortens this check"
        yield Detail([f'{advice}; then choose "check again".', _RESTART_WARNING])
    if situation.never_launched:
        yield "Proved: the worker's own record shows that it never launched this work. Check that it has restarted."
    elif situation.is_proved:
        yield "Proved: its processes have stopped. Check that nothing which it started on another system still runs."
    elif have_exited and situation.kind != WORKER_POD:
        yield "Known: the worker process that ran this work is dead."
        yield (
            "Not known: whether a program or request that it started is still running. Look for such programs on"
            f" {rows[0].host or 'its host'}, and for unfinished requests in the systems that it calls:"
        )
        yield ShellCommand("  ps -ef --forest")
    else:
        yield "Nothing proves that it has stopped. Silence and elapsed time do not."
        yield from map(Warn, before_kill)
        is_host_up = rows[0].host in live_hosts
        check = list(_describe_check(situation, rows, attempts, is_host_up=is_host_up))
        yield Detail(check, brief=[_summarize_check(situation, is_host_up=is_host_up)])
    yield from map(Warn, preview_queues(rows))


def describe_host(host: str, rows: Sequence[UnknownForm]) -> Iterator[Part]:
    """Yield the screen of "Is the host gone?"."""
    yield Bad(f"No worker on host {host} is in contact, and {plural(len(rows), 'run')} may still be running there.")
    yield _table(rows, {})
    yield "A host is gone if it is destroyed, or is off and will stay off."
    yield Warn("Unreachable is not enough: a host that is only cut off keeps running its jobs.")
    yield from map(Warn, preview_queues(rows))


def _summarize_check(situation: Situation, *, is_host_up: bool) -> str:
    """Return the grounds of `_describe_check` without its commands."""
    if situation.kind in {WORKER_POD, "pod", "remote"}:
        grounds = list(GROUNDS_BY_KIND[situation.kind])
    else:
        grounds = [] if is_host_up else ["the host is destroyed or off for good (unreachable is not enough)"]
        if not situation.is_in_contact:
            grounds.append("the host has rebooted, or the worker's container has exited")
        needs_dead_worker = situation.kind != COMMAND or not situation.is_in_contact
        worker = "the worker process that started it is dead, and " if needs_dead_worker else ""
        grounds.append(f"{worker}you find no process of this work")
    return f'Answer yes only if {"; or if ".join(grounds)}. Choose "info" for how to check.'


def _name_group(situation: Situation, rows: Sequence[UnknownForm]) -> str:
    return f"{plural(len(rows), _NOUNS.get(situation.kind, 'job'))} {_describe_place(rows)}"


def describe_subject(situation: Situation, rows: Sequence[UnknownForm]) -> Part:
    names = list(dict.fromkeys(map(printed_name, rows)))
    return Bad(f"{_name_group(situation, rows)}: {abbreviate(names)}.")


def explain_further_question(situation: Situation, rows: Sequence[UnknownForm]) -> str:
    why = "a command can outlive its worker" if situation.kind == COMMAND else "its check can differ"
    return (
        f"You have confirmed the stop of other work {_describe_place(rows)}. This work needs its own answer, because {why}."
        " If your evidence also covers it, as a destroyed host does for its processes, give that evidence again."
    )


def statement_for(rows: Sequence[UnknownForm]) -> str:
    work = "this run" if len(rows) == 1 else f"these {len(rows)} runs"
    return f"No part of {work} {_describe_place(rows)} is running or can still start."


def statement_for_host(host: str) -> str:
    return f"Host {host} is destroyed, or is off and will stay off, so none of its work is running or can still start."


def must_kill_live_worker(situation: Situation, rows: Sequence[UnknownForm]) -> bool:
    """A command, a pod or a remote job can be stopped by itself. A task stops only with its worker."""
    return situation.is_in_contact and situation.kind != COMMAND and not runs_elsewhere(rows[0])


def _awaits_report(situation: Situation, rows: Sequence[UnknownForm]) -> bool:
    """Return whether the worker is silent, and a restart would make it report on this work."""
    if situation.is_in_contact or situation.was_examined or situation.is_proved or situation.never_launched:
        return False
    return any(row.reason != "incarnation_replaced" for row in rows)


def may_settle_by_restart(situation: Situation, rows: Sequence[UnknownForm]) -> bool:
    if not _awaits_report(situation, rows):
        return False
    # A task whose start was not reported may be isolated. A restarted worker also confirms the exit of idempotent work.
    is_recoverable = recovery_advice(rows[0]).restart_resolves or situation.kind == "task"
    silent = [row for row in rows if row.reason != "incarnation_replaced"]
    return any(is_recoverable or row.will_retry for row in silent)


def _name_workers(rows: Sequence[UnknownForm]) -> str:
    names = sorted({cell(row.worker) for row in rows})
    return f"{'worker' if len(names) == 1 else 'workers'} {', '.join(names)}"


def _describe_place(rows: Sequence[UnknownForm]) -> str:
    first = rows[0]
    if pod := pod_to_check(first):
        return f"in pod {pod.label}"
    if first.host is not None:
        return f"on {'node' if first.kind == 'pod' else 'host'} {first.host}"
    return f"of {printed_name(first)}" if runs_elsewhere(first) else f"of {_name_workers(rows)}"


def _table(rows: Sequence[UnknownForm], attempts: Mapping[str, AttemptInFull]) -> Table:
    cells = []
    for number, row in enumerate(rows, 1):
        started_at = attempts[row.run_id].started_at if row.run_id in attempts else None
        work = f"{printed_name(row)} (task {row.task})" if row.task else printed_name(row)
        cells.append((number, row.run_id, started_at, row.state, row.since and RelativeTime(row.since), work))
    headings = ("#", "RUN", "STARTED", "STATE", "SINCE", "WORK")
    return Table(headings, cells, droppable=("SINCE",), hidden=() if attempts else ("STARTED",))


def _describe_events(rows: Sequence[UnknownForm]) -> Iterator[Part]:
    """Yield each distinct cause and latest report, with its runs unless it applies to all."""
    runs_by_line: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        cause = f"it was cancelled, but {row.why}" if row.state == "Cancelling" else row.why
        runs_by_line.setdefault(("What happened", cause), []).append(row.run_id)
        reports = [each for each in row.reports if each.polled is None]  # a last poll may predate the launch
        if reports and (report := reports[-1].message or reports[-1].text):
            # Backticks would present a job's text as a suggested command.
            runs_by_line.setdefault(("Last report", report.replace("`", "'")), []).append(row.run_id)
    for (label, text), run_ids in runs_by_line.items():
        which = "" if len(run_ids) == len(rows) else f" ({abbreviate(run_ids)})"
        yield f"{label}{which}: {text.removesuffix('.')}."


def _advise_restart(situation: Situation, rows: Sequence[UnknownForm]) -> Iterator[Part]:
    if situation.kind == "pod":
        advice = f"If you can, first start {_name_workers(rows)} again, or another pod worker of the same pool."
    else:
        advice = f"Unless the host is gone, first start {_name_workers(rows)} again."
    yield f'{advice} That usually settles this within a minute; then choose "check again".'
    yield _RESTART_WARNING


def _describe_check(
    situation: Situation, rows: Sequence[UnknownForm], attempts: Mapping[str, AttemptInFull], *, is_host_up: bool
) -> Iterator[Part]:
    execution_ids = [each.execution_id for each in attempts.values() if each.execution_id]
    if situation.kind == WORKER_POD and (pod := pod_to_check(rows[0])):
        yield f"{recovery_advice(rows[0]).fate} Check that this container has exited."
        for check in pod_checks(pod, rows[0].host):
            yield from (check.instruction, ShellCommand(f"  {check.command}"))
    elif situation.kind == "pod":
        yield from _check_pods(rows, execution_ids)
    elif situation.kind == "remote":
        yield f"{recovery_advice(rows[0]).fate} Answer yes only if {GROUNDS_BY_KIND['remote'][0]}."
        yield from (Verbatim(f"  {cell(each)}") for each in execution_ids)
    else:
        yield "Answer yes only if one of these is true:"
        if not is_host_up:
            yield "- The host is destroyed, or is off and will stay off. Unreachable is not enough."
        if not situation.is_in_contact:
            yield "- The host has rebooted since, or the worker ran in a container that has exited."
        yield from _check_host(situation, rows, execution_ids)


def _check_host(situation: Situation, rows: Sequence[UnknownForm], execution_ids: Sequence[str]) -> Iterator[Part]:
    yield f"- All of these hold, as root on {rows[0].host or 'its host'} (in the same container, if it ran in one):"
    # A worker that is in contact would report a command that it can still start or observe.
    if situation.kind != COMMAND or not situation.is_in_contact:
        yield (
            f"  - The process of {_name_workers(rows)} that started this work is dead. A hung one can resume, so kill"
            " it; that also kills all Python tasks inside it. Leave a newer process alone. To find it, look"
            " for the worker's command with a start time before this work's:"
        )
        yield ShellCommand("      ps -eww -o pid,lstart,args")
    if pids := sorted({match[1] for each in execution_ids if (match := _IN_PROCESS_ID.fullmatch(each))}):
        yield from ("    This must not list it:", ShellCommand(f"      ps -fp {','.join(pids)}"))
    if situation.kind != IN_PROCESS:
        yield (
            '  - This prints only "none". A command or isolated task outlives its worker: if you see'
            " /proc/PID/environ, let that process finish, or kill it."
        )
        yield Verbatim(f"      {cell(process_search([row.run_id for row in rows]))}")
    yield "  - This lists no program that the work started:"
    yield ShellCommand("      ps -ef --forest")


def _check_pods(rows: Sequence[UnknownForm], execution_ids: Sequence[str]) -> Iterator[Part]:
    yield "Delete each pod, so that it cannot start later. This stops the job. Do not force it or remove its finalizer:"
    yield from (ShellCommand(f"  {pod_deletion(row.run_id)}") for row in rows)
    yield 'Then choose "check again". If the run is still listed, answer yes only if one of these is true:'
    yield from (f"- {ground}" for ground in GROUNDS_BY_KIND["pod"])
    yield "For the last, these must list nothing on the node, although plain `crictl ps` lists its other pods:"
    names = [shlex.quote(match[1]) for each in execution_ids if (match := _POD_ID.fullmatch(each))]
    for name in names:
        yield from (ShellCommand(f"  {command}") for command in node_searches(name))
    if len(names) < len(rows):
        # With a placeholder that a shell accepts, the search would list nothing, and pass for a proof.
        yield from (ShellCommand(f"  {command}") for command in node_searches("${POD:?}"))
        yield "Set POD to each name that the deletion prints."

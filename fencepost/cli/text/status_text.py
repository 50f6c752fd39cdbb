"""Output of `fencepost status`: the quorum first, then problems, then details."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cli.output import Bad, ByDestination, Dated, Good, Page, Part, ShellCommand, Table, Warn
from fencepost.cli.text import outstanding_text
from fencepost.client.formatting import cell, format_slots, format_worker_scope
from fencepost.conditions import find_conditions, health, late, summarize
from fencepost.conditions.definition import RUN_RECOVER, Condition, show_run
from fencepost.conditions.incidents import Incident, group_incidents
from fencepost.conditions.restored import fold_restored
from fencepost.manual import cite
from fencepost.manual.kubernetes import BACKUP_GUIDE
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.models.recovery.restored import attest_restored_command
from fencepost.models.status.cluster import StatusForm, VoterForm
from fencepost.models.wording import MAX_NAMED, abbreviate

MAX_INSTANCES: Final = 20
"""Workers listed per credential; the rest are counted."""
_SUFFRAGE: Final = {"voter": "yes", "catching_up": "catching up", "not_accepted": "not accepted", "retired": "replaced"}
_UNKNOWN: Final = "unresolved"
_RESTATE_UNKNOWN: Final = frozenset({_UNKNOWN, late.NAME, "unhealthy_schedules"})


def status(view: StatusForm, unfinished: UnfinishedForm | None = None, recovery_config: str | None = None) -> Page:
    """Format a status response: owner, conditions, voters, workers, run counts and last backup."""
    cap = max(view.runs.values()) if "runs" in view.truncated else None
    runs = ", ".join(
        f"{'at least ' * (count == cap)}{count} {state}" for state, count in sorted(view.runs.items()) if count
    )
    footer = [f"Recorded runs: {runs or 'none'}.", _describe_backup(view), _describe_reporter(view)]
    short_footer = [f"Last backup: {view.backup or 'none'}. Cluster version: {view.cluster_version}."]
    return [
        *headline(view),
        *_attestation_section(view, recovery_config),
        ByDestination(
            terminal=["For plain commands, see `fencepost runs --outstanding`."] if view.outstanding else [],
            pipe=list(outstanding_text.status_section(view, unfinished)),
        ),
        *outstanding_text.queue_commands(view),
        "",
        _voters_table(view),
        "",
        *_workers_section(view),
        "",
        ByDestination(terminal=short_footer if _is_recovering(view) else footer, pipe=footer),
    ]


def _is_recovering(view: StatusForm) -> bool:
    """Return whether the reader has work to recover in a running cluster. A terminal then leaves out routine details."""
    return view.owner is not None and bool(view.unresolved or view.outstanding)


def headline(view: StatusForm) -> list[Part]:
    """Format the owner and the quorum, then the conditions."""
    quorum = health.quorum(view)
    connected = f"Voters connected to {view.node}: {sum(voter.connected for voter in view.voters)}/{quorum.total}."
    # The first line reports a missing owner.
    conditions = [each for each in fold_restored(find_conditions(view)) if each.name != "no_owner"]
    lines = summarize(conditions)
    problems: list[Part] = [Bad(f"- {message}") for kind, message in lines if kind.severity != "info"]
    notes = [Warn(message) for kind, message in lines if kind.severity == "info"]
    piped = [*problems, *notes, *describe_errors(conditions, view.errors)]
    listed = ByDestination(terminal=list(describe_incidents(conditions, view.errors)), pipe=piped)
    if health.is_seeking_owner(view):
        return [Warn(f"{health.describe_seeking_owner(view)}. {connected}"), listed]
    if view.owner is None:
        return [Bad(f"{view.node} sees no owner. {connected} {health.describe_no_owner(view)}"), listed]
    style = Good if quorum.available == quorum.total else Warn
    summary = style(f"Owner: {view.owner}. {connected} {health.describe_tolerance(quorum)}.")
    verdict: Part = Good("No action needed.")
    if any(kind.is_failed_work for kind, _ in lines):
        verdict = Warn("Some jobs did not succeed, but too few for an alert.")
    elif view.retrying:
        verdict = Warn("Some work is being retried after an error.")
    return [summary, listed] if problems else [summary, verdict, listed]


def _attestation_section(view: StatusForm, recovery_config: str | None) -> Iterator[Part]:
    if view.restored is not None and view.restored.unattested:
        yield from ("", "Check every worker host, pod and remote job, then preview the restored runs' attestation:")
        yield ShellCommand(f"  {attest_restored_command(recovery_config)}")


def _describe_backup(view: StatusForm) -> str:
    if view.backup:
        return f"Last backup: {view.backup}."
    guide = BACKUP_GUIDE if view.in_kubernetes else cite("docs/operate/backup.md")
    return f"No backup recorded. See {guide} to schedule one."


def _describe_reporter(view: StatusForm) -> str:
    """Identify the responding voter. Without an owner, add its position in the history, to compare with the others'."""
    details = [
        f"cluster id {view.cluster_id}",
        f"generation {view.generation}",
        f"cluster version {view.cluster_version}",
        f"role {view.role}",
    ]
    if view.owner is None:
        details += [
            f"epoch {view.epoch}",
            f"revision {view.revision}",
            f"term {view.term}",
            f"applied index {view.applied_index}",
        ]
    return f"Reported by {view.node}: {', '.join(details)}, tzdata {view.tzdata}."


def _voters_table(view: StatusForm) -> Table:
    """Tabulate the voters. A terminal shows indexes and disks only if there is no owner or a voter cannot vote."""
    rows = [
        (each.name, each.connected, _voting_cell(each), each.applied_index if each.connected else None, each.disk_id)
        for each in view.voters
    ]
    connected = sum(each.connected for each in view.voters)
    is_in_step = view.owner is not None and health.quorum(view).available == connected
    headings = ("VOTER", "CONNECTED", "VOTING", "APPLIED INDEX", "DISK")
    return Table(headings, rows, droppable=("DISK",), hidden=("APPLIED INDEX", "DISK") if is_in_step else ())


def _voting_cell(voter: VoterForm) -> str | None:
    """Return the table cell for a voter's voting rights; a full disk always gives "no, disk full"."""
    if voter.behind and voter.suffrage == "voter" and not voter.disk_full:
        return "no, behind"
    return "no, disk full" if voter.disk_full else _SUFFRAGE.get(voter.suffrage or "", voter.suffrage)


def _workers_section(view: StatusForm) -> Iterator[Part]:
    """Yield the workers table, their scopes and a line about workers that the owner has not seen.

    Instances of one credential beyond `MAX_INSTANCES` are only counted. Without worker data, it yields one note.
    """
    if view.workers is None:
        yield f"Workers: unknown, because {view.node} cannot reach an owner."
        return
    rows: list[tuple[str | None, ...]] = []
    for credential, workers in health.workers_by_credential(view).items():
        rows += [
            (each.name, f"{each.last_contact_s:.1f} s ago", each.drained, each.incarnation, format_slots(each.places))
            for each in workers[:MAX_INSTANCES]
        ]
        if len(workers) > MAX_INSTANCES:
            rows.append((f"{credential}/…", f"{len(workers) - MAX_INSTANCES} more", None, "", ""))
    headings = ("WORKER", "LAST CONTACT", "DRAINED SINCE", "INCARNATION", "SLOTS USED")
    yield Table(headings, rows, empty="No workers.", hidden=("INCARNATION",))
    scopes = list(_worker_scopes(view))
    yield ByDestination(terminal=() if _is_recovering(view) else scopes, pipe=scopes)
    if unseen := health.unseen_workers(view):
        fix = (
            "Start it, or run `fencepost doctor` on its host. If it is retired, use `fencepost credential revoke`,"
            " or `fencepost drain` if its credential is file-based"
        )
        yield f"{abbreviate(unseen)}: stopped, or not seen since {view.owner} took over. {fix}."


def _worker_scopes(view: StatusForm) -> Iterator[str]:
    """Yield a line for each distinct scope, with the credentials that have it."""
    holders: dict[str, dict[str, None]] = {}
    for credential, workers in health.workers_by_credential(view).items():
        for each in workers:
            if each.namespaces is not UNSET:
                holders.setdefault(format_worker_scope(each.namespaces, each.pools), {})[credential] = None
    for scope, credentials in holders.items():
        yield f"Scope of {', '.join(credentials)}: {scope}."


def describe_incidents(conditions: Sequence[Condition], errors: Mapping[str, str]) -> Iterator[Part]:
    """Yield the incidents, the pointer to `recover` if any awaits a decision, and then the notes."""
    incidents = group_incidents([each for each in conditions if not _is_note(each)], MAX_NAMED)
    undecided = [each for each in incidents if each.awaits_decision]
    for incident in incidents:
        style = Warn if incident.causes[0].type.severity == "info" else Bad
        text = " ".join(_messages(incident.causes, with_run=True))
        yield Dated(incident.at, style(text)) if incident.at else style(f"- {text}")
        yield from (f"  {each}" for each in _describe_symptoms(incident))
        yield from describe_errors([*incident.causes, *incident.symptoms], errors)
        if undecided and incident is undecided[-1]:
            yield Bad(RUN_RECOVER)
    yield from (Warn(message) for _, message in summarize(filter(_is_note, conditions)))


def describe_errors(conditions: Sequence[Condition], errors: Mapping[str, str]) -> list[str]:
    """Return a line for each of the first distinct errors of the conditions' runs. `errors` is keyed by run ID."""
    # Such a condition has its error in its own sentence.
    quoted = {errors.get(each.finding.run_id or "") for each in conditions if each.name == "task_failing"}
    names: dict[str, dict[str, None]] = {}
    for each in conditions:
        error = errors.get(each.finding.run_id or "")
        if error and error not in quoted:
            names.setdefault(error, {})[each.names] = None
    lines = [f"  Error of {abbreviate(list(work))}: {cell(error)}" for error, work in names.items()]
    return lines[:MAX_NAMED]


def _is_note(condition: Condition) -> bool:
    """Work that is failing now is listed by its age even if it is only information, because it may be the outage."""
    return condition.type.severity == "info" and condition.finding.at is None


def _describe_symptoms(incident: Incident) -> Iterator[str]:
    symptoms = incident.symptoms
    if incident.name == _UNKNOWN:
        if names := [each.names for each in symptoms if each.name == late.NAME]:
            yield f"Required work is late because of this: {abbreviate(names)}."
        symptoms = [each for each in symptoms if each.name not in _RESTATE_UNKNOWN]
    yield from _messages(symptoms, with_run=False)


def _messages(conditions: Sequence[Condition], *, with_run: bool) -> list[str]:
    """Word conditions without the steps that `recover` takes over."""
    is_alone = len(conditions) == 1
    shortened = []
    for each in conditions:
        finding = each.finding
        if is_alone and finding.summary:
            finding = replace(finding, cause=finding.summary, label="")
        if finding.awaits_decision and each.name != "task_failing":  # which offers one rerun for all its jobs
            has_link = with_run and is_alone and finding.run_id
            finding = replace(finding, next_step=f"See {show_run(finding.run_id).text}." if has_link else "")
        shortened.append(replace(each, finding=finding))
    return [message for _, message in summarize(shortened)]

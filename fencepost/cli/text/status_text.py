"""Output of `fencepost status`: the quorum first, then problems, then details."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec import UNSET

from fencepost.cli.output import Bad, ByDestination, Dated, Good, Page, Part, Table, Warn
from fencepost.client.formatting import cell, format_slots, format_worker_scope
from fencepost.conditions import failing, find_conditions, health
from fencepost.conditions.definition import RUN_RECOVER, Condition
from fencepost.conditions.health import WorkerState
from fencepost.conditions.incidents import Incident, group_incidents
from fencepost.conditions.pages import PageContents
from fencepost.manual import cite
from fencepost.manual.kubernetes import BACKUP_GUIDE
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.status.cluster import StatusForm, VoterForm
from fencepost.models.wording import abbreviate

MAX_INSTANCES: Final = 20
"""Workers listed per credential; the rest are counted."""
MAX_PER_TYPE: Final = 3
"""Further problems of a type share a line, and further errors of a problem are left out."""
_WITHOUT_CONDITION: Final = frozenset({"blocked", "upstream_done", "awaited"})
"""The causes of a decision that no condition reports, because only a search of the history finds them."""
_UNCHECKED: Final = "The work that awaits a decision could not be read; run `fencepost decisions`."
_SUFFRAGE: Final = {"voter": "yes", "catching_up": "catching up", "not_accepted": "not accepted", "retired": "replaced"}


def status(view: StatusForm, decisions: Sequence[DecisionForm] = (), *, may_have_more: bool = False) -> Page:
    """Format a status response: owner, conditions, voters, workers, run counts and last backup.

    Args:
        decisions: the first work that awaits a decision.
        may_have_more: that list was not read to its end.
    """
    cap = max(view.runs.values()) if "runs" in view.truncated else None
    runs = ", ".join(
        f"{'at least ' * (count == cap)}{count} {state}" for state, count in sorted(view.runs.items()) if count
    )
    generation = f", generation {view.generation}" if view.generation > 1 else ""  # only a restore raises it
    versions = f"Cluster version {view.cluster_version}{generation}, tzdata {view.tzdata}."
    records = [f"Recorded runs: {runs or 'none'}.", _describe_backup(view)]
    footer = ["", *_workers_section(view), "", *records, versions]
    summary, *problems = headline(view, decisions, may_have_more=may_have_more)
    voters: list[Part] = ["", _voters_table(view)]
    in_full = [*voters, *footer]
    are_voters_well = view.owner is not None and health.quorum(view).available == len(view.voters)
    is_single_server = are_voters_well and len(view.voters) == 1  # its user need not know of voters and owners
    if decisions or view.owner is None or _has_problem(view):
        rest = [*([] if are_voters_well else voters), *_summarize_workers(view)]
        rest += [] if view.owner else [versions]  # a cluster whose version is too old has no owner
    elif is_single_server and _has_one_ordinary_worker(view):
        rest = [*_summarize_workers(view), *records]  # a condition reports a pinned cluster version
    else:
        rest = footer if is_single_server else in_full
    return [
        ByDestination(terminal=[] if is_single_server else [summary], pipe=[summary]),
        *problems,
        ByDestination(terminal=rest, pipe=in_full),
    ]


def _has_one_ordinary_worker(view: StatusForm) -> bool:
    """Return whether slots and scopes explain nothing: the only worker serves all namespaces, and no run waits."""
    scopes = [each.namespaces for each in view.workers or ()]
    return scopes == [None] and not health.unseen_workers(view) and not view.runs.get("Pending")


def _summarize_workers(view: StatusForm) -> Iterator[Part]:
    """Yield one line that has the workers by state. It names no next step, because each problem has its own."""
    if view.workers is None:
        yield from _workers_section(view)
    elif view.workers:
        by_state: dict[WorkerState, list[str]] = {}
        for each in view.workers:
            by_state.setdefault(health.worker_state(each, view), []).append(each.name)
        by_state[WorkerState.NOT_SEEN] = health.unseen_workers(view)
        states = (f"{abbreviate(names)} {state.value.lower()}" for state, names in by_state.items() if names)
        yield f"Workers: {'; '.join(states)}."


def _has_problem(view: StatusForm) -> bool:
    """Return whether the reader has a problem in a running cluster. A terminal then leaves out routine details."""
    return view.owner is not None and any(map(_is_problem, find_conditions(view)))


def _is_problem(condition: Condition) -> bool:
    return condition.severity != "info" or condition.name == failing.NAME


def headline(view: StatusForm, decisions: Sequence[DecisionForm] = (), *, may_have_more: bool = False) -> list[Part]:
    """Format one line on the owner and the quorum, and then the conditions."""
    quorum = health.quorum(view)
    connected = f"Voters connected to {view.node}: {sum(voter.connected for voter in view.voters)}/{quorum.total}."
    # The first line reports a missing owner.
    incidents = group_incidents([each for each in find_conditions(view) if each.name != "no_owner"], MAX_PER_TYPE)
    # After a crash, a terminal leaves out the notes, which call for no action.
    urgent = [each for each in incidents if each.at or not each.is_information] if view.unresolved else incidents
    describe = partial(_describe_incidents, decisions=decisions, may_have_more=may_have_more)
    listed = ByDestination(terminal=list(describe(urgent)), pipe=list(describe(incidents)))
    if health.is_seeking_owner(view):
        return [Warn(f"{health.describe_seeking_owner(view)}. {connected}"), listed]
    if view.owner is None:
        return [Bad(f"{view.node} sees no owner. {connected} {health.describe_no_owner(view)}"), listed]
    style = Good if quorum.available == quorum.total else Warn
    summary = style(f"Owner: {view.owner}. {connected} {health.describe_tolerance(quorum)}.")
    if not decisions and may_have_more:
        return [summary, listed, Warn(_UNCHECKED)]
    if not decisions and not _has_problem(view):
        return [summary, Good("No action needed."), listed]
    return [summary, listed]


def _describe_backup(view: StatusForm) -> str:
    if view.backup:
        return f"Last backup: {view.backup}."
    guide = BACKUP_GUIDE if view.in_kubernetes else cite("docs/operate/backup.md")
    return f"No backup recorded. See {guide} to schedule one."


def _voters_table(view: StatusForm) -> Table:
    """Tabulate the voters. A terminal shows indexes and disks only if a connected voter cannot vote."""
    rows = [
        (each.name, each.connected, _voting_cell(each), each.applied_index if each.connected else None, each.disk_id)
        for each in view.voters
    ]
    connected = sum(each.connected for each in view.voters)
    is_in_step = health.quorum(view).available == connected
    headings = ("VOTER", "CONNECTED", "VOTING", "APPLIED INDEX", "DISK")
    return Table(headings, rows, droppable=("DISK",), hidden=("APPLIED INDEX", "DISK") if is_in_step else ())


def _voting_cell(voter: VoterForm) -> str | None:
    """Return the table cell for a voter's voting rights; a full disk always gives "no, disk full"."""
    if voter.behind and voter.suffrage == "voter" and not voter.disk_full:
        return "no, behind"
    return "no, disk full" if voter.disk_full else _SUFFRAGE.get(voter.suffrage or "", voter.suffrage)


def _workers_section(view: StatusForm) -> Iterator[Part]:
    """Yield the workers table, their scopes and a line about workers that the owner has not seen."""
    if view.workers is None:
        yield f"Workers: unknown, because {view.node} cannot reach an owner."
        return
    yield _workers_table(view)
    yield from _worker_scopes(view)
    if unseen := health.unseen_workers(view):
        fix = f"Start it or, if it is retired, see {cite('docs/operate/hosts.md#remove-a-worker')}"
        yield f"{abbreviate(unseen)}: stopped, or not seen since {view.owner} took over. {fix}."


def _workers_table(view: StatusForm) -> Table:
    rows: list[tuple[str | None, ...]] = []
    for credential, workers in health.workers_by_credential(view).items():
        rows += [
            (each.name, f"{each.last_contact_s:.1f} s ago", each.drained, format_slots(each.places))
            for each in workers[:MAX_INSTANCES]
        ]
        if len(workers) > MAX_INSTANCES:
            rows.append((f"{credential}/…", f"{len(workers) - MAX_INSTANCES} more", None, ""))
    headings = ("WORKER", "LAST CONTACT", "DRAINED SINCE", "SLOTS USED")
    is_any_drained = any(each.drained for each in view.workers or ())
    return Table(headings, rows, empty="No workers.", hidden=() if is_any_drained else ("DRAINED SINCE",))


def _worker_scopes(view: StatusForm) -> Iterator[str]:
    """Yield a line for each distinct scope, with the credentials that have it; none if no worker is restricted."""
    holders: dict[str, dict[str, None]] = {}
    for credential, workers in health.workers_by_credential(view).items():
        for each in workers:
            if each.namespaces is not UNSET:
                holders.setdefault(format_worker_scope(each.namespaces, each.pools), {})[credential] = None
    if holders.keys() != {format_worker_scope(None, None)}:
        yield from (f"Scope of {', '.join(credentials)}: {scope}." for scope, credentials in holders.items())


def _describe_incidents(
    incidents: Sequence[Incident], decisions: Sequence[DecisionForm], *, may_have_more: bool
) -> Iterator[Part]:
    """Yield each incident with its next step. Those that await a decision share one, after the last of them."""
    undecided = [each for each in incidents if each.awaits_decision]
    if decisions and not undecided:
        yield from (_describe_further_work(decisions, may_have_more=may_have_more), Bad(RUN_RECOVER))
    for incident in incidents:
        contents, style = incident.contents, Warn if incident.is_information else Bad
        text = contents.summary if incident.awaits_decision else f"{contents.summary} {contents.next_step}".rstrip()
        if incident.at is not None:
            yield Dated(incident.at, style(text))
        else:
            yield style(text if incident.is_information else f"- {text}")
        yield from _describe_errors(contents, incident.runs_by_error(decisions))
        for symptom in incident.consequences:
            yield f"  {symptom.summary}"
            yield from _describe_errors(symptom, {})
        if undecided and incident is undecided[-1]:
            if further := [each for each in decisions if each.cause in _WITHOUT_CONDITION]:
                yield _describe_further_work(further, may_have_more=may_have_more)
            yield Bad(RUN_RECOVER)


def _describe_further_work(decisions: Sequence[DecisionForm], *, may_have_more: bool) -> Part:
    kind = "Skipped" if all(each.state == "Skipped" for each in decisions) else "Other"
    names = abbreviate(list(dict.fromkeys(each.name for each in decisions)))
    return Warn(f"- {kind} work awaits a decision{', including' if may_have_more else ':'} {names}.")


def _describe_errors(contents: PageContents, by_error: Mapping[str, Sequence[DecisionForm]]) -> list[str]:
    """Return the latest run's error or, if the runs failed differently, the commonest errors with their runs.

    Args:
        by_error: the runs that were read. They are counted only if they are all of the problem's runs.
    """
    latest = contents.first.finding
    is_complete = sum(map(len, by_error.values())) >= contents.count
    labels = {}
    for error, (first, *others) in by_error.items():
        more = f" and {len(others)} more" if is_complete else " and others"
        labels[error] = (first.name if first.job_id else f"{first.name} at {first.at}") + (more if others else "")
    if latest.error and all(each.run_id != latest.run_id for runs in by_error.values() for each in runs):
        labels.setdefault(latest.error, "the latest")
    if len(labels) <= 1:
        label = "Error" if is_complete or contents.count == 1 else "Latest error"
        return [f"  {label}: {cell(latest.error)}"] if latest.error else []
    lines = [f"  {cell(label)}: {cell(error)}" for error, label in list(labels.items())[:MAX_PER_TYPE]]
    return [*lines, "  There are further errors."] if len(labels) > MAX_PER_TYPE else lines

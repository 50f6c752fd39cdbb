"""Keeps a cluster in sync with one schedule file, and prints the results of its runs."""

import dataclasses
from base64 import b64decode
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import islice
from pathlib import Path
from secrets import SystemRandom
from typing import Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from fencepost.client import api
from fencepost.client.formatting import cell, format_duration
from fencepost.client.records import (
    IN_PROGRESS,
    AnyRun,
    describe_reason,
    duration_s,
    first_due,
    is_of_job,
    last_attempt,
    printed_name,
)
from fencepost.client.results import Result
from fencepost.client.sync import Client
from fencepost.errors import Failure, InputError, Uncertain, Unprocessable
from fencepost.models.calls import Change
from fencepost.models.definitions import Applied, ApplyBody
from fencepost.models.runs import EventForm, RangeForm, RunForm
from fencepost.models.schedules import DISABLE_SCHEDULE, ENABLE_SCHEDULE, DisableBody, EnableBody
from fencepost.models.status.cluster import MAX_SOURCE_CHARS, REPORT_REFUSAL, REPORT_REFUSAL_S, RefusalBody
from fencepost.models.wording import abbreviate, printable
from fencepost.process.dev.loading_process import Loaded, ask_new_process, load_in_new_process
from fencepost.runner.ids import format_timestamp, uuid7
lazy from fencepost.process.dev import watched_file  # imported at the start, if there is a file

MAX_LINES: Final = 5
"""Output lines shown per stream; `fencepost logs` has the rest."""
MAX_RUNS: Final = 200
PENDING_PREFIX: Final = "+"
"""In the state file, marks a name whose apply has started but may not have completed."""

_TRANSIENT_CODES: Final = frozenset({None, "service_unavailable"})
_WITHDRAWALS_SINCE: Final = 13
"""The first cluster version that accepts `DisableBody.withdrawn`."""
_IN_PROCESS: Final = "process "
"""Begins the execution ID of an in-process task."""
_COMMAND_AT_STOP: Final = "keeps running, and the next start reattaches to it"
_TASK_AT_STOP: Final = "is a task: if it runs in this worker's process, it is cancelled after the drain period"
_WAY_OUT: Final = "if one hangs, press Ctrl-C twice to kill it, and start `fencepost dev` again"

_Versions: TypeAlias = dict[Path, tuple[int, ...] | None]


class Preloaded(NamedTuple):
    """Definitions, and the versions that their files had just before they were read."""

    versions: _Versions
    loaded: Loaded


def preload(file: Path | None, modules: Sequence[str]) -> Preloaded:
    """Load the definitions before the cluster starts. Raises InputError if they cannot be followed."""
    versions = _watched_versions(file)
    return Preloaded(versions, _load_watched_file(file, modules, allow_empty=True))


def preload_edited(file: Path | None, modules: Sequence[str]) -> Preloaded:
    """Load the definitions after an edit of the modules. The result holds any errors."""
    versions = _watched_versions(file)
    return Preloaded(versions, ask_new_process([] if file is None else [str(file)], modules, allow_empty=True))


def _load_watched_file(file: Path | None, modules: Sequence[str], *, allow_empty: bool) -> Loaded:
    """Load the watched schedule file, and the schedules that the modules declare, as `load_in_new_process` does.

    Raises InputError if they are invalid, or the file cannot be reread, like a pipe.
    """
    if file is not None and file.exists() and not file.is_file():
        raise InputError(f"{file}: not a regular file, so it cannot be watched; save its contents to a file")
    if file is None or modules:
        files = [] if file is None else [file]
        return load_in_new_process(files, modules, allow_empty=allow_empty or not files)
    return watched_file.load(file, allow_empty=allow_empty)


def _is_empty(body: ApplyBody) -> bool:
    return not (body.schedules or body.notify or body.endpoints or body.pools)


def _watched_versions(file: Path | None) -> _Versions:
    """Return the versions of the schedule file and of its calendar files."""
    if file is None:
        return {}
    return {path: _file_version(path) for path in watched_file.with_calendars(file)}


def _file_version(file: Path) -> tuple[int, ...] | None:
    """Return a value that changes whenever the file is saved; None if it does not exist."""
    try:
        stat = file.stat()
    except OSError, ValueError:
        return None
    return stat.st_mtime_ns, stat.st_size, stat.st_ino


class ScheduleFollower:
    """Applies a schedule file when it changes, and reports runs to the user."""

    def __init__(
        self,
        file: Path | None,
        state_file: Path,
        client: Client,
        write: Callable[[str], None],
        now_ms: Callable[[], int],
        *,
        modules: Sequence[str] = (),
        is_dev: bool = False,
    ) -> None:
        """Report runs from now on; nothing is applied yet.

        Args:
            state_file: records the names that came from `file`, so that schedules applied by others are left alone.
            modules: their declared schedules count as part of the file.
            is_dev: a person is watching, so each apply is forced and immediate, and an error raises no condition.
        """
        self._file, self._state_file, self._client, self._write, self._now_ms = file, state_file, client, write, now_ms
        self._modules, self._label = modules, str(file or ", ".join(modules))
        self._is_dev = is_dev
        self._refused_ms: int | None = None
        self._is_invalid = False
        self._file_versions: _Versions | None = None
        self._last_error = ""
        self._replaced_workers: set[str] | None = None
        self._after_reload: Preloaded | None = None
        self._since = format_timestamp(now_ms())
        self._last_revision = -1
        self._changed_runs: dict[str, None] = {}  # IDs that are yet to be fetched, oldest change first
        self._reported: set[str] = set()
        self._reported_unrunnable: set[str] = set()
        self._notes: list[str] = []

    @property
    def has_backlog(self) -> bool:
        """Whether `report_runs` knows of runs that it has yet to print."""
        return bool(self._changed_runs)

    def has_owner(self) -> bool:
        """Return whether the cluster has an owner. Asks only once, because a backoff would delay the start."""
        client = dataclasses.replace(self._client, retry=dataclasses.replace(self._client.retry, total_s=0.0))
        try:
            return client.read(api.status()).value.owner is not None
        except Failure:
            return False

    def has_worker(self, incarnation: str | None) -> bool:
        """Return whether this incarnation of a worker has connected, so that the cluster knows its tasks."""
        return incarnation is not None and incarnation in self._fetch_incarnations()

    def prepare_for_reload(self, edited: Preloaded | None = None) -> None:
        """Print the tasks that delay the reload, and plan to apply `edited` once another worker has connected.

        The current worker could reject the arguments of an edited task.
        """
        self._after_reload = None if edited is None or edited.loaded.errors else edited
        current = self._replaced_workers = self._fetch_incarnations()
        with suppress(Failure):
            # A hung task's run is Cancelling after a cancellation, and Unknown after its timeout.
            unfinished = self._fetch_runs("Active", "Cancelling", "Unknown")
            rows = [row for row in unfinished if _may_be_in_process(row, current)]
            tasks = self._fetch_task_names(rows)
            if names := sorted({f"{tasks[row.run_id]} ({printed_name(row)})" for row in rows if row.run_id in tasks}):
                self._write(cell(f"the reload waits for in-process tasks to finish: {abbreviate(names)}; {_WAY_OUT}"))

    def _fetch_runs(self, *states: str) -> list[RunForm]:
        """Fetch the newest runs in these states, except for webhooks. Raises Failure."""
        rows = [
            row
            for state in states
            for row in self._client.read_to_limit(api.runs(state=state, limit=MAX_RUNS), "before").value
        ]
        return [row for row in rows if isinstance(row, RunForm) and not row.endpoint]

    def _fetch_task_names(self, rows: Sequence[RunForm]) -> dict[str, str]:
        """Return the task of each run that has one, by run ID. Raises Failure."""
        schedules = self._client.read_all(api.schedules()).value if rows else []
        by_schedule = {each.schedule_id: each.task for each in schedules if each.task}
        names = {row.run_id: by_schedule[row.schedule_id] for row in rows if row.schedule_id in by_schedule}
        for state in {row.state for row in rows if is_of_job(row)}:
            jobs = self._client.read_to_limit(api.jobs(limit=MAX_RUNS).with_query(state=state), "after").value
            names |= {job.run_id: job.task for job in jobs if job.run_id and job.task}
        return names

    def _fetch_incarnations(self) -> set[str]:
        with suppress(Failure):
            return {each.incarnation for each in self._client.full_status().value.workers or ()}
        return set()

    def apply_if_changed(self, preloaded: Preloaded | None = None) -> None:
        """Apply the file if it or a calendar file changed, and print the result. An invalid file changes nothing.

        Disables definitions removed from the file and enables those added back. The next call retries a cluster error.
        A refusal is retried every `REPORT_REFUSAL_S`, because time or an operator may lift it.

        Args:
            preloaded: for the first call. It saves an import of the modules, unless a file has changed since.
        """
        if self._replaced_workers is not None and self._fetch_incarnations() - self._replaced_workers:
            self._replaced_workers = self._file_versions = None
            preloaded = self._after_reload
        known = self._file_versions
        if known is not None and all(_file_version(path) == stamp for path, stamp in known.items()):
            self._follow_up_refusal()
            return
        versions = _watched_versions(self._file)  # before reading, so that no concurrent save is missed
        try:
            # An editor may empty the file while saving it, which must not disable its schedules.
            is_first_with_modules = bool(self._modules) and self._file_versions is None  # they may hold every name
            has_names = any(self._load_names())
            if is_first_with_modules and preloaded is not None and preloaded.versions == versions:
                loaded = preloaded.loaded
            else:
                allow_empty = is_first_with_modules or not has_names
                loaded = _load_watched_file(self._file, self._modules, allow_empty=allow_empty)
            body, notes = loaded.body, list(loaded.notes)
            if not _is_empty(body) or has_names:
                declared = loaded.declared if self._modules else None
                notes += self._apply(body, api.source_query(declared, has_files=self._file is not None))
            else:
                self._write(f"{self._label}: no schedules; submitted jobs will run")
            self._print_new_notes(notes)
        except (InputError, Unprocessable) as error:
            lines = error.lines if isinstance(error, InputError) else (str(error),)
            self._write("\n".join([*lines, "the schedules are unchanged"]))
            self._last_error, self._is_invalid = "", True
        except (Failure, Uncertain) as error:
            if str(error) != self._last_error:
                self._write(f"{error}\n{self._label} has not been applied yet")
            self._last_error, self._is_invalid = str(error), False
            if not isinstance(error, Failure) or error.code in _TRANSIENT_CODES:
                return  # the next poll retries
        else:
            self._last_error, self._is_invalid = "", False
        self._file_versions = versions
        self._report_refusal(is_refused=self._is_invalid or bool(self._last_error))

    def _follow_up_refusal(self) -> None:
        """Plan another try of a refused apply. Only an edit can fix invalid definitions, so just report those again."""
        if self._refused_ms is None or abs(self._now_ms() - self._refused_ms) < REPORT_REFUSAL_S * 1000:
            return
        if self._is_invalid:
            self._report_refusal(is_refused=True)
        else:
            self._file_versions = None

    def _report_refusal(self, *, is_refused: bool) -> None:
        """Raise, renew or end the condition `definitions_refused`. If this fails, a later report or its expiry follows."""
        was_refused = self._refused_ms is not None
        self._refused_ms = self._now_ms() if is_refused else None
        if self._is_dev or not (is_refused or was_refused):
            return
        source = printable(self._modules[0] if self._file is None else self._file.name)
        with suppress(Failure, Uncertain):
            self._send_change(REPORT_REFUSAL.call(RefusalBody(source[:MAX_SOURCE_CHARS] if is_refused else None)))

    def _withdraw(self, names: Sequence[str]) -> None:
        """Pause the definitions that are no longer declared."""
        may_say_why = bool(names) and self._client.read(api.status()).value.cluster_version >= _WITHDRAWALS_SINCE
        for namespace, _, name in (each.partition("/") for each in names):
            self._send_change(DISABLE_SCHEDULE.call(DisableBody(namespace, name, withdrawn=may_say_why)))

    def _print_new_notes(self, notes: list[str]) -> None:
        for note in notes:
            if note not in self._notes:
                self._write(f"note: {cell(note)}")
        self._notes = notes

    def _apply(self, body: ApplyBody, source: Mapping[str, str | int | None]) -> list[str]:
        """Apply the definitions, disable those removed from the file, enable those added back, and print the changes.

        Records the applied names in the state file, and returns the cluster's notes.
        """
        names = set(body.definition_names)
        before, pending = self._load_names()
        self._save_names(before, pending | names)  # first, so that removals are detected even after a crash
        try:
            done = None if _is_empty(body) else self._send_definitions(body, before - names, source)
        except Failure:  # others may have applied the same names
            self._save_names(before, pending)
            raise
        # A schedule that was renamed, or returns after it was pruned, keeps an operator's pause.
        kept = [
            f"{row.namespace}/{row.name}"
            for row in (done.schedules if done else ())
            if row.outcome == "revived" or f"{row.namespace}/{row.renamed_from}" in before
        ]
        self._save_names(before := before.union(kept), pending | names)
        schedules, rules = self._client.read_all(api.schedules()), self._client.read_all(api.notification_rules())
        enabled_by_name = {f"{row.namespace}/{row.name}": row.enabled for row in schedules.value}
        enabled_by_name |= {f"{rule.namespace}/{rule.name}": rule.enabled for rule in rules.value}
        to_disable, to_enable = plan_toggles(names, before, pending, enabled_by_name)
        self._withdraw(to_disable)
        warnings = list((done and done.warnings) or ())
        for namespace, _, name in (each.partition("/") for each in to_enable):
            warnings += self._send_change(ENABLE_SCHEDULE.call(EnableBody(namespace, name))).value.notes or ()
        self._save_names(names)
        changed = [row.describe() for row in (done.schedules if done else ()) if row.outcome != "unchanged"]
        summary = [
            *changed,
            *(f"{name} enabled" for name in to_enable),
            *(f"{name} disabled: no longer declared" for name in to_disable),
        ]
        self._write(f"{self._label}: {', '.join(map(cell, summary)) or 'no changes'}")
        for warning in warnings:
            self._write(cell(warning))
        return (done and done.definition_notes) or []

    def _send_definitions(
        self, body: ApplyBody, withdrawn: Collection[str], source: Mapping[str, str | int | None]
    ) -> Applied:
        """Apply the definitions. The cluster treats the names that left the file as `apply --prune` would."""
        body = replace(body, withdrawn=tuple(sorted(withdrawn)))
        return self._send_change(
            api.apply(body, force=self._is_dev).with_query(immediately=self._is_dev, **source)
        ).value

    def _load_names(self) -> tuple[set[str], set[str]]:
        """Read the state file: the definition names of the last completed apply, and of interrupted applies since."""
        words = self._state_file.read_text().split() if self._state_file.exists() else []
        pending = {each.removeprefix(PENDING_PREFIX) for each in words if each.startswith(PENDING_PREFIX)}
        return {each for each in words if not each.startswith(PENDING_PREFIX)}, pending

    def _save_names(self, names: Collection[str], pending: Collection[str] = ()) -> None:
        """Atomically replace the state file with the applied and the `pending` definition names, or raise Failure."""
        draft = self._state_file.with_suffix(".draft")
        try:
            draft.write_text("\n".join([*sorted(names), *(PENDING_PREFIX + each for each in sorted(pending))]))
            draft.replace(self._state_file)
        except OSError as error:
            raise Failure(f"{self._state_file} cannot be written: {error.strerror}") from error

    def still_running_messages(self) -> list[str]:
        """Fetch the running commands and tasks, and describe what stopping the worker does to each; [] on failure."""
        with suppress(Failure):
            active = self._fetch_runs("Active")
            tasks = self._fetch_task_names(active)
            return [
                f"{printed_name(row)} {_TASK_AT_STOP if row.run_id in tasks else _COMMAND_AT_STOP};"
                f" its run is {row.run_id}"
                for row in active
            ]
        return []

    def _send_change[T](self, call: Change[T]) -> Result[T]:
        return self._client.change(call, uuid7(self._now_ms(), SystemRandom()))

    def report_runs(self, print_task_output: Callable[[], Collection[str]] = frozenset) -> None:
        """Fetch and print each newly finished or Unknown run once, with its output; ignore API errors.

        Args:
            print_task_output: prints the worker's new output, and returns the IDs of all runs whose failure it showed.
        """
        with suppress(Failure):  # retried at the next poll
            rows = self._client.read_to_limit(api.runs(since=self._since, limit=MAX_RUNS), "before").value
            self._queue_changed_runs()
            # The list has only the newest runs: not a backfill, a run that started earlier, or most of a large batch.
            for run_id in list(islice(self._changed_runs, MAX_RUNS)):  # bounded, so that a reload need not wait
                if (run := self._fetch_run(run_id)) is not None:
                    self._report_run(run, print_task_output)
                del self._changed_runs[run_id]
            for row in reversed(rows):
                self._report_run(row, print_task_output)

    def _queue_changed_runs(self) -> None:
        """Read all events since the last call, and queue the runs that they finished or made Unknown. Raises Failure."""
        events: list[EventForm] = []
        call = api.events(limit=MAX_RUNS)
        while True:
            page = self._client.read(call)
            new = [each for each in page.value if each.revision > self._last_revision and each.at >= self._since]
            events += new
            if page.next_page is None or len(new) < len(page.value):
                break
            call = call.with_query(before=page.next_page)
        for event in reversed(events):
            self._last_revision = event.revision
            state = event.to_state if event.attempt is None else event.run_state
            if event.run_id is not None and state is not None and state not in IN_PROGRESS:
                self._changed_runs[event.run_id] = None

    def _report_run(self, row: AnyRun, print_task_output: Callable[[], Collection[str]]) -> None:
        """Print a run with its output, unless it is in progress or was already printed in this state."""
        key = f"{row.run_id or row.schedule_id + first_due(row)} {row.state}"
        if row.state not in IN_PROGRESS and key not in self._reported:
            self._reported.add(key)
            logged_runs = print_task_output()  # the task may have run since the worker's output was last read
            self._write("\n".join([format_run(row), *self._fetch_output_lines(row, logged_runs)]))

    def report_unrunnable(self) -> None:
        """Fetch and print the work that cannot start or finish, once while the cause lasts; ignore API errors."""
        if self._replaced_workers is not None:  # nothing can start during a reload
            return
        with suppress(Failure):
            status = self._client.full_status().value
            messages = {f"{each.name} cannot run: {each.says}" for each in status.uncalled or ()}
            others = (each for each in status.stranded or () if each.cause in {"not_started", "user", "pool", "kind"})
            messages |= {f"{each.example} cannot run: {each.says}" for each in others}
            messages |= {f"{each.task} cannot finish: {each.says}" for each in status.leftover_work or ()}
            for line in sorted(messages - self._reported_unrunnable):
                self._write(cell(line))
            self._reported_unrunnable = messages

    def _fetch_run(self, run_id: str) -> AnyRun | None:
        """Fetch a run; None if it was pruned, or if its job is not due yet. Raises Failure on any other error."""
        try:
            return self._client.read(api.run(run_id)).value
        except Failure as error:
            if error.code == "no_such_run":
                return None
            raise

    def _fetch_output_lines(self, row: AnyRun, logged_runs: Collection[str]) -> Iterator[str]:
        """Fetch and yield, indented, the first lines of a run's output or else its failure tail; ignore API errors."""
        if isinstance(row, RangeForm) or not row.attempts:
            return
        wrote = False
        # An in-process task has no stored output, because it prints to that of its worker.
        is_in_process = (row.attempts[-1].execution_id or "").startswith(_IN_PROCESS)
        for stream in () if row.endpoint or is_in_process else ("out", "err"):
            with suppress(Failure):
                chunk = self._client.read(api.output(row.run_id, stream=stream)).value
                lines = b64decode(chunk.data).decode(errors="replace").splitlines()
                wrote = wrote or bool(lines)
                yield from (f"          {cell(line)}" for line in lines[:MAX_LINES])
                if len(lines) > MAX_LINES:
                    yield f"          … `fencepost logs {row.run_id}` shows the full output"
        if not wrote and row.state != "Succeeded" and row.run_id not in logged_runs:
            with suppress(Failure):
                last = self._client.read(api.run(row.run_id)).value.attempts[-1]
                yield from (f"          {cell(line)}" for line in last.tail.splitlines()[-MAX_LINES:])


def _may_be_in_process(row: RunForm, incarnations: Collection[str]) -> bool:
    """Return whether a run may be executing in the process of one of these incarnations."""
    last = last_attempt(row)
    if last is None or last.incarnation not in incarnations:
        return False
    # A task that blocks the event loop can keep its worker from reporting the ID.
    return last.execution_id is None or last.execution_id.startswith(_IN_PROCESS)


def plan_toggles(
    names: Collection[str], before: Collection[str], pending: Collection[str], enabled_by_name: Mapping[str, bool]
) -> tuple[list[str], list[str]]:
    """Return the names to disable because they left the file, and those to enable because they returned.

    Schedules that were never in the file are left alone, as are manually disabled ones that stay in it.

    Args:
        names: names now in the file.
        before: names in the last completed apply.
        pending: names in interrupted applies since.
        enabled_by_name: all schedules and rules in the cluster.
    """
    to_disable = [
        name for name in sorted({*before, *pending}) if enabled_by_name.get(name, False) and name not in names
    ]
    to_enable = [name for name in sorted(names) if name not in before and not enabled_by_name.get(name, True)]
    return to_disable, to_enable


def format_run(row: AnyRun) -> str:
    """Format a finished run as one line: local time, schedule, state, duration, and exit code or reason."""
    last = last_attempt(row)
    at = (last and last.ended_at) or first_due(row)
    clock = datetime.fromisoformat(at).astimezone().strftime("%H:%M:%S")
    parts = [printed_name(row), "stopped without a result" if row.state == "Quiesced" else row.state]
    if (seconds := duration_s(last)) is not None:
        parts.append(f"in {format_duration(seconds)}")
    # A timeout's exit code is that of a signal, which reads as if the kernel had sent it.
    if last and last.exit_code and row.reason != "timeout":
        parts.append(f"exit code {last.exit_code}")
    elif row.reason:
        parts.append(f"({describe_reason(row.reason)})")
    return f"{clock}  {cell(' '.join(parts))}"

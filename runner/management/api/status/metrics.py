"""Renders cluster and per-schedule metrics in the Prometheus text format."""

import asyncio
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Final, override

from prometheus_client import CollectorRegistry, Gauge, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from prometheus_client.registry import Collector

from fencepost.cluster.http.auth import Principal
from fencepost.models.queries import DEFAULT_SCHEDULE_LIMIT
from fencepost.models.status.cluster import StatusForm, StrandedForm
from fencepost.models.status.conditions import ConditionForm, SurveyForm
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.runs.run_counts import COUNTED, RunCount
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.stalls import Stall, scan_stalls
from fencepost.runner.checkpoint.tables.slices import batches
from fencepost.runner.checkpoint.tables.status import schedule_health
from fencepost.runner.checkpoint.tables.status.schedule_health import ScheduleHealth
from fencepost.runner.management.api.reader import Reader
from fencepost.runner.management.api.status.pool_load import PoolLoad
from fencepost.runner.owner.trusted_time import ClockState
from fencepost.runner.schedule_spec import FullName

CONTENT_TYPE: Final = CONTENT_TYPE_PLAIN_0_0_4
BATCH_SIZE: Final = 250
"""Schedules read between yields to the event loop; about 3 ms."""

_TROUBLED: Final = "fencepost_schedule_troubled"
_STALLED: Final = "fencepost_schedule_stalled"
_SUCCEEDED: Final = "fencepost_schedule_last_success_timestamp_seconds"
_DURATION: Final = "fencepost_schedule_last_duration_seconds"
_EXPECTED: Final = "fencepost_schedule_success_expected_by_timestamp_seconds"
_LATENESS: Final = "fencepost_schedule_lateness_seconds"
_RUNS: Final = "fencepost_schedule_runs_total"
_LEFT_OUT: Final = "fencepost_schedules_left_out"
_FAMILIES: Final = {
    _TROUBLED: ("gauge", "1 after failed, missed, unknown or overdue, until the schedule recovers."),
    _SUCCEEDED: ("gauge", "When the latest successful run finished."),
    _DURATION: ("gauge", "Duration of the last attempt of the newest succeeded or failed run."),
    _EXPECTED: ("gauge", "Deadline for the next success, for schedules with expect."),
    _LATENESS: ("gauge", "Time since the oldest waiting run could have started, or 0."),
    _RUNS: ("counter", "Runs that reached this state, and skipped occurrences, since this voter started."),
    _STALLED: ("gauge", "1 for a schedule whose occurrences are blocked by an earlier run, or fall behind."),
    _LEFT_OUT: (
        "gauge",
        "Schedules omitted from this scrape: the last healthy ones by name. Raise the limit with ?schedules=N.",
    ),
}
_ALWAYS_EXPORTED: Final = (RunState.SUCCEEDED, RunState.FAILED)
"""Exported even at zero, so that the first run shows as an increase."""
_EXPORTED_IF_NONZERO: Final = tuple(state for state in RunState if state in COUNTED and state not in _ALWAYS_EXPORTED)


def cluster_series(form: StatusForm, drained: Collection[str], valid_workers: Collection[str], wall_ms: int) -> bytes:
    """Render this voter's cluster metrics. Only the owner includes worker and clock metrics.

    Args:
        valid_workers: the workers whose credential is valid.
    """
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_StatusCollector(form, drained, valid_workers, wall_ms / 1000))
    return generate_latest(registry)


def certificate_series(expiry_ms: Mapping[str, int]) -> bytes:
    """Render each holder's certificate expiry time as a Prometheus gauge, in seconds."""
    registry = CollectorRegistry()
    name = "fencepost_certificate_expiry_timestamp_seconds"
    gauge = Gauge(name, "When the certificate expires.", ["holder"], registry=registry)
    for holder, at_ms in expiry_ms.items():
        gauge.labels(holder).set(at_ms / 1000)
    return generate_latest(registry)


def load_series(load: PoolLoad, survey: SurveyForm | None, wall_ms: int, dropped_log_lines: int) -> bytes:
    """Render each pool's runs and, with the owner's `survey`, its oldest wait; and the dropped log lines."""
    pending = load.pending
    families: list[Metric] = [
        _labelled_gauge("fencepost_pool_pending_runs", "Pending runs.", "pool", pending),
        _labelled_gauge("fencepost_pool_running_runs", "Active and Cancelling runs.", "pool", load.running),
        CounterMetricFamily(
            "fencepost_log_lines_dropped", "Log lines lost to a blocked or closed stderr.", value=dropped_log_lines
        ),
    ]
    if load.startable is not None:
        help_text = "Pending runs that more workers would start now, within pool and endpoint limits."
        families.append(_labelled_gauge("fencepost_pool_startable_runs", help_text, "pool", load.startable))
    if survey is not None:
        since_s = {pool: datetime.fromisoformat(at).timestamp() for pool, at in survey.ready_since.items()}
        wall_s = wall_ms / 1000
        waits = {pool: max(0.0, wall_s - since_s.get(pool, wall_s)) if runs else 0.0 for pool, runs in pending.items()}
        help_text = "How long the oldest run has needed nothing but a slot, or 0."
        families.append(_labelled_gauge("fencepost_pool_oldest_wait_seconds", help_text, "pool", waits))
    return generate_latest(_Families(families))


class _Families(Collector):
    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    @override
    def collect(self) -> Iterable[Metric]:
        return self._families


async def schedule_series(
    node: Reader, counts: Mapping[RunCount, int], principal: Principal, max_schedules: int, wall_ms: int
) -> bytes:
    """Render the metrics of visible schedules: unhealthy ones first, then others by name.

    Yields to the event loop between batches.

    Args:
        counts: run counters per schedule and state.
        max_schedules: maximum number of schedules listed by name, in addition to up to `DEFAULT_SCHEDULE_LIMIT`
            unhealthy ones; 0 lists neither.
    """
    series, namespaces = _ScheduleSeries(counts, wall_ms), principal.namespaces
    if max_schedules > 0:
        unhealthy = await node.scan(schedule_lists.scan_unhealthy(namespaces, DEFAULT_SCHEDULE_LIMIT))
        for ids in batches((schedule_id for _, _, schedule_id in unhealthy), BATCH_SIZE):
            series.add(await node.read(partial(schedule_health.by_id, schedule_ids=ids)))
        series.add_stalls(await node.scan(scan_stalls(namespaces, wall_ms, DEFAULT_SCHEDULE_LIMIT)))
    after, listed = ("", ""), 0
    while listed < max_schedules:
        limit = min(BATCH_SIZE, max_schedules - listed)
        page = await node.read(partial(schedule_health.by_name, namespaces=namespaces, after=after, limit=limit))
        series.add(page)
        listed += len(page)
        if len(page) < limit:
            break
        after = (page[-1].namespace, page[-1].name)
        await asyncio.sleep(0)
    total = await node.read(partial(schedule_lists.count_all, namespaces=namespaces))
    return series.render(total)


class _ScheduleSeries:
    """Accumulates one scrape's per-schedule Prometheus lines by metric family, adding each schedule only once.

    Formatted by hand, because the library takes 8 us per line and a scrape may have 50,000. Names need no escaping.
    """

    def __init__(self, counts: Mapping[RunCount, int], wall_ms: int) -> None:
        self._counts, self._wall_ms = counts, wall_ms
        self._seen: set[str] = set()
        self._schedules = 0
        self._lines: dict[str, list[str]] = {family: [] for family in _FAMILIES}

    def add(self, schedules: Iterable[ScheduleHealth]) -> None:
        """Append the metric samples of each schedule that was not added before."""
        troubled, succeeded, duration, expected, lateness, runs, *_ = self._lines.values()
        for each in schedules:
            if each.schedule_id in self._seen:
                continue
            self._seen.add(each.schedule_id)
            self._schedules += not each.is_rule
            labels = f'namespace="{each.namespace}",schedule="{each.name}"'
            if each.problem is not None:
                troubled.append(f'{_TROUBLED}{{{labels},by="{each.problem}"}} 1\n')
            if each.succeeded_ms is not None:
                succeeded.append(f"{_SUCCEEDED}{{{labels}}} {each.succeeded_ms / 1000}\n")
            if each.duration_ms is not None:
                duration.append(f"{_DURATION}{{{labels}}} {each.duration_ms / 1000}\n")
            if each.expected_ms is not None:
                expected.append(f"{_EXPECTED}{{{labels}}} {each.expected_ms / 1000}\n")
            late_ms = 0 if each.due_ms is None else max(0, self._wall_ms - each.due_ms)
            lateness.append(f"{_LATENESS}{{{labels}}} {late_ms / 1000}\n")
            for state in (*_ALWAYS_EXPORTED, *_EXPORTED_IF_NONZERO):
                count = self._counts.get((each.schedule_id, state), 0)
                if count or state in _ALWAYS_EXPORTED:
                    runs.append(f'{_RUNS}{{{labels},state="{state.value}"}} {count}\n')

    def add_stalls(self, stalls: Iterable[tuple[FullName, str, Stall]]) -> None:
        self._lines[_STALLED] = [
            f'{_STALLED}{{namespace="{namespace}",schedule="{name}",by="{stall.kind}"}} 1\n'
            for (namespace, name), _, stall in stalls
        ]

    def render(self, schedules: int) -> bytes:
        """Set the count of omitted schedules from the total `schedules`, and render all families as Prometheus text."""
        self._lines[_LEFT_OUT] = [f"{_LEFT_OUT} {max(0, schedules - self._schedules)}\n"]
        heads = {
            name: f"# HELP {name} {help_text}\n# TYPE {name} {kind}\n" for name, (kind, help_text) in _FAMILIES.items()
        }
        return "".join(heads[name] + "".join(lines) for name, lines in self._lines.items()).encode()


class _StatusCollector(Collector):
    """A Prometheus collector over one status response, the drained and valid worker names, and the scrape time."""

    def __init__(
        self, form: StatusForm, drained: Collection[str], valid_workers: Collection[str], wall_s: float
    ) -> None:
        self._form, self._drained, self._valid_workers, self._wall_s = form, drained, valid_workers, wall_s

    @override
    def collect(self) -> Iterator[GaugeMetricFamily]:
        """Yield the cluster's status as gauges, omitting worker, overload and clock gauges if the status lacks them."""
        form = self._form
        yield _gauge("fencepost_owner", "1 if this voter is the owner.", float(form.owner == form.node))
        yield _gauge("fencepost_epoch", "Epoch of the newest acquisition that this voter has applied.", form.epoch)
        yield _gauge("fencepost_revision", "Revision of this voter's checkpoint.", form.revision)
        yield _gauge("fencepost_term", "Raft term of this voter.", form.term)
        yield _gauge("fencepost_applied_index", "Raft log index that this voter has applied.", form.applied_index)
        yield _gauge("fencepost_frozen", "1 while a freeze is in force.", float(form.frozen is not None))
        yield _gauge("fencepost_trouble", "1 while this voter is unhealthy.", float(form.trouble is not None))
        unresolved = "Attempts that need an attestation; `fencepost unknown` lists them."
        yield _gauge("fencepost_unresolved_attempts", unresolved, form.unresolved)
        taken = "When the latest verified backup was recorded; 0 if there is none."
        taken_s = 0.0 if form.backup is None else datetime.fromisoformat(form.backup).timestamp()
        yield _gauge("fencepost_last_backup_timestamp_seconds", taken, taken_s)
        yield _labelled_gauge("fencepost_runs", "Retained occurrences, by run state.", "state", form.runs)
        unhealthy = "1 for an endpoint that is failing, or disabled with deliveries waiting."
        yield _labelled_gauge(
            "fencepost_endpoint_unhealthy", unhealthy, "endpoint", {each.name: 1 for each in form.held_up}
        )
        connected = {each.name: each.connected for each in form.voters}
        yield _labelled_gauge("fencepost_voter_connected", "1 if connected to this voter.", "voter", connected)
        low = {each.name: each.disk_low for each in form.voters}
        yield _labelled_gauge("fencepost_voter_disk_low", "1 for a voter whose disk is nearly full.", "voter", low)
        offset = "By how much a voter's clock is ahead of this voter's."
        ahead = {each.name: each.clock_ahead_s for each in form.voters if each.clock_ahead_s is not None}
        yield _labelled_gauge("fencepost_voter_clock_offset_seconds", offset, "voter", ahead)
        drained = dict.fromkeys(self._drained, 1)
        yield _labelled_gauge("fencepost_worker_drained", "1 for a drained worker.", "worker", drained)
        valid_workers = dict.fromkeys(sorted(self._valid_workers), 1)
        yield _labelled_gauge(
            "fencepost_worker_credential", "1 for a worker whose credential is valid.", "worker", valid_workers
        )
        yield _labelled_gauge(
            "fencepost_certificate_days", "Days until a certificate expires.", "holder", form.certificates
        )
        yield from (_outstanding_gauge(form.outstanding_counts), _late_gauge(form))
        yield _condition_gauge(form.conditions)
        yield from _resource_gauges(form)
        if form.workers is not None:
            yield _gauge("fencepost_workers", "Workers that polled this owner.", len(form.workers))
            last_contact: dict[str, float] = {}
            for each in form.workers:
                label = _worker_label(each.name)
                last_contact[label] = max(last_contact.get(label, 0.0), self._wall_s - each.last_contact_s)
            name = "fencepost_worker_last_contact_timestamp_seconds"
            yield _labelled_gauge(name, "When a worker last polled this owner.", "worker", last_contact)
        if form.overloaded is not None:
            help_text = "1 for a namespace with more work than the cluster can start."
            yield _labelled_gauge(
                "fencepost_namespace_overloaded", help_text, "namespace", dict.fromkeys(form.overloaded, 1)
            )
        if form.stranded is not None:
            yield from _stranded_gauges(form.stranded, self._wall_s)
        if form.clock is not None:
            stepped = form.clock == ClockState.STEPPED.value
            yield _gauge("fencepost_clock_stepped", "1 while a clock jump stops scheduling.", float(stepped))
            behind = form.clock == ClockState.BEHIND.value
            yield _gauge(
                "fencepost_clock_behind", "1 while scheduling waits for clocks that are behind.", float(behind)
            )


def _resource_gauges(form: StatusForm) -> Iterator[GaugeMetricFamily]:
    """Yield each voter's free space and table size, and the least free space among each credential's workers."""
    free = {each.name: each.free_bytes for each in form.voters if each.free_bytes is not None}
    yield _labelled_gauge("fencepost_voter_free_bytes", "Free space in a voter's data directory.", "voter", free)
    sizes = {each.name: each.data_bytes for each in form.voters if each.data_bytes is not None}
    yield _labelled_gauge("fencepost_voter_data_bytes", "Size of a voter's checkpoint.db.", "voter", sizes)
    reusable = {each.name: each.reusable_bytes for each in form.voters if each.reusable_bytes is not None}
    yield _labelled_gauge("fencepost_voter_reusable_bytes", "Free pages in a voter's checkpoint.db.", "voter", reusable)
    least: dict[str, int] = {}
    for each in form.workers or ():
        if each.free_bytes is not None:
            label = _worker_label(each.name)
            least[label] = min(each.free_bytes, least.get(label, each.free_bytes))
    yield _labelled_gauge("fencepost_worker_free_bytes", "Free space in a worker's data directory.", "worker", least)


def _worker_label(name: str) -> str:
    """Instance names change with each deployment, so they share a series."""
    credential, is_instance, _ = name.partition("/")
    return f"{credential}/*" if is_instance else credential


def _late_gauge(form: StatusForm) -> GaugeMetricFamily:
    counts: dict[str, int] = {}
    for group in form.late:
        counts[group.namespace] = counts.get(group.namespace, 0) + group.count
    help_text = "Occurrences of required work that are unfinished after required_within; a lower bound."
    return _labelled_gauge("fencepost_late_occurrences", help_text, "namespace", counts)


def _outstanding_gauge(counts: Mapping[str, int]) -> GaugeMetricFamily:
    help_text = "Occurrences of required work that have neither succeeded nor been resolved."
    return _labelled_gauge("fencepost_outstanding_occurrences", help_text, "namespace", counts)


def _condition_gauge(conditions: Iterable[ConditionForm]) -> GaugeMetricFamily:
    counts = Counter[tuple[str, ...]]()
    for each in conditions:
        flags = str(each.is_symptom).lower(), str(each.is_pending).lower()
        counts[each.name, each.severity, each.namespace or "", each.subject or "", *flags] += each.count
    family = GaugeMetricFamily(
        "fencepost_condition",
        "The number of runs, jobs or schedules that a present condition affects, or 1. If pending, it calls for no page yet.",
        labels=["condition", "severity", "namespace", "subject", "symptom", "pending"],
    )
    for labels, count in counts.items():
        family.add_metric(labels, count)
    return family


def _stranded_gauges(groups: Iterable[StrandedForm], wall_s: float) -> Iterator[GaugeMetricFamily]:
    stranded = GaugeMetricFamily(
        "fencepost_stranded_work",
        "Schedules, jobs and runs that cannot start.",
        labels=["namespace", "cause", "subject"],
    )
    waits = GaugeMetricFamily(
        "fencepost_slot_wait_seconds",
        "The longest current wait for a free slot, if over a minute.",
        labels=["namespace", "pool"],
    )
    for each in groups:
        if each.cause != "slots":
            stranded.add_metric([each.namespace, each.cause, each.subject], each.schedules + each.jobs + each.runs)
        elif each.since is not None:
            waits.add_metric([each.namespace, each.subject], wall_s - datetime.fromisoformat(each.since).timestamp())
    yield from (stranded, waits)


def _gauge(name: str, help_text: str, value: float) -> GaugeMetricFamily:
    """Build a Prometheus gauge with one unlabelled sample."""
    return GaugeMetricFamily(name, help_text, value=value)


def _labelled_gauge(name: str, help_text: str, label: str, values: Mapping[str, float]) -> GaugeMetricFamily:
    """Build a gauge with help text `help_text` and one sample per item of `values`, keyed by `label`."""
    family = GaugeMetricFamily(name, help_text, labels=[label])
    for label_value, value in values.items():
        family.add_metric([label_value], float(value))
    return family

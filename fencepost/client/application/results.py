"""The public names of the clients' results. The classes keep the names of their schemas in the HTTP API."""

from typing import TypeAlias

from fencepost.client import bulk
from fencepost.models.bulk import ItemResult
from fencepost.models.definitions import Applied
from fencepost.models.jobs import JobChanged, JobForm
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.outstanding.resolutions import PeriodResolved, RangeResolved, Resolved
from fencepost.models.runs import RunForm, RunMoved, ShowForm
from fencepost.models.schedules import Backfilled, ScheduleDeleted, ScheduleForm, ScheduleSwitched, Triggered

ApplyResult: TypeAlias = Applied
BackfillResult: TypeAlias = Backfilled
BulkItem: TypeAlias = ItemResult
BulkResult: TypeAlias = bulk.BulkResult
DeleteResult: TypeAlias = ScheduleDeleted
JobChange: TypeAlias = JobChanged
JobStatus: TypeAlias = JobForm
PauseResult: TypeAlias = ScheduleSwitched
PendingDecision: TypeAlias = DecisionForm
ResolvePeriodResult: TypeAlias = PeriodResolved
ResolveRangeResult: TypeAlias = RangeResolved
ResolveResult: TypeAlias = Resolved
RunChange: TypeAlias = RunMoved
RunStatus: TypeAlias = ShowForm
RunSummary: TypeAlias = RunForm
ScheduleStatus: TypeAlias = ScheduleForm
TriggerResult: TypeAlias = Triggered

"""Finds the stored commands that gain or lose `pipefail`. Their work stays the same, but their failures change."""

from collections.abc import Iterator, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import CommandTarget
from fencepost.worker.protocol.pipelines import has_pipeline, shell_line


def defer_pipefail(op: Apply, version: int) -> tuple[Apply, list[Finding]]:
    """Remove `pipefail` until every voter can store it, so that a file with a pipeline still applies in an upgrade."""
    if Feature.PIPEFAIL.is_in(version):
        return op, []
    specs, findings = list(op.schedules), []
    for index, spec in enumerate(specs):
        if isinstance(spec.target, CommandTarget) and spec.target.pipefail:
            specs[index] = replace(spec, target=replace(spec.target, pipefail=UNSET))
            findings.append(Finding(Code.PIPEFAIL_DEFERRED, spec.qualified_name, {"version": Feature.PIPEFAIL.since}))
    return replace(op, schedules=tuple(specs)), list(group_findings(findings))


def check_pipefail(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    return group_findings(Finding(code, spec.qualified_name) for spec in specs if (code := _find_change(context, spec)))


def _find_change(context: Context, spec: ScheduleSpec) -> Code | None:
    row, new = context.plan.live_row(spec), spec.target
    if row is None or not isinstance(old := row.spec.target, CommandTarget) or not isinstance(new, CommandTarget):
        return None
    if old.pipefail:
        return Code.PIPEFAIL_REMOVED if not new.pipefail and new.argv == old.argv else None
    if not new.pipefail or not has_pipeline(shell_line(old.argv) or ""):
        return None
    may_repeat = spec.retry.attempts != 1 and spec.idempotent is not True
    return Code.PIPEFAIL_RETRIES if may_repeat else Code.PIPEFAIL_ADDED

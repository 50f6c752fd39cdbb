"""Adds advice to the response of a committed change. It is read after the commit, so no voter stores or hashes it."""

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from msgspec import to_builtins

from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp, AttestOp, RetryNow
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.once.trigger_replacement import describe_replacement
from fencepost.runner.management.advice.rerun.known_repeats import find_repeat_of_run, needs_single_rerun
from fencepost.runner.management.advice.rerun.repeat_evidence import backfill_action
from fencepost.runner.management.advice.rerun.rerun_advice import rerun_action
from fencepost.runner.management.advice.rerun.retry_now import remaining_obstacle
from fencepost.runner.management.advice.rerun.second_run_warning import enable_warnings
from fencepost.runner.management.advice.rerun.trigger_warning import trigger_warnings

Fields: TypeAlias = Mapping[str, Any]


def _advise_trigger(commit: Commit, result: Fields) -> Fields:
    run = queries.run(commit.tables, result.get("run_id", ""))
    if run is None:
        return {}
    replacement = describe_replacement(commit, run)
    fields = {
        "replaces": replacement.due,
        "shifted_to": replacement.shifted_to,
        "warnings": [*replacement.warnings, *trigger_warnings(commit, run)],
    }
    return {name: value for name, value in fields.items() if value}


def _advise_enable(commit: Commit, result: Fields) -> Fields:
    fields: dict[str, Any] = {}
    if skipped := result.get("skipped"):
        fields["skipped"] = _with_backfill(commit, skipped, include_skipped=False)
    has_enabled = result.get("enabled") and not result.get("unchanged")
    schedule = queries.schedule(commit.tables, result.get("schedule_id", "")) if has_enabled else None
    if schedule is not None and (warnings := enable_warnings(commit, schedule)):
        fields["warnings"] = [*result.get("warnings", ()), *warnings]
    return fields


def _advise_retry_now(commit: Commit, result: Fields) -> Fields:
    obstacle = remaining_obstacle(Commit.read_only(commit.tables, 0, VERSION), result["run_id"])
    return {} if obstacle is None else {"warnings": [obstacle]}


def _advise_attestation(commit: Commit, result: Fields) -> Fields:
    fields = dict(_rerun_fields(commit, result)) if "run_id" in result else {}
    if attested := result.get("attested"):
        fields["attested"] = [{**each, **_rerun_fields(commit, each)} for each in attested]
    if skipped := result.get("skipped"):
        fields["skipped"] = [_with_backfill(commit, each, include_skipped=True) for each in skipped]
    return fields


def _rerun_fields(commit: Commit, attested: Fields) -> Fields:
    run = queries.run(commit.tables, attested["run_id"])
    if run is None or run.state is not RunState.QUIESCED or attested.get("rerun_refusal"):
        return {}
    if find_repeat_of_run(commit, run) is not None:
        return {"needs_single_rerun": True}
    action = rerun_action(Commit.read_only(commit.tables, 0, commit.version), run).action
    is_passed_over = needs_single_rerun(commit, run)
    return {"action": to_builtins(action), **({"needs_single_rerun": True} if is_passed_over else {})}


def _with_backfill(commit: Commit, skipped: Fields, *, include_skipped: bool) -> Fields:
    namespace, _, name = skipped["schedule"].partition("/")
    schedule = queries.schedule_named(commit.tables, namespace, name)
    first_ms, last_ms = parse_utc_ms(skipped["from"]), parse_utc_ms(skipped["to"])
    if schedule is None or first_ms is None or last_ms is None:  # a stored result may be older than a rename
        return skipped
    action = backfill_action(commit.tables, schedule, first_ms, last_ms, include_skipped=include_skipped)
    return {**skipped, "action": to_builtins(offer(commit, action))}


ADVISERS: Final[Mapping[type, Callable[[Commit, Fields], Fields]]] = {
    Trigger: _advise_trigger,
    SetEnabled: _advise_enable,
    RetryNow: _advise_retry_now,
    **dict.fromkeys((AttestOp, AttestIncarnationOp, AttestHostOp), _advise_attestation),
}
"""By type of operation. Each takes the fields of the response, and returns those to add or replace."""

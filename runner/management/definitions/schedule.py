"""Validates a schedule and converts it to its stored form. Voters and the file loader share these checks."""

from collections.abc import Iterable
from typing import Final

import msgspec

from fencepost.models.common import NAME_FORM
from fencepost.models.definitions import CatchUpBody, ScheduleBody
from fencepost.models.once import Once
from fencepost.models.status.conditions import is_calendar_ending
from fencepost.runner.calendar.zones import canonical_name
from fencepost.runner.ids import NAME, format_timestamp
from fencepost.runner.management.definitions.params import checked_params
from fencepost.runner.management.definitions.policies import (
    MAX_INTEGER,
    InvalidDefinition,
    check_webhook_is_undeclared,
    checked_catch_up,
    checked_count,
    checked_deadline,
    checked_duration,
    checked_jitter,
    checked_max_concurrent,
    checked_queue_limit,
    checked_required_within,
    checked_retry,
    declared_required,
    default_on_unknown,
)
from fencepost.runner.management.definitions.pool import checked_group
from fencepost.runner.management.definitions.shift import checked_shift
from fencepost.runner.management.definitions.triggers import (
    Calendars,
    checked_bounds,
    checked_trigger,
    referenced_calendars,
)
from fencepost.runner.schedule_spec import CatchUp, ScheduleSpec, calendar_ends, last_occurrence_ms
from fencepost.worker.protocol import CommandTarget, RemoteTarget, Target, TaskTarget, Value, WebhookTarget
from fencepost.worker.protocol.call_limits import (
    MAX_TARGET_BYTES,
    find_oversized_arguments,
    find_oversized_defaults,
    find_unstorable,
)
from fencepost.worker.protocol.kinds import TARGET_KEYS, TARGET_KINDS, kind_of
from fencepost.worker.protocol.login_sessions import login_session_warning
from fencepost.worker.protocol.pipelines import shell_line
from fencepost.worker.protocol.pod_rules import first_violation, probe_warning
from fencepost.worker.protocol.shared_defaults import (
    MAX_EXPANDED_BYTES,
    expanded_bytes,
)
from fencepost.worker.protocol.targets import PodTarget
from fencepost.worker.protocol.unset_fields import is_valid_leaf, leaves

RESERVED_ENV_PREFIX: Final = "FENCEPOST_"
SHELL_OPERATORS: Final = frozenset({"|", "||", "&&", ">", ">>", "2>&1"})

_NON_WEBHOOK_KEYS: Final = ("overlap", "max_concurrent", "queue_limit", "catch_up", "on_unknown")


def spec_of(body: ScheduleBody, calendars: Calendars, schedule_id: str) -> ScheduleSpec:
    """Validate a schedule's request body and convert it to its stored definition, filling in defaults.

    Args:
        calendars: those of the same request.
        schedule_id: used only if the name is new.

    Raises:
        InvalidDefinition: a setting is invalid or conflicts with another.
    """
    body = msgspec.structs.replace(body, timezone=canonical_name(body.timezone))
    former_names(body)
    trigger = checked_trigger(body)
    start_ms, end_ms = checked_bounds(body)
    target = _checked_target(body)
    kind = TARGET_KINDS[kind_of(target)]
    overlap = body.overlap or ("allow" if kind.is_delivery else "skip")
    return ScheduleSpec(
        namespace=body.namespace,
        name=body.name,
        schedule_id=schedule_id,
        trigger=trigger,
        timezone=body.timezone,
        overlap=overlap,
        pool=body.pool,
        group=checked_group(body.group),
        on_unknown=body.on_unknown or default_on_unknown(idempotent=body.idempotent),
        retry=checked_retry(
            body.retry, is_webhook=kind.is_delivery, has_exit_code=kind.has_exit_code, idempotent=body.idempotent
        ),
        target=target,
        retention_s=checked_duration(("retention_s",), body.retention_s),
        keep=checked_count("keep", body.keep),
        start_ms=start_ms,
        end_ms=end_ms,
        max_runs=checked_count("max_runs", body.max_runs),
        dst_gap=body.dst_gap,
        dst_fold=body.dst_fold,
        exclude=body.exclude,
        calendars=referenced_calendars(body, calendars),
        catch_up=CatchUp() if kind.is_delivery else checked_catch_up(body.catch_up or CatchUpBody()),
        jitter_ms=checked_jitter(body.jitter_ms),
        max_concurrent=None if kind.is_delivery else checked_max_concurrent(overlap, body.max_concurrent),
        queue_limit=checked_queue_limit(overlap, body.queue_limit),
        deadline_s=checked_deadline(body.deadline_s),
        expect_s=None if body.expect_s is None else checked_duration(("expect_s",), body.expect_s),
        shadow=body.shadow,
        params=checked_params(body, target),
        required=declared_required(body),
        idempotent=body.idempotent,
        required_within_s=checked_required_within(body.required_within_s, required=body.required),
        once=_checked_once(body),
        shift=checked_shift(body, trigger),
    )


def _checked_once(body: ScheduleBody) -> Once | msgspec.UnsetType:
    if body.once and body.manual:
        message = "does not apply to a manual schedule, which has no periods; give it a trigger, or leave `once` out"
        raise InvalidDefinition(("once",), message)
    return body.once


def former_names(body: ScheduleBody) -> tuple[str, ...]:
    """Return the names in `renamed_from` without their namespace, or raise InvalidDefinition."""
    given = (body.renamed_from,) if isinstance(body.renamed_from, str) else body.renamed_from or ()
    names = tuple(dict.fromkeys(each.removeprefix(f"{body.namespace}/") for each in given))
    for name in names:
        if "/" in name:
            raise InvalidDefinition(("renamed_from",), f"a schedule can be renamed only within {body.namespace}")
        if NAME.fullmatch(name) is None:
            raise InvalidDefinition(("renamed_from",), f"expected a name: {NAME_FORM}")
        if name == body.name:
            raise InvalidDefinition(("renamed_from",), "this is the schedule's own name; write its former name")
    return names


def _checked_target(body: ScheduleBody) -> Target:
    """Return the schedule's validated target; raise InvalidDefinition unless it has exactly one and settings fit it."""
    if len(body.targets) != 1:
        raise InvalidDefinition((), f"write exactly one of {', '.join(TARGET_KEYS[:-1])} and {TARGET_KEYS[-1]}")
    (target,) = body.targets
    if not isinstance(target, WebhookTarget):
        if body.deadline_s is not None:
            raise InvalidDefinition(
                ("deadline_s",), "applies only to webhooks; for other targets, use `window` in catch_up"
            )
        match target:
            case CommandTarget():
                return checked_command(target)
            case TaskTarget() if target.store_result is not msgspec.UNSET:
                raise InvalidDefinition(("call", "store_result"), "applies only to one-off jobs; leave it out")
            case TaskTarget():
                check_call(target)
            case RemoteTarget():
                _check_timeout("remote", target.timeout_ms)
                _check_body("remote", target.body)
            case PodTarget():
                _check_pod(target)
        return target
    return _checked_schedule_webhook(body, target)


def _checked_schedule_webhook(body: ScheduleBody, target: WebhookTarget) -> WebhookTarget:
    """Return a webhook in its stored form; raises InvalidDefinition if it or a setting of its schedule is invalid."""
    check_webhook_is_undeclared(idempotent=body.idempotent)
    for key in _NON_WEBHOOK_KEYS:
        if getattr(body, key) is not None:
            message = "does not apply to webhooks, which are delivered concurrently until their deadline"
            raise InvalidDefinition((key,), f"{message}; leave it out")
    return checked_webhook(target)


def checked_webhook(target: WebhookTarget) -> WebhookTarget:
    """Validate a webhook's body and secret fields, or raise `InvalidDefinition`; return it with a POST method unset."""
    _check_body("webhook", target.body)
    if target.method == "GET" and target.body not in {"", "{}"}:
        raise InvalidDefinition(("webhook", "body"), "a GET request has no body; put parameters in the endpoint's url")
    _check_secret_fields(target)
    # An explicit POST is stored like the default, which older voters and workers understand.
    return msgspec.structs.replace(target, method=msgspec.UNSET) if target.method == "POST" else target


def _check_secret_fields(target: WebhookTarget) -> None:
    """Raise `InvalidDefinition` if `secret_fields` is set but the request has no JSON object as its body."""
    if not target.secret_fields:
        return
    try:
        msgspec.json.decode("" if target.method == "GET" else target.body, type=dict[str, msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        raise InvalidDefinition(("webhook", "secret_fields"), "requires a request body that is a JSON object") from None


def _check_body(kind: str, body: str) -> None:
    """Raise InvalidDefinition if a target's request body exceeds half of MAX_TARGET_BYTES."""
    if len(body.encode()) > MAX_TARGET_BYTES // 2:
        raise InvalidDefinition((kind, "body"), f"it is longer than {MAX_TARGET_BYTES // 2} bytes")


def _check_timeout(kind: str, timeout_ms: int | None) -> None:
    """Raise InvalidDefinition if a target's timeout exceeds `MAX_INTEGER`."""
    if timeout_ms is not None and timeout_ms > MAX_INTEGER:
        raise InvalidDefinition((kind, "timeout_ms"), f"{timeout_ms} is too large; the maximum is {MAX_INTEGER}")


def check_call(call: TaskTarget) -> None:
    """Raise InvalidDefinition for an excessive timeout or unstorable arguments. The task's signature is not checked."""
    _check_timeout("call", call.timeout_ms)
    _check_argument(call.args, allow_null=True)
    if call.unset is not msgspec.UNSET:
        _check_argument(call.unset, ("call", "unset"))
        if not all(is_valid_leaf(leaf) for _, leaf in leaves(call.unset)):
            raise InvalidDefinition(("call", "unset"), "is not as the Python client writes it; remove it")
    if problem := find_oversized_arguments(call):
        raise InvalidDefinition(("call", "args"), problem)
    if call.defaults is not msgspec.UNSET:
        _check_defaults(call)


def _check_defaults(call: TaskTarget) -> None:
    keys = ("call", "defaults")
    if call.unset is not msgspec.UNSET:
        raise InvalidDefinition(keys, "cannot be combined with `unset`; remove one")
    if problem := find_oversized_defaults(call):
        raise InvalidDefinition(keys, problem)
    try:
        size = expanded_bytes(call)
    except ValueError as error:
        raise InvalidDefinition(keys, f"{error}; write every field in `args`, and remove `defaults`") from None
    if size > MAX_EXPANDED_BYTES:
        raise InvalidDefinition(keys, f"they add more than {MAX_EXPANDED_BYTES} bytes to the models; pass fewer models")


def _check_pod(pod: PodTarget) -> None:
    """Raise `InvalidDefinition` if a pod cannot be stored or could start twice. Kubernetes validates the rest at launch."""
    _check_timeout("pod", pod.timeout_ms)
    _check_argument(pod.spec or {}, ("pod", "spec"))
    _check_argument(pod.resources, ("pod", "resources"))
    if (violation := first_violation(pod)) is not None:
        keys, problem = violation
        raise InvalidDefinition(("pod", *keys), problem)
    if len(msgspec.json.encode(pod)) > MAX_TARGET_BYTES:
        raise InvalidDefinition(
            ("pod",), f"it is longer than {MAX_TARGET_BYTES} bytes; move large values to a ConfigMap"
        )


def _check_argument(value: object, keys: tuple[str, ...] = ("call", "args"), *, allow_null: bool = False) -> None:
    if problem := find_unstorable(value, allow_null=allow_null):
        raise InvalidDefinition(keys, problem)


def calendar_warnings(specs: Iterable[ScheduleSpec], now_ms: int) -> list[str]:
    """Return a warning for each calendar that is ending while schedules that exclude it continue."""
    ends = {end for spec in specs if (last_occurrence_ms(spec) or now_ms) >= now_ms for end in calendar_ends(spec)}
    return [
        f"calendar {name} has no dates after {last_date}, so it excludes nothing from then on; add the next dates"
        for name, last_date in sorted(ends)
        if is_calendar_ending(last_date, format_timestamp(now_ms))
    ]


def target_warning(spec: ScheduleSpec) -> str | None:
    """Return a warning about a valid target: a risky probe, shell syntax in `argv`, a login session or `retry_on`."""
    if warning := retry_on_warning(spec):
        return f"{spec.namespace}/{spec.name}: {warning}"
    if isinstance(spec.target, PodTarget) and (warning := probe_warning(spec.target)):
        return f"{spec.namespace}/{spec.name}: {warning}"
    if isinstance(spec.target, CommandTarget) and len(spec.target.argv) == 1 and " " in spec.target.argv[0]:
        fix = "list each argument separately, or use command.shell"
        return f"{spec.namespace}/{spec.name}: command.argv is a single program name that contains a space; {fix}"
    if isinstance(spec.target, CommandTarget) and (found := SHELL_OPERATORS & {*spec.target.argv}):
        fix = "use command.shell for pipes and redirections"
        return f'{spec.namespace}/{spec.name}: command.argv passes "{min(found)}" to the program as an argument; {fix}'
    if isinstance(spec.target, CommandTarget) and (warning := login_session_warning(spec.target.argv)):
        return f"{spec.namespace}/{spec.name}: {warning}"
    return None


def retry_on_warning(spec: ScheduleSpec) -> str | None:
    """Return a warning if a job or schedule lists exceptions to retry, but has only one attempt."""
    if isinstance(spec.target, TaskTarget) and spec.target.retry_on and spec.retry.attempts == 1:
        return "retry_on has no effect with one attempt; set attempts in retry"
    return None


def _has_nul(*parts: Value) -> bool:
    """Return whether any string contains a NUL character. Secret references are ignored."""
    return any(isinstance(part, str) and "\0" in part for part in parts)


def checked_command(command: CommandTarget) -> CommandTarget:
    """Return a command in its stored form; raise InvalidDefinition if a field is invalid or the whole is too long."""
    for i, argument in enumerate(command.argv):
        if "\0" in argument or not command.argv[0]:
            raise InvalidDefinition(("command", "argv", i), "an argument holds a NUL byte, or the program has no name")
    for name, value in command.env.items():
        if not name or "=" in name or _has_nul(name, value) or name.startswith(RESERVED_ENV_PREFIX):
            message = "is not a valid variable: it must have a name without '=', contain no NUL, and not start with FENCEPOST_"
            raise InvalidDefinition(("command", "env", name), f"{name[:60]!r} {message}")
    if command.cwd is not None and (not command.cwd or "\0" in command.cwd):
        raise InvalidDefinition(("command", "cwd"), "it is not a path")
    _check_timeout("command", command.timeout_ms)
    if len(msgspec.msgpack.encode(command)) > MAX_TARGET_BYTES:
        message = f"argv and env are longer than {MAX_TARGET_BYTES} bytes; put them in a file"
        raise InvalidDefinition(("command",), message)
    if command.pipefail and shell_line(command.argv) is None:
        raise InvalidDefinition(
            ("command", "pipefail"), 'needs command.shell, or an argv such as ["sh", "-c", "a | b"]'
        )
    return msgspec.structs.replace(command, pipefail=command.pipefail or msgspec.UNSET)

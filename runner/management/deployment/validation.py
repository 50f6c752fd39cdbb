"""Converts the definitions of an apply to its operation, and rejects those that are invalid by themselves."""

from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager

from msgspec import UNSET

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import ApplyBody
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.pool import pool_spec
from fencepost.runner.management.definitions.schedule import former_names, spec_of
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars
from fencepost.runner.schedule_spec import EndpointSpec, PoolSpec, ScheduleSpec


def build_operation(body: ApplyBody) -> Generator[None, object, Apply]:
    """Convert the definitions to an operation without caller and IDs, yielding between them. Rules become schedules."""
    calendars, specs, endpoints = Calendars(), list[ScheduleSpec](), list[EndpointSpec]()
    for i, calendar in enumerate(body.calendars):
        with _naming(f"calendar {calendar.name}"):
            calendars.add(i, calendar)
        yield
    for schedule in body.schedules:
        with _naming(f"schedule {schedule.namespace}/{schedule.name}"):
            specs.append(spec_of(schedule, calendars, ""))
        yield
    for rule in body.notify:
        with _naming(f"notify {rule.storage_namespace}/{rule.name}"):
            specs.append(rule_spec(rule))
        yield
    for endpoint in body.endpoints:
        with _naming(f"endpoint {endpoint.namespace}/{endpoint.name}"):
            endpoints.append(endpoint_spec(endpoint))
        yield
    pools = list[PoolSpec]()
    for pool in body.pools:
        with _naming(f"pool {pool.name}"):
            pools.append(pool_spec(pool))
    renamed = {f"{each.namespace}/{each.name}": former_names(each) for each in body.schedules if each.renamed_from}
    return Apply(UNSENT, tuple(pools), tuple(specs), tuple(endpoints), renamed_from=renamed or UNSET)


@contextmanager
def _naming(item: str) -> Iterator[None]:
    """Turn an invalid definition into a 422 that names the item and its key."""
    try:
        yield
    except (BadCalendar, InvalidDefinition) as error:
        raise invalid_item(item, _with_key_path(error.keys, str(error))) from error


def invalid_item(item: str, why: str) -> Problem:
    return Problem(422, "Unprocessable Content", f"{item}: {why}.", "not_done")


def _with_key_path(keys: Sequence[str | int], message: str) -> str:
    """Prefix a message with its key path, unless it already starts with it."""
    path = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys).removeprefix(".")
    return message if not path or message.startswith(f"{path} ") else f"{path}: {message}"

"""Recognizes a schedule whose name was edited in a watched file, which `dev` and `up` apply without pruning."""

from collections.abc import Collection

from msgspec.structs import replace

from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.runner.management.definitions.schedule import former_names


def with_implied_renames(body: ApplyBody, applied_before: Collection[str], client: Client) -> ApplyBody:
    """Add `renamed_from` to each new schedule that is the only one with the target of one that left the file.

    Otherwise it would escape the pause and the unfinished runs of the old one.
    """
    if not (removed := set(applied_before).difference(map(_full_name, body.schedules))):
        return body
    stored = {f"{row.namespace}/{row.name}" for row in client.read_all(api.schedules()).value}
    new = [each for each in body.schedules if _full_name(each) not in stored and not each.renamed_from]
    removed -= {f"{each.namespace}/{name}" for each in body.schedules for name in former_names(each)}
    old = [
        each for name in sorted(removed & stored) if new for each in client.read(api.definition(name)).value.schedules
    ]
    renamed: dict[str, ScheduleBody] = {}
    for schedule in old:
        successors = _with_same_target(schedule, new)
        if len(successors) == len(_with_same_target(schedule, old)) == 1:
            renamed[_full_name(successors[0])] = replace(successors[0], renamed_from=schedule.name)
    return replace(body, schedules=tuple(renamed.get(_full_name(each), each) for each in body.schedules))


def _with_same_target(schedule: ScheduleBody, others: Collection[ScheduleBody]) -> list[ScheduleBody]:
    targets = schedule.targets
    return [each for each in others if each.namespace == schedule.namespace and each.targets == targets]


def _full_name(schedule: ScheduleBody) -> str:
    return f"{schedule.namespace}/{schedule.name}"

"""The checks and pruning that `fencepost apply` does itself, because the voters are too old to.

A cluster before version 5 records no sources. Files without a set name prune there with one request per deletion.
Nothing else prunes, because a deployment's own schedules cannot be told from others.
"""

from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace

from fencepost.cli.arguments import schedule_name
from fencepost.cli.shell import Shell
from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.client.unfinished_runs import describe_unfinished_runs
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.definitions import ApplyBody, PreviewForm, ScheduleBody
from fencepost.models.schedules import DELETE_SCHEDULE, ScheduleForm
from fencepost.models.wording import abbreviate
from fencepost.runner.management.definitions.schedule import former_names
from fencepost.runner.management.forms.deployment_text import explain_deployment_refusal
from fencepost.runner.target_fields import task_or_work_of


def check_preview(arguments: Namespace, wanted: ApplyBody, preview: PreviewForm, client: Client) -> None:
    """Raise Failure if voters of release 0.5 would take over an unrelated schedule, or leave a copy of one running."""
    renames = preview.renames or {}
    declared = {f"{each.namespace}/{each.name}": each for each in wanted.schedules}
    stored = _read_schedules(client)
    for name, schedule in declared.items():
        old_name = renames.get(name, name)
        old = stored.get(old_name)
        if old is None:
            continue
        changed = set(preview.differences.get(name, ()))
        old_set = old.set or None
        if old.name not in {schedule.name, *former_names(schedule)}:
            is_pruned = arguments.prune and old_set == arguments.set
            if not is_pruned or "target" in changed:
                raise _refusal("former_name", schedule=name, conflicts_with=old_name)
            if schedule.max_runs is not None and (old.planned_runs or 0) >= schedule.max_runs:
                raise _refusal("never_runs", schedule=name, same_target_as=old_name)
        if "target" in changed and old_set and old_set != arguments.set:
            raise _refusal("other_set", schedule=name, conflicts_with=old_name, set=old_set)
    if not arguments.prune:
        return
    handled = {*declared, *renames.values(), *(preview.deletes or ())}
    namespaces = {*(each.namespace for each in wanted.schedules), *arguments.namespace}
    omitted = [row for name, row in stored.items() if name not in handled and row.namespace in namespaces]
    new = [declared[name] for name in (*preview.creates, *preview.revives) if name in declared]
    if copy := _find_copy(new, [row for row in omitted if not row.source], client):
        raise _refusal("possible_duplicate", schedule=copy[0], same_target_as=copy[1], source="none")


def _refusal(reason: str, **detail: str) -> Failure:
    return Failure(f"nothing was changed: {explain_deployment_refusal(reason, detail)}")


def _read_schedules(client: Client) -> dict[str, ScheduleForm]:
    return {f"{each.namespace}/{each.name}": each for each in client.read_all(api.schedules()).value}


def _find_copy(new: Sequence[ScheduleBody], kept: Sequence[ScheduleForm], client: Client) -> tuple[str, str] | None:
    """Return the names of a new schedule and of a kept one that has the same task or target, or None."""
    names = {task_or_work_of(target): f"{each.namespace}/{each.name}" for each in new for target in each.targets}
    has_only_tasks = all(each.call is not None for each in new)
    for row in kept:
        old_name = f"{row.namespace}/{row.name}"
        if row.task:
            name = names.get(row.task)
        elif has_only_tasks:
            continue  # a credential that is limited to tasks could not read this one's definition
        else:
            (old,) = client.read(api.definition(old_name)).value.schedules
            name = names.get(task_or_work_of(old.targets[0]))
        if name is not None:
            return name, old_name
    return None


def find_prunable(arguments: Namespace, wanted: ApplyBody, shell: Shell) -> list[str]:
    """Return the names to delete after the apply, and warn about omitted schedules that will stay.

    Raises:
        Failure: a schedule that would stay has the task or target of a new one, so the same work could run twice.
    """
    kept = {(each.namespace, each.name) for each in wanted.schedules}
    kept |= {(rule.storage_namespace, rule.name) for rule in wanted.notify}
    # A rule without a namespace is stored in its endpoint's, which may belong to another team.
    namespaces = {*(each.namespace for each in wanted.schedules), *(each.namespace for each in wanted.notify)}
    namespaces.update(arguments.namespace)
    client = replace(shell.client, allow_stale=False)  # even in a dry run, which would report nothing to delete
    schedules = _read_schedules(client)
    stored = {(each.namespace, each.name) for each in schedules.values()}
    is_pruned = not arguments.tasks and arguments.set is None
    if is_pruned:
        stored |= {(rule.namespace, rule.name) for rule in client.read_all(api.notification_rules()).value}
    omitted = [f"{namespace}/{name}" for namespace, name in sorted(stored - kept) if namespace in namespaces]
    if is_pruned or not omitted:
        return omitted
    new = [each for each in wanted.schedules if (each.namespace, each.name) not in stored]
    if copy := _find_copy(new, [schedules[name] for name in omitted], client):
        name, old = copy
        raise Failure(
            f"nothing was changed: {name} would run beside {old}, which has the same task or target, and which a cluster"
            " before version 5 can neither rename nor prune; if it is a rename, finish the upgrade and add renamed_from;"
            f" to start afresh, first run `fencepost delete {old}`; to keep both, apply once without --prune"
        )
    shell.warn(
        f"{abbreviate(omitted)}: not pruned, because a cluster before version 5 records no source;"
        " remove obsolete ones with `fencepost delete`"
    )
    return []


def delete_each(names: Sequence[str], key: str, because: str | None, shell: Shell) -> Exit:
    """Delete schedules and rules and print each result, in rounds because dependents must be deleted first.

    Returns REFUSED, with a warning for each name, if some cannot be deleted.

    Raises:
        Uncertain: with the `key` of the apply, so that repeating the command resumes the pruning.
    """
    remaining, refused = list(names), dict[str, str]()
    while remaining:
        refused.clear()
        for name in remaining:
            try:
                result = shell.client.change(DELETE_SCHEDULE.call(schedule_name(name)), shell.new_key(), because)
            except Failure as error:
                refused[name] = str(error)
            except Uncertain as error:
                raise Uncertain(key, f"applied, but the deletion of {name} is unconfirmed: {error}") from error
            else:
                shell.write(f"deleted: {name}", None)
                for line in describe_unfinished_runs(name, deleted) if (deleted := result.value_or_none) else ():
                    shell.warn(line)
        if len(refused) == len(remaining):
            break
        remaining = list(refused)
    for name, reason in refused.items():
        shell.warn(f"applied, but {name} was not deleted: {reason}")
    return Exit.REFUSED if refused else Exit.DONE

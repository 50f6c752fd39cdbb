"""`fencepost apply` for a cluster before version 5, which records no owners and cannot prune.

Files without a set name prune as they did then, with one request per deletion. Nothing else prunes, because a
deployment's own schedules cannot be told from others.
"""

from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace

from fencepost.cli import change_text
from fencepost.cli.arguments import schedule_name
from fencepost.cli.shell import Shell
from fencepost.client import api
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.definitions import ApplyBody
from fencepost.models.schedules import DELETE_SCHEDULE
from fencepost.models.wording import abbreviate


def find_prunable(arguments: Namespace, wanted: ApplyBody, shell: Shell) -> list[str]:
    """Return the names to delete after the apply, and warn about omitted schedules that will stay.

    Raises:
        Failure: a schedule that would stay has the target of a new one, so the same work could run twice.
    """
    kept = {(each.namespace, each.name) for each in wanted.schedules}
    kept |= {(rule.storage_namespace, rule.name) for rule in wanted.notify}
    # A rule without a namespace is stored in its endpoint's, which may belong to another team.
    namespaces = {*(each.namespace for each in wanted.schedules), *(each.namespace for each in wanted.notify)}
    namespaces.update(arguments.namespace)
    client = replace(shell.client, allow_stale=False)  # even in a dry run, which would report nothing to delete
    stored = {(each.namespace, each.name) for each in client.read_all(api.schedules()).value}
    is_pruned = not arguments.tasks and arguments.set is None
    if is_pruned:
        stored |= {(rule.namespace, rule.name) for rule in client.read_all(api.notification_rules()).value}
    omitted = [f"{namespace}/{name}" for namespace, name in sorted(stored - kept) if namespace in namespaces]
    if is_pruned or not omitted:
        return omitted
    new = [each for each in wanted.schedules if (each.namespace, each.name) not in stored]
    for name in omitted if new else ():
        for old in client.read(api.definition(name)).value.schedules:
            for each in (each for each in new if (each.namespace, each.targets) == (old.namespace, old.targets)):
                raise Failure(
                    f"nothing was changed: {each.namespace}/{each.name} has the same target as {name}, which a cluster"
                    " before version 5 can neither rename nor prune; finish the upgrade, or apply without --prune if"
                    " both should run"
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
                for line in change_text.unfinished_runs(name, deleted) if (deleted := result.value_or_none) else ():
                    shell.warn(line)
        if len(refused) == len(remaining):
            break
        remaining = list(refused)
    for name, reason in refused.items():
        shell.warn(f"applied, but {name} was not deleted: {reason}")
    return Exit.REFUSED if refused else Exit.DONE

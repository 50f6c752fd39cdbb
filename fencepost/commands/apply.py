"""`fencepost apply`, with its dry run and pruning."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from difflib import ndiff
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.cli import change_text
from fencepost.cli.arguments import schedule_name
from fencepost.cli.output import Bad, Good, Part
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_change
from fencepost.client import api
from fencepost.client.formatting import cell
from fencepost.client.sync import Client
from fencepost.commands.validate import add_declarations_option, load_sources
from fencepost.errors import Exit, Failure, InputError, Uncertain, Unprocessable
from fencepost.models.definitions import ApplyBody, EndpointBody, PreviewForm, ScheduleBody
from fencepost.models.schedules import DELETE_SCHEDULE
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.forms.schedules import body_of
from fencepost.schedules.file_text import file_text
from fencepost.schedules.importing.files import STDIN

_SIGNS: Final = {"-": Bad, "+": Good}


def register(commands: Commands) -> None:
    apply = add_change(commands, "apply", "Create or update schedules from files or code, atomically.", _apply)
    several = "schedule file, or - for standard input; repeat to apply several files as one set"
    apply.add_argument("-f", "--file", type=Path, action="append", default=[], metavar="FILE", help=several)
    add_declarations_option(apply)
    apply.add_argument(
        "--dry-run", action="store_true", help="show the changes without applying them; exit with 10 if there are any"
    )
    description = (
        "delete schedules and notification rules missing from the files; affects only namespaces used in the files"
    )
    apply.add_argument("--prune", action="store_true", help=description)
    apply.add_argument("--yes", action="store_true", help="prune without asking for confirmation")
    description = "run a past `at` even if another schedule already ran the same target at that time"
    apply.add_argument("--force", action="store_true", help=description)


def _apply(arguments: Namespace, shell: Shell) -> Exit:
    """Apply the schedule files, or preview them; with --prune, also delete definitions that they omit.

    Prints the result. Pruning needs confirmation or --yes.
    """
    if STDIN in arguments.file and shell.body is None and shell.sleep is None:
        raise InputError("-f - is available only in a shell: this standard input carries commands")
    if arguments.tasks and shell.sleep is None:
        raise InputError("--tasks is available only in a shell: it would import the application into this process")
    body = msgspec.Raw(shell.body or msgspec.json.encode(load_sources(arguments.file, arguments.tasks)))
    to_prune = _find_prunable(body, shell) if arguments.prune else []
    try:
        if arguments.dry_run:
            return _dry_run(arguments, shell, body, to_prune)
        if to_prune and not arguments.yes:
            _confirm_prune(to_prune, shell)
        key = shell.key(arguments)
        code = shell.change(Namespace(key=key, because=arguments.because), api.apply(body, force=arguments.force))
    except Unprocessable as error:
        raise Unprocessable(f"{', '.join(map(str, [*arguments.file, *arguments.tasks]))}: {error}") from error
    return _prune(to_prune, key, arguments.because, shell) if to_prune else code


def _dry_run(arguments: Namespace, shell: Shell, body: msgspec.Raw, to_prune: Sequence[str]) -> Exit:
    """Print what `apply` would change or delete; return `Exit.CHANGES` if there is anything."""
    result = shell.client.read(api.preview_apply(body, force=arguments.force), shell.key(arguments))
    shell.warn_if_stale(result)
    preview = result.value
    page = [
        *change_text.apply_preview(preview),
        *(Bad(f"would delete {name}") for name in to_prune),
        *differences(preview, _decode_definitions(body), shell.client),
    ]
    shell.write(shell.render(page, False), result.json)  # noqa: FBT003 -- signature of `Render`
    changes = (preview.creates, preview.changes, preview.revives, preview.pools, preview.endpoints, to_prune)
    return Exit.CHANGES if any(changes) else Exit.DONE


def _decode_definitions(body: msgspec.Raw) -> ApplyBody:
    """Decode the JSON definitions; raise InputError if they do not match the schema."""
    try:
        return msgspec.json.decode(body, type=ApplyBody)
    except msgspec.ValidationError as error:
        raise InputError(f"invalid definitions: {error}") from error


def _find_prunable(body: msgspec.Raw, shell: Shell) -> list[str]:
    """Return the stored schedules and rules that `body` omits, within the namespaces that it uses.

    A rule without a namespace is stored in its endpoint's, which may belong to another team, so it prunes nothing there.
    """
    wanted = _decode_definitions(body)
    kept = {(each.namespace, each.name) for each in wanted.schedules}
    kept |= {(rule.storage_namespace, rule.name) for rule in wanted.notify}
    namespaces = {each.namespace for each in wanted.schedules} | {rule.namespace for rule in wanted.notify}
    client = replace(shell.client, allow_stale=False)  # even in a dry run, which would report nothing to delete
    stored = {(each.namespace, each.name) for each in client.read_all(api.schedules()).value}
    stored |= {(rule.namespace, rule.name) for rule in client.read_all(api.notification_rules()).value}
    return [f"{namespace}/{name}" for namespace, name in sorted(stored - kept) if namespace in namespaces]


def _confirm_prune(names: Sequence[str], shell: Shell) -> None:
    """List the names and ask whether to delete them; raise Failure if declined, or InputError without a terminal."""
    if shell.confirm is None:
        raise InputError(f"this would delete {', '.join(names)}; add --yes to confirm")
    question = "Unfinished runs continue, and applying the same names restores them. Delete them? [y/N]"
    if not shell.confirm("\n".join([*(f"would delete {name}" for name in names), question])):
        raise Failure("nothing was changed")


def _prune(names: Sequence[str], key: str, because: str | None, shell: Shell) -> Exit:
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


def differences(preview: PreviewForm, applied: ApplyBody, client: Client) -> Iterator[Part]:
    """Fetch each changed schedule and endpoint and yield its removed and added lines, omitting unreadable ones."""
    calendars = Calendars.of(applied.calendars)
    changed = {*preview.changes, *preview.endpoints} - {*preview.new_endpoints}
    parts: list[ScheduleBody | EndpointBody] = [*applied.schedules, *applied.endpoints]
    for new in parts:
        name = f"{new.namespace}/{new.name}"
        if name in changed:
            with suppress(Failure):
                stored = client.read(api.definition(name)).value
                if isinstance(new, ScheduleBody):  # fill in the defaults, as the server does
                    before, after = (
                        _definition_lines(schedules=stored.schedules),
                        _definition_lines(schedules=(_as_stored(new, calendars),)),
                    )
                else:
                    same = tuple(each for each in stored.endpoints if each.name == new.name)
                    before, after = _definition_lines(endpoints=same), _definition_lines(endpoints=(new,))
                yield f"{cell(name)}:"
                yield from (_SIGNS[line[0]](f"  {cell(line)}") for line in ndiff(before, after) if line[0] in _SIGNS)


def _as_stored(schedule: ScheduleBody, calendars: Calendars) -> ScheduleBody:
    """Return the schedule normalized as the cluster would store it, for comparison."""
    return body_of(spec_of(schedule, calendars, ""))


def _definition_lines(**part: Any) -> list[str]:  # noqa: ANN401  # fields of ApplyBody
    """Render definitions as schedule file lines, with variables and headers sorted."""
    return file_text(msgspec.to_builtins(ApplyBody(**part), order="deterministic")).splitlines()

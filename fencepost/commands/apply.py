"""`fencepost apply`, with its dry run and pruning."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import ndiff
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.cli.arguments import name_argument
from fencepost.cli.output import Bad, Good, Part
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_change
from fencepost.cli.text import change_text
from fencepost.client import api
from fencepost.client.formatting import cell
from fencepost.client.results import Result
from fencepost.client.stored_definitions import fetch_definitions
from fencepost.client.sync import Client
from fencepost.client.unfinished_runs import describe_unfinished_runs
from fencepost.commands.validate import add_declarations_option, load_sources, notes_on_sources
from fencepost.errors import Exit, Failure, InputError, Unprocessable
from fencepost.models.calls import Change
from fencepost.models.definitions import Applied, ApplyBody, EndpointBody, PreviewForm, ScheduleBody
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.forms.schedules import body_of
from fencepost.schedules.file_text import file_text
from fencepost.schedules.importing.files import STDIN
lazy from fencepost.client.application.declared_schedules import declared_entries
lazy from fencepost.process.code_checks import call_warnings
lazy from fencepost.schedules.django_zone import describe_zoneless, find_zoneless

_SIGNS: Final = {"-": Bad, "+": Good}


def register(commands: Commands) -> None:
    apply = add_change(commands, "apply", "Create or update schedules from files or code, atomically.", _apply)
    several = "schedule file, or - for standard input; repeat to apply several files together"
    apply.add_argument("-f", "--file", type=Path, action="append", default=[], metavar="FILE", help=several)
    add_declarations_option(apply)
    apply.add_argument(
        "--dry-run", action="store_true", help="show the changes without applying them; exit with 10 if there are any"
    )
    description = "group name under which --prune tracks these definitions (default: their file's base name or module)"
    apply.add_argument("--set", type=name_argument, metavar="NAME", help=description)
    description = (
        "also delete what this set, file or module applied before and now omits, in the namespaces that it uses"
    )
    apply.add_argument("--prune", action="store_true", help=description)
    description = "also prune this namespace, to delete its last schedule; repeatable"
    apply.add_argument("--namespace", type=name_argument, action="append", default=[], metavar="NS", help=description)
    description = "also refuse if the apply looks like a rename, or might repeat or drop work"
    apply.add_argument("--strict", action="store_true", help=description)
    apply.add_argument("--yes", action="store_true", help="prune without asking for confirmation")
    description = "apply although it would repeat work that is not idempotent, or lose required work without a record"
    apply.add_argument("--force", action="store_true", help=description)
    description = "make new times take effect at once, even if that repeats or leaves out a period"
    apply.add_argument("--immediately", action="store_true", help=description)


def _apply(arguments: Namespace, shell: Shell) -> Exit:
    """Apply the definitions, or preview them, and print the result. Pruning needs confirmation or --yes."""
    if STDIN in arguments.file and shell.body is None and shell.sleep is None:
        raise InputError("-f - is available only in a shell: this standard input carries commands")
    if arguments.tasks and shell.sleep is None:
        raise InputError("--tasks is available only in a shell: it would import the application into this process")
    if arguments.namespace and not arguments.prune:
        raise InputError("--namespace selects what --prune deletes; add --prune, or remove it")
    body, key = msgspec.Raw(shell.body or _load_and_note(arguments, shell)), shell.key(arguments)
    try:
        return _send(arguments, shell, body, key)
    except Unprocessable as error:
        raise Unprocessable(f"{', '.join(map(str, [*arguments.file, *arguments.tasks]))}: {error}") from error


def _load_and_note(arguments: Namespace, shell: Shell) -> bytes:
    """Return the definitions as JSON, after printing the notes that the cluster cannot give."""
    body = load_sources(arguments.file, arguments.tasks, allow_empty=bool(arguments.namespace))
    for warning in call_warnings(body) if arguments.tasks else ():
        shell.warn(f"warning: {warning}")
    _print_notes(notes_on_sources(body, arguments.tasks), shell)
    if arguments.set:  # the names of its files may then vary, even between the tries of one key
        body = msgspec.structs.replace(body, sources=msgspec.UNSET)
    return msgspec.json.encode(body)


def _print_notes(notes: Sequence[str], shell: Shell) -> None:
    """Print on standard error, because scripts read the list of changes from standard output."""
    for note in notes:
        shell.warn(f"note: {note}")


def _source_options(arguments: Namespace, shell: Shell) -> dict[str, str | int | None]:
    declared = len(declared_entries()) if arguments.tasks else None
    options = api.source_query(declared, has_files=bool(arguments.file))
    if shell.body and not arguments.set:
        options = {"source": "client"}  # no later apply of code is expected to declare these
    namespaces = ",".join(arguments.namespace) or None
    return options | {"set": arguments.set, "prune": arguments.prune, "namespaces": namespaces}


def _send(arguments: Namespace, shell: Shell, body: msgspec.Raw, key: str) -> Exit:
    """Send the definitions with their source. The cluster prunes in the same change."""
    options = _source_options(arguments, shell) | {"strict": arguments.strict, "immediately": arguments.immediately}
    preview = api.preview_apply(body, force=arguments.force).with_query(**options)
    if arguments.tasks and (zoneless := find_zoneless(_decode_definitions(body), arguments.file, declared_entries())):
        _refuse_new(zoneless, shell.client.read(preview, key).value)
    if arguments.dry_run:
        client = replace(shell.client, allow_stale=False) if arguments.prune else shell.client
        return _print_preview(client.read(preview, key), body, shell)
    change = api.apply(body, force=arguments.force).with_query(**options)
    if arguments.prune and not arguments.yes:
        previewed = shell.client.read(preview, key).value
        deletes = previewed.deletes or []
        _print_notes(previewed.notes or (), shell)
        _confirm_prune(deletes, shell)
        change = change.with_query(max_deletions=len(deletes))
    _submit(change, key, arguments.because, shell)
    return Exit.DONE


def _refuse_new(zoneless: Sequence[str], preview: PreviewForm) -> None:
    """Raise InputError if the apply would create one of these schedules. Stored ones keep their times."""
    if created := sorted(set(zoneless).intersection(preview.creates)):
        raise InputError(describe_zoneless(created))


def _submit(change: Change[Applied], key: str, because: str | None, shell: Shell) -> None:
    """Send an apply, and print its result, its notes and the unfinished runs of what it pruned."""
    applied = shell.submit(Namespace(key=key, because=because), change)[1].value_or_none
    if applied is None:
        return
    _print_notes(applied.definition_notes or (), shell)
    for each in applied.deleted or ():
        for line in describe_unfinished_runs(f"{each.namespace}/{each.name}", each):
            shell.warn(line)


def _print_preview(result: Result[PreviewForm], body: msgspec.Raw, shell: Shell) -> Exit:
    """Print what `apply` would change; return `Exit.CHANGES` if there is anything."""
    shell.warn_if_stale(result)
    preview = result.value
    page = [*change_text.apply_preview(preview), *differences(preview, _decode_definitions(body), shell.client)]
    shell.write(shell.render(page, False), result.json)  # noqa: FBT003 -- signature of `Render`
    _print_notes(preview.definition_notes or (), shell)
    changes = (preview.creates, preview.changes, preview.revives, preview.pools, preview.endpoints, preview.deletes)
    return Exit.CHANGES if any(changes) else Exit.DONE


def _decode_definitions(body: msgspec.Raw) -> ApplyBody:
    """Decode the JSON definitions; raise InputError if they do not match the schema."""
    try:
        return msgspec.json.decode(body, type=ApplyBody)
    except msgspec.ValidationError as error:
        raise InputError(f"invalid definitions: {error}") from error


def _confirm_prune(names: Sequence[str], shell: Shell) -> None:
    """List the names and ask whether to delete them; raise Failure if declined, or InputError without a terminal."""
    if not names:
        return
    if shell.confirm is None:
        raise InputError(f"this would delete {', '.join(names)}; add --yes to confirm")
    question = "Unfinished runs continue, and applying the same names restores them. Delete them? [y/N]"
    if not shell.confirm("\n".join([*(f"would delete {name}" for name in names), question])):
        raise Failure("nothing was changed")


def differences(preview: PreviewForm, applied: ApplyBody, client: Client) -> Iterator[Part]:
    """Fetch each changed schedule and endpoint and yield its removed and added lines, omitting unreadable ones."""
    calendars = Calendars.of(applied.calendars)
    changed = {*preview.changes, *preview.endpoints} - {*preview.new_endpoints}
    parts: list[ScheduleBody | EndpointBody] = [*applied.schedules, *applied.endpoints]
    renames = preview.renames or {}
    stored_names = {name: renames.get(name, name) for name in map(_full_name, parts) if name in changed}
    definitions = fetch_definitions(client, set(stored_names.values()))
    for new in parts:
        name = _full_name(new)
        stored = definitions.get(stored_names[name]) if name in changed else None
        if stored is None:
            continue
        if isinstance(new, ScheduleBody):
            before = _definition_lines(schedules=stored.schedules)
            after = _definition_lines(schedules=(_as_stored(new, calendars),))
        else:
            before = _definition_lines(endpoints=tuple(each for each in stored.endpoints if each.name == new.name))
            after = _definition_lines(endpoints=(new,))
        if before != after:  # `--immediately` can change a schedule whose definition stays
            yield f"{cell(name)}:"
        yield from _changed_lines(before, after)


def _changed_lines(before: list[str], after: list[str]) -> Iterator[Part]:
    """Yield the removed and added lines. One that has only moved inside an argument gets a note instead."""
    kept = {line for line in {*before} & {*after} if line.startswith("call.args.")}
    changes = [line for line in ndiff(before, after) if line[0] in _SIGNS]
    yield from (_SIGNS[line[0]](f"  {cell(line)}") for line in changes if line[2:] not in kept)
    if moved := dict.fromkeys(line[2:].partition(" = ")[0] for line in changes if line[2:] in kept):
        yield f"  the task receives the keys of an argument in another order: {cell(', '.join(moved))} moved"


def _full_name(definition: ScheduleBody | EndpointBody) -> str:
    return f"{definition.namespace}/{definition.name}"


def _as_stored(schedule: ScheduleBody, calendars: Calendars) -> ScheduleBody:
    """Return the schedule normalized as the cluster would store it, for comparison."""
    return body_of(spec_of(schedule, calendars, ""))


def _definition_lines(**part: Any) -> list[str]:  # noqa: ANN401  # fields of ApplyBody
    """Render definitions as schedule file lines, with variables and headers sorted."""
    body = ApplyBody(**part)
    tables = msgspec.to_builtins(body, order="deterministic")
    for schedule, table in zip(body.schedules, tables.get("schedules", ()), strict=True):
        if schedule.call is not None:  # the order inside an argument is stored
            table["call"]["args"] = dict(sorted(schedule.call.args.items()))
    return file_text(tables).splitlines()

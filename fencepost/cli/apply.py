"""`fencepost apply`: schedule files as one set, and with `--prune` the end of what their namespaces have beside it."""

from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

import msgspec

from fencepost.cli import schedule_text
from fencepost.cli.differences import differences
from fencepost.cli.output import Bad, Part
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_change, schedule_name, told
from fencepost.errors import Exit, Failure, Mistake, Uncertain, Unfitting
from fencepost.models.requests import ApplyBody
from fencepost.schedules.importing.files import STDIN
from fencepost.schedules.schedule_set import load_set


def add_apply(commands: Commands) -> None:
    """Add the command."""
    apply = add_change(commands, "apply", "Create or update schedules from files, atomically.", _apply)
    several = "schedule file, or - for standard input; repeat to apply several files as one set"
    apply.add_argument("-f", "--file", type=Path, action="append", required=True, metavar="FILE", help=several)
    apply.add_argument(
        "--dry-run", action="store_true", help="show the changes without applying them; exit with 10 if there are any"
    )
    what = "delete schedules and notification rules missing from the files; affects only namespaces used in the files"
    apply.add_argument("--prune", action="store_true", help=what)
    apply.add_argument("--yes", action="store_true", help="prune without asking for confirmation")
    what = "run a past `at` even if another schedule already ran the same target at that time"
    apply.add_argument("--force", action="store_true", help=what)


def _apply(arguments: Namespace, shell: Shell) -> Exit:
    if STDIN in arguments.file and shell.body is None and shell.sleep is None:
        raise Mistake("-f - is for a shell: commands come from this standard input")
    body = msgspec.json.encode(load_set(arguments.file)) if shell.body is None else shell.body
    left_out = _left_out(body, shell) if arguments.prune else []
    try:
        if arguments.dry_run:
            return _rehearsed(arguments, shell, body, left_out)
        if left_out and not arguments.yes:
            _confirm(left_out, shell)
        key = shell.key(arguments)
        done = shell.change(Namespace(key=key, because=arguments.because), _path(arguments), body)
    except Unfitting as fault:
        raise Unfitting(f"{', '.join(map(str, arguments.file))}: {fault}") from fault
    return _ended(left_out, key, shell) if left_out else done


def _path(arguments: Namespace) -> str:
    return "/v1/apply?force=true" if arguments.force else "/v1/apply"


def _rehearsed(arguments: Namespace, shell: Shell, body: bytes, left_out: Sequence[str]) -> Exit:
    answer = shell.client.rehearse(_path(arguments), body, shell.key(arguments))
    shell.warn_if_stale(answer)
    preview = answer.content
    ends: list[Part] = [Bad(f"would end {name}") for name in left_out]
    page = [*told(preview, schedule_text.preview), *ends, *differences(preview, body, shell.client)]
    shell.write(shell.render(page, False), preview)  # noqa: FBT003 -- as `Draw` says
    changes = any(preview.get(key) for key in ("creates", "changes", "revives", "pools", "endpoints"))
    return Exit.CHANGES if changes or left_out else Exit.DONE


def _left_out(body: bytes, shell: Shell) -> list[str]:
    """Return the schedules and rules that a set does not name, in the namespaces that are written there.

    A rule without a namespace has that of its endpoint, which is another's perhaps: it prunes nothing there.
    """
    wanted = msgspec.json.decode(body, type=ApplyBody)
    named = {(each.namespace, each.name) for each in wanted.schedules} | {
        (each.home, each.name) for each in wanted.notify
    }
    namespaces = {each.namespace for each in wanted.schedules} | {each.namespace for each in wanted.notify}
    rows = [row for path in ("/v1/schedules", "/v1/notify") for row in shell.client.read_all(path).content]
    there = {(str(row["namespace"]), str(row["name"])) for row in rows}
    return ["/".join(each) for each in sorted(there - named) if each[0] in namespaces]


def _confirm(left_out: Sequence[str], shell: Shell) -> None:
    """Let a person say that what the set leaves out is to end.

    Raises:
        Mistake: nobody can be asked.
        Failure: the answer is no.
    """
    if shell.confirm is None:
        raise Mistake(f"this would end {', '.join(left_out)}; add --yes if that is meant")
    lines = [f"would end {name}" for name in left_out]
    question = "Their open runs go on, and an apply that names them brings them back. End them? [y/N]"
    if not shell.confirm("\n".join([*lines, question])):
        raise Failure("nothing was changed")


def _ended(left_out: Sequence[str], key: str, shell: Shell) -> Exit:
    """End schedules and rules, one by one; one that another one needs comes after it.

    Raises:
        Uncertain: of one of them; the same command with the key of the apply goes on where this one stopped.
    """
    left, refused = list(left_out), dict[str, str]()
    while left:
        refused.clear()
        for name in left:
            try:
                shell.client.change(
                    "/v1/delete", msgspec.json.encode(schedule_name(name)), shell.key(Namespace(key=None))
                )
            except Failure as fault:
                refused[name] = str(fault)
            except Uncertain as fault:
                raise Uncertain(key, f"applied, but whether {name} has ended is not known: {fault}") from fault
            else:
                shell.write(f"ended: {name}", None)
        if len(refused) == len(left):
            break
        left = list(refused)
    for name, why in refused.items():
        shell.warn(f"applied, but {name} has not ended: {why}")
    return Exit.REFUSED if refused else Exit.DONE

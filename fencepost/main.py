"""The `fencepost` command: what a person typed to an exit code, with one line on standard error for everything that went wrong."""

import errno
import io
import os
import platform
import secrets
import shlex
import sys
import time
import uuid
from argparse import Namespace
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime
from functools import cache, partial
from getpass import getpass
from pathlib import Path
from typing import TextIO
from urllib.parse import urlsplit

from fencepost.admin import init, prepare
from fencepost.admin.requirements import kernel_warning
from fencepost.cli.commands import parser
from fencepost.cli.job_output import redirected_streams
from fencepost.cli.output import Page, as_json, plain
from fencepost.cli.parser import Help
from fencepost.cli.shell import Shell, schedule_name
from fencepost.cli.validate import format_report
from fencepost.client.sync import Client, RetryPolicy, http_client
from fencepost.cluster.errors import Unfit
from fencepost.config.console_file import load_console
from fencepost.config.files import ClientConfig, load_client, load_node, load_worker, recovery_beside
from fencepost.config.invitation import MAX_CHARS, Invitation
from fencepost.config.layout import FOLDER, LOOPBACK, Layout, display_name
from fencepost.errors import Exit, Failure, Mistake, Uncertain, Unwritten
from fencepost.runner.ids import uuid7
from fencepost.schedules.json_schema import schedule_file_schema
from fencepost.schedules.public_holidays import dates_file, years_of
from fencepost.schedules.schedule_set import load_set
from fencepost.schedules.validation import validate

ETC = (
    Path("/etc/fencepost"),
    Path("/etc/fencepost-worker"),
)  # where the Debian package has a voter's files and a worker's
INTERRUPTED = 130  # what shells say of a command that Ctrl-C ended


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; returns its exit code."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # a terminal without UTF-8 is no reason to fail
    try:
        return _dispatch(sys.argv[1:] if argv is None else argv, os.environ)
    except Mistake as fault:
        for line in fault.lines:
            _warn(line)
        return Exit.USAGE
    except (Failure, Unfit) as fault:
        return _ended(str(fault), Exit.REFUSED)
    except Uncertain as fault:
        _warn(str(fault))
        _complain(f"outcome unknown; repeat with {fault.repeat_with()}")
        return Exit.UNKNOWN
    except Unwritten as fault:  # only what reads comes here: a change that was done stays done
        return Exit.REFUSED if fault.reader_left else _ended(str(fault), Exit.REFUSED)
    except KeyboardInterrupt:
        return _ended("interrupted", INTERRUPTED)


def _dispatch(words: Sequence[str], environ: Mapping[str, str]) -> int:
    try:
        arguments = parser().parse_words(words)
    except Help as wanted:
        _say(str(wanted))
        return Exit.DONE
    match arguments.command:
        case alone if alone in _ALONE:
            return _ALONE[alone](arguments)
        case "runner" | "worker" | "console" | "dev" | "up" if "do" not in arguments:
            return _serve(arguments)
        case "mcp":
            return _mcp(arguments, environ)
        case "voter" if arguments.action == "prepare":
            return _prepare(arguments)
        case _:
            return _client_command(arguments, environ)


def _serve(arguments: Namespace) -> int:
    """Run until told to end; a mistake or a client command does not wait for a server's imports."""
    if platform.system() != "Linux":
        raise Failure(f"`fencepost {arguments.command}` runs on Linux alone, and this is {platform.system()}")
    match arguments.command:
        case "runner":
            node = load_node(arguments.config)
            from fencepost.process import runner_process  # noqa: PLC0415

            return runner_process.run(node, partial(load_node, arguments.config))
        case "worker":
            if arguments.config is None:
                raise Mistake("`fencepost worker` needs --config FILE, and `fencepost worker add` invites a new one")
            worker = load_worker(arguments.config)
            from fencepost.process import worker_process  # noqa: PLC0415

            return worker_process.run(
                worker, modules=arguments.tasks, hands_over=arguments.hand_over, own_cgroup=arguments.own_cgroup
            )
        case "console":
            console = load_console(arguments.config)
            from fencepost.console import server  # noqa: PLC0415 - no other command waits for it

            return server.run(console)
        case how:
            from fencepost.process import one_machine  # noqa: PLC0415

            return one_machine.run(arguments.file, arguments.data, _say, live=how == "dev", modules=arguments.tasks)


def _mcp(arguments: Namespace, environ: Mapping[str, str]) -> Exit:
    if arguments.recovery is not None and not arguments.allow_changes:
        raise Mistake("--recovery goes with --allow-changes: to attest is a change")
    try:
        from fencepost.mcp import server  # noqa: PLC0415 - the library may be missing
    except ImportError as fault:
        raise Mistake(
            f"the MCP library is missing from {sys.prefix}; reinstall Fencepost with its `mcp` extra, using the tool that"
            " installed it. In a checkout: `uv tool install --force '.[mcp]'`, `pipx install --force '.[mcp]'` or"
            f" `{shlex.quote(sys.executable)} -m pip install '.[mcp]'`"
        ) from fault
    server.run(_config(arguments, environ), arguments.recovery, allow_changes=arguments.allow_changes)
    return Exit.DONE


def _after_init(arguments: Namespace) -> str:
    folder = arguments.folder
    if arguments.cluster_id:  # its voters are lost
        return f"next: fencepost restore BACKUP {folder} (docs/how-to/disaster-recovery.md)"
    voter = f"`fencepost runner --config {folder / 'node1.toml'}`"
    return f"next: start each voter, as with {voter}, and then each worker, as with `fencepost worker`"


def _doctor(arguments: Namespace) -> Exit:
    from fencepost.doctor.checks import evaluate  # noqa: PLC0415 - no other command waits for it
    from fencepost.doctor.collect import Clocks, collect_facts  # noqa: PLC0415 - the same
    from fencepost.doctor.report import as_page  # noqa: PLC0415 - the same

    config = os.environ.get("FENCEPOST_CONFIG")
    installed = [each for each in ETC if any(each.glob("*.toml"))] or [*ETC[:1]]
    named = arguments.config or ([Path(config).parent] if config else installed)
    findings = evaluate(collect_facts(named, Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)))
    write = _draw if sys.stdout is not None and sys.stdout.isatty() else plain
    _say(as_json([asdict(each) for each in findings]) if arguments.json else write(as_page(findings), False))  # noqa: FBT003 -- as `Draw` says
    return Exit.REFUSED if any(each.verdict == "wrong" for each in findings) else Exit.DONE


def _init(arguments: Namespace) -> Exit:
    layout = Layout(
        cluster_id=arguments.cluster_id or str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        voters=arguments.voters,
        workers=arguments.workers,
        base_port=arguments.base_port,
        hosts=_hosts(arguments),
        tls_from_ms=time.time_ns() // 1_000_000 if arguments.host else None,
        name=display_name(arguments.folder.absolute().name),
    )
    init.create(arguments.folder, layout, secrets.token_hex)
    if (warning := kernel_warning()) is not None:
        _warn(warning)
    try:
        _say(f"created {arguments.folder}: {', '.join(layout.files())}\n{_after_init(arguments)}")
    except Unwritten as fault:
        _warn(f"created {arguments.folder}; {fault}")
    return Exit.DONE


def _prepare(arguments: Namespace) -> Exit:
    from fencepost.doctor.collect import Clocks, peer_generation  # noqa: PLC0415 - few commands wait for it

    config = load_node(arguments.config)
    clocks = Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)
    generation = arguments.generation or peer_generation(config, clocks)
    disk_id = prepare.prepare(config, secrets.token_hex, generation or 1)
    if generation is None:
        _warn(prepare.UNKNOWN_GENERATION_WARNING)
    try:
        _say(prepare.next_steps(config, arguments.config, disk_id))
    except Unwritten as fault:
        _warn(f"prepared {config.data_dir}: disk {disk_id}; {fault}")
    return Exit.DONE


def _restore(arguments: Namespace) -> Exit:
    from fencepost.admin import restore  # noqa: PLC0415 - no other command waits for it
    from fencepost.process.one_machine import is_reachable  # noqa: PLC0415 - the same

    statement = f"{arguments.statement} ({arguments.evidence})"
    wish = restore.RestoreRequest(
        arguments.backup, arguments.folder, arguments.attester, statement, arguments.generation
    )
    restored = restore.restore_backup(wish, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    try:
        _say(restore.next_steps(restored))
    except Unwritten as fault:
        _warn(f"restored {arguments.folder} as generation {restored.generation}; {fault}")
    return Exit.DONE


def _grow(arguments: Namespace) -> Exit:
    from fencepost.admin import grow  # noqa: PLC0415 - no other command waits for it
    from fencepost.process.one_machine import is_free  # noqa: PLC0415 - the same

    here = grow.Host(time.time_ns() // 1_000_000, secrets.token_hex, is_free)
    next_steps = grow.grow(arguments.folder, arguments.host, here)
    try:
        _say(next_steps)
    except Unwritten as fault:
        _warn(f"{arguments.folder} has three voters now; {fault}")
    return Exit.DONE


def _migrate(arguments: Namespace) -> Exit:
    from fencepost.admin.migrate import migrate  # noqa: PLC0415 - keeps other commands fast
    from fencepost.process.one_machine import is_reachable  # noqa: PLC0415 - the same

    report = migrate(arguments.folder, time.time_ns() // 1_000_000, secrets.token_hex, is_reachable)
    try:
        _say(report)
    except Unwritten as fault:
        _warn(f"{arguments.folder} is migrated; {fault}")
    return Exit.DONE


def _hosts(arguments: Namespace) -> dict[str, str]:
    known = {f"node{i}" for i in range(1, arguments.voters + 1)}
    hosts: dict[str, str] = {}
    for node, host in arguments.host:
        if node not in known or node in hosts:
            raise Mistake(f"--host {node}: name each of {', '.join(sorted(known))} at most once")
        hosts[node] = host
    return hosts


def _calendar(arguments: Namespace) -> Exit:
    _say(dates_file(arguments.country, arguments.part, years_of(arguments.years)))
    return Exit.DONE


def _validate(arguments: Namespace) -> Exit:
    report = validate(load_set(arguments.file), time.time_ns() // 1_000_000)
    _say(format_report(report, json=arguments.json))
    for warning in report.warnings:
        _warn(f"warning: {warning}")
    return Exit.DONE


def _schema(_: Namespace) -> Exit:
    _say(as_json(schedule_file_schema()))
    return Exit.DONE


def _import(arguments: Namespace) -> Exit:
    """Print another scheduler's jobs as a schedule file, and the job counts on standard error."""
    from fencepost.schedules.importing import files, formats, host  # noqa: PLC0415 - no other command waits for them
    from fencepost.schedules.importing.job import Defaults  # noqa: PLC0415 - the same

    namespace = arguments.namespace and schedule_name(f"{arguments.namespace}/x", "namespace").namespace
    system = False if arguments.user else arguments.system or files.is_system_crontab(arguments.file) or None
    defaults = Defaults(
        namespace=namespace,
        timezone=arguments.tz,
        system=system,
        host_timezone=host.timezone(os.environ),
        shadow=arguments.shadow,
        pool=arguments.pool,
        is_user=cache(host.is_user),
        is_program=cache(host.is_program),
        instances=tuple(arguments.instance or ()),
    )
    source = files.read_source(arguments.file, system=bool(system), encoding=arguments.encoding)
    try:
        written = formats.schedule_files(source, arguments.format, defaults, time.time_ns() // 1_000_000)
    except Mistake as fault:
        raise Mistake(f"{arguments.file}: {fault}") from fault
    if arguments.into is not None:
        files.write_into(arguments.into, written.files)
    elif len(written.files) > 1:
        most = f"{written.active} schedules exceed the limits of one `fencepost apply`"
        raise Mistake(f"{arguments.file}: {most}; --into DIR writes {len(written.files)} files to a new directory")
    else:
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")  # TOML is UTF-8 in any locale
        _say(written.files[0])
    _warn(written.summary)
    return Exit.DONE


def _completion(arguments: Namespace) -> Exit:
    from fencepost.cli.completion import script  # noqa: PLC0415 - no other command waits for it

    _say(script(parser(), arguments.shell))
    return Exit.DONE


def _join(arguments: Namespace) -> Exit:
    from fencepost.cli.join import redeem_invitation  # noqa: PLC0415 - no other command waits for it

    if _is_terminal():
        text = getpass("invitation (it is not shown): ")
    else:
        text = "" if sys.stdin is None else sys.stdin.read(MAX_CHARS)
    randomness = secrets.SystemRandom()
    patience = RetryPolicy(mono_s=time.monotonic, pause=time.sleep)
    next_step = redeem_invitation(
        arguments.folder,
        Invitation.read(text),
        patience,
        lambda: uuid7(time.time_ns() // 1_000_000, randomness),
        secrets.token_hex,
    )
    try:
        _say(next_step)
    except Unwritten as fault:
        _warn(f"{next_step}; {fault}")
    return Exit.DONE


_ALONE = {
    "completion": _completion,
    "init": _init,
    "import": _import,
    "calendar": _calendar,
    "doctor": _doctor,
    "grow": _grow,
    "join": _join,
    "migrate": _migrate,
    "restore": _restore,
    "schema": _schema,
    "validate": _validate,
}


def _client_command(arguments: Namespace, environ: Mapping[str, str]) -> Exit:
    shell = Shell(
        connect=cache(lambda: _client(_config(arguments, environ))),
        write=lambda text, _: _say(text),
        write_error=lambda text: _write(text, sys.stderr),
        warn=_warn,
        deprecated=_warn,
        now_ms=lambda: time.time_ns() // 1_000_000,
        render=_draw if sys.stdout is not None and sys.stdout.isatty() else plain,
        confirm=_ask if _is_terminal() else None,
        sleep=time.sleep,
        pipes=redirected_streams,
        recovery=lambda: recovery_beside(_config(arguments, environ)),
    )
    done: Exit = arguments.do(arguments, shell)
    return done


def _draw(page: Page, local: bool) -> str:  # noqa: FBT001 -- as `Draw` says
    """Write a page for the person at this terminal; a pipe does not wait for what that needs."""
    from rich.console import Console  # noqa: PLC0415 - only a terminal needs it

    from fencepost.cli.terminal import Terminal  # noqa: PLC0415 - the same

    return Terminal(Console(), datetime.fromtimestamp(time.time_ns() / 1e9, UTC), local).render(page)


def _config(arguments: Namespace, environ: Mapping[str, str]) -> Path:
    path = arguments.config or environ.get("FENCEPOST_CONFIG")
    if path:
        return Path(path)
    found = Path(FOLDER, "operator.toml")
    if not os.access(found, os.F_OK):  # where this user may not look there is none for him either
        installed = ETC[0] / found.name
        if os.access(installed, os.R_OK):  # by root alone
            return installed
        there = _nearby() or "DIR/operator.toml"
        raise Mistake(f"no configuration: give --config {there}, or set FENCEPOST_CONFIG to it")
    if found.stat().st_uid != os.geteuid() or not _stays_here(load_client(found)):
        raise Mistake(f"{found} is another user's, or names another machine; if you trust it, say --config {found}")
    return found


def _nearby() -> str | None:
    """Return a person's configuration that is there, as a word for a shell: in a folder where `join` or `init` put it."""
    folders = (Path(FOLDER), Path(), Path("~/fencepost").expanduser(), ETC[0])
    files = (folder / f"{role}.toml" for folder in folders for role in ("operator", "viewer", "recovery"))
    return next((shlex.quote(str(file)) for file in files if os.access(file, os.R_OK)), None)


def _stays_here(config: ClientConfig) -> bool:
    """Return whether a credential goes to this machine alone: a folder that one enters may name any file as that."""
    return all(urlsplit(url).hostname == LOOPBACK for url in config.management_urls)


def _client(path: Path) -> Client:
    return http_client(load_client(path), RetryPolicy(mono_s=time.monotonic, pause=time.sleep))


def _is_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout))


def _ask(question: str) -> bool:
    _say(question)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _say(text: str) -> None:
    """Write one text to standard output, as `_write` does."""
    _write(text, sys.stdout)


def _write(text: str, stream: TextIO | None) -> None:
    """Write one text, all of it or Unwritten: what stays in a buffer may be lost in silence."""
    if stream is None:  # closed before we began
        raise Unwritten(OSError(errno.EBADF, os.strerror(errno.EBADF)))
    try:
        stream.write(text + "\n")
        stream.flush()
    except OSError as fault:
        _give_up(stream)
        raise Unwritten(fault) from fault


def _warn(line: str) -> None:
    _complain("fencepost: " + "".join(each if each.isprintable() else "\N{REPLACEMENT CHARACTER}" for each in line))


def _complain(line: str) -> None:
    """Write one line to standard error; where it cannot be written, the exit code has to do."""
    with suppress(OSError):
        try:
            if sys.stderr is not None:
                sys.stderr.write(line + "\n")
        except OSError:
            _give_up(sys.stderr)


def _give_up(stream: TextIO | None) -> None:
    """Let a stream write to nowhere, or the interpreter fails once more on what it still holds when it ends."""
    if stream is not None:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _ended(line: str, code: int) -> int:
    _warn(line)
    return code

"""`fencepost doctor`."""

import os
import time
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Final

from fencepost.cli.output import Bad, Good, Part, Warn, as_json
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.remote import ETC, is_loopback_only, is_own_file, untrusted_config_error
from fencepost.cli.stdio import render_page, write_stdout
from fencepost.client.formatting import plural
from fencepost.config.layout import FOLDER
from fencepost.errors import Exit
lazy from fencepost.doctor.checks import Finding, evaluate
lazy from fencepost.doctor.collect import Clocks, collect_facts, collect_secret_facts, probed_urls

_KINDS: Final[dict[str, type[str]]] = {"good": Good, "note": Warn, "wrong": Bad}


def register(commands: Commands) -> None:
    description = "Diagnose problems on this host and suggest fixes. Changes nothing. Exits with 1 if a check fails."
    doctor = add_command(commands, "doctor", description)
    doctor.add_argument(
        "--config",
        type=Path,
        action="append",
        metavar="FILE|DIR",
        help=(
            "configuration file or directory; repeatable (default: the worker and client secrets and the directory of "
            "$FENCEPOST_CONFIG, then .fencepost, then /etc/fencepost and /etc/fencepost-worker)"
        ),
    )
    doctor.add_argument(
        "--strict", action="store_true", help="also fail on an application's failed work, which is otherwise a note"
    )
    doctor.add_argument("--json", action="store_true", help="print JSON")
    doctor.set_defaults(main=run_doctor)


def run_doctor(arguments: Namespace) -> Exit:
    """Diagnose this host's configuration, probing voters and disks; print the findings, return 1 on a failure."""
    clocks = Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)
    facts = [] if arguments.config else [*collect_secret_facts(os.environ, clocks)]
    if not facts or os.environ.get("FENCEPOST_CONFIG"):
        facts += collect_facts(arguments.config or _default_doctor_folders(), clocks)
    findings = evaluate(facts, strict=arguments.strict)
    write_stdout(
        as_json([asdict(each) for each in findings]) if arguments.json else render_page(as_page(findings), False)  # noqa: FBT003 -- signature of `Render`
    )
    return Exit.REFUSED if any(each.verdict == "wrong" for each in findings) else Exit.DONE


def _default_doctor_folders() -> list[Path]:
    """Return the directory of $FENCEPOST_CONFIG, the working directory's cluster folder, or the installed ones.

    Raises:
        InputError: the working directory's cannot be trusted. Each of its files counts, since all are probed.
    """
    if config := os.environ.get("FENCEPOST_CONFIG"):
        return [Path(config).parent]
    local = Path(FOLDER)
    if not os.access(local / "operator.toml", os.F_OK):
        return [each for each in ETC if any(each.glob("*.toml"))] or [*ETC[:1]]
    for file, urls in probed_urls(local).items():
        if not is_own_file(file) or not is_loopback_only(urls):
            raise untrusted_config_error(file, local)
    return [local]


def as_page(findings: Sequence[Finding]) -> list[Part]:
    """Format one line per finding, followed by the number of problems."""
    lines = [_KINDS[each.verdict](f"{each.verdict:<5}  {each.about}: {each.says}.") for each in findings]
    wrong = sum(each.verdict == "wrong" for each in findings)
    if wrong:
        return [*lines, "", Bad(f"{plural(wrong, 'problem')} found.")]
    if warnings := sum(each.is_warning for each in findings):
        return [*lines, "", Warn(f"No check failed, but {plural(warnings, 'note needs', 'notes need')} action.")]
    return [*lines, "", Good("No problems found.")]

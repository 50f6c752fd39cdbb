"""Checks this host's console if applications depend on it, even in a cluster whose voters do not watch it."""

from collections.abc import Iterator
from pathlib import Path

from fencepost.conditions.health import describe_expiry
from fencepost.config.console_file import load_console
from fencepost.config.packaged import start_command
from fencepost.doctor.facts import ConsoleFacts
from fencepost.doctor.host import port_state
from fencepost.doctor.host_checks import Check
from fencepost.manual import cite
from fencepost.manual.kubernetes import INSPECT_POD, is_in_pod
from fencepost.models.status.consoles import ConsoleForm
lazy from fencepost.process.voter.console_probe import probe_console, probe_context


def collect_console_facts(file: Path, now_ms: int) -> ConsoleFacts | None:
    """Probe a console; None unless it is to serve the API on this host. Raises InputError for an invalid file."""
    config = load_console(file)
    if not config.api or port_state(config.listen) == "elsewhere":
        return None
    found = probe_console(ConsoleForm("", config.local_url), probe_context(None), now_ms)
    return ConsoleFacts(file, found, start_command("console", file))


def check_console(facts: ConsoleFacts, *, voter_runs: bool) -> Iterator[Check]:
    """Yield checks of the console and its certificate. Without its voter, it is not expected to be ready."""
    console = facts.found
    if console.is_serving:
        yield "console", "good", f"the console serves the API at {console.url}"
    else:
        fix = f"start it with `{facts.start_command}`, or read its log"
        if is_in_pod():
            fix = f"find the cause with {INSPECT_POD}"
        text = f"the console is not serving at {console.url} ({console.problem}): {fix}"
        yield "console", "wrong" if voter_runs else "note", text
    if console.certificate_days is not None:
        text = f"the console's certificate {describe_expiry(console.certificate_days)}"
        if console.is_expiring:
            yield "certificates", "wrong", f"{text}: see {cite('docs/operate/remote-access.md')} to renew it"
        else:
            yield "certificates", "good", text

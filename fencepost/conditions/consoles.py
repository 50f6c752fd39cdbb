"""Conditions of the consoles through which applications reach the cluster."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.manual import cite
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.status.consoles import ConsoleForm

catalog: Final = Catalog()


@catalog.define(
    "no_console",
    "critical",
    subject="cluster",
    cause="Remote access is on, but no console is serving.",
    next_step="Start the consoles (`systemctl start fencepost-console`), or run `fencepost doctor` on the voters' hosts.",
    notify_after_s=SOON_S,
)
def _no_console(status: StatusForm) -> Iterator[Finding]:
    if status.owner is not None and status.consoles and all(each.is_serving is False for each in status.consoles):
        first = status.consoles[0]
        example = f"{_address(first)}: {first.problem}"
        yield Finding(f"No console is serving, so applications cannot submit jobs ({example}).")


@catalog.define(
    "console_down",
    "warning",
    subject="voter",
    cause="The console on a voter's host is stopped, unreachable or not ready, or its certificate is invalid.",
    next_step="Start it (`systemctl start fencepost-console`), or run `fencepost doctor` on its host. The other voters"
    " must reach its port.",
)
def _console_down(status: StatusForm) -> Iterator[Finding]:
    if status.owner is None:  # no console can be ready, and `no_owner` has the fix
        return
    for each in status.consoles:
        if each.is_serving is False:
            causes = [ConditionKey("voter_unreachable", "", each.voter), ConditionKey("no_console")]
            cause = f"The console of {each.voter} is not serving at {_address(each)} ({each.problem})."
            yield Finding(cause, each.voter, explained_by=causes)


@catalog.define(
    "console_certificate",
    "warning",
    subject="voter",
    cause=f"A console's certificate has under {health.CERTIFICATE_WARNING_DAYS} days and under a sixth of its lifetime left.",
    next_step=f"Renew it; see {cite('docs/operate/remote-access.md')}.",
)
def _console_certificate(status: StatusForm) -> Iterator[Finding]:
    for each in status.consoles:
        if not each.is_expiring or each.certificate_days is None:
            continue
        cause = f"The certificate of the console at {_address(each)} {health.describe_expiry(each.certificate_days)}."
        if each.uses_cluster_ca:
            next_step = f"Check the logs of {each.voter} and its console for renewal errors."
            causes = health.expiring_authority(each.certificate_days, status)
            yield Finding(cause, each.voter, next_step=next_step, explained_by=causes)
        else:
            yield Finding(cause, each.voter)


def _address(console: ConsoleForm) -> str:
    """Omit the scheme: chat notifications break up a URL with an invisible character, which would be copied too."""
    return console.url.removeprefix("https://")

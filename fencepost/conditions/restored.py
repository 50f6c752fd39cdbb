"""The condition of the runs that a restore left without a result."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions.definition import Catalog, Finding
from fencepost.manual import cite
from fencepost.models.cluster import StatusForm
from fencepost.models.restored import LIST_COMMAND, attest_restored_command
from fencepost.models.wording import plural

_RECOVERY_CONFIG_IN_POD: Final = "/etc/fencepost/recovery.toml"

catalog: Final = Catalog()


@catalog.define(
    "restored_runs",
    "warning",
    subject="`unattested`, `rerunnable` or `undecided`",
    cause="Runs that a restore left without a result have not been rerun or resolved. They may never have run.",
    next_step=f"See {cite('docs/incidents/disaster-recovery.md#after-the-restore')}.",
    notify_after_s=None,  # the conditions of unknown, interrupted and outstanding work page for the same runs
    is_failed_work=True,
)
def _restored_runs(status: StatusForm) -> Iterator[Finding]:
    restored = status.restored
    if restored is None:
        return
    if restored.unattested:
        command = attest_restored_command(_RECOVERY_CONFIG_IN_POD if status.in_kubernetes else None)
        yield Finding(
            f"{plural(restored.unattested, 'restored run')} may never have run, or may still be running.",
            "unattested",
            next_step=f"Check every worker host, pod and remote job, then preview one attestation: `{command}`.",
            count=restored.unattested,
        )
    if restored.rerunnable:
        yield Finding(
            f"{plural(restored.rerunnable, 'restored run')} of idempotent work may never have run.",
            "rerunnable",
            next_step=f"{restored.caution} If so: `{restored.command}`.",
            count=restored.rerunnable,
        )
    if restored.undecided:
        yield Finding(
            f"{plural(restored.undecided, 'restored run needs', 'restored runs need')} a decision.",
            "undecided",
            next_step=f"Check the effects, then resolve or rerun each. `{LIST_COMMAND}` lists them.",
            count=restored.undecided,
        )

"""Conditions of the cluster and its voters."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from math import inf
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.manual import cite
from fencepost.models.min_version import LOWEST_RUNNING_VERSION
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.status.version_hold import HOLD_VARIABLE, RELEASE_HOLD, describe_holders
from fencepost.models.wording import format_duration, plural

BACKUP_OLD: Final = timedelta(days=2)
SNAPSHOT_HEADROOM: Final = 0.25
"""Room for the writes made during a snapshot or backup, as a share of the tables' size."""
LOW_DISK_BYTES: Final = 48 << 20
"""See `cluster/storage/disk_space.py`."""
_HOUR_S: Final = 3_600.0

catalog: Final = Catalog()


@catalog.define(
    "no_owner",
    "critical",
    subject="cluster",
    cause="The responding voter sees no owner.",
    next_step="Start a majority of the voters, and run `fencepost doctor` on their hosts.",
    notify_after_s=None,
)
def _no_owner(status: StatusForm) -> Iterator[Finding]:
    if health.is_seeking_owner(status):
        yield Finding(f"{health.describe_seeking_owner(status)}.", next_step="Ask another voter.")
    elif status.owner is None:
        yield Finding(f"{status.node} sees no owner. {health.describe_no_owner(status)}")


@catalog.define(
    "frozen",
    "warning",
    subject="cluster",
    cause="An operator froze the cluster.",
    next_step="Resume with `fencepost unfreeze`.",
    notify_after_s=_HOUR_S,
)
def _frozen(status: StatusForm) -> Iterator[Finding]:
    if (frozen := status.frozen) and status.rollback is None:
        reason = f" ({frozen.because})" if frozen.because else ""
        yield Finding(f"Frozen since {frozen.since} by {frozen.by}{reason}: no new runs start.", since=frozen.since)


@catalog.define(
    "not_ready",
    "critical",
    subject="voter",
    cause="The responding voter has a full disk, corrupt data or no voting rights, cannot catch up, or waits for"
    " outdated voters to stop.",
    next_step="Run `fencepost doctor` on its host.",
)
def _not_ready(status: StatusForm) -> Iterator[Finding]:
    if status.trouble:
        yield Finding(f"{status.node} is not ready: {status.trouble}", status.node, next_step="")


def _rejected_disks(status: StatusForm) -> tuple[list[str], bool]:
    """Return the voters whose disks are not accepted, and whether mixed restores explain that."""
    names = [voter.name for voter in status.voters if voter.suffrage == "not_accepted"]
    return names, status.node not in names and status.owner is None and status.generation > 1


@catalog.define(
    "mixed_restores",
    "critical",
    subject="voter",
    cause="The voters' data directories come from different restores.",
    next_step=f"Keep the data directories of one restore and copy each to its host; see {cite('docs/incidents/disaster-recovery.md')}.",
    notify_after_s=None,
)
def _mixed_restores(status: StatusForm) -> Iterator[Finding]:
    names, is_mixed = _rejected_disks(status)
    for name in names if is_mixed else ():
        yield Finding(f"{{}}: from a different restore than {status.node}.", name, label=name)


@catalog.define(
    "disk_not_accepted",
    "warning",
    subject="voter",
    cause="A replacement voter is running, but has not been accepted.",
    next_step=f"See {cite('docs/operate/hosts.md')}.",
)
def _disk_not_accepted(status: StatusForm) -> Iterator[Finding]:
    names, is_mixed = _rejected_disks(status)
    for name in () if is_mixed else names:
        yield Finding("Replacement disk not yet accepted: {}.", name, label=name)


def _disconnected(status: StatusForm) -> list[str]:
    return [] if health.is_replaced(status) else [voter.name for voter in status.voters if not voter.connected]


@catalog.define(
    "replacement_not_connected",
    "warning",
    subject="voter",
    cause="The responding voter is a replacement, and has not connected to another voter yet.",
    next_step="Run `fencepost doctor` on its host to check the connections, and `fencepost status` on another voter's"
    " host for the state of the cluster.",
    notify_after_s=None,
)
def _replacement_not_connected(status: StatusForm) -> Iterator[Finding]:
    for name in _disconnected(status) if health.is_joining(status) else ():
        yield Finding(f"{status.node} has not connected to {{}} yet.", name, label=name)


@catalog.define(
    "voter_unreachable",
    "warning",
    subject="voter",
    cause="A voter is stopped or runs a release that is too old, or the network to it is down.",
    next_step="Wait if the voter is starting; otherwise restart it or fix the network. If a disk or host is lost, see"
    f" {cite('docs/operate/hosts.md')}.",
)
def _voter_unreachable(status: StatusForm) -> Iterator[Finding]:
    outdated = {voter.name for voter in status.voters if voter.outdated}
    for name in () if health.is_joining(status) else _disconnected(status):
        if name in outdated:
            cause = f"Voter refused, because its release or its pin is too old: {{}}.{_quorum_impact(status)}"
            yield Finding(cause, name, label=name, next_step=_advise_on_outdated(status))
        else:
            yield Finding(f"Voter unreachable: {{}}.{_quorum_impact(status)}", name, label=name)


def _advise_on_outdated(status: StatusForm) -> str:
    guide = cite("docs/operate/upgrade.md")
    if status.cluster_version >= LOWEST_RUNNING_VERSION:
        return f"Upgrade it; see {guide}."
    return (
        f"Stop every process and upgrade them all, or reinstall the old release for {status.node}. Once a majority of"
        f" the voters is upgraded, you cannot go back. See {guide}."
    )


@catalog.define(
    "voter_behind",
    "critical",
    subject="voter",
    cause="A voter is connected, but its log does not catch up, so it does not count toward the quorum.",
    next_step="If this lasts, check its log and the network, and that it and the owner have disk space for a snapshot.",
)
def _voter_behind(status: StatusForm) -> Iterator[Finding]:
    for voter in status.voters:
        if voter.behind and voter.suffrage != "not_accepted" and not voter.disk_full and voter.name != status.node:
            cause = f"Voter behind and not catching up: {{}}.{_quorum_impact(status)}"
            disks = [
                ConditionKey(name, "", each)
                for each in (voter.name, status.node)
                for name in ("snapshot_space", "disk_low")
            ]
            yield Finding(
                cause, voter.name, label=voter.name, explained_by=disks if _lacking_snapshot_space(status) else ()
            )


def _quorum_impact(status: StatusForm) -> str:
    """Return a sentence, with a leading space, on a quorum that is lost or at risk; otherwise nothing."""
    quorum = health.quorum(status)
    if status.owner is None:
        return f" An election needs {quorum.required} of {quorum.total} voters, and a new cluster needs all."
    if quorum.is_lost:
        return f" {status.node} cannot reach a majority."
    return "" if quorum.failures_tolerated else " One more failure can stop all scheduling."


@catalog.define(
    "certificate",
    "warning",
    subject="voter, or `authority`",
    cause=f"The certificate of a voter or of the CA expires within {health.CERTIFICATE_WARNING_DAYS} days.",
    next_step=f"See {cite('docs/operate/tls.md')} to replace it.",
)
def _certificate(status: StatusForm) -> Iterator[Finding]:
    for holder, days in status.certificates.items():
        if days >= health.CERTIFICATE_WARNING_DAYS:
            continue
        expiry = health.describe_expiry(days)
        if holder == "authority":
            yield Finding(f"The CA certificate {expiry}, and all others with it.", holder)
        else:
            next_step = f"Check the log of {holder} for renewal errors."
            causes = health.expiring_authority(days, status)
            yield Finding(f"The certificate of {holder} {expiry}.", holder, next_step=next_step, explained_by=causes)


@catalog.define(
    "clock_stepped",
    "critical",
    subject="cluster",
    cause="The voters' clocks jumped, so scheduling is paused.",
    next_step="Compare `date -u` on the voters with a trusted clock. If they are correct, run"
    " `fencepost clock accept`; otherwise fix them.",
    notify_after_s=SOON_S,
)
def _clock_stepped(status: StatusForm) -> Iterator[Finding]:
    if status.clock == "clock_stepped":
        yield Finding("The clocks jumped (clock_stepped): scheduling is paused.")


@catalog.define(
    "clock_behind",
    "critical",
    subject="cluster",
    cause="The voters' clocks are behind the recorded time, so scheduling is paused.",
    next_step="Check the voters' clocks. If they are correct, run `fencepost clock rewind`; otherwise fix them.",
    notify_after_s=SOON_S,
)
def _clock_behind(status: StatusForm) -> Iterator[Finding]:
    if status.clock == "clock_behind":
        yield Finding(
            f"The clocks are behind the recorded time (clock_behind): scheduling is paused until {status.now}."
        )


@catalog.define(
    "clock_skew",
    "warning",
    subject="voter",
    cause="A voter's clock differs from the responding voter's by more than `clock_step_s`.",
    next_step="Compare `date -u` on both with a trusted clock, and check `chronyc tracking`.",
)
def _clock_skew(status: StatusForm) -> Iterator[Finding]:
    for voter in status.voters:
        if voter.connected and abs(ahead_s := voter.clock_ahead_s or 0.0) > status.timing.get("clock_step_s", inf):
            offset = f"{format_duration(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'}"
            cause = f"The clock of {voter.name} is {offset} that of {status.node}."
            yield Finding(cause, voter.name, explained_by=health.CLOCK_HALTS)


@catalog.define(
    "disk_full",
    "critical",
    subject="voter",
    cause="A voter's disk is full.",
    next_step="A voter cannot lead, vote or replicate until you free space.",
    notify_after_s=SOON_S,
)
def _disk_full(status: StatusForm) -> Iterator[Finding]:
    return (Finding("Disk full: {}.", voter.name, label=voter.name) for voter in status.voters if voter.disk_full)


@catalog.define(
    "disk_low",
    "critical",
    subject="voter",
    cause="A voter's disk is nearly full. No new runs start while this is true of a majority.",
    next_step="Free space, but delete no file in a data directory.",
    notify_after_s=SOON_S,
)
def _disk_low(status: StatusForm) -> Iterator[Finding]:
    impact = " No new runs start; delete, disable, cancel and attest still work." * health.disks_block_work(status)
    for voter in status.voters:
        if voter.disk_low and not voter.disk_full:
            yield Finding(f"Disk nearly full: {{}}.{impact}", voter.name, label=voter.name)


def _lacking_snapshot_space(status: StatusForm) -> dict[str, tuple[int, int]]:
    """Return the free and the required bytes of voters that are short of room for a snapshot or backup.

    A snapshot can take the place of a voter's own tables.
    """
    largest = max((voter.data_bytes or 0 for voter in status.voters), default=0)
    total = largest + max(round(largest * SNAPSHOT_HEADROOM), LOW_DISK_BYTES)
    return {
        voter.name: (voter.free_bytes, required)
        for voter in status.voters
        if voter.free_bytes is not None and voter.free_bytes < (required := total - (voter.data_bytes or 0))
    }


@catalog.define(
    "snapshot_space",
    "warning",
    subject="voter",
    cause=f"A voter's disk cannot hold the database plus {SNAPSHOT_HEADROOM:.0%}. It may need that room for the writes made"
    " while the database is being copied, for a backup or for a voter that has fallen behind.",
    next_step=f"Enlarge the disk or shorten retention; see {cite('docs/operate/disk-space.md')}.",
)
def _snapshot_space(status: StatusForm) -> Iterator[Finding]:
    low = {voter.name for voter in status.voters if voter.disk_low}
    for name, (free, required) in _lacking_snapshot_space(status).items():
        if name not in low:
            cause = f"{name} has {free >> 20:,} MiB free, but snapshots and backups may need {required >> 20:,} MiB."
            yield Finding(cause, name)


@catalog.define(
    "backup_old",
    "warning",
    subject="cluster",
    cause=f"Backups were taken, but none in the last {BACKUP_OLD.days} days.",
    next_step=f"Take one with `fencepost backup --into FOLDER`, and see {cite('docs/operate/backup.md')} to schedule them.",
    notify_after_s=_HOUR_S,
)
def _backup_old(status: StatusForm) -> Iterator[Finding]:
    if status.backup and status.now:
        age = datetime.fromisoformat(status.checked_at or status.now) - datetime.fromisoformat(status.backup)
        if age > BACKUP_OLD:
            yield Finding(f"The last backup is {plural(age.days, 'day')} old.")


@catalog.define(
    "tzdata_mismatch",
    "warning",
    subject="cluster",
    cause="The voters have different time zone data.",
    next_step="Install the same version on every voter and restart them one at a time.",
    notify_after_s=_HOUR_S,
)
def _tzdata_mismatch(status: StatusForm) -> Iterator[Finding]:
    tzdata = {voter.name: voter.tzdata for voter in status.voters if voter.tzdata}
    if len(set(tzdata.values())) > 1:
        listed = ", ".join(f"{name} {version}" for name, version in tzdata.items())
        yield Finding(f"Voters have different tzdata versions ({listed}), so a failover can move run times.")


@catalog.define(
    "upgrading",
    "info",
    subject="cluster",
    cause="Some voters run a newer release than others.",
    next_step="New features become available once all voters are upgraded. Until then, a voter can return to a release"
    f" that supports the current cluster version. See {cite('docs/operate/upgrade.md')}.",
    notify_after_s=None,
)
def _upgrading(status: StatusForm) -> Iterator[Finding]:
    upgraded = [voter.name for voter in status.voters if (voter.version or 0) > status.cluster_version]
    if not upgraded or not _knows_cluster_version(status):
        return
    if status.cluster_version < LOWEST_RUNNING_VERSION:
        return  # it rises as soon as a majority is upgraded
    cause = f"Upgrade in progress; upgraded: {', '.join(upgraded)}."
    if all(held > status.cluster_version for held in _held_versions(status).values()):
        yield Finding(cause)
    elif any(voter.version == status.cluster_version for voter in status.voters):
        yield Finding(cause, next_step="While the version is pinned, you can upgrade the others or roll these back.")


@catalog.define(
    "version_held",
    "info",
    subject="cluster",
    cause=f"A voter's `{HOLD_VARIABLE}` keeps the cluster version from rising, so that an upgrade can be rolled back.",
    next_step=f"{RELEASE_HOLD}. See {cite('docs/operate/upgrade.md')}.",
    notify_after_s=None,  # alerts are replicated, and the release that may come back does not know this one
)
def _version_held(status: StatusForm) -> Iterator[Finding]:
    if not (held := _held_versions(status)):
        return
    lowest, current, holders = min(held.values()), status.cluster_version, describe_holders(held)
    if lowest < current:
        yield Finding(
            f"The cluster version is already {current}, and {holders} cannot lower it: do not roll back to a release"
            f" that supports only {lowest}."
        )
    elif lowest > current and _knows_cluster_version(status):
        yield Finding(f"The cluster version is {current}, and {holders} still lets it rise to {lowest}.")
    else:
        yield Finding(f"The cluster version is pinned at {lowest} by {holders}, so features of later versions are off.")


def _held_versions(status: StatusForm) -> dict[str, int]:
    return {voter.name: voter.held_version for voter in status.voters if voter.held_version is not None}


def _knows_cluster_version(status: StatusForm) -> bool:
    """Return False for a new voter, which has yet to learn it from a leader."""
    return status.term > 0 and not health.is_joining(status)

"""Evaluates facts about this host's disks, limits, certificates and services, without I/O."""

from collections.abc import Iterator, Mapping
from pathlib import PurePath
from statistics import median
from typing import Final, Literal

from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.conditions.health import CERTIFICATE_WARNING_DAYS
from fencepost.doctor.facts import Disk, ServiceFacts
from fencepost.manual import cite

Verdict = Literal["good", "note", "wrong"]
Check = tuple[str, Verdict, str]
"""A finding's code, verdict and message."""

SLOW_FSYNC_S: Final = 0.02
"""An fsync latency that noticeably delays every change."""
CRITICAL_FSYNC_S: Final = 0.2
"""An fsync latency that risks leader elections."""
SCARCE_BYTES: Final = 1 << 30
FEW_CONNECTIONS: Final = 600
"""Two for each of the 300 instances that can share a credential."""


def check_disk(disk: Disk, low_bytes: int) -> Iterator[Check]:
    """Yield checks of the measured writability, free space and fsync latency."""
    if disk.error is not None:
        yield (
            "disk",
            "wrong",
            f"{disk.folder} cannot be written ({disk.error}): correct data_dir, or run this as its user",
        )
        return
    free = f"{disk.free_bytes >> 20:,} MiB are free in {disk.folder}"
    if disk.free_bytes < low_bytes:
        yield "disk", "wrong", f"{free}, and no new work starts below {low_bytes >> 20}: make room there"
    else:
        scarce = disk.free_bytes < SCARCE_BYTES
        yield "disk", "note" if scarce else "good", free + (": free space soon" if scarce else "")
    if not disk.syncs_s:
        return
    median_s, worst_s = median(disk.syncs_s), max(disk.syncs_s)
    latency = f"fsync takes {median_s * 1000:.1f} ms, {worst_s * 1000:.1f} ms at worst"
    if median_s > SLOW_FSYNC_S or worst_s > CRITICAL_FSYNC_S:
        verdict: Verdict = "wrong" if median_s > CRITICAL_FSYNC_S else "note"
        fix = f"Move the data to a faster or dedicated disk, mounted at data_dir; see {cite('docs/operate/disk-space.md')}"
        yield "fsync", verdict, f"{latency}: every change waits for it. {fix}"
    else:
        yield "fsync", "good", latency


def check_open_file_limit(connections: int) -> Check:
    """Check that the open file limit allows enough connections per listener."""
    if connections >= FEW_CONNECTIONS:
        most = min(connections, DEFAULT_LIMITS.connections)
        return "limits", "good", f"the open file limit allows {most:,} connections per listener"
    few = f"the open file limit allows {connections} connections per listener"
    return "limits", "note", f"{few}: raise LimitNOFILE= of its unit, or ulimit -Hn"


def check_certificates(
    certificates: Mapping[str, int], fix: str = f"see {cite('docs/operate/tls.md')} to replace it"
) -> Iterator[Check]:
    """Yield a check of each holder's days left, which fails below `CERTIFICATE_WARNING_DAYS`.

    A running worker renews its certificate long before that.
    """
    for holder, days in certificates.items():
        if days >= CERTIFICATE_WARNING_DAYS:
            yield "certificates", "good", f"the certificate of {holder} is valid for {days:,} days"
        else:
            ends = f"expires in {days} days" if days > 0 else "has expired or expires today"
            yield (
                "certificates",
                "wrong",
                f"the certificate of {holder} {ends}: {fix}",
            )


def check_service(facts: ServiceFacts) -> Iterator[Check]:
    """Check that a unit in use starts at boot, and that the console's unit passes it its certificate and key."""
    unit = facts.unit
    if unit.is_enabled:
        yield "service", "good", f"{unit.name} starts at boot"
    elif unit.is_started:
        yield "service", "wrong", f"{unit.name} will not start after a reboot: run `systemctl enable {unit.name}`"
    else:
        return
    for text in facts.tls_files:
        path = PurePath(text)
        if path.is_absolute() or str(path) in unit.credentials:
            continue
        fix = f"run `systemctl edit {unit.name}` and add LoadCredential={path.name}:{facts.file.parent / path} under [Service]"
        if path.parent.name:
            fix = f"move it to {facts.file.parent}, and name it without a directory in `tls`"
        yield "service", "wrong", f"{unit.name} cannot read {text}: {fix}"

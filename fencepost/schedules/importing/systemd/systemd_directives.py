"""Accounts for every directive of a unit: translated, harmless, noted, or else blocking. Pure."""

import re
from collections.abc import Collection
from typing import Final

from fencepost.schedules.importing.job import Review
from fencepost.schedules.importing.systemd.systemd_conditions import EXIT_CODES
from fencepost.schedules.importing.systemd.unit_files import FALSE, Unit
from fencepost.schedules.importing.systemd.unit_words import Specifiers

_TRANSLATED: Final = re.compile(
    r"Timer\.(OnCalendar|On(Active|Boot|Startup|UnitActive|UnitInactive)Sec|Persistent|RandomizedDelaySec|Unit)"
    r"|Service\.(Environment(File)?|ExecStart(Pre|Post)?|Group|LimitNOFILE|RuntimeMaxSec|Standard(Input|Output|Error)"
    r"|Timeout(Start)?Sec|Type|UMask|User|WorkingDirectory)"
)
_HARMLESS: Final = re.compile(
    r"Install\..+|X-.+|\w+\.X-.+|Unit\.(Description|Documentation|DefaultDependencies|RefuseManual(Start|Stop))"
    r"|Timer\.(AccuracySec|RemainAfterElapse)|Service\.Syslog\w+"
)
_NOTED: Final = {
    "ordering is not enforced": re.compile(r"Unit\.(After|Before|PartOf)"),
    "use a [[notify]] rule instead": re.compile(r"Unit\.OnFailure"),
    "priority and resource controls are not applied": re.compile(
        r"Service\.(Nice|Slice|TimerSlackNSec|(CPU|IO|BlockIO|Limit|OOM|Tasks|Memory(?!Deny))\w+)"
    ),
    "sandboxing is not applied": re.compile(
        r"Service\.((Protect|Private|Restrict|SystemCall|Device|IPAddress)\w+|(Read(Only|Write)|Inaccessible)\w+"
        r"|NoNewPrivileges|LockPersonality|MemoryDenyWriteExecute|CapabilityBoundingSet|ProcSubset|RemoveIPC)"
    ),
    "not translated": re.compile(
        r"Unit\.(StartLimit\w+|IgnoreOnIsolate)"
        r"|Timer\.(FixedRandomDelay|WakeSystem|OnClockChange|OnTimezoneChange|DeferReactivation)"
        r"|Service\.(Kill(Mode|Signal)|TimeoutStopSec|RestartSec|StartLimit\w+|Log(Level|RateLimit)\w+|IgnoreSIGPIPE)"
    ),
}
_OFF_BY_DEFAULT: Final = frozenset({"DynamicUser", "RemainAfterExit", "Restart", "PermissionsStartOnly"})
_DEPENDENCIES: Final = frozenset({"Wants", "Requires", "Requisite", "BindsTo", "Upholds", "Conflicts", "OnSuccess"})
_BOOT_TARGET: Final = re.compile(
    r"(network(-online)?|nss(-user)?-lookup|(local|remote)-fs|time-(set|sync)|basic|sysinit|multi-user|timers|shutdown"
    r"|initrd-switch-root)\.target"
)
"""Milestones of a running host, which start no work on a job's behalf."""
_BASE_DIRECTORY: Final = re.compile(r"(/(etc|usr|tmp|var(/(cache|lib|log|spool|tmp))?))?/?")
"""Directories that are mounted before any service starts."""
_COMMON_DIRECTIVES: Final = (
    *("Description", "Documentation", "After", "Before", "Wants", "Requires", "WantedBy", "OnFailure"),
    *("OnCalendar", "OnBootSec", "OnUnitActiveSec", "Persistent", "RandomizedDelaySec", "AccuracySec", "Unit"),
    *("Type", "User", "Group", "Environment", "EnvironmentFile", "WorkingDirectory", "TimeoutStartSec", "Restart"),
    *("ExecStart", "ExecStartPre", "ExecStartPost", "StandardOutput", "StandardError", "RemainAfterExit"),
)
_MAY_HOLD_SECRETS: Final = re.compile(r"(?i)SetCredential|StandardInput|Env")
_TEMPORARY_PATH: Final = re.compile(r"(?<![\w.])(/var)?/tmp(?![\w.-])|%[TV]")
_ADVICE: Final = {
    "SuccessExitStatus": "make the command exit with 0 for these statuses",
    "RequiresMountsFor": "test for the mount in the command",
    "Restart": "set retry.attempts instead",
    "RemainAfterExit": "systemd does not start the service again while it remains active",
}


def review_directives(unit: Unit, sections: Collection[str], own_units: Collection[str], review: Review) -> None:
    """Add a note or blocker to `review` for every directive that is neither translated nor harmless.

    Args:
        sections: which of `Timer` and `Service` are translated from this unit.
        own_units: the timer and its service, whose dependencies on each other are only noted.
    """
    noted: dict[str, list[str]] = {}
    for (section, key), values in _effective_directives(unit).items():
        name = f"{section}.{key}"
        if _HARMLESS.fullmatch(name) or (section in sections and _TRANSLATED.fullmatch(name)):
            continue
        is_check = section == "Unit" and key.startswith(tuple(EXIT_CODES))  # reviewed by `systemd_conditions`
        if is_check or (key in _OFF_BY_DEFAULT and values[-1].lower() in FALSE):
            continue
        directive = f"{key}={'...' if _MAY_HOLD_SECRETS.match(misspelled_directive(key) or key) else ' '.join(values)}"
        if not key:
            review.block(f"[{section}] has a line that is not a directive: {values[0]}")
        elif section == "Unit" and key in _DEPENDENCIES:
            names = Specifiers(unit, Review(), system=True).expand(" ".join(values)).split()
            if all(each in own_units or _BOOT_TARGET.fullmatch(each) for each in names):
                noted.setdefault("dependencies are not checked", []).append(directive)
            else:
                review.block(
                    f"{directive}: other units are not started or checked; extend the command or chain with `after`"
                )
        elif problem := _lost_safeguard(unit, key, values[-1]):
            review.block(f"{directive} {problem}")
        elif label := _minor_difference(section, key, values):
            noted.setdefault(label, []).append(directive)
        else:
            review.block(f"[{section}] {directive} is not translated; {_ADVICE.get(key, 'handle it in the command')}")
    for label, directives in noted.items():
        review.note(f"{label}: {', '.join(directives)}")


def _minor_difference(section: str, key: str, values: list[str]) -> str | None:
    """Return the note for a directive without which the job can still run, or None."""
    if key == "RequiresMountsFor" and all(map(_BASE_DIRECTORY.fullmatch, " ".join(values).split())):
        return "dependencies are not checked"
    if meant := misspelled_directive(key):
        return f"misspelling of {meant}, ignored as in systemd"
    return next((label for label, pattern in _NOTED.items() if pattern.fullmatch(f"{section}.{key}")), None)


def misspelled_directive(key: str) -> str | None:
    """Return the common directive from which `key` differs only in case or by one typing error, if any.

    Any other unknown key could be a directive of a newer systemd.
    """
    if key in _COMMON_DIRECTIVES:
        return None
    return next((each for each in _COMMON_DIRECTIVES if _within_one_edit(key.lower(), each.lower())), None)


def _within_one_edit(a: str, b: str) -> bool:
    """Return whether one insertion, deletion, substitution or swap of neighbours, or none, makes two words equal."""
    same = next((i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), min(len(a), len(b)))
    a, b = a[same:], b[same:]
    return a[1:] in {b, b[1:]} or a == b[1:] or a[1::-1] + a[2:] == b


def _lost_safeguard(unit: Unit, key: str, value: str) -> str | None:
    """Return why dropping a PrivateTmp directive is unsafe, or None."""
    if key == "PrivateTmp" and value.lower() not in FALSE and _uses_temporary_path(unit):
        return "is not applied, so the job would use the host's shared /tmp and /var/tmp"
    return None


def _uses_temporary_path(unit: Unit) -> bool:
    """Return whether any [Service] value, even an overridden one, mentions /tmp, /var/tmp, %T or %V."""
    return any(section == "Service" and _TEMPORARY_PATH.search(value) for section, _, value in unit.settings)


def _effective_directives(unit: Unit) -> dict[tuple[str, str], list[str]]:
    """Group values by section and key. An empty value resets a directive, except for dependencies."""
    directives: dict[tuple[str, str], list[str]] = {}
    for section, key, value in unit.settings:
        if value or key == "CapabilityBoundingSet":  # where empty means no capabilities
            directives.setdefault((section, key), []).append(value)
        elif key not in _DEPENDENCIES:
            directives.pop((section, key), None)
    return directives

"""Importing systemd timers. test_systemd_analyze.py compares calendars and unit merging with systemd itself."""

import os
import subprocess
from pathlib import Path

import pytest

from fencepost.errors import InputError
from fencepost.models.definitions import CatchUpBody
from fencepost.schedules.importing.files import read_source
from fencepost.schedules.importing.job import Defaults
from tests.support.imported import Imported, run_import, runs

SERVICE = "[Service]\nType=oneshot\nExecStart=/usr/bin/true\n"

# As `systemd-analyze calendar --base-time='2026-10-28 23:30:00 UTC' --iterations=3` of systemd 252 has them.
CALENDAR = {
    "minutely": ["2026-10-28 23:31:00", "2026-10-28 23:32:00", "2026-10-28 23:33:00"],
    "hourly": ["2026-10-29 00:00:00", "2026-10-29 01:00:00", "2026-10-29 02:00:00"],
    "daily": ["2026-10-29 00:00:00", "2026-10-30 00:00:00", "2026-10-31 00:00:00"],
    "weekly": ["2026-11-02 00:00:00", "2026-11-09 00:00:00", "2026-11-16 00:00:00"],
    "monthly": ["2026-11-01 00:00:00", "2026-12-01 00:00:00", "2027-01-01 00:00:00"],
    "quarterly": ["2027-01-01 00:00:00", "2027-04-01 00:00:00", "2027-07-01 00:00:00"],
    "semiannually": ["2027-01-01 00:00:00", "2027-07-01 00:00:00", "2028-01-01 00:00:00"],
    "yearly": ["2027-01-01 00:00:00", "2028-01-01 00:00:00", "2029-01-01 00:00:00"],
    "Monday 09:00": ["2026-11-02 09:00:00", "2026-11-09 09:00:00", "2026-11-16 09:00:00"],
    "Mon..Fri 08..18:00/15": ["2026-10-29 08:00:00", "2026-10-29 08:15:00", "2026-10-29 08:30:00"],
    "Mon..Wed,Sat 7:00:00/20": ["2026-10-31 07:00:00", "2026-10-31 07:00:20", "2026-10-31 07:00:40"],
    "10..15/2:00": ["2026-10-29 10:00:00", "2026-10-29 12:00:00", "2026-10-29 14:00:00"],
    "*:0/5:30": ["2026-10-28 23:30:30", "2026-10-28 23:35:30", "2026-10-28 23:40:30"],
    "Sat,Sun *-*-* 6,18:00": ["2026-10-31 06:00:00", "2026-10-31 18:00:00", "2026-11-01 06:00:00"],
    "*-*-1/2 10:30": ["2026-10-29 10:30:00", "2026-10-31 10:30:00", "2026-11-01 10:30:00"],
    "*-*~01 12:00": ["2026-10-31 12:00:00", "2026-11-30 12:00:00", "2026-12-31 12:00:00"],
    "*-*~3 12:00": ["2026-10-29 12:00:00", "2026-11-28 12:00:00", "2026-12-29 12:00:00"],
    "Mon *-05~07/1": ["2027-05-31 00:00:00", "2028-05-29 00:00:00", "2029-05-28 00:00:00"],
    "Mon *-*-1..7 09:00": ["2026-11-02 09:00:00", "2026-12-07 09:00:00", "2027-01-04 09:00:00"],
    "Sun *-*-1..7,15..21 01:00": ["2026-11-01 01:00:00", "2026-11-15 01:00:00", "2026-12-06 01:00:00"],
    "Fri *-*-13 06:00": ["2026-11-13 06:00:00", "2027-08-13 06:00:00", "2028-10-13 06:00:00"],
    "Wed *-*~1..3": ["2026-12-30 00:00:00", "2027-03-31 00:00:00", "2027-04-28 00:00:00"],
    "*-02-29": ["2028-02-29 00:00:00", "2032-02-29 00:00:00", "2036-02-29 00:00:00"],
    "2027-03-05 08:05:40": ["2027-03-05 08:05:40"],
    "@1900000000": ["2030-03-17 17:46:40"],
}
# The same around the changes of a clock: what it jumps over is left out, what it shows twice runs once.
CLOCK_CHANGES = [
    ("2026-03-28 12:00:00", "02:30 Europe/Berlin", ["2026-03-30 00:30:00", "2026-03-31 00:30:00"]),
    ("2026-10-24 12:00:00", "02:30 Europe/Berlin", ["2026-10-25 00:30:00", "2026-10-26 01:30:00"]),
    ("2026-03-28 23:10:00", "*:00/30 Europe/Berlin", ["2026-03-28 23:30:00", "2026-03-29 00:00:00"]),
    ("2026-03-29 00:10:00", "0/2:00 Europe/Berlin", ["2026-03-29 02:00:00", "2026-03-29 04:00:00"]),
    ("2026-10-24 12:00:00", "daily America/New_York", ["2026-10-25 04:00:00", "2026-10-26 04:00:00"]),
]
# As `systemd-analyze timespan` has them, in seconds.
TIMESPANS = {"90": 90, "5min 20s": 320, "1h30m": 5_400, "1.5h": 5_400, "2 weeks": 1_209_600, "1M": 2_629_800}


def timer(folder: Path, timer: str, service: str = SERVICE, name: str = "backup") -> Imported:
    text = f"# /etc/systemd/system/{name}.timer\n[Timer]\n{timer}\n# /etc/systemd/system/{name}.service\n{service}"
    return run_import(folder, text)


@pytest.mark.parametrize("expression", CALENDAR)
def test_occurrences(tmp_path: Path, expression: str) -> None:
    (schedule,) = timer(tmp_path, f"OnCalendar={expression}").schedules.values()
    assert runs(schedule) == CALENDAR[expression]


@pytest.mark.parametrize(("after", "expression", "expected"), CLOCK_CHANGES)
def test_dst(tmp_path: Path, after: str, expression: str, expected: list[str]) -> None:
    (schedule,) = timer(tmp_path, f"OnCalendar={expression}").schedules.values()
    assert runs(schedule, after, 2) == expected


@pytest.mark.parametrize("text", TIMESPANS)
def test_time_spans(tmp_path: Path, text: str) -> None:
    (schedule,) = timer(tmp_path, f"OnBootSec=1min\nOnUnitActiveSec={text}").schedules.values()
    assert schedule.every_s == TIMESPANS[text]


@pytest.mark.parametrize(
    "expression", ["*-*-* 10:00:00.25", "2027-*-* 12:00", "tomorrow", "25:00", "*-02-30", "2020-01-01"]
)
def test_unsupported_calendars_become_drafts(tmp_path: Path, expression: str) -> None:
    found = timer(tmp_path, f"OnCalendar={expression}")
    assert not found.schedules
    assert "# backup.timer\n# Needs review: " in found.text


def test_persistent_and_random_delay(tmp_path: Path) -> None:
    one = timer(tmp_path, "OnCalendar=Mon 9:00\nOnCalendar=Fri 17:00\nPersistent=true\nRandomizedDelaySec=6000")
    schedule = one.schedules["backup"]
    assert runs(schedule) == ["2026-10-30 17:00:00", "2026-11-02 09:00:00", "2026-11-06 17:00:00"]
    assert (schedule.catch_up, schedule.jitter_ms) == (CatchUpBody(window_s=30 * 86_400), 6_000_000)
    assert timer(tmp_path, "OnCalendar=daily").schedules["backup"].catch_up == CatchUpBody(policy="none")


def test_empty_value_resets_a_list(tmp_path: Path) -> None:
    text = """\
# /usr/lib/systemd/system/backup.timer
[Timer]
OnCalendar=daily
# /etc/systemd/system/backup.timer.d/override.conf
[Timer]
OnCalendar=
OnCalendar=Sun 04:00
# /usr/lib/systemd/system/backup.service
"""
    assert runs(run_import(tmp_path, text + SERVICE).schedules["backup"], count=1) == ["2026-11-01 04:00:00"]


def test_command_and_environment(tmp_path: Path) -> None:
    service = r"""
[Service]
Environment="GREETING=good morning" LEVEL=3
Environment=LIST='a b'
ExecStart=-/usr/bin/say "two words" 'it\x27s' ${GREETING}! $LIST $$HOME 100%% \
  last
User=backup
UMask=0027
WorkingDirectory=/srv
TimeoutStartSec=10min
Type=oneshot
"""
    command = timer(tmp_path, "OnCalendar=daily", service.replace("=-/", "=/")).schedules["backup"].command
    assert command is not None
    expected = ("/usr/bin/say", "two words", "it's", "good morning!", "a", "b", "$HOME", "100%", "last")
    assert command.argv == expected
    assert command.env == {"GREETING": "good morning", "LEVEL": "3", "LIST": "a b"}
    assert (command.user, command.umask, command.cwd, command.timeout_ms) == ("backup", "027", "/srv", 600_000)
    may_fail = timer(tmp_path, "OnCalendar=daily", service).schedules["backup"].command
    assert may_fail is not None
    assert may_fail.argv[:2] == ("/bin/sh", "-ec")
    assert may_fail.argv[2].endswith(" last || :")


def test_variable_splitting(tmp_path: Path) -> None:
    # The example of systemd.service(5); systemd 252 drops the quotes of ONE where it reads Environment=.
    service = """[Service]\nEnvironment=ONE='one' "TWO='two two' too" THREE=\nExecStart=/bin/echo %s\n"""
    plain = timer(tmp_path, "OnCalendar=daily", service % "$ONE $TWO $THREE").schedules["backup"].command
    braced = timer(tmp_path, "OnCalendar=daily", service % "${ONE} ${TWO} ${THREE}").schedules["backup"].command
    assert plain is not None
    assert braced is not None
    assert plain.argv == ("/bin/echo", "one", "two two", "too")
    assert braced.argv == ("/bin/echo", "one", "'two two' too", "")


def test_commands_run_in_sequence(tmp_path: Path) -> None:
    lines = "ExecStartPre=/bin/a 'x y'\nExecStart=/bin/b\nExecStart=/bin/c ; /bin/d\nExecStartPost=/bin/e\n"
    command = timer(tmp_path, "OnCalendar=daily", f"[Service]\nType=oneshot\n{lines}").schedules["backup"].command
    assert command is not None
    assert command.argv == ("/bin/sh", "-ec", "/bin/a 'x y'; /bin/b; /bin/c; /bin/d; /bin/e")


@pytest.mark.parametrize("end", ["\\;", "';'", '";"'])
def test_quoted_semicolon(tmp_path: Path, end: str) -> None:
    line = f"[Service]\nExecStart=/usr/bin/find /tmp -exec rm {{}} {end}\n"
    command = timer(tmp_path, "OnCalendar=daily", line).schedules["backup"].command
    assert command is not None
    assert command.argv == ("/usr/bin/find", "/tmp", "-exec", "rm", "{}", ";")


@pytest.mark.parametrize(
    ("more_timer", "more_service", "why"),
    [
        ("", "EnvironmentFile=/etc/backup/*.env", "wildcard"),
        ("", "[Unit]\nOnSuccess=b.service", "OnSuccess=b.service"),
        ("", "[Unit]\nWants=c.service\nWants=", "Wants=c.service"),
        ("", "NewDirective=1", "NewDirective=1"),
        ("User=app", "", "[Timer] User=app"),
        ("", "DynamicUser=yes", "DynamicUser=yes"),
        ("", "StandardOutput=socket", "StandardOutput=socket"),
        ("", "ExecStart=/bin/a %b", "%b"),
        ("", "ExecStopPost=/bin/clean", "ExecStopPost"),
        ("", "PassEnvironment=DB_URL", "PassEnvironment=DB_URL"),
        ("", "Group=adm", "Group=adm"),
        ("", "ExecStart=/bin/x ${ELSEWHERE}", "$ELSEWHERE"),
        ("", "User=backup\nExecStartPre=+/bin/mkdir /run/backup", "ran as root"),
        ("", "[Unit]\nConditionPathExists=|/srv/primary", "ConditionPathExists=|/srv/primary"),
        ("", "[Unit]\nConditionHost=primary", "ConditionHost=primary"),
        ("OnUnitInactiveSec=1h", "", "from the end of a run"),
    ],
)
def test_material_differences_block_the_job(tmp_path: Path, more_timer: str, more_service: str, why: str) -> None:
    found = timer(tmp_path, f"OnCalendar=daily\n{more_timer}", SERVICE + more_service)
    assert not found.schedules
    assert why in found.comments()
    assert found.draft()["name"] == "backup"


def test_template_instance(tmp_path: Path) -> None:
    text = "# /lib/systemd/system/dump@.timer\n[Timer]\nOnCalendar=daily\n# /lib/systemd/system/dump@.service\n[Service]\nExecStart=/bin/dump %i %I\n"
    assert "--instance" in run_import(tmp_path, text).comments()
    (schedule,) = run_import(tmp_path, text.replace("dump@.timer", "dump@15-main.timer")).schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv == ("/bin/dump", "15-main", "15/main")


@pytest.mark.parametrize("line", ["ExecStart=", "ExecStart=;", "ExecStart='a", "ExecStopPost=/bin/x"])
def test_service_without_a_command(tmp_path: Path, line: str) -> None:
    found = timer(tmp_path, "OnCalendar=daily", f"[Service]\n{line}\n")
    assert not found.schedules
    assert "# backup.timer\n# Not imported: " in found.text


def test_escaped_bytes_must_be_utf_8(tmp_path: Path) -> None:
    found = timer(tmp_path, "OnCalendar=daily", "[Service]\nExecStart=/bin/a caf\\xc3\\xa9\n")
    assert '"café"' in found.text
    found = timer(tmp_path, "OnCalendar=daily", "[Service]\nExecStart=/bin/a caf\\xe9\n")
    assert not found.schedules
    assert "escape is not UTF-8" in found.text


def test_missing_service(tmp_path: Path) -> None:
    text = "# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=daily\nUnit=b.service\n"
    assert "systemctl cat a.timer b.service" in run_import(tmp_path, text).comments()


def run_service(folder, lines, *, system=True):
    text = f"[Timer]\nOnCalendar=daily\n[Service]\nType=oneshot\n{lines}\n"
    command = run_import(folder, text, defaults=Defaults(system=system)).only().command
    env = {"HOME": str(folder), **command.env}
    return subprocess.run(command.argv, env=env, cwd=command.cwd, capture_output=True, text=True, check=False)


def test_defaults_are_accepted_and_minor_directives_noted(tmp_path):
    lines = "UMask=77\nTimeoutStartSec=0s\nDynamicUser=no\nStandardInput=null\n"
    noted = ["Nice=19", "PrivateTmp=yes", "LimitNOFILE=1:2", "Wants=network-online.target"]
    found = timer(tmp_path, "OnCalendar=daily", SERVICE + lines + "\n".join(noted).replace("Wants", "[Unit]\nWants"))
    command = found.only().command
    assert (command.argv, command.umask, command.timeout_ms) == (("/usr/bin/true",), "077", None)
    assert all(each in found.job_comments() for each in noted)


@pytest.mark.parametrize(
    ("private", "path", "blocked"),
    [("yes", "/tmp", True), ("yes", "/var/tmp/a", True), ("yes", "/srv/tmp", False), ("no", "/tmp", False)],
)
def test_a_job_that_uses_its_private_tmp_is_commented_out(tmp_path, private, path, blocked):
    text = f"[Timer]\nOnCalendar=daily\n[Service]\nPrivateTmp={private}\nExecStart=/bin/find {path} -delete\n"
    assert ("Needs review: PrivateTmp" in run_import(tmp_path, text).job_comments()) == blocked


def test_catch_up_window_does_not_cap_the_random_delay(tmp_path):
    schedule = timer(tmp_path, "OnCalendar=daily\nRandomizedDelaySec=12h").only()
    assert schedule.catch_up.window_s * 1000 > schedule.jitter_ms == 12 * 3_600_000


def test_user_specifiers_are_resolved_at_run_time(tmp_path):
    home = tmp_path / "a $b"
    home.mkdir()
    lines = "Environment=A=%C\nExecStart=printf %%s\\n %h/x %E ${A} a`b`\nExecStart=printenv A\nExecStart=pwd"
    output = run_service(home, lines, system=False).stdout.replace(str(home), "~")
    assert output.splitlines() == ["~/x", "~/.config", "~/.cache", "a`b`", "~/.cache", "~"]


def test_directory_specifiers_need_a_known_scope(tmp_path):
    text = "[Timer]\nOnCalendar=daily\n[Service]\nExecStart=/bin/a %E"
    assert not run_import(tmp_path, text).schedules
    command = run_import(tmp_path, f"# /home/app/.config/systemd/user/a.timer\n{text}").only().command
    assert (command.argv, command.cwd) == (("/bin/a", "/home/app/.config"), "/home/app")


@pytest.mark.parametrize(
    ("content", "value"),
    [  # the rules of EnvironmentFile= in systemd.exec(5)
        ("A=two words; $HOME `id` #x", "two words; $HOME `id` #x"),
        (' A = " padded " \r\n', " padded "),
        ("A='say \"hi\"'\n", 'say "hi"'),
        ("A=1\nA=YQ==\n", "YQ=="),
        ("A=\n", ""),
        ("#A=1\n;A=2\nexport A=3\nA\n", "unit"),
    ],
)
def test_environment_file_is_parsed_and_not_executed(tmp_path, content, value):
    (tmp_path / "env").write_text(content)
    files = f"EnvironmentFile={tmp_path}/env\nEnvironmentFile=-{tmp_path}/none\nEnvironment=A=unit\n"
    done = run_service(tmp_path, files + "ExecStart=printenv A\nExecStart=printf <%%s> ${A}")
    assert (done.stdout, done.stderr) == (f"{value}\n<{value}>", "")


def test_variable_from_a_file_is_split_without_globbing(tmp_path):
    (tmp_path / "env").write_text("A=-v /*\n")
    assert run_service(tmp_path, f"EnvironmentFile={tmp_path}/env\nExecStart=printf <%%s> $A $B").stdout == "<-v></*>"


@pytest.mark.parametrize("content", [None, "A=hunter2\\\nb", 'A="hunter2\nB=b"', "A=-x 'hunter2 b'"])
def test_missing_or_unsupported_environment_file_fails_before_the_command(tmp_path, content):
    if content:
        (tmp_path / "env").write_text(content)
    done = run_service(tmp_path, f"EnvironmentFile={tmp_path}/env\nExecStart=echo ran $A")
    assert (done.returncode != 0, done.stdout, "hunter2" in done.stderr) == (True, "", False)


@pytest.mark.parametrize(
    ("mode", "more", "content"),
    [
        ("truncate", "", "ab"),
        ("append", "", "1234ab"),
        ("file", "", "ab34"),
        ("truncate", "StandardError=journal", "a"),
    ],
)
def test_output_redirection(tmp_path, mode, more, content):
    (tmp_path / "a log").write_text("1234")
    run_service(tmp_path, f"StandardOutput={mode}:{tmp_path}/a log\n{more}\nExecStart=sh -c 'printf a; printf b >&2'")
    assert (tmp_path / "a log").read_text() == content


def test_units_joined_without_names_are_refused(tmp_path):
    with pytest.raises(InputError, match="systemctl cat"):
        run_import(tmp_path, f"[Timer]\nOnCalendar=daily\n{SERVICE}[Timer]\nOnCalendar=hourly\n{SERVICE}")


def test_listing_of_several_instances_repeats_the_template(tmp_path):
    text = "# /u/a@.timer\n[Timer]\nOnCalendar=daily\n\n# /u/a@.service\n[Service]\nExecStart=/bin/a %i\n\n" * 2
    text += "# /u/service.d/o.conf\n[Service]\nUser=all\n\n# /u/a@y.service.d/o.conf\n[Service]\nUser=app\n"
    found = run_import(tmp_path, text, defaults=Defaults(instances=("x", "y"))).schedules.values()
    assert [(*each.command.argv, each.command.user) for each in found] == [
        ("/bin/a", "x", "all"),
        ("/bin/a", "y", "app"),
    ]


def test_directory_with_enabled_instances_aliases_and_masks(tmp_path):
    (tmp_path / "timers.target.wants").mkdir()
    for name in ("a@", "b", "c"):
        (tmp_path / f"{name}.timer").write_text(f"[Timer]\nOnCalendar=daily\nUnit={name}.service\n")
    for name in ("a@", "b"):
        (tmp_path / f"{name}.service").write_text(SERVICE)
    (tmp_path / "timers.target.wants/a@x.timer").symlink_to("../a@.timer")
    (tmp_path / "alias.timer").symlink_to("b.timer")
    (tmp_path / "c.service").symlink_to("/dev/null")
    found = run_import(tmp_path, read_source(tmp_path))
    assert list(found.schedules) == ["a-x", "b"]
    assert "c.service is masked" in found.comments()
    (tmp_path / "alias.timer.d").mkdir()
    (tmp_path / "alias.timer.d/more.conf").write_text("[Timer]\nOnCalendar=12:00\n")
    assert "Needs review: the drop-ins of the alias alias.timer" in run_import(tmp_path, read_source(tmp_path)).text


@pytest.mark.parametrize(
    ("checks", "exit_code", "output"),
    [
        ("ConditionPathExists=DIR/a file", 0, "ran\n"),
        ("ConditionPathExists=!DIR/a file", 0, ""),
        ("ConditionPathExists=DIR\nConditionPathIsDirectory=DIR/a file", 0, ""),
        ("ConditionFileNotEmpty=DIR", 0, ""),
        ("ConditionFileNotEmpty=!DIR/a file", 0, "ran\n"),
        ("ConditionPathIsSymbolicLink=DIR", 0, ""),
        ("AssertPathExists=DIR/missing", 1, ""),
        ("AssertPathExists=DIR/missing\nConditionPathExists=DIR/missing", 0, ""),
        ("ConditionHost=other\nConditionPathExists=", 0, "ran\n"),
        ("ConditionACPower=true", 0, "ran\n"),
    ],
)
def test_conditions_and_assertions_are_tested_at_each_run(tmp_path, checks, exit_code, output):
    (tmp_path / "a file").touch()
    done = run_service(tmp_path, f"ExecStart=/bin/echo ran\n[Unit]\n{checks.replace('DIR', str(tmp_path))}")
    assert (done.returncode, done.stdout, "not met" in done.stderr) == (exit_code, output, not output)


@pytest.mark.parametrize(("detected", "output"), [("none", "ran\n"), ("docker", "")])
def test_a_job_that_excludes_containers_does_nothing_in_one(tmp_path, detected, output):
    (tmp_path / "systemd-detect-virt").write_text(f"#!/bin/sh\necho {detected}")
    (tmp_path / "systemd-detect-virt").chmod(0o700)
    lines = f"Environment=PATH={tmp_path}\nExecStart=/bin/echo ran\n[Unit]\nConditionVirtualization=!container"
    assert run_service(tmp_path, lines).stdout == output


def test_a_missing_systemd_detect_virt_fails_the_run(tmp_path):
    lines = f"Environment=PATH={tmp_path}\nExecStart=/bin/echo ran\n[Unit]\nConditionVirtualization=!container"
    done = run_service(tmp_path, lines)
    assert (done.returncode, done.stdout) == (78, "")
    assert "cannot evaluate ConditionVirtualization" in done.stderr


@pytest.mark.parametrize(
    "line",
    [
        "[Unit]\nConditionPathExists=DIR/private/env",
        "[Unit]\nConditionPathExists=!DIR/private/env",
        "[Unit]\nAssertFileNotEmpty=DIR/link",
        "EnvironmentFile=-DIR/private/env",
    ],
)
def test_a_path_that_the_user_cannot_see_fails_the_run(tmp_path, line):
    (tmp_path / "private").mkdir()
    (tmp_path / "private/env").write_text("A=b\n")
    (tmp_path / "link").symlink_to("private/env")
    (tmp_path / "private").chmod(0)
    unit = f"[Timer]\nOnCalendar=daily\n[Service]\nExecStart=/bin/echo ran\n{line.replace('DIR', str(tmp_path))}\n"
    argv = run_import(tmp_path, unit).only().command.argv
    done = subprocess.run(argv, user=65534 if os.geteuid() == 0 else None, capture_output=True, text=True, check=False)
    (tmp_path / "private").chmod(0o700)
    assert (done.returncode, done.stdout) == (78, "")
    assert "cannot evaluate" in done.stderr
    assert "Permission denied" in done.stderr


@pytest.mark.parametrize(("paths", "active"), [("/var/log", 1), ("/var/log/ /tmp", 1), ("/var/log /mnt/backup", 0)])
def test_only_mounts_of_the_base_system_are_taken_for_granted(tmp_path, paths, active):
    assert len(timer(tmp_path, "OnCalendar=daily", f"{SERVICE}[Unit]\nRequiresMountsFor={paths}\n").schedules) == active


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("Persistant=true", "Persistent"),
        ("randomizeddelaysec=1h", "RandomizedDelaySec"),
        ("AccuracySecs=1", "AccuracySec"),
    ],
)
def test_a_misspelled_directive_is_ignored_as_in_systemd(tmp_path, line, meant):
    found = timer(tmp_path, f"OnCalendar=daily\n{line}")
    assert (found.only().catch_up.policy, found.only().jitter_ms) == ("none", 0)
    assert f"misspelling of {meant}, ignored as in systemd: {line}" in found.job_comments()

"""Importing crontabs: cron, cronie, supercronic and anacron."""

import subprocess
from pathlib import Path

import pytest

from fencepost.main import main
from fencepost.schedules.importing.files import is_system_crontab, read_source
from fencepost.schedules.importing.job import Defaults
from tests.support.imported import run_import, runs

CRONTAB = r"""
# the usual
MAILTO=ops@example.com
PATH="/usr/local/bin:/usr/bin:/bin"
30 2 * * *      /usr/local/bin/backup.sh --all >> /var/log/backup.log 2>&1
*/5 * * * mon-fri  cd /srv/app && ./bin/sync --quiet
@daily sync-mail
@reboot /usr/bin/start-me
0 0 1 * *  date +\%F > /tmp/stamp
0 1 * * *  mail -s hi root%hello
61 * * * * never
this is no line
"""


def test_each_line_is_imported_or_explained(tmp_path: Path) -> None:
    found = run_import(tmp_path, CRONTAB, defaults=Defaults("ops", "Europe/Berlin"))
    jobs = {
        each.name: (each.cron, each.command.argv[2]) for each in found.schedules.values() if each.command is not None
    }
    assert jobs == {
        "backup.sh": ("30 2 * * *", "/usr/local/bin/backup.sh --all >> /var/log/backup.log 2>&1"),
        "sync": ("*/5 * * * mon-fri", "cd /srv/app && ./bin/sync --quiet"),
        "sync-mail": ("@daily", "sync-mail"),
        "date": ("0 0 1 * *", "date +%F > /tmp/stamp"),
        "mail": ("0 1 * * *", "printf '%s\\n' hello | /bin/sh -c 'mail -s hi root'"),
    }
    assert {(each.namespace, each.timezone) for each in found.schedules.values()} == {("ops", "Europe/Berlin")}
    backup = found.schedules["backup.sh"].command
    assert backup is not None
    assert backup.env == {"PATH": "/usr/local/bin:/usr/bin:/bin"}
    lines = found.text.splitlines()
    left = [lines[i - 1] for i, line in enumerate(lines) if line.startswith(("# Not imported", "# Needs review"))]
    assert [line.split(":")[0] for line in left] == ["# line 8", "# line 11", "# line 12"]


def test_mailto_is_noted(tmp_path: Path) -> None:
    text = "MAILTO='ops@example.com'\n@daily a\nMAILTO=\n@daily b\nMAILTO=dev\x1b[2J\n@reboot c\n"
    notes = [line for line in run_import(tmp_path, text).text.splitlines() if "MAILTO" in line]
    assert [line.partition(" is not")[0] for line in notes] == ['# MAILTO="ops@example.com"', '# MAILTO="dev\ufffd[2J"']
    assert all("[[notify]]" in line for line in notes)


def test_system_crontab_has_users_and_unique_names(tmp_path: Path) -> None:
    text = "CRON_TZ=Asia/Tokyo\n17 * * * * root cd / && run-parts /etc/cron.hourly\n25 6 * * * root run-parts /etc/cron.daily\n"
    found = run_import(tmp_path, text, defaults=Defaults(system=True)).schedules
    assert [each.command.user for each in found.values() if each.command is not None] == ["root", "root"]
    assert [name.rpartition("-")[0] for name in found] == ["run-parts", "run-parts"]
    assert len(found) == 2
    assert {each.timezone for each in found.values()} == {"Asia/Tokyo"}


def test_names_survive_changes_to_other_jobs(tmp_path: Path) -> None:
    def named(*arguments: str) -> dict[str, str]:
        text = "".join(f"0 {hour} * * * /srv/rollup.sh {each}\n" for hour, each in enumerate(arguments))
        found = run_import(tmp_path, text).schedules.values()
        return {each.command.argv[2]: each.name for each in found if each.command is not None}

    before = named("hourly", "daily", "weekly")
    assert len(set(before.values())) == 3
    assert named("yearly", "hourly", "daily", "weekly").items() > before.items()
    assert named("weekly", "daily").items() < before.items()
    twice = run_import(tmp_path, "0 8 * * * report\n0 20 * * * report\n")
    assert len(twice.schedules) == 2
    assert "numbered by position" in twice.comments()
    assert "repeats" not in twice.comments()


def test_a_repeated_line_is_marked_and_stays_active(tmp_path):
    found = run_import(tmp_path, "0 8 * * * pay\n0 9 * * * report\n0 8 * * *  pay\n0 8 * * * pay\n")
    assert len(found.schedules) == 4
    assert found.comments().count("repeats line 1: 0 8 * * * pay; both run") == 2


def test_user_column_is_detected_without_local_accounts(tmp_path):
    found = run_import(tmp_path, "0 4\t* * *\twww-data\tcd /srv && ./clean\n@daily deploy -n /bin/a\n")
    assert [(each.command.user, each.command.argv[2]) for each in found.schedules.values()] == [
        ("www-data", "cd /srv && ./clean"),
        ("deploy", "/bin/a"),
    ]
    assert found.job_comments().count("detected a user column") == 2


@pytest.mark.parametrize("path", ["copy/etc/crontab", "copy/cron.d/app"])
def test_location_implies_the_user_column(tmp_path, capsys, path):
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text("0 3 * * * deploy /bin/a\n")
    assert main(["import", str(tmp_path / path)]) == 0
    assert '\ncommand.user = "deploy"' in capsys.readouterr().out
    assert main(["import", str(tmp_path / path), "--user"]) == 0
    assert '\ncommand.argv = ["/bin/sh", "-c", "deploy /bin/a"]' in capsys.readouterr().out


@pytest.mark.parametrize("rest", ["deploy /bin/a", "postgres vacuumdb -a", "git cd /srv", "munin [ -x /a ] && /a"])
def test_possible_user_column_needs_a_decision(tmp_path, rest):
    line = f"0 3 * * * {rest}"
    found = run_import(tmp_path, line, defaults=Defaults(is_program={"git"}.__contains__))
    assert found.draft()["cron"] == "0 3 * * *"
    assert "--system" in found.job_comments()
    assert run_import(tmp_path, line, defaults=Defaults(system=True)).only().command.user == rest.split()[0]
    assert run_import(tmp_path, line, defaults=Defaults(system=False)).only().command.argv[2] == rest


@pytest.mark.parametrize("rest", ["/usr/bin/php /srv/a.php", "php /srv/a.php", "cd /srv && a", "backup --all"])
def test_program_is_not_taken_for_a_user(tmp_path, rest):
    assert run_import(tmp_path, f"@daily {rest}").only().command.argv[2] == rest
    draft = run_import(tmp_path, f"@daily {rest}", defaults=Defaults(system=True)).draft()
    assert draft["command"]["user"] == "@unprivileged"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("0 15 4 * * * * /bin/a", ["2026-10-29 04:15:00", "2026-10-30 04:15:00"]),
        ("*/20 * * * * * * /bin/a", ["2026-10-28 23:30:20", "2026-10-28 23:30:40"]),
        ("0 0 0 */10 * fri * /bin/a", ["2026-10-30 00:00:00", "2026-10-31 00:00:00"]),
        ("0 0 1 1 * 2029 /bin/a", ["2029-01-01 00:00:00"]),
        ("-0 3 * * * -n /bin/a", ["2026-10-29 03:00:00", "2026-10-30 03:00:00"]),
        ("0 3 L * * /bin/a", ["2026-10-31 03:00:00", "2026-11-30 03:00:00"]),
        ("@monthly 20 tidy /bin/a", ["2026-11-01 00:20:00", "2026-12-01 00:20:00"]),
        ("START_HOURS_RANGE=3-22\n1\t65\tcron.daily\t/bin/\\\na", ["2026-10-29 04:05:00", "2026-10-30 04:05:00"]),
        ("7 0 weekly /bin/a", ["2026-11-01 00:00:00", "2026-11-08 00:00:00"]),
    ],
)
def test_extra_columns_are_not_part_of_the_command(tmp_path, line, expected):
    schedule = run_import(tmp_path, line).only()
    assert (runs(schedule, count=2), schedule.command.argv[2]) == (expected, "/bin/a")


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("0 15 4 * * * /bin/a", "six time fields are ambiguous"),
        ("0 15 4 * * mon /bin/a", "six time fields are ambiguous"),
        ("0 0 12 ? * 2 * /bin/a", "Sunday in Quartz"),
        ("0 0 0 1 1 * 2030,2040 /bin/a", "year field"),
        ("0 3 * * * -x /bin/a", "unknown cron option -x"),
        ("0 3 * * * /bin/a \\", "continuation"),
        ("START_HOURS_RANGE=6-8\n3 0 a /bin/a", "ignoring START_HOURS_RANGE"),
        ("30 3 mon * * /bin/a", "invalid time fields"),
        ("@reboot /bin/a", "@reboot has no equivalent"),
    ],
)
def test_ambiguous_lines_become_drafts(tmp_path, line, reason):
    found = run_import(tmp_path, line)
    assert "/bin/a" in found.draft()["command"]["argv"][2]
    assert reason in found.job_comments()


def test_supercronic_has_literal_percent_and_file_wide_variables(tmp_path):
    schedule = run_import(tmp_path, "15 4 * * * * date +%F\nA=1", form="supercronic").only()
    assert (schedule.cron, schedule.command.argv[2], schedule.command.env) == ("15 4 * * *", "date +%F", {"A": "1"})


def test_random_delays_become_jitter_within_the_catch_up_window(tmp_path):
    schedule = run_import(tmp_path, "RANDOM_DELAY=120\n10~30 2~4 * * * /bin/a").only()
    assert schedule.cron in {"10 2 * * *", "10 3 * * *", "10 4 * * *"}
    assert (schedule.jitter_ms, schedule.command.env) == (140 * 60_000, {})
    assert schedule.catch_up.window_s > 140 * 60


@pytest.mark.parametrize("command", ["echo > out", "touch ./out", "cd . && touch out"])
def test_relative_paths_start_in_the_home_directory(tmp_path, command):
    (tmp_path / "home").mkdir()
    argv = run_import(tmp_path, f"@daily {command}").only().command.argv
    subprocess.run(argv, cwd=tmp_path, env={"HOME": str(tmp_path / "home")}, check=True)
    assert (tmp_path / "home/out").exists()


def test_reboot_line_does_not_rename_the_same_scheduled_command(tmp_path):
    assert run_import(tmp_path, "@reboot /bin/a\n@daily /bin/a").only().name == "a"


def test_only_a_line_feed_ends_a_line(tmp_path: Path) -> None:
    found = run_import(tmp_path, "# \x0b* * * * * a\n* * * * * b\x0c/c\u2028\n")
    (schedule,) = found.schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv[2] == "b\x0c/c"


def test_home_sets_cwd_and_tz_does_not_set_the_zone(tmp_path: Path) -> None:
    text = "TZ=America/New_York\nHOME=/srv/app\n0 3 * * * ./close\n"
    (schedule,) = run_import(tmp_path, text, defaults=Defaults(timezone="Europe/Berlin")).schedules.values()
    assert schedule.command is not None
    assert (schedule.timezone, schedule.command.cwd) == ("Europe/Berlin", "/srv/app")
    assert schedule.command.env == {"TZ": "America/New_York", "HOME": "/srv/app"}


def test_cron_tz_is_noted(tmp_path: Path) -> None:
    text = "0 1 * * * a\nCRON_TZ=Asia/Tokyo\n0 1 * * * b\nCRON_TZ=Europe/Berlin\n0 1 * * * c\n"
    found = run_import(tmp_path, text, defaults=Defaults(timezone="Europe/Berlin"))
    assert [each.timezone for each in found.schedules.values()] == ["Europe/Berlin", "Asia/Tokyo", "Europe/Berlin"]
    assert found.comments().count("Debian's cron ignores it and uses Europe/Berlin") == 1


def test_directory_of_crontabs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "one").write_text("PATH=/opt/bin\nCRON_TZ=Asia/Tokyo\n0 1 * * * root a")
    (tmp_path / "two").write_text("\n0 1 * * * www-data b\n")
    (tmp_path / "three.disabled").write_text("0 1 * * * root c\n")
    defaults = Defaults(system=True, timezone="UTC")
    found = run_import(tmp_path, read_source(tmp_path, system=True), defaults=defaults)
    commands = {name: each.command for name, each in found.schedules.items() if each.command is not None}
    assert {name: (each.user, each.env) for name, each in commands.items()} == {
        "a": ("root", {"PATH": "/opt/bin"}),
        "b": ("www-data", {}),
    }
    assert [each.timezone for each in found.schedules.values()] == ["Asia/Tokyo", "UTC"]
    assert "three.disabled\n# Not imported" in found.comments()
    assert f"# {tmp_path}/two line 2: 0 1" in found.comments()
    assert is_system_crontab(Path("/etc/cron.d"))
    assert main(["import", str(tmp_path)]) == 2, "whose jobs they are is not known"
    assert "--system" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "written"),
    [  # as child_process() in cron's do_command.c reads them
        (r"cat%one%two\%\\%", "one\ntwo%\\%\n"),
        (r"cat -E && cat%%", "$\n"),
        (r"echo 100\% a\\%b", "100% a\\\n"),
        (r"x=$(cat); echo '<'$x'>'%it's $HOME", "<it's $HOME>\n"),
        (r"cat%", ""),
    ],
)
def test_percent_starts_standard_input(tmp_path: Path, line: str, written: str) -> None:
    (schedule,) = run_import(tmp_path, f"SHELL=/bin/bash\n0 1 * * * {line}\n").schedules.values()
    assert schedule.command is not None
    done = subprocess.run(schedule.command.argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True)
    assert done.stdout == written


def test_only_outer_quotes_are_removed(tmp_path: Path) -> None:
    text = """A="--mode 'fast'"\nB='x'\nC=it's\n@daily a\n"""
    (schedule,) = run_import(tmp_path, text).schedules.values()
    assert schedule.command is not None
    assert schedule.command.env == {"A": "--mode 'fast'", "B": "x", "C": "it's"}


@pytest.mark.parametrize(
    "command",
    ["date +%F", "tar cf /b/$(date +%F) /a", "echo `date -d now +x%F`", "curl 'http://a/b%20c'", "echo ${A%.gz}"],
)
def test_a_command_that_percent_cuts_short_is_commented_out(tmp_path, command):
    found = run_import(tmp_path, f"0 1 * * * {command}")
    assert not found.schedules
    assert "cron cuts this command at %" in found.job_comments()


@pytest.mark.parametrize(
    ("path", "first", "summary"),
    [
        ("etc/crontab", "php /srv/artisan", "imported 2 of 2"),
        ("etc/crontab", "root /bin/a", "imported 1 of 2"),
        ("cron.d/app", "php /srv/artisan", "imported 0 of 2"),
    ],
)
def test_only_etc_crontab_may_hold_a_users_crontab(tmp_path, capsys, path, first, summary):
    (tmp_path / path).parent.mkdir()
    (tmp_path / path).write_text(f"0 3 * * * {first}\n0 4 * * * /bin/b\n")
    assert main(["import", str(tmp_path / path)]) == 0
    assert summary in capsys.readouterr().err

"""Compares the importer with `systemd-analyze` on seeded random calendars and drop-in trees."""

import os
import re
import shlex
import subprocess
from random import Random

import pytest

from fencepost.schedules.importing.files import read_source
from fencepost.schedules.importing.systemd.systemd_directives import misspelled_directive
from tests.support.imported import NOW, run_import, runs

pytestmark = pytest.mark.host

NAMED = ["semi-annually", "anually", "daily utc", "Wed, 17:48", "Sun..Thu", "monthly Asia/Tokyo", "Mond", "UTC", "Sat,"]
WEEKDAYS = ["", "", "", "Mon", "sunday", "Sat..Sun", "Sun..Sun", "Mon-Wed,Fri", "Tue,", "Mon..Sun"]
DATES = [
    "",
    "*-*-*",
    "*-*-1..7",
    "*-1/3-2",
    "*-*-8..14,22..28",
    "*-*~1",
    "*-*~7/1",
    "*-*~9/2",
    "*-*~2..7/2",
    "*-*-3/10",
]
DATES += ["*-2..8/3-*", "*-*-29..31", "*-*~*", "*-*-1,15"]
TIMES = ["", "4:5", "*:0/20", "6,18:30:15", "8..17/4:00", "0/7:1..3", "*:*:10/25", "23:59:59", "*:*/5", "24:00"]
DROP_INS = ["a-b-c@x.", "a-b-c@.", "a-b-.", "a-.", "a-@x.", "a-b-@.", "", "a-b-c@y.", "a-b-c."]


def analyze(*arguments, **env):
    env = {"PATH": os.environ["PATH"], "TZ": "UTC", **env}
    command = ["systemd-analyze", *arguments]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False, timeout=60).stdout


def calendars():
    random = Random(1)
    parts = (WEEKDAYS, DATES, TIMES, ["", "", "UTC", "Asia/Kolkata"])
    return sorted({" ".join(filter(None, map(random.choice, parts))) for _ in range(150)} - {""})


@pytest.mark.parametrize("expression", [*NAMED, *calendars()])
def test_calendar(tmp_path, expression):
    output = analyze("calendar", f"--base-time={NOW} UTC", "--iterations=6", expression)
    expected = re.findall(r"(?:Next elapse|Iter\S* #\d+): \w+ (\S+ \S+) UTC", output)
    found = run_import(tmp_path, f"[Timer]\nOnCalendar={expression}\n[Service]\nExecStart=/bin/true")
    assert [run for each in found.schedules.values() for run in runs(each, count=6)] == expected, found.job_comments()


def compare_units(root, stem, files):
    """Write the units, and assert that the import agrees with systemd's dump of them."""
    directories = [root / base / "systemd/system" for base in ("etc", "usr/lib")]
    for (directory, name), text in files.items():
        (directories[directory] / name).parent.mkdir(parents=True, exist_ok=True)
        (directories[directory] / name).write_text(text)
    env = {"SYSTEMD_UNIT_PATH": ":".join(map(str, directories)), "SYSTEMD_LOG_LEVEL": "debug", "HOME": "/root"}
    dump = analyze("verify", "--man=no", f"{stem}.timer", f"{stem}.service", **env)
    schedule = run_import(root, read_source(directories[1] / f"{stem}.timer")).only()
    assert [list(schedule.command.argv)] == [shlex.split(each) for each in re.findall(r"Command Line: (.*)", dump)]
    assert schedule.command.env == dict(re.findall(r"\tEnvironment: (\w+)=(.*)", dump))
    assert [schedule.command.user] == re.findall(r"\tUser: (.*)", dump)
    minutes = {int(each.cron.split()[0]) for each in schedule.triggers or [schedule]}
    assert minutes == set(map(int, re.findall(r"OnCalendar: \S+ 00:(\d+)", dump)))


@pytest.mark.parametrize("seed", range(30))
def test_templates_and_drop_ins(tmp_path, seed):
    random = Random(seed)
    files = {
        (1, "a-b-c@.timer"): "[Timer]\nOnCalendar=0:0\n",
        (1, "a-b-c@.service"): "[Service]\nUser=app\nEnvironment=A=0\nExecStart=/bin/true %i\n",
    }
    if seed % 3 == 0:
        name = random.choice(["a-b-c@x.service", "a-b-c@.service"])
        files[random.randrange(2), name] = "[Service]\nUser=other\nExecStart=/bin/true replaced\n"
    for n in range(1, 10):
        directory, owner, name = random.randrange(2), random.choice(DROP_INS), random.choice(["10", "9", "a", "B"])
        change = random.choice(["Environment=", f"User=u{n}", f"ExecStart=\nExecStart=/bin/true {n}", ""])
        reset = random.choice(["OnCalendar=", "OnBootSec=", "", ""])
        files[directory, f"{owner}service.d/{name}.conf"] = f"[Service]\n{change}\nEnvironment=A={n} V{n}=%i\n"
        files[directory, f"{owner}timer.d/{name}.conf"] = f"[Timer]\n{reset}\nOnCalendar=0:{n}\n"
    compare_units(tmp_path, "a-b-c@x", files)


@pytest.mark.parametrize("instance", ["x", "var-lib", r"a\x20b\x2dc", r"caf\xc3\xa9"])
def test_specifiers_and_quoting(tmp_path, instance):
    service = """[Service]
User=app
Environment=A=%I "B=x y" C=%i invalid
ExecStart=/bin/true %i %I %n %N %p %P %j %J %f %u %U %g %G %C %E %L %S %t %T %V %%i 5% "a \\
# comment
   b" 'c'd \\x41\\101\\s \\; end\\\\
"""
    files = {(1, "a-b@.timer"): "[Timer]\nOnCalendar=daily\n", (1, "a-b@.service"): service}
    compare_units(tmp_path, f"a-b@{instance}", files)


def test_no_directive_of_systemd_is_taken_for_a_misspelling():
    command = ["/usr/lib/systemd/systemd", "--dump-configuration-items"]
    keys = set(re.findall(r"^(\w+)=", subprocess.check_output(command, text=True), re.MULTILINE))
    assert {"ExecStop", "OnCalendar"} <= keys
    assert {key: meant for key in keys if (meant := misspelled_directive(key))} == {}

"""`fencepost import`: format detection, encodings, options and output files."""

import json
import re
import subprocess
from pathlib import Path

import msgspec
import pytest

from fencepost.errors import InputError
from fencepost.main import main
from fencepost.models.definitions import CatchUpBody
from fencepost.schedules.importing import host
from fencepost.schedules.importing.files import read_source
from fencepost.schedules.importing.job import Defaults
from fencepost.schedules.schedule_file import load_schedules
from tests.support.imported import run_import
from tests.support.live_management import change, live_cluster
from tests.support.management import decoded
from tests.support.processes import ENVIRON, FENCEPOST

CRONTAB = "# m h dom mon dow\n*/5 * * * * /usr/bin/sync --quiet\n"
UNITS = "# /etc/systemd/system/sync.timer\n[Timer]\nOnCalendar=*:0/5\n\n# /etc/systemd/system/sync.service\n[Service]\nExecStart=/usr/bin/sync --quiet\n"
CRONJOB = """\
apiVersion: batch/v1
kind: CronJob
metadata:
  name: sync
spec:
  schedule: "*/5 * * * *"
  jobTemplate:
    spec:
      template:
        spec:
          containers:
            - name: sync
              image: busybox
              command: ["/usr/bin/sync", "--quiet"]
"""
DKRON = json.dumps(
    [
        {
            "name": "sync",
            "schedule": "0 */5 * * * *",
            "executor": "shell",
            "executor_config": {"command": "/usr/bin/sync --quiet"},
        }
    ]
)
TEXTS = {"crontab": CRONTAB, "systemd": UNITS, "kubernetes": CRONJOB, "dkron": DKRON}


def written(folder: Path, capsys: pytest.CaptureFixture[str], *words: str) -> str:
    assert main(["import", *words]) == 0
    text = capsys.readouterr().out
    (folder / "schedules.toml").write_text(text)
    (schedule,) = load_schedules(folder / "schedules.toml").schedules
    assert schedule.name == "sync"
    return text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("ends", ["\n", "\r\n"])
@pytest.mark.parametrize("form", TEXTS)
def test_format_is_detected_in_any_unicode_encoding(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], form: str, ends: str, encoding: str
) -> None:
    file = tmp_path / "file"
    file.write_bytes(TEXTS[form].replace("\n", ends).encode(encoding))
    output = written(tmp_path, capsys, str(file))
    assert output == written(tmp_path, capsys, str(file), "--format", form)
    assert "\\r" not in output


@pytest.mark.parametrize("form", TEXTS)
async def test_voter_accepts_the_output(tmp_path: Path, form: str) -> None:
    owner, _, _ = live_cluster()
    run_import(tmp_path, TEXTS[form])
    body = msgspec.to_builtins(load_schedules(tmp_path / "schedules.toml"))
    assert decoded(await change(owner, "/v1/apply", body, 1))["schedules"][0]["outcome"] == "created"


def test_output_is_always_utf_8(tmp_path: Path) -> None:
    (tmp_path / "crontab").write_text("0 0 * * * /usr/bin/grüße\n")
    env = {**ENVIRON, "PYTHONIOENCODING": "ascii"}
    words = [*FENCEPOST, "import", "crontab"]
    done = subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, timeout=60, check=True)
    (tmp_path / "schedules.toml").write_bytes(done.stdout)
    (schedule,) = load_schedules(tmp_path / "schedules.toml").schedules
    assert schedule.name == "gru-e"
    assert schedule.command is not None
    assert schedule.command.argv[2] == "/usr/bin/grüße"


def test_timer_file_and_directory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    units = tmp_path / "my units"
    (units / "sync.timer.d").mkdir(parents=True)
    (units / "sync.timer").write_text("[Timer]\nOnCalendar=daily\n")
    (units / "sync.service").write_text("[Service]\nExecStart=/usr/bin/sync\n")
    (units / "sync.timer.d" / "later.conf").write_text("[Timer]\nOnCalendar=\nOnCalendar=12:00\n")
    assert 'cron = "0 12 * * *"' in written(tmp_path, capsys, str(units / "sync.timer"))
    assert 'cron = "0 12 * * *"' in written(tmp_path, capsys, str(units))


@pytest.mark.parametrize("before", ["", "\n", "[Unit]\n\n"])
def test_header_like_comments_do_not_mix_units(tmp_path: Path, before: str) -> None:
    for name in ("a", "b"):
        (tmp_path / f"{name}.timer").write_text("[Timer]\nOnCalendar=daily\n")
    (tmp_path / "a.service").write_text("[Service]\nExecStart=/bin/a\n")
    (tmp_path / "b.service").write_text(f"{before}# /etc/systemd/system/a.service\n[Service]\nExecStart=/bin/b\n")
    (tmp_path / "a.service (old).service").write_text("[Service]\nExecStart=/bin/old\n")
    schedules = run_import(tmp_path, read_source(tmp_path)).schedules
    assert {name: each.command and each.command.argv for name, each in schedules.items()} == {
        "a": ("/bin/a",),
        "b": ("/bin/b",),
    }


def test_conflicting_units_are_refused(tmp_path: Path) -> None:
    with pytest.raises(InputError, match=r"two different units are named sync\.service"):
        run_import(tmp_path, f"{UNITS}\n{UNITS.partition('/5')[2]}User=a")


@pytest.mark.parametrize("form", TEXTS)
def test_default_time_zone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    (tmp_path / "file").write_text(TEXTS[form])
    for words, zone in (((), "UTC" if form == "kubernetes" else "Asia/Tokyo"), (("--tz", "asia/seoul"), "Asia/Seoul")):
        head = written(tmp_path, capsys, str(tmp_path / "file"), *words).partition("\n\n")[0]
        (schedule,) = load_schedules(tmp_path / "schedules.toml").schedules
        assert schedule.timezone == zone
        assert f"in {zone}, " in head


@pytest.mark.parametrize("form", TEXTS)
def test_shadow(tmp_path: Path, capsys: pytest.CaptureFixture[str], form: str) -> None:
    (tmp_path / "file").write_text(TEXTS[form])
    shadowed = written(tmp_path, capsys, str(tmp_path / "file"), "--shadow")
    assert "\nshadow = true\n" in shadowed
    assert "launch nothing. Disable each job" in shadowed
    live = written(tmp_path, capsys, str(tmp_path / "file"))
    assert "\nshadow" not in live
    beginning = " ".join(live.splitlines()[1:3])
    assert "still runs these jobs" in beginning
    assert "import --shadow" in beginning


@pytest.mark.parametrize("form", TEXTS)
def test_appended_keys_belong_to_the_schedule(tmp_path: Path, form: str) -> None:
    text = TEXTS[form].replace("*/5 * * * * /", "PATH=/bin\n*/5 * * * * /")
    text = run_import(tmp_path, text, defaults=Defaults(timezone="UTC")).text
    added = ['expect = "26h"', 'pool = "reports"', "command.timeout = '1h'", "command.env.LEVEL = '1'"]
    (tmp_path / "schedules.toml").write_text("\n".join([text, *added]))
    (schedule,) = load_schedules(tmp_path / "schedules.toml").schedules
    assert (schedule.expect_s, schedule.pool) == (26 * 3_600, "reports")
    assert schedule.command is not None
    assert (schedule.command.timeout_ms, schedule.command.env["LEVEL"]) == (3_600_000, "1")


def test_header_advice_is_valid(tmp_path: Path) -> None:
    text = run_import(tmp_path, "PATH=/usr/bin:/bin\n0 3 * * * x\n").text
    added = re.findall(r"set ([a-z_.]+ = .*?) to", text)
    assert [each.partition(" ")[0] for each in added] == [
        "overlap",
        "catch_up.policy",
        "command.cwd",
        "command.timeout",
        "required",
    ]
    (tmp_path / "schedules.toml").write_text("\n".join([text, *added]))
    (schedule,) = load_schedules(tmp_path / "schedules.toml").schedules
    assert (schedule.overlap, schedule.catch_up) == ("allow", CatchUpBody(policy="none"))


@pytest.mark.parametrize("form", TEXTS)
def test_namespace(tmp_path: Path, form: str) -> None:
    assert "fencepost import --namespace NS" in run_import(tmp_path, TEXTS[form]).comments()
    named = run_import(tmp_path, TEXTS[form], defaults=Defaults(namespace="host2"))
    assert "--namespace" not in named.comments()
    assert {each.namespace for each in named.schedules.values()} == {"host2"}


@pytest.mark.parametrize("form", TEXTS)
async def test_pool(tmp_path: Path, form: str) -> None:
    assert "fencepost import --pool POOL" in run_import(tmp_path, TEXTS[form]).comments()
    named = run_import(tmp_path, TEXTS[form], defaults=Defaults(pool="db1"))
    assert "fencepost worker pools NAME default,db1" in named.comments()
    assert {each.pool for each in named.schedules.values()} == {"db1"}
    owner, _, _ = live_cluster()
    body = msgspec.to_builtins(load_schedules(tmp_path / "schedules.toml"))
    assert decoded(await change(owner, "/v1/apply", body, 1))["schedules"][0]["outcome"] == "created"


@pytest.mark.parametrize(
    ("words", "right"),
    [
        (("--tz", "Europe/Berln"), "did you mean Europe/Berlin?"),
        (("--tz", ""), "such as Europe/Berlin"),
        (("--pool", "DB 1"), "a-z"),
    ],
)
def test_invalid_options(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: tuple[str, str], right: str
) -> None:
    (tmp_path / "crontab").write_text(CRONTAB)
    assert main(["import", str(tmp_path / "crontab"), *words, "--into", str(tmp_path / "new")]) == 2
    output = capsys.readouterr()
    assert (output.out, output.err.count("\n"), words[0] in output.err, right in output.err) == ("", 1, True, True)
    assert not (tmp_path / "new").exists()


def test_host_time_zone(tmp_path: Path) -> None:
    assert host.timezone({}, tmp_path) is None
    (tmp_path / "timezone").write_text("Europe/Paris\n")
    assert host.timezone({"TZ": "CET-1CEST"}, tmp_path) == "Europe/Paris"
    (tmp_path / "localtime").symlink_to("../usr/share/zoneinfo/Europe/Berlin")
    assert host.timezone({}, tmp_path) == "Europe/Berlin"
    assert host.timezone({"TZ": ":Asia/Tokyo"}, tmp_path) == "Asia/Tokyo"


def test_many_jobs_are_split(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "crontab").write_text("".join(f"{i % 60} * * * * job-{i}\n" for i in range(2_001)))
    assert main(["import", str(tmp_path / "crontab")]) == 2
    refused = capsys.readouterr()
    assert (refused.out, refused.err.count("\n"), "--into" in refused.err) == ("", 1, True)
    assert main(["import", str(tmp_path / "crontab"), "--into", str(tmp_path / "new")]) == 0
    bodies = [load_schedules(path) for path in sorted((tmp_path / "new").iterdir())]
    assert [len(body.schedules) for body in bodies] == [1_000, 1_000, 1]
    assert len({each.name for body in bodies for each in body.schedules}) == 2_001
    assert main(["import", str(tmp_path / "crontab"), "--into", str(tmp_path / "new")]) == 1, "nothing is written over"


def test_large_jobs_are_split(tmp_path: Path) -> None:
    (tmp_path / "crontab").write_text("".join(f"0 * * * * echo {i} {'x' * 60_000}\n" for i in range(12)))
    assert main(["import", str(tmp_path / "crontab"), "--into", str(tmp_path / "new")]) == 0
    assert sum(len(load_schedules(path).schedules) for path in (tmp_path / "new").iterdir()) == 12


@pytest.mark.parametrize(
    "text", ["# nothing\n", "", "apiVersion: v1\nkind: Deployment\n", "[1, 2", "kind: CronJob\n a: [\n", "<html>", "\0"]
)
def test_input_without_jobs(tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str) -> None:
    (tmp_path / "file").write_text(text)
    assert main(["import", str(tmp_path / "file")]) == 2
    output = capsys.readouterr()
    assert (output.out, output.err.count("\n")) == ("", 1)


@pytest.mark.parametrize("name", ["none", "none.timer"])
def test_missing_file(tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str) -> None:
    assert main(["import", str(tmp_path / name)]) == 2
    assert re.fullmatch(r"fencepost: .*none[.a-z]*: No such file or directory\n", capsys.readouterr().err)


def test_counts_are_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").write_text("@daily one\n@reboot two\n")
    assert main(["import", str(tmp_path / "file")]) == 0
    assert "imported 1 of 2 jobs (0 with notes); 1 commented out" in capsys.readouterr().err


@pytest.mark.parametrize("form", TEXTS)
def test_another_encoding_must_be_named(tmp_path, capsys, form):
    file = tmp_path / "file"
    file.write_text(TEXTS[form].replace("--quiet", "/файл"), encoding="koi8-r")
    assert main(["import", str(file)]) == 0
    output = capsys.readouterr()
    assert ("[[schedule]]" in output.out, "# Not imported" in output.out) == (False, True)
    assert "--encoding" not in output.out + output.err
    assert '/файл"]' in written(tmp_path, capsys, str(file), "--encoding", "koi8-r")
    assert [main(["import", str(file), "--encoding", each]) for each in ("hex", "none")] == [2, 2]


@pytest.mark.parametrize("form", [each for each in TEXTS if not TEXTS[each].lstrip().startswith(("[{", "{"))])
def test_the_bytes_of_a_comment_do_not_matter(tmp_path, capsys, form):
    file = tmp_path / "file"
    file.write_bytes(b"# f\xfcr\xe2\n" + TEXTS[form].replace("--quiet", "/Büro").encode())
    assert '/Büro"]' in written(tmp_path, capsys, str(file))


def test_a_directory_with_a_legacy_comment_keeps_its_commands(tmp_path):
    folder = tmp_path / "cron.d"
    folder.mkdir()
    (folder / "old").write_bytes(b"# f\xfcr\n0 1 * * * root /bin/old # f\xfcr\n0 1 * * * root /bin/lost '# f\xfcr'\n")
    (folder / "new").write_bytes("0 2 * * * root /bin/sync /srv/Büro\n".encode())
    assert main(["import", str(folder), "--encoding", "cp1252"]) == 2
    found = run_import(tmp_path, read_source(folder, system=True), defaults=Defaults(system=True))
    assert {each.command.argv[2] for each in found.schedules.values()} == {"/bin/old", "/bin/sync /srv/Büro"}

"""`make deb`: lintian, and a host with systemd on which the package is installed, upgraded, removed and purged."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.debian_hosts import MISSING, PYTHON_PREFIX, ROOT, Host, running_host
from tests.support.manual import broken_links
from tests.support.processes import never_due, wait_for
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1200),  # a Debian is downloaded first, as slowly as the network does it
    pytest.mark.skipif(bool(MISSING), reason=f"for a host with systemd this machine lacks {MISSING}"),
]

INTERPRETER = "/usr/lib/fencepost/bin/python3"
SCHEDULE = """
[[schedule]]
namespace = "demo"
name = "who"
every = "1h"
command.argv = ["sh", "-c", "id -un; cat /etc/fencepost/operator.toml 2> /dev/null || echo closed"]

[[schedule]]
namespace = "demo"
name = "long"
every = "1d"
command.argv = ["sh", "-c", "echo $$ >> /var/tmp/long; until [ -e /var/tmp/enough ]; do sleep 0.1; done"]
"""


@pytest.fixture(scope="module")
def host(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """Boot a host with a voter and a worker that were set up with the package."""
    folder = tmp_path_factory.mktemp("host")
    with running_host(folder, "host1") as host:
        for name, content in {package.name: package.read_bytes(), "schedules.toml": SCHEDULE.encode()}.items():
            host.put(name, content)
        host.run(f"apt-get install ./{package.name}")
        host.run("fencepost init /etc/fencepost --voters 1 --workers 0")
        host.run("systemctl enable --now fencepost-runner@node1")
        wait_for("the voter", lambda: host.run("fencepost apply -f schedules.toml", check=False).returncode == 0)
        host.run("fencepost worker add worker1 | fencepost join /etc/fencepost-worker")
        host.run("systemctl enable --now fencepost-worker")
        yield host


def test_lintian_finds_no_error(package: Path) -> None:
    done = subprocess.run(["lintian", "--fail-on", "error", package], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_no_link_in_the_installed_manual_is_broken(package, tmp_path):
    subprocess.run(["dpkg-deb", "--extract", package, tmp_path], check=True)
    assert broken_links(tmp_path / "usr/share/doc/fencepost") == []


def test_the_package_needs_no_other_python_and_credits_its_own(package, host):
    assert "python" not in subprocess.check_output(["dpkg-deb", "--field", package, "Depends"], text=True)
    worker = host.stdout_of("systemctl show -P MainPID fencepost-worker")
    assert host.stdout_of(f"readlink /proc/{worker}/exe").startswith("/usr/lib/fencepost/python/")
    licenses = "/usr/lib/fencepost/python/licenses"
    assert {"python", "openssl", "libsqlite"} <= {*host.stdout_of(f"cut -d ' ' -f 1 {licenses}/packages.txt").split()}
    host.run(f"grep -r 'Python Software Foundation' {licenses}/python && grep -r Apache {licenses}/openssl")


def test_every_compiled_module_of_the_interpreter_loads(host):
    modules = "ls /usr/lib/fencepost/python/lib/python3*/lib-dynload | cut -d . -f 1 | paste -s -d ,"
    done = host.run(f'TERM=xterm {INTERPRETER} -W ignore -c "import $({modules})"')
    assert done.stderr == ""  # readline complains there if it cannot find the terminal


def test_the_command_uses_its_bytecode_and_ignores_a_users_packages(host):
    folder = host.stdout_of(f"{INTERPRETER} -c 'import site; print(site.getusersitepackages())'")
    host.run(f"mkdir -p {folder} && echo 'raise SystemExit(9)' > {folder}/msgspec.py")
    imports = host.run("PYTHONVERBOSE=1 fencepost status").stderr
    host.run("rm -r .local")
    assert ".pyc matches /usr/lib/fencepost/" in imports
    assert not re.findall(r"bytecode is stale.*|# created '.*", imports)


def test_both_interpreters_trust_a_ca_that_is_added_to_the_system(host):
    def is_trusted_by(python):
        fetch = "import urllib.request as u; u.urlopen('https://127.0.0.1:8443/')"
        done = host.run(f'{python} -c "{fetch}"', check=False)
        assert done.returncode == 0 or "CERTIFICATE_VERIFY_FAILED" in done.stderr, done.stderr
        return done.returncode == 0

    request = "openssl req -x509 -newkey rsa:2048 -noenc"
    host.run(f"{request} -subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt")
    leaf = "-subj /CN=receiver -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    host.run(f"{request} {leaf} -CA ca.crt -CAkey ca.key -keyout receiver.key -out receiver.crt")
    host.run(
        "systemd-run -u receiver -d openssl s_server -www -accept 127.0.0.1:8443 -cert receiver.crt -key receiver.key"
    )
    wait_for("the receiver", lambda: host.stdout_of("ss -Hlt 'sport = 8443'"))
    pythons = INTERPRETER, f"{PYTHON_PREFIX}/bin/python3"
    assert [*map(is_trusted_by, pythons)] == [False, False]
    host.run("install -m 644 ca.crt /usr/local/share/ca-certificates && update-ca-certificates")
    assert [*map(is_trusted_by, pythons)] == [True, True]
    host.run("systemctl stop receiver")


def test_jobs_run_as_a_user_that_cannot_read_voter_files(host: Host) -> None:
    assert host.run("fencepost trigger demo/who --wait").stdout.splitlines()[-2:] == ["fencepost-worker", "closed"]


def test_only_root_can_attest_through_standard_input(host):
    page = (ROOT / "docs" / "reference" / "stdin.md").read_text().partition("## Reach a runner's standard input")[2]
    send, read = re.search(r"```sh\n(.*)\n(.*)\n```", page).groups()

    def ask(line):
        seen = len(host.stdout_of(read).splitlines())
        host.run(line)
        return json.loads(wait_for("a response", lambda: host.stdout_of(read).splitlines()[seen:])[0])

    host.run("fencepost trigger demo/long")
    wait_for("the command", lambda: host.stdout_of("cat /var/tmp/long").isdigit())
    host.run("systemctl kill --signal=KILL fencepost-worker; rm /var/tmp/long")
    (row,) = wait_for("an Unknown run", lambda: ask(send)["answer"])
    for line in (send, read):
        assert "Permission denied" in host.run(f'sudo -u fencepost-worker sh -c "{line}"', check=False).stderr

    def attest(template):
        (current,) = ask(send)["answer"]
        line = f"attest {row['run_id']} 1 --row-revision {current['row_revision']}"
        return ask(template.replace("unknown", f"{line} --attester staff --statement stopped --evidence killed"))

    assert attest(send.replace("recovery.toml", "operator.toml"))["problem"]["status"] == 403
    assert wait_for("the attestation", lambda: attest(send).get("answer"))["run_state"] == "Quiesced"

    host.run("systemctl kill --signal=KILL fencepost-runner@node1")
    wait_for("a new pipe", lambda: host.stdout_of("stat --format %s /run/fencepost-node1/stdout") == "0")
    wait_for("a response after the crash", lambda: ask(send).get("answer") == [])
    host.run("systemctl stop fencepost-runner@node1")
    assert host.run(send, check=False).returncode != 0, "a command must not wait for a later start"
    host.run("systemctl start fencepost-runner@node1")
    wait_for("the voter", lambda: host.run("fencepost apply -f schedules.toml", check=False).returncode == 0)


def test_the_secrets_recipe_reaches_a_job(host):
    page = (ROOT / "docs" / "jobs" / "secrets.md").read_text()
    schedule, recipe = (re.search(rf"```{kind}\n(.*?)```", page, re.DOTALL)[1] for kind in ("toml", "console"))
    host.put("sync.toml", schedule.encode())
    host.put("sync-accounts", b'#!/bin/sh\ntest "$TOKEN" = example-token\n')
    host.run("install sync-accounts /usr/local/bin && fencepost apply -f sync.toml")
    host.run("set -e; TOKEN=example-token\n" + recipe.replace("$ ", ""))
    host.run("fencepost trigger ops/sync --wait")
    assert "Succeeded" in host.stdout_of("fencepost runs --schedule ops/sync")
    host.run("fencepost delete ops/sync")


def test_doctor_notices_a_service_that_would_not_return_after_a_reboot(host):
    units = "fencepost-runner@node1", "fencepost-worker"
    host.run(f"systemctl disable {' '.join(units)}")
    done = host.run("fencepost doctor", check=False)
    assert done.returncode == 1
    for unit in units:
        host.run(re.search(rf"{unit} will not start after a reboot: run `(.*)`", done.stdout)[1])
    assert host.stdout_of("fencepost doctor").count("starts at boot") == 2


def test_start_reports_whether_the_service_came_up(host):
    rejoin = "fencepost credential rotate worker1 | fencepost join /etc/fencepost-worker --start"
    host.run("systemctl stop fencepost-worker && chmod 0 /etc/fencepost-worker/data")
    failed = host.run(rejoin, check=False)
    host.run("chmod 700 /etc/fencepost-worker/data")
    assert failed.returncode == 1
    assert "fencepost-worker did not start. Its files are in place: read `journalctl" in failed.stderr
    assert "started fencepost-worker" in host.run(rejoin).stdout
    host.run("fencepost trigger demo/who --wait")


def test_the_console_service_serves_tls_as_documented(host):
    def responds(scheme):
        trust = "ssl.create_default_context(cafile='/root/console.pem')"
        fetch = f"import ssl, urllib.request as u; u.urlopen('{scheme}://127.0.0.1:7501/', context={trust})"
        return host.run(f'python3 -c "{fetch}"', check=False).returncode == 0

    subject = "-subj /CN=console -addext subjectAltName=IP:127.0.0.1"
    request = f"openssl req -x509 -newkey rsa:2048 -noenc {subject} -keyout - -out -"
    host.put("console.pem", subprocess.run(request.split(), check=True, capture_output=True).stdout)
    host.run("systemctl enable --now fencepost-console")
    wait_for("the console without TLS", lambda: responds("http"))

    page = (ROOT / "docs" / "operate" / "remote-access.md").read_text()
    host.put("tls.toml", re.search(r"```toml\n(.*?)```", page, re.DOTALL)[1].encode())
    host.run("sed -i /^listen/d /etc/fencepost/console.toml && cat tls.toml >> /etc/fencepost/console.toml")
    host.run("for name in console.pem console.key site.key; do install -m 600 console.pem /etc/fencepost/$name; done")
    host.run("systemctl restart fencepost-console")
    wait_for("the console with TLS", lambda: responds("https"))
    assert "cannot read" not in host.stdout_of("fencepost doctor")

    host.run("sed -i s/console.key/site.key/ /etc/fencepost/console.toml")
    line = re.search(r"cannot read site.key: .* add (\S+) under", host.stdout_of("fencepost doctor"))[1]
    folder = "/run/systemd/system/fencepost-console.service.d"
    host.run(f"mkdir {folder} && printf '[Service]\\n{line}\\n' > {folder}/override.conf")
    host.run("systemctl daemon-reload && systemctl restart fencepost-console")
    wait_for("the console with another key file", lambda: responds("https"))
    assert "cannot read" not in host.stdout_of("fencepost doctor")

    host.put("recipe.sh", re.search(r"## Certificate renewal.*?```sh\n(.*?)```", page, re.DOTALL)[1].encode())
    install = "install -m 640 console.pem /etc/fencepost-tls/site.pem"
    host.run(f"sh -e recipe.sh && {install}")
    host.run("sed -i -E 's,(console.pem|site.key),/etc/fencepost-tls/site.pem,g' /etc/fencepost/console.toml")
    host.run("systemctl restart fencepost-console")
    wait_for("the console with absolute paths", lambda: responds("https"))
    process = host.stdout_of(main_pid := "systemctl show -P MainPID fencepost-console")
    host.put("console.pem", subprocess.run(request.split(), check=True, capture_output=True).stdout)
    host.run(install)
    wait_for("the renewed certificate", lambda: responds("https"))
    assert host.stdout_of(main_pid) == process
    host.run("systemctl disable --now fencepost-console")
    host.run("rm -r /etc/fencepost-tls")  # made by the recipe


def test_a_voter_follows_an_update_of_the_systems_time_zone_data(host):
    def version():
        return json.loads(host.stdout_of("fencepost status --json") or "{}").get("tzdata")

    host.put(
        "tzdata.control", b"Package: tzdata\nVersion: 2099c-1\nArchitecture: all\nMaintainer: test\nDescription: test\n"
    )
    host.put("tzdata.zi", b"# version 2099c\nZ Europe/Berlin 9 - JST\n")
    host.run("install -D tzdata.control tz/DEBIAN/control && install -D tzdata.zi tz/usr/share/zoneinfo/tzdata.zi")
    tokyo = "/usr/lib/fencepost/lib/*/site-packages/tzdata/zoneinfo/Asia/Tokyo"
    host.run(f"install -D {tokyo} tz/usr/share/zoneinfo/Europe/Berlin")
    assert wait_for("the voter", version) != "2099.3"
    host.run("chmod -R go+rX tz && dpkg-deb -Znone --build tz tz.deb && dpkg --install tz.deb")
    wait_for("the new version", lambda: version() == "2099.3")
    host.put("berlin.toml", SCHEDULE.replace('every = "1h"', 'cron = "0 3 * * *"\ntimezone = "Europe/Berlin"').encode())
    assert "T03:00:00+09:00" in host.stdout_of("fencepost validate berlin.toml")
    offset = "import datetime, zoneinfo; print(datetime.datetime.now(zoneinfo.ZoneInfo('Europe/Berlin')).utcoffset())"
    assert host.stdout_of(f'{INTERPRETER} -c "{offset}"') == "9:00:00"


def test_the_voter_unit_has_a_low_systemd_exposure_score(host: Host) -> None:
    """From 0 (safe) to 10; a unit that says nothing of it has 9.6."""
    output = host.run("systemd-analyze security --no-pager fencepost-runner@node1").stdout
    found = re.search(r"exposure level for \S+: (\S+)", output)
    assert found is not None
    assert float(found[1]) < 1.5


def test_an_upgrade_restarts_both_services_but_not_running_jobs(host: Host, package: Path, tmp_path: Path) -> None:
    subprocess.run(["dpkg-deb", "--raw-extract", package, tmp_path / "newer"], check=True)
    control = tmp_path / "newer/DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", "Version: 9.0-1", control.read_text()))
    subprocess.run(["dpkg-deb", "--build", "-Zgzip", "-z1", tmp_path / "newer", tmp_path / "newer.deb"], check=True)
    host.put("newer.deb", (tmp_path / "newer.deb").read_bytes())
    pids = "systemctl show --value --property MainPID fencepost-runner@node1 fencepost-worker"
    before = host.stdout_of(pids).split()
    host.run("fencepost trigger demo/long")
    wait_for("the command", lambda: host.stdout_of("cat /var/tmp/long").isdigit())
    host.run("apt-get install ./newer.deb")
    assert not {*before} & {*host.stdout_of(pids).split()}
    host.run("touch /var/tmp/enough")
    wait_for("its end", lambda: "Succeeded" in host.stdout_of("fencepost runs --schedule demo/long"))
    assert host.stdout_of("wc -l < /var/tmp/long") == "1"


def test_the_upgrade_guide_sets_and_releases_a_hold(host):
    def holds():
        status = json.loads(host.run("fencepost status --json", check=False).stdout or "{}")
        return [each["held_version"] for each in status.get("voters", ())]

    guide = (ROOT / "docs/operate/upgrade.md").read_text()
    hold, release = re.findall(r"(?m)^# (.* /etc/default/fencepost)$", guide)
    for command, expected in ((hold, CLUSTER_VERSIONS[PREVIOUS]), (release, None)):
        host.run(command)
        host.run("systemctl restart fencepost-runner@node1")
        assert wait_for("the voter", holds) == [expected]


def test_restarting_a_per_user_service_kills_no_job(host: Host) -> None:
    host.run("useradd --create-home anna && cp schedules.toml /home/anna && rm -f /var/tmp/long /var/tmp/enough")
    host.run("systemctl enable --now fencepost-up@anna")
    anna = "sudo -i -u anna fencepost"
    wait_for("her voter", lambda: host.run(f"{anna} trigger demo/long", check=False).returncode == 0)
    wait_for("the command", lambda: host.run("test -s /var/tmp/long", check=False).returncode == 0)
    host.run("systemctl restart fencepost-up@anna")
    host.run("kill -0 $(cat /var/tmp/long) && touch /var/tmp/enough")
    wait_for("its end", lambda: "Succeeded" in host.stdout_of(f"{anna} runs --schedule demo/long"))
    assert host.stdout_of("wc -l < /var/tmp/long") == "1"
    host.run("systemctl disable --now fencepost-up@anna")
    host.run("systemctl stop user@$(id -u anna)")  # the user manager that `sudo -i` started
    host.run("userdel --remove anna")  # fails if she has a process left


def test_the_backup_guide_works_as_written(host: Host) -> None:
    page = (ROOT / "docs" / "operate" / "backup.md").read_text()
    (schedule,), (script,) = (
        re.findall(rf"^```{kind}\n(.*?)^```$", page, re.MULTILINE | re.DOTALL) for kind in ("toml", "python")
    )
    host.put("backup.toml", never_due(schedule).encode())
    host.put("schedules.py", script.encode())
    for line in page.splitlines():
        if line.startswith("$ "):
            host.run(line.removeprefix("$ "))
    first, second = host.stdout_of("ls /var/backups/fencepost").split()
    assert host.stdout_of(f"stat --format %U /var/backups/fencepost/{second}") == "fencepost"
    assert host.stdout_of("fencepost runs --schedule ops/backup").count("Succeeded") == 1
    assert "Last backup: 20" in host.stdout_of("fencepost status")
    assert "credentials/operator.token" in host.stdout_of("tar --list --file /root/fencepost-files.tar.gz")
    assert host.stdout_of("stat --format %a /root/fencepost-files.tar.gz") == "600"
    archived = host.stdout_of("tar --list --file /root/fencepost-files.tar.gz").split()
    assert "fencepost-worker/./credentials/worker1.token" in archived
    assert [name for name in archived if "/data/" in name] == [
        "fencepost-worker/./data/",
        "fencepost-worker/./data/worker1/",
    ]
    listed = host.stdout_of(f"{INTERPRETER} schedules.py /var/backups/fencepost/{first}")
    assert sorted(listed.splitlines()) == ["demo long", "demo who"]
    host.run("sudo -u fencepost-worker sudo -n -u fencepost /usr/bin/fencepost backup --into /tmp && exit 1 || true")
    host.run("rm -r /var/backups/fencepost /etc/sudoers.d/fencepost-backup")


def test_a_reinstall_keeps_state_and_a_purge_leaves_nothing(host: Host, package: Path) -> None:
    host.run("apt-get remove -y fencepost")
    assert host.stdout_of("pgrep --uid fencepost,fencepost-worker") == ""
    host.run(f"apt-get install ./{package.name}")
    host.run("systemctl start fencepost-worker fencepost-runner@node1")
    wait_for("what was on record", lambda: "Succeeded" in host.stdout_of("fencepost runs --schedule demo/long"))
    host.run("apt-get purge -y fencepost")
    assert host.stdout_of("find / -xdev -name '*fencepost*' -not -path '/root/*' -not -path '/var/log/*'") == ""

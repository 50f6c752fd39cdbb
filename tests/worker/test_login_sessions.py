"""`import`, `validate` and `apply` point from commands that open a login session to `command.user`."""

import pytest

from fencepost.main import main
from fencepost.worker.protocol.login_sessions import login_session_warning


@pytest.mark.parametrize(
    ("script", "named"),
    [
        ("su - postgres -c 'vacuumdb -a'", "su"),
        ("cd /srv && nice /bin/su app -c job; echo done", "su"),
        ("set -e\nflock /run/l -c 'su app -c job'", "su"),
        ("runuser -l app -c job", "runuser -l"),
        ("runuser - app -c job", "runuser -l"),
        ("sudo -i -u app job", "sudo -i"),
        ("sudo -u app -i job", "sudo -i"),
        ("sudo -Hiu app job", "sudo -i"),
        ("true | sudo --login job", "sudo -i"),
        ("sudo su - app -c job", "su"),
        ("sudo -u app sed -i s/a/b/ file", None),
        ("sudo -uirc job", None),
        ("runuser -u app -- ls -l", None),
        ("ssh db1 su - postgres -c vacuumdb", None),
        ("echo su app", None),
        ("report --day su", None),
        ("backup /srv/su /mnt # not su app", None),
        ("submit 'unterminated su app", None),
    ],
)
def test_a_script(script, named):
    warning = login_session_warning(["/bin/sh", "-c", script])
    assert (warning and warning.split("`")[1]) == named


def test_import_and_validate_name_the_alternative(tmp_path, capsys):
    (tmp_path / "crontab").write_text("0 3 * * * su - postgres -c /usr/bin/vacuumdb\n")
    assert main(["import", str(tmp_path / "crontab")]) == 0
    imported = capsys.readouterr().out
    assert "command.user" in imported
    (tmp_path / "schedules.toml").write_text(imported)
    assert main(["validate", str(tmp_path / "schedules.toml")]) == 0
    assert "`su` opens a login session" in "".join(capsys.readouterr())

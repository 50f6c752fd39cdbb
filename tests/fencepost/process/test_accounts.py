"""Which accounts a worker accepts, when it warns about root, and how `allow-users` edits its file."""

import os
import pwd
import shutil
import tomllib
from dataclasses import replace

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.config.files import load_worker
from fencepost.config.toml_file import TomlFile
from fencepost.main import main
from fencepost.process.worker.accounts import allowed_users, check_accounts, root_warnings, user_to_switch_to
from fencepost.provisioning.allow_users import with_accounts
from tests.support.imported import run_import

NOBODY = 65534
OTHER_USER = pwd.getpwnam("daemon" if os.geteuid() == NOBODY else "nobody")  # does not own the test's files
TEXT = """\
# A comment.
name = "w"
pools = ["default"]
slots = 1
data_dir = "."
admission_urls = ["http://127.0.0.1:1"]
credential = "token"

[timing]
drain_s = 1
"""


@pytest.fixture
def config(tmp_path):
    (tmp_path / "token").write_text("a" * 64)
    (tmp_path / "token").chmod(0o600)
    (tmp_path / "worker.toml").write_text(TEXT)
    return load_worker(tmp_path / "worker.toml")


@pytest.mark.parametrize(
    ("settings", "uid", "error"),
    [
        ({"users": {"no-such-user"}}, 0, "users lists no-such-user, but there is no such user"),
        ({"default_user": "no-such-user"}, 0, "default_user is no-such-user, but there is no such user"),
        ({"default_user": "a\0b"}, 0, "no such user"),
        ({"users": {"nobody"}}, 1000, "only a worker that runs as root.*User=root.*allow-users"),
        ({"default_user": "nobody"}, 1000, "only a worker that runs as root.*User=root"),
    ],
)
def test_unusable_accounts_are_rejected(config, settings, uid, error):
    with pytest.raises(Unfit, match=error):
        check_accounts(replace(config, **settings), uid)


@pytest.mark.parametrize(("uid", "expected"), [(0, OTHER_USER.pw_name), (OTHER_USER.pw_uid, None)])
def test_a_worker_that_is_its_own_default_user_does_not_switch(config, uid, expected):
    config = replace(config, default_user=OTHER_USER.pw_name)
    check_accounts(config, uid)
    assert user_to_switch_to(config, uid) == expected


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.parametrize("path", ["data_dir", "credential"])
def test_the_default_user_must_not_own_a_root_workers_files(config, path):
    shutil.chown(getattr(config, path), "nobody")
    with pytest.raises(Unfit, match="its jobs could control this root worker"):
        check_accounts(replace(config, default_user="nobody"), 0)


@pytest.mark.parametrize(
    ("settings", "uid", "has_tasks", "expected"),
    [
        ({"users": {"www-data"}}, 0, False, ["jobs"]),
        ({}, 0, True, ["jobs", "Python"]),
        ({"default_user": "nobody"}, 0, False, []),
        ({"default_user": "nobody"}, 0, True, ["Python"]),
        ({"serves": ("webhook",)}, 0, False, []),
        ({"users": {"root"}}, 0, True, []),
        ({"default_user": "root"}, 0, True, []),
        ({}, 1000, True, []),
    ],
)
def test_work_that_would_run_as_an_unlisted_root_is_reported(config, settings, uid, has_tasks, expected):
    warnings = root_warnings(replace(config, **settings), uid, has_tasks=has_tasks)
    assert [each.split()[0] for each in warnings] == expected


@pytest.mark.parametrize("before", ["", 'users = [\n  "old",\n]\n', 'default_user = "old"\nusers = []\n'])
def test_allowing_users_changes_only_the_two_keys(tmp_path, before):
    (tmp_path / "worker.toml").write_text(before + TEXT)
    text = with_accounts(TomlFile.read(tmp_path / "worker.toml"), ["a", "b"], "jobs")
    assert tomllib.loads(text) == tomllib.loads(TEXT) | {"users": ["a", "b"], "default_user": "jobs"}
    assert "# A comment.\n" in text


def test_allowing_an_unknown_user_is_a_usage_error(capsys):
    assert main(["worker", "allow-users", "nobody,no-such-user"]) == 2
    assert "no-such-user" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("uid", "default_user", "is_allowed"),
    [(0, None, False), (0, "root", False), (0, "nobody", True), (1000, None, True)],
)
def test_an_imported_personal_crontab_never_runs_as_root(tmp_path, config, uid, default_user, is_allowed):
    user = run_import(tmp_path, "0 3 * * * /bin/id\n").only().command.user
    config = replace(config, users=frozenset({"root"}), default_user=default_user)
    assert user is not None
    assert (user in allowed_users(config, uid)) == is_allowed

"""Commands of a root worker that name no user, with real processes."""

import os
import pwd

import pytest

from fencepost.worker.engine.base import Refused
from tests.support.commands import engine, output, run_to_completion, submit

pytestmark = [
    pytest.mark.processes,
    pytest.mark.usefixtures("kill_leftovers"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users"),
]


@pytest.fixture
def below_private(tmp_path):
    """Return a world-readable directory with a file, inside a directory that only root can search."""
    inner = tmp_path / "private" / "open"
    inner.mkdir(parents=True)
    inner.parent.chmod(0o700)
    (inner / "key").write_text("secret")
    return inner


async def test_an_unnamed_command_gets_the_default_account_and_none_of_roots_groups(folder):
    commands = engine(folder, default_user="nobody")
    await run_to_completion(commands, folder.name, "sh", "-c", "id -un; id -Gn; echo $HOME $USER $LOGNAME")
    assert output(folder).read_text() == f"nobody\nnogroup\n{pwd.getpwnam('nobody').pw_dir} nobody nobody\n"


async def test_a_named_user_overrides_the_default_only_if_listed(folder):
    commands = engine(folder, users={"daemon"}, default_user="nobody")
    await run_to_completion(commands, folder.name, "id", "-un", user="daemon")
    assert output(folder).read_text() == "daemon\n"
    with pytest.raises(Refused, match="user root is not allowed"):
        await submit(commands, "r2", "true", user="root")


@pytest.mark.parametrize("user", [None, "daemon"])
async def test_a_working_directory_must_be_reachable_for_the_commands_user(folder, below_private, user):
    commands = engine(folder, users={"daemon"}, default_user="nobody")
    with pytest.raises(Refused, match=f"{below_private}: Permission denied"):
        await submit(commands, "r1", "cat", "key", cwd=str(below_private), user=user)


async def test_the_workers_private_working_directory_is_not_inherited(folder, below_private, monkeypatch):
    monkeypatch.chdir(below_private)
    outcome = await run_to_completion(engine(folder, default_user="nobody"), folder.name, "sh", "-c", "pwd; cat key")
    assert (outcome.succeeded, output(folder).read_text()) == (False, "/\n")

"""Output that cannot be stored is reported, and never looks like a job that wrote nothing."""

import asyncio
import errno
import os

import pytest
from structlog.testing import capture_logs

from fencepost.log import get_logger
from fencepost.worker.engine.commands import command
from fencepost.worker.engine.output import BoundedOutput
from tests.support.commands import engine, fifo, output, shell, submit
from tests.support.tasks import until


async def test_a_command_reports_output_that_it_could_not_store(folder, monkeypatch):
    monkeypatch.setattr(command, "_log", get_logger("test"))
    (folder / "output").touch()
    with capture_logs() as logs:
        outcome = await shell(folder, "echo paid; echo twice")
    assert (outcome.succeeded, outcome.output_sizes) == (True, (11, 0))
    assert outcome.evidence == outcome.output_loss == "output could not be stored on the worker: Not a directory"
    assert [(each["event"], each["why"]) for each in logs] == [("output_not_stored", "Not a directory")]


async def test_a_full_disk_is_reported_while_the_command_still_runs(folder):
    output(folder).parent.mkdir(parents=True)
    output(folder).symlink_to("/dev/full")
    commands, release = engine(folder), fifo(folder)
    work = await submit(commands, folder.name, "sh", "-c", f"echo paid; cat {release}")
    observing = asyncio.ensure_future(work.observe())
    await until(lambda: commands.output_loss(folder.name, 1))
    assert (commands.output_loss(folder.name, 1).endswith("No space left on device"), observing.done()) == (True, False)
    await asyncio.to_thread(release.write_text, "")
    assert (await observing).succeeded


async def test_a_silent_command_loses_nothing(folder):
    (folder / "output").touch()
    outcome = await shell(folder, "true")
    assert (outcome.output_sizes, outcome.output_loss, outcome.evidence) == ((0, 0), "", "")


@pytest.mark.parametrize("part_bytes", [2, 100])
def test_a_write_that_fails_only_at_close_is_an_error(tmp_path, monkeypatch, part_bytes):
    def over_quota(handle, close=os.close):
        close(handle)
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    files = BoundedOutput(str(tmp_path / "out"), part_bytes=part_bytes)
    with monkeypatch.context() as patched:
        patched.setattr(os, "close", over_quota)
        files.write(b"paid")
        files.close()
    assert (files.size, files.error) == (4, "Disk quota exceeded")

"""A command that exits with 0 has succeeded only if no process that may hold its work had to be killed."""

import re
import shutil

import pytest
from msgspec.structs import replace

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.commands.command import command_outcome
from fencepost.worker.engine.commands.record import Limits, Record
from fencepost.worker.protocol import CommandTarget
from tests.support.commands import engine, live_processes, output, shell
from tests.support.fake_owner import claim

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]

IMPATIENT = Limits(leftover_wait_s=0.2)
PATIENT = Limits(leftover_wait_s=3600)


def program(folder, name, original="sleep"):
    """Return the path of a copy of a program, whose process has this name."""
    folder.mkdir(exist_ok=True)
    return shutil.copy(shutil.which(original), folder / name)


async def test_a_killed_upload_interrupts_its_script(folder):
    outcome = await shell(folder, f"{program(folder, 'upload')} 600.4711 &", limits=IMPATIENT)
    assert (outcome.is_interrupted, outcome.result, outcome.stop_cause) == (True, "succeeded", "background")
    assert re.search(r": upload \(pid \d+\); make it wait .* `wait`", outcome.evidence)
    assert "600.4711" not in outcome.evidence, "arguments may be secret"
    assert live_processes(folder) == []


async def test_a_failure_stays_a_failure(folder):
    outcome = await shell(folder, "sleep 600 & exit 3", limits=PATIENT)
    assert (outcome.reason, outcome.exit_code, outcome.stop_cause) == ("exit", 3, None)


async def test_a_tee_may_finish_after_its_script(folder):
    script = (
        f"mkfifo {folder}/log; (cat; sleep 0.3) < {folder}/log | tee {folder}/copy & exec > {folder}/log; echo paid"
    )
    outcome = await shell(folder, script, limits=PATIENT)
    assert (outcome.succeeded, outcome.evidence) == (True, "")
    assert (folder / "copy").read_text() == output(folder).read_text() == "paid\n"


async def test_a_helper_that_the_script_stopped_changes_nothing(folder):
    outcome = await shell(folder, "sleep 600 & kill -KILL $!", limits=PATIENT)
    assert (outcome.succeeded, outcome.evidence) == (True, "")


@pytest.mark.parametrize("agent", ["gpg-agent", "ssh-agent", "ssh"])
async def test_an_agent_is_killed_without_a_wait(folder, agent):
    title = "ssh: /tmp/control [mux]" if agent == "ssh" else agent
    script = f"setsid bash -c \"exec -a '{title}' {program(folder, agent)} 600\" &"
    outcome = await shell(folder, script, limits=PATIENT)
    assert (outcome.succeeded, outcome.evidence) == (True, "")
    assert live_processes(folder) == []


async def test_an_agent_does_not_hide_other_work(folder):
    script = f"{program(folder, 'gpg-agent')} 600 & {program(folder, 'ssh')} 600 &"
    outcome = await shell(folder, script, limits=Limits())
    assert outcome.is_interrupted
    assert re.search(r"killed 1 .*: ssh \(pid \d+\);", outcome.evidence)


async def test_a_killed_mailer_interrupts_its_notification(folder):
    made = claim((folder.name, 1), incarnation="i", ledger="l", target=CommandTarget(("sh", "-c", "sleep 600 &")))
    made = replace(made, binding=replace(made.binding, occurrence="notice/1"))
    work = await engine(folder, IMPATIENT).submit(LaunchCapability(folder.name, 1, 7, mint=MINT), made)
    assert (await work.observe()).stop_cause == "background"


def test_the_count_of_an_earlier_releases_keeper_is_enough():
    outcome = command_outcome(Record("r", 1, "boot", (1, 1), 0, "over", exit_code=0, cause="exited", ended=2))
    assert outcome.is_interrupted
    assert outcome.evidence.startswith("killed 2 background process(es) still running when the job exited; make it")

"""A stopping container interrupts idempotent work first, then sets `run.cancelled`, and interrupts other work last."""

import pytest

from fencepost import Client
from tests.processes.containers.harness import PROGRAMS, running_site
from tests.support.processes import HANG_S, wait_for

pytestmark = pytest.mark.processes

JOBS = """
import asyncio, pathlib, time, fencepost

def record(name, effect):
    with open("effects.log", "a") as log:
        print(name, "-", effect, file=log)

@fencepost.task("pay")
@fencepost.task("pay-isolated", isolation="process")
@fencepost.task("sync", idempotent=True)
@fencepost.task("sync-isolated", idempotent=True, isolation="process")
async def pay(run):
    record(run.task, "start")
    try:
        while pathlib.Path("effects.log").read_text().count("saved") < 2:
            await asyncio.sleep(0.2)
    except asyncio.CancelledError:
        record(run.task, "interrupted")
        raise
    await asyncio.sleep(0.5)  # an interruption that came with `run.cancelled` would arrive here
    record(run.task, "done")

@fencepost.task("batch")
@fencepost.task("batch-isolated", isolation="process")
async def batch(run):
    record(run.task, "start")
    while not run.cancelled:
        await asyncio.sleep(0.2)
    record(run.task, "saved")
    raise fencepost.RetryLater(after=0)
"""
SCRIPT = (
    'record() {{ echo {name} - $1 >> effects.log; }}; trap "record interrupted; exit 1" TERM; record start;'
    ' until [ "$(grep -c saved effects.log)" = 2 ]; do sleep 0.5; done; sleep 0.5; record done'
)
IDEMPOTENT = ("sync", "sync-isolated", "sync-command")
BATCHES = ("batch", "batch-isolated")
PAYMENTS = ("pay", "pay-isolated", "pay-command")


def schedule(name):
    head = f'[[schedule]]\nnamespace = "test"\nname = "{name}"\nevery = "365d"\nretry = {{ attempts = 3 }}\n'
    head += f"idempotent = {str(name in IDEMPOTENT).lower()}\n"
    if name.endswith("command"):
        return f"{head}command.argv = ['sh', '-c', '{SCRIPT.format(name=name)}']\n"
    return f'{head}call = {{ task = "{name}" }}\n'


def test_payments_outlast_the_request_to_stop_in_every_engine(tmp_path):
    names = (*IDEMPOTENT, *BATCHES, *PAYMENTS)
    with running_site(tmp_path) as site:
        (tmp_path / "jobs.py").write_text(JOBS)
        site.cluster.apply("".join(map(schedule, names)))
        with (
            site.container(PROGRAMS["init"]) as container,
            Client.from_config(site.cluster.dir / "operator.toml") as client,
        ):
            runs = {name: client.trigger(f"test/{name}").run_id for name in names}
            wait_for("every job to start", lambda: all(map(site.effects, names)))
            container.terminate()
            assert container.wait(HANG_S) is not None
        states = {each["run_id"]: each["state"] for each in site.cluster.runs()}
    effects = [line.split()[-1] for line in (tmp_path / "effects.log").read_text().splitlines()]
    assert effects == ["start"] * 8 + ["interrupted"] * 3 + ["saved"] * 2 + ["done"] * 3
    assert [site.effects(name)[-1] for name in IDEMPOTENT] == ["interrupted"] * 3
    assert {name: states[runs[name]] for name in names} == {
        **dict.fromkeys((*IDEMPOTENT, *BATCHES), "Pending"),
        **dict.fromkeys(PAYMENTS, "Succeeded"),
    }

"""A running instance prunes the directories that a scale-down left beside its own."""

import fcntl
import os
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from fencepost.worker.admission.client import Unreachable
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.ledger.copies import DISCARDED, open_instance
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.loans import record_use
from fencepost.worker.ledger.row import Acknowledge, Reserve
from fencepost.worker.protocol.history import RollbackProof
from fencepost.worker.timing import Timing
from fencepost.worker.unused_instances import UnusedInstances
from tests.support.fake_owner import claim
from tests.support.ledger import FrozenClock
from tests.worker.admission.test_pruning import CONSUME, ENDED, RECEIPT, Owner

LINEAGE = Lineage("c", 1)
PROOF = RollbackProof("reported")


@dataclass
class Volume:
    """A running instance, and another whose ledger is still open."""

    own: Ledger
    other: Ledger
    folder: Path
    owner: Owner
    pruner: UnusedInstances
    clock: FrozenClock

    async def run_job(self, run_id, *, is_reported=True):
        binding = claim((run_id, 1), incarnation="i1", ledger=self.other.id).binding
        commands = Reserve(binding, "x1"), CONSUME, RECEIPT, ENDED, *[Acknowledge("recorded")] * is_reported
        await self.other.steps([((run_id, 1), each) for each in commands])
        OutputFolder(self.folder / "output").directory(run_id, 1).mkdir(parents=True)

    async def prune_after_two_days(self):
        self.clock.now_ms += 2 * 86_400_000
        await self.pruner.prune_all()

    def outputs(self):
        return sorted(run_id for run_id, _ in OutputFolder(self.folder / "output").attempts())


@pytest.fixture
async def volume(tmp_path, monkeypatch):
    monkeypatch.setattr("fencepost.worker.unused_instances.BATCH_DELAY_S", 0)
    options = {"clock": FrozenClock(), "randomness": Random(1)}
    (own, own_folder), (other, folder) = (open_instance(tmp_path, credential="web", **options) for _ in range(2))
    for each in (own, other):
        each.adopt_lineage(LINEAGE, "")
        await each.sync()
    owner = Owner()
    pruner = UnusedInstances(own_folder, own, {folder.name: owner}.__getitem__, timing=Timing(), **options)
    yield Volume(own, other, folder, owner, pruner, options["clock"])
    own.close()
    other.close()


async def test_rows_and_output_stay_as_long_as_their_runs_and_the_directory_goes_last(volume, tmp_path):
    await volume.run_job("r1")
    await volume.run_job("r2")
    volume.other.close()
    volume.owner.gone, volume.owner.away = {"r1"}, True
    with pytest.raises(Unreachable):
        await volume.prune_after_two_days()
    assert volume.outputs() == ["r1", "r2"]

    volume.owner.away = False
    await volume.prune_after_two_days()
    assert volume.outputs() == ["r2"]
    reused, folder = open_instance(tmp_path, credential="web", clock=volume.clock, randomness=Random(2))
    assert (folder, reused.row("r1", 1), reused.row("r2", 1).token) == (volume.folder, None, CONSUME.token)
    reused.close()

    volume.owner.gone.add("r2")
    (tmp_path / f"0000abcd{DISCARDED}" / "output").mkdir(parents=True)  # left by a crash
    (tmp_path / "20260101").mkdir()  # has no ledger
    await volume.prune_after_two_days()
    assert set(os.listdir(tmp_path)) == {volume.own.worker.removeprefix("web/"), "20260101"}  # noqa: PTH208 - names only


async def test_a_directory_that_was_just_used_waits_for_a_later_pass(volume):
    await volume.run_job("r1")
    volume.other.close()
    volume.owner.gone = {"r1"}
    volume.clock.now_ms += 2 * 86_400_000
    record_use(volume.folder, volume.clock.now_ms)
    await volume.pruner.prune_all()
    assert volume.outputs() == ["r1"]
    await volume.prune_after_two_days()
    assert volume.outputs() == []


@pytest.mark.parametrize(
    "reason", ["running", "unreported", "starting", "own_proof", "its_proof", "ahead", "restored", "other_cluster"]
)
async def test_a_directory_that_may_be_needed_is_left_alone(volume, tmp_path, reason):
    await volume.run_job("r1")
    volume.owner.gone, starting = {"r1", "r2"}, os.open(tmp_path, os.O_RDONLY)
    match reason:
        case "unreported":
            await volume.run_job("r2", is_reported=False)
        case "starting":
            fcntl.flock(starting, fcntl.LOCK_SH)
        case "own_proof" | "its_proof":
            (volume.own if reason == "own_proof" else volume.other).record_rollback(PROOF)
        case "ahead":
            volume.other.record_position(token=8)
            volume.other.store_witnessed()
        case "restored" | "other_cluster":
            volume.other.adopt_lineage(Lineage("c", 2) if reason == "restored" else Lineage("d", 1), "")
    await volume.other.sync()
    if reason != "running":
        volume.other.close()
    await volume.prune_after_two_days()
    os.close(starting)
    assert "r1" in volume.outputs()


async def test_a_restore_supersedes_the_evidence_of_a_rollback(volume):
    await volume.run_job("r1")
    volume.other.record_rollback(PROOF)
    await volume.other.aclose()
    volume.own.adopt_lineage(Lineage("c", 2), "")
    volume.owner.gone = {"r1"}
    await volume.prune_after_two_days()
    assert not volume.folder.exists()
    assert volume.owner.lineages == {("c", 2)}


@pytest.mark.parametrize("locks", [["copy.lock"], ["copy.lock", "lock"]])
async def test_the_directory_of_a_start_that_was_killed_before_it_had_a_ledger_is_deleted(volume, locks):
    volume.other.close()
    for each in volume.folder.iterdir():
        if each.name not in locks:
            each.unlink()
    await volume.prune_after_two_days()
    assert not volume.folder.exists()

"""A proof from another instance applies only to the boot, container and kinds of work that it is about."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.pid_namespace import proof_of_end
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.recovery import recheck_lost
from fencepost.worker.ledger.row import StoreOutcome
from fencepost.worker.outcome import Outcome
from fencepost.worker.shared_proofs import SharedProofs

EXITED, HOLDER, SUCCESSOR, UNRELATED = (
    Host(None, "boot", container=Container(namespace, ticks, ticks)) for ticks, namespace in enumerate((1, 2, 1, 3))
)


def lost_row(host=EXITED, kind="command"):
    return Mock(host=host, kind=kind, quiet=False, alive=False, outcome=None)


def exchange(volume, prover, rows, damage=bytes):
    """Return the exited workers for which the holder of these rows receives a proof."""
    folders = volume / "holder", volume / "prover"
    for each in folders:
        each.mkdir(exist_ok=True)
    holder = SharedProofs(folders[0], HOLDER, proof_of_end)
    holder.exchange(folders, rows)
    SharedProofs(folders[1], prover, proof_of_end).exchange(folders, ())
    for path in folders[1].iterdir():
        path.write_bytes(damage(path.read_bytes()))
    holder.exchange(folders, rows)
    return list(holder.received)


def test_a_successor_proves_only_the_end_of_its_predecessor(tmp_path):
    assert exchange(tmp_path, SUCCESSOR, [lost_row(), lost_row(UNRELATED), lost_row(None)]) == [EXITED]


@pytest.mark.parametrize("prover", [EXITED, replace(SUCCESSOR, boot="other"), replace(SUCCESSOR, container=None)])
def test_no_other_instance_has_a_proof(tmp_path, prover):
    assert exchange(tmp_path, prover, [lost_row()]) == []


@pytest.mark.parametrize("damage", [lambda text: text[:-1], lambda text: text.replace(b"kernel", b"\xff")])
def test_a_damaged_file_proves_nothing(tmp_path, damage):
    assert exchange(tmp_path, SUCCESSOR, [lost_row()], damage) == []


def test_a_proof_about_another_worker_is_ignored(tmp_path):
    def change_worker(text):
        return text.replace(b'"worker_ticks":0', b'"worker_ticks":9')

    assert exchange(tmp_path, SUCCESSOR, [lost_row()], change_worker) == []


def test_a_damaged_file_is_written_again(tmp_path):
    assert exchange(tmp_path, SUCCESSOR, [lost_row()], lambda _: b"") == []
    assert exchange(tmp_path, SUCCESSOR, [lost_row()]) == [EXITED]


def test_a_published_proof_is_kept_when_it_can_no_longer_be_derived(tmp_path):
    exchange(tmp_path, SUCCESSOR, [lost_row()])
    assert exchange(tmp_path, UNRELATED, [lost_row()]) == [EXITED]


def test_nothing_is_written_for_running_workers_or_work_elsewhere(tmp_path):
    exchange(tmp_path, SUCCESSOR, [lost_row(HOLDER), lost_row(kind="pod")])
    assert list(tmp_path.glob("*/*")) == []


def test_a_shared_proof_covers_neither_a_remote_job_nor_a_result():
    engine = Mock(late_outcome=lambda _: None)
    assert recheck_lost(lost_row(), engine, shared_proof="it ended").quiet
    assert recheck_lost(lost_row(kind="remote"), engine, shared_proof="it ended") is None
    engine.late_outcome = lambda _: Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=1)
    assert isinstance(recheck_lost(lost_row(), engine, shared_proof="it ended"), StoreOutcome)

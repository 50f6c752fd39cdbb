"""The current build reads the unreplicated files of each release: ledger rows, learned addresses and invitations."""

import json
from contextlib import closing
from dataclasses import replace

import msgspec
import pytest

from fencepost.config.console_file import load_console
from fencepost.config.files import load_node, load_worker
from fencepost.config.voter_addresses import current_admission_urls, with_learned_addresses
from fencepost.main import main
from fencepost.provisioning.voter_invitations import load_invitations
from fencepost.worker.ledger.recovery import work_ref
from fencepost.worker.ledger.row import RowState
from tests.support.ledger import open_ledger
from tests.support.releases import CLUSTER_VERSIONS, fixtures_of
from tests.upgrades.record import OFFERED_RUN_ID
from tests.upgrades.saved_folders import unpack
from tests.upgrades.test_saved import holds


def releases_since(version):
    return pytest.mark.parametrize("release", [name for name, each in CLUSTER_VERSIONS.items() if each >= version])


def unpack_replacement(release, folder):
    saved = json.loads((fixtures_of(release) / "replacement.json").read_text())
    for name, text in saved["files"].items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    return saved


@releases_since(3)
def test_a_ledger_still_locates_its_running_pod(tmp_path, release):
    unpack(release, "folders.tar.xz", tmp_path)
    runs = json.loads((fixtures_of(release) / "runs.json").read_text())
    (run,) = (each for each in runs if each["schedule"] == "running-pod")
    (attempt,) = run["attempts"]
    with closing(open_ledger(tmp_path / "worker1", worker="worker1")) as ledger:
        row = ledger.row(run["run_id"], 1)
    assert (row.state, row.token) == (RowState.ACCEPTED, attempt["permit"])
    assert (work_ref(row).kind, work_ref(row).execution_id) == ("pod", attempt["execution_id"])


@releases_since(3)
def test_a_voter_and_a_worker_keep_the_address_that_they_learned(tmp_path, release):
    saved = unpack_replacement(release, tmp_path)
    assert main(["init", str(tmp_path / "new")]) == 0
    urls = tuple(saved["admission_urls"])
    voter, worker = load_node(tmp_path / "new" / "node1.toml"), load_worker(tmp_path / "new" / "worker.toml")
    voter = replace(voter, data_dir=tmp_path / "node1", voters=saved["voters"], admission_urls=urls)
    worker = replace(worker, data_dir=tmp_path / "worker1", admission_urls=urls)

    def moved(urls):
        return [url.replace("127.0.0.3", "127.0.0.9") for url in urls]

    assert [*with_learned_addresses(voter).voters.values()] == moved(saved["voters"].values())
    assert [*with_learned_addresses(voter).admission_urls] == moved(urls) != [*urls]
    assert [*current_admission_urls(worker)] == moved(urls)


@releases_since(3)
def test_open_and_used_voter_invitations_are_kept(tmp_path, release):
    saved = unpack_replacement(release, tmp_path)
    invitations = load_invitations(tmp_path / "node1")
    assert {name: each.closed for name, each in invitations.items()} == {"node2": None, "node3": "it was used"}
    assert holds(
        json.loads(msgspec.json.encode([*invitations.values()])), json.loads(saved["files"]["node1/invitations.json"])
    )


@releases_since(4)
def test_a_compacted_ledger_keeps_its_consumed_permits(tmp_path, release):
    unpack(release, "compact-ledger.tar.xz", tmp_path)
    saved = json.loads((fixtures_of(release) / "compact-rows.json").read_text())
    with closing(open_ledger(tmp_path / "worker1", worker="worker1")) as ledger:
        rows = [ledger.row(run_id, attempt) for run_id, attempt, _ in saved]
    assert [(row.is_compact, row.token) for row in rows] == [(True, token) for _, _, token in saved] != []


@releases_since(7)
def test_a_ledger_keeps_its_unused_offer(tmp_path, release):
    unpack(release, "folders.tar.xz", tmp_path)
    with closing(open_ledger(tmp_path / "worker1", worker="worker1")) as ledger:
        row = ledger.row(OFFERED_RUN_ID, 1)
    assert (row.state, row.offered, row.token) == (RowState.RESERVED, True, None)


@releases_since(6)
def test_a_host_keeps_its_remote_access(tmp_path, release):
    unpack(release, "remote-access.tar.xz", tmp_path)
    host = tmp_path / "host"
    access = load_node(host / "node1.toml").remote_access
    assert (access.port, access.certificate) == (7501, host / "console" / "issued.pem")
    console = load_console(host / "console.toml")
    assert (console.api, console.tls is not None) == (True, True)

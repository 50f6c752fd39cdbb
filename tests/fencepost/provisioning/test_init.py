import itertools
import os
import stat
import tomllib
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.disk_identity import create_disk, read_identity
from fencepost.config.client_file import load_client
from fencepost.config.files import load_node, load_worker
from fencepost.config.tls import read_pem
from fencepost.errors import Failure
from fencepost.provisioning import init
from fencepost.tls.authority import Authority, parse_certificates
from tests.support.configuration import CLUSTER, layout, secret_generator

NOW_MS = 1_800_000_000_000


def everything_in(folder: Path) -> dict[str, bytes | None]:
    return {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


def test_generated_files_load(tmp_path: Path) -> None:
    init.create(tmp_path / "c", layout(workers=2), secret_generator())
    nodes = [load_node(tmp_path / "c" / f"node{i}.toml") for i in (1, 2, 3)]
    workers = [load_worker(tmp_path / "c" / name) for name in ("worker.toml", "worker2.toml")]
    assert [node.name for node in nodes] == ["node1", "node2", "node3"]
    assert {node.cluster_id for node in nodes} == {CLUSTER}
    assert [str(nodes[1].listen.cluster), str(nodes[1].listen.admission), str(nodes[1].listen.management)] == [
        "127.0.0.1:7102",
        "127.0.0.1:7202",
        "127.0.0.1:7302",
    ]
    assert nodes[0].voters == {f"node{i}": f"http://127.0.0.1:{7100 + i}" for i in (1, 2, 3)}
    assert (
        workers[0].admission_urls == nodes[0].admission_urls == tuple(f"http://127.0.0.1:{7200 + i}" for i in (1, 2, 3))
    )
    tokens = {principal.name: token for principal, token in nodes[0].principals}
    assert {principal.name: principal.role for principal, _ in nodes[0].principals} == {
        "operator": "operator",
        "recovery": "recovery",
        "worker1": "worker",
        "worker2": "worker",
    }
    assert tokens == {
        "operator": load_client(tmp_path / "c" / "operator.toml").token,
        "recovery": load_client(tmp_path / "c" / "recovery.toml").token,
        "worker1": workers[0].token,
        "worker2": workers[1].token,
    }
    assert len({*tokens.values(), *nodes[0].cluster_tokens}) == 5


@pytest.mark.parametrize("voters", [1, 3, 5])
def test_each_voter_has_a_disk_of_its_own_in_one_cluster(tmp_path: Path, voters: int) -> None:
    init.create(tmp_path / "c", layout(voters), secret_generator())
    disks = [read_identity(tmp_path / "c" / "data" / f"node{i}") for i in range(1, voters + 1)]
    assert [disk.name for disk in disks] == [f"node{i}" for i in range(1, voters + 1)]
    assert all(disk.members == {each.name: each.disk_id for each in disks} for disk in disks)
    assert {(disk.cluster_id, disk.generation) for disk in disks} == {(CLUSTER, 1)}
    assert len({disk.disk_id for disk in disks}) == voters


def test_credentials_and_data_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        init.create(tmp_path / "c", layout(), secret_generator())
    finally:
        os.umask(before)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "c" / "credentials").iterdir()}
    assert modes == dict.fromkeys(["cluster.token", "operator.token", "recovery.token", "worker1.token"], 0o600)
    assert [stat.S_IMODE((tmp_path / "c" / name).stat().st_mode) for name in ("credentials", "data")] == [0o700] * 2


def test_configuration_files_contain_no_credentials(tmp_path: Path) -> None:
    init.create(tmp_path / "c", layout(), secret_generator())
    tokens = [path.read_text().strip() for path in (tmp_path / "c" / "credentials").iterdir()]
    texts = [path.read_text() for path in (tmp_path / "c").glob("*.toml")]
    assert not [token for token in tokens if any(token in text for text in texts)]


def test_hosts_set_listen_and_peer_addresses_but_management_stays_on_loopback(tmp_path: Path) -> None:
    init.create(
        tmp_path / "c", layout(hosts={"node1": "10.0.0.5", "node2": "fd00::7"}, tls_from_ms=NOW_MS), secret_generator()
    )
    first, second = (load_node(tmp_path / "c" / f"node{i}.toml") for i in (1, 2))
    assert str(first.listen.cluster) == "10.0.0.5:7101"
    assert str(second.listen.admission) == "[fd00::7]:7202"
    assert {str(first.listen.management), str(second.listen.management)} == {"127.0.0.1:7301", "127.0.0.1:7302"}
    assert first.voters == second.voters
    assert first.voters["node2"] == "https://[fd00::7]:7102"
    assert first.admission_urls[0] == "https://10.0.0.5:7201"


def test_hosts_get_a_ca_and_each_worker_a_certificate(tmp_path: Path) -> None:
    init.create(tmp_path / "c", layout(workers=2, hosts={"node1": "10.0.0.5"}, tls_from_ms=NOW_MS), secret_generator())
    nodes = [load_node(tmp_path / "c" / f"node{i}.toml").tls for i in (1, 2, 3)]
    assert nodes[0] is not None
    assert nodes == [nodes[0]] * 3
    Authority(nodes[0].ca, nodes[0].key)
    assert "PRIVATE" not in repr(nodes[0])
    for name, worker in (("worker1", "worker.toml"), ("worker2", "worker2.toml")):
        tls = load_worker(tmp_path / "c" / worker).tls
        assert tls is not None
        assert tls.ca == nodes[0].ca
        assert tls.certificate is not None
        (certificate,) = parse_certificates(read_pem(tls.certificate, secret=True))
        assert (certificate.name, certificate.role) == (name, "worker")
    credentials = (tmp_path / "c" / "credentials").iterdir()
    assert {path.name for path in credentials if path.stat().st_mode & 0o077} == {"ca.pem"}


def test_a_non_empty_folder_is_left_unchanged(tmp_path: Path) -> None:
    init.create(tmp_path / "c", layout(), secret_generator())
    before = everything_in(tmp_path)
    with pytest.raises(Failure, match="overwrites nothing"):
        init.create(tmp_path / "c", layout(5), secret_generator())
    assert everything_in(tmp_path) == before


def test_an_empty_folder_is_accepted(tmp_path: Path) -> None:
    (tmp_path / "c").mkdir()
    init.create(tmp_path / "c", layout(), secret_generator())
    assert (tmp_path / "c" / "node1.toml").is_file()


def test_a_file_a_missing_parent_and_the_current_folder_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").write_text("mine")
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    before = everything_in(tmp_path)
    for place, words in (
        (tmp_path / "file", "overwrites nothing"),
        (tmp_path / "file" / "c", "Not a directory"),
        (tmp_path / "none" / "c", "No such file or directory"),
        (Path(), "current folder"),
    ):
        with pytest.raises(Failure, match=words):
            init.create(place, layout(), secret_generator())
    assert everything_in(tmp_path) == before


@pytest.mark.parametrize("steps", [1, 3, 5, 7])
@pytest.mark.parametrize("fault", [OSError(28, "No space left on device"), KeyboardInterrupt()])
def test_a_failure_leaves_no_files_behind(tmp_path: Path, steps: int, fault: BaseException) -> None:
    drawn, left = secret_generator(), itertools.count(steps, -1)

    def failing(length: int) -> str:
        if next(left) == 0:
            raise fault
        return drawn(length)

    with pytest.raises((Failure, KeyboardInterrupt)):
        init.create(tmp_path / "c", layout(), failing)
    assert everything_in(tmp_path) == {}


def test_a_failed_disk_creation_leaves_no_files_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def third_fails(data_dir: Path, identity: Identity) -> None:
        if identity.name == "node3":
            raise Unfit(f"{data_dir}: as told")
        create_disk(data_dir, identity)

    monkeypatch.setattr(init, "create_disk", third_fails)
    with pytest.raises(Unfit, match="as told"):
        init.create(tmp_path / "c", layout(), secret_generator())
    assert everything_in(tmp_path) == {}


def test_the_second_of_two_concurrent_inits_changes_nothing(tmp_path: Path) -> None:
    """The other one finishes after this one looked, and before it renames."""
    drawn, before = secret_generator(), {}

    def other_first(length: int) -> str:
        if not before:
            before.update({"begun": None})
            init.create(tmp_path / "c", layout(), drawn)
            before.update(everything_in(tmp_path / "c"))
        return drawn(length)

    with pytest.raises(Failure, match="overwrites nothing"):
        init.create(tmp_path / "c", layout(), other_first)
    before.pop("begun")
    assert everything_in(tmp_path / "c") == before
    assert [path.name for path in tmp_path.iterdir()] == ["c"]


def test_every_file_is_valid_toml(tmp_path: Path) -> None:
    init.create(tmp_path / "c", layout(1, 0), secret_generator())
    found = {path.name: sorted(tomllib.loads(path.read_text())) for path in (tmp_path / "c").glob("*.toml")}
    assert found == {
        "node1.toml": ["admission", "cluster_id", "credentials", "data_dir", "listen", "name", "principal", "voters"],
        "operator.toml": ["credential", "management_urls"],
        "recovery.toml": ["credential", "management_urls"],
        "console.toml": ["cluster", "listen", "management_urls"],
    }

import re
import shutil
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.config.client_file import load_client
from fencepost.config.files import load_node, load_worker
from fencepost.errors import InputError
from fencepost.provisioning import init
from fencepost.worker.protocol.slots import Places
from tests.support.configuration import layout, secret_generator

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("made") / "c"
    init.create(folder, layout(), secret_generator())
    return folder


@pytest.fixture
def folder(made: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(made, tmp_path / "c"))


def changed(path: Path, old: str, new: str) -> Path:
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new, 1))
    return path


def test_relative_paths_resolve_against_the_file(folder: Path, tmp_path: Path) -> None:
    assert load_node(folder / "node1.toml").data_dir == folder / "data" / "node1"
    elsewhere = changed(folder / "node1.toml", '"data/node1"', f'"{tmp_path}/elsewhere"')
    assert load_node(elsewhere).data_dir == tmp_path / "elsewhere"


def test_principals_can_be_scoped_to_namespaces_and_pools(folder: Path) -> None:
    path = changed(folder / "node1.toml", 'role = "operator"', 'role = "operator"\nnamespaces = ["demo"]')
    principals = {principal.name: principal for principal, _ in load_node(path).principals}
    assert principals["operator"].namespaces == frozenset({"demo"})
    assert principals["worker1"].pools == frozenset({"default"})
    assert principals["recovery"].namespaces is None


def test_timing_keys_reach_their_components(folder: Path) -> None:
    with (folder / "node1.toml").open("a") as file:
        file.write("[timing]\nraft_min_s = 0.15\nheartbeat_s = '20ms'\ncontact_s = 7\n")
    with (folder / "worker.toml").open("a") as file:
        file.write("[timing]\ndrain_s = 1\n")
    node = load_node(folder / "node1.toml")
    assert (node.raft.raft_min_s, node.raft.heartbeat_s, node.raft.raft_max_s) == (0.15, 0.02, 0.9)
    assert (node.timing.contact_s, node.timing.claim_s) == (7, 15.0)
    assert load_worker(folder / "worker.toml").timing.drain_s == 1


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('name = "node1"', 'name = "Node1"', ':1: "Node1" is not a valid name'),
        ('name = "node1"', 'name = "node9"', ':1: name = "node9" is not listed in [voters]: node1, node2, node3'),
        ('name = "node1"', 'nam = "node1"', ':1: unknown key "nam"; did you mean "name"?'),
        ("6cc7afe5", "6CC7AFE5", ":2: cluster_id = "),
        ('data_dir = "data/node1"', 'data_dir = ""', ":3: data_dir is not a path"),
        ('"127.0.0.1:7101"', '"127.0.0.1"', ":6: listen.cluster: expected a host and a port"),
        ('management = "127.0.0.1:', 'management = "0.0.0.0:', ":8: listen.management must be a loopback address"),
        ("[listen]", '[listen]\nprobes = "7401"', ":6: listen.probes: expected a host and a port"),
        ("[listen]", '[listen]\nhosts = ["http://x"]', ':6: "http://x" is not a valid host name'),
        ('"http://127.0.0.1:7102"', '"http://user:marker@h:1"', ":12: voters.node2: expected http"),
        ("[voters]\n", '[voters]\n"Node 4" = "http://h:1"\n', ':11: "Node 4" is not a valid name'),
        ('urls = ["http', 'urls = []\n#["http', ":16: urls is empty"),
        (
            'urls = ["http',
            'balancer = "https://lb:1"\nurls = ["http',
            ":16: admission.balancer must begin with http://",
        ),
        (
            'role = "operator"',
            'role = "cluster"',
            ':23: role = "cluster"; expected one of: inspector, operator, recovery, viewer, worker',
        ),
        ('role = "operator"', 'role = "operator"\npools = ["a"]', ":24: principal operator: only a worker has pools"),
        ('name = "recovery"', 'name = "operator"', ":27: two principals are named operator"),
        ('"credentials/recovery.token"', '"credentials/operator.token"', ":29: the credential of recovery "),
        ('"credentials/operator.token"', '"credentials/cluster.token"', ":24: the credential of operator "),
        (
            "[listen]",
            "[timing]\ncontct_s = 3\n[listen]",
            ':6: unknown key "contct_s" in [timing]; did you mean "contact_s"?',
        ),
        ("[listen]", "[timing]\ntick_s = 1\n[listen]", ":6: timing.tick_s was removed; rename it to commit_delay_s"),
        ("[listen]", "[timing]\ncontact_s = 0\n[listen]", ":6: timing.contact_s must be a number of seconds"),
        ("[listen]", "[timing]\ncontact_s = nan\n[listen]", ":6: timing.contact_s must be a number of seconds"),
        ("[listen]", '[timing]\ncontact_s = "3"\n[listen]', ':6: "contact_s" in [timing]: the unit is missing'),
        (
            "[listen]",
            "[timing]\nraft_min_s = 0.9\n[listen]",
            ":5: [timing] must satisfy heartbeat_s < raft_min_s < raft_max_s",
        ),
    ],
)
def test_an_invalid_node_file_is_rejected(folder: Path, old: str, new: str, words: str) -> None:
    path = changed(folder / "node1.toml", old, new)
    with pytest.raises(InputError) as caught:
        load_node(path)
    text = str(caught.value)
    assert text.removeprefix(str(path)).startswith(words), text
    assert "marker" not in text
    assert text.isprintable()


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('["default"]', "[]", ":2: pools is empty"),
        ('["default"]', str(["a"] * 101), ":2: pools has 101 entries; a worker serves at most 100"),
        ('["default"]', '["Default"]', ':2: "Default" is not a valid name'),
        ("slots = 8", "slots = 0", ":3: slots = 0; it must be from 1 to 10000"),
        ("slots = 8", 'slots = "8"', ':3: "slots": expected an integer or a table, got a string'),
        ("slots = 8", "slots = { comand = 8 }", ':3: unknown key "comand"; did you mean "command"?'),
        (
            "slots = 8",
            "slots = { command = 8 }",
            ":3: slots has no entry for webhook and task and remote: add other = 8",
        ),
        ("slots = 8", "slots = { command = 0, other = 8 }", ":3: slots.command = 0; it must be from 1 to 10000"),
        ("slots = 8", 'slots = { command = "8" }', ':3: "command": expected an integer, got a string'),
        ("slots = 8", 'serves = ["task"]\nslots = { command = 8 }', ":4: slots.command has no effect, because serves"),
        ("slots = 8", "slots = { other = 8, pool.gpu = 1 }", ":3: slots.pool.gpu has no effect, because pools"),
        (
            "slots = 8",
            "slots = { other = 8, pool.default = 9 }",
            ":3: slots.pool.default = 9, but there are only 8 slots",
        ),
        ("slots = 8", "slots = { command = 9000, other = 9000 }", ":3: slots has 18000 in total; 10000 is"),
        ("credential =", "#", ': "credential" is missing'),
        ("slots = 8", 'slots = 8\nnetworks = ["10.0.0.1/8"]', ':4: "10.0.0.1/8" is not a valid network; examples:'),
        ("slots = 8", "slots = 8\nserves = []", ":4: serves is empty"),
        ("slots = 8", 'slots = 8\nserves = ["cron"]', ":4: "),
        ("slots = 8", "slots = 8\ntiming.poll_wait_s = 6", ":4: timing.poll_wait_s must be at most 5"),
        ("slots = 8", "slots = 8\ntiming.grant_expiry_s = 61", ":4: timing.grant_expiry_s must be at most 60"),
        ("slots = 8", "slots = 8\ntiming.contact_s = 6", ':4: unknown key "contact_s" in [timing]; '),
    ],
)
def test_an_invalid_worker_file_is_rejected(folder: Path, old: str, new: str, words: str) -> None:
    path = changed(changed(folder / "worker.toml", "slots", 'pools = ["default"]\nslots'), old, new)
    with pytest.raises(InputError) as caught:
        load_worker(path)
    assert str(caught.value).removeprefix(str(path)).startswith(words), caught.value


def test_slots_is_a_total_or_a_table_by_kind_and_pool(folder: Path) -> None:
    assert load_worker(folder / "worker.toml").slots == Places(8)
    (example,) = re.findall(
        r"^slots = .*$", (ROOT / "docs" / "reference" / "configuration.md").read_text(), re.MULTILINE
    )
    path = changed(folder / "worker.toml", "slots = 8", example)
    stated = load_worker(path).slots
    assert stated == Places(20, {"command": 8, "remote": 2_000}, {"gpu": 1})
    only = changed(folder / "worker.toml", example, 'slots = { task = 500 }\nserves = ["task"]')
    assert load_worker(only).slots == Places(0, {"task": 500})


def test_a_worker_file_sets_webhook_destinations_and_secret_locations(folder: Path) -> None:
    plain = load_worker(folder / "worker.toml")
    assert (plain.serves, plain.networks, plain.secrets) == (None, (), folder / "secrets")
    more = 'slots = 8\nserves = ["webhook"]\nnetworks = ["10.0.0.0/8", "fd00::7"]\nsecrets = "/run/secrets"'
    stated = load_worker(changed(folder / "worker.toml", "slots = 8", more))
    assert (stated.serves, [str(each) for each in stated.networks]) == (("webhook",), ["10.0.0.0/8", "fd00::7/128"])
    assert stated.secrets == Path("/run/secrets")


def test_a_missing_empty_or_exposed_credential_file_is_rejected_by_name(folder: Path) -> None:
    token = folder / "credentials" / "operator.token"
    secret = token.read_text().strip()
    for spoil in (lambda: token.chmod(0o640), lambda: token.write_text(""), token.unlink):
        spoil()
        with pytest.raises(Unfit, match=r"operator\.token") as caught:
            load_client(folder / "operator.toml")
        assert secret not in str(caught.value)


def test_no_token_in_a_repr(folder: Path) -> None:
    configs = [
        load_node(folder / "node1.toml"),
        load_worker(folder / "worker.toml"),
        load_client(folder / "operator.toml"),
    ]
    tokens = [path.read_text().strip() for path in (folder / "credentials").iterdir()]
    assert not [token for token in tokens if token in repr(configs)]

"""Inviting a voter's host, and joining it, without processes."""

import hashlib
import itertools
import json
import os
import secrets
import shutil
import stat
from unittest.mock import ANY, patch

import pytest
from msgspec.structs import replace

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import INVITED, Principal
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity
from fencepost.config.client_file import load_client
from fencepost.config.console_file import load_console
from fencepost.errors import Failure, InputError, Uncertain
from fencepost.process.voter import voter_invitations
from fencepost.provisioning.join_voter import VoterJoin
from fencepost.tls.authority import Authority
from tests.support.invitations import Connection, Inviter

HOUR_MS = 3_600_000
SEED = "a" * 64


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(voter_invitations, "RETRY_S", 0)


@pytest.fixture
def inviter(tmp_path):
    return Inviter(tmp_path / "first")


@pytest.fixture
def host(tmp_path):
    return tmp_path / "new"


def contents(folder):
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


def test_a_host_gets_its_first_disk_and_every_file_with_private_modes(inviter, host):
    disk = contents(inviter.folder / "data" / "node2")
    config = inviter.join(host, inviter.invite("node2"))
    assert disk.items() <= contents(config.data_dir).items()
    assert not (inviter.folder / "data" / "node2").exists()
    assert contents(host / "credentials") | {"worker1.pem": ANY} == contents(inviter.folder / "credentials")
    assert not (host / "credentials" / "worker1.pem").exists()
    listen = {name: str(address) for name, address in config.listen.addresses.items()}
    assert listen == {"cluster": "10.0.0.2:7102", "admission": "10.0.0.2:7202", "management": "127.0.0.1:7302"}
    for client in (load_client(host / "operator.toml"), load_client(host / "recovery.toml")):
        assert "http://127.0.0.1:7302" in client.management_urls
    assert str(load_console(host / "console.toml").listen) == "127.0.0.1:7501"
    private = [host / "credentials", *(host / "credentials").iterdir(), host / "data", config.data_dir]
    assert [each for each in private if stat.S_IMODE(each.stat().st_mode) & 0o077] == []
    assert not (host / "joining.seed").exists()


def test_an_invitation_is_used_once_even_across_a_restart(inviter, host, tmp_path):
    inviter.elect()
    invitation = inviter.invite("node3")
    inviter.restart()
    inviter.join(host, invitation)
    inviter.restart()
    with pytest.raises(Failure, match="another host has used this invitation"):
        inviter.join(tmp_path / "other", invitation)
    assert contents(tmp_path / "other") == {}


def test_repeating_the_invite_request_does_not_reopen_a_used_invitation(inviter, host, tmp_path):
    inviter.elect()
    invitation = inviter.invite("node3")
    inviter.join(host, invitation)
    inviter.invite("node3", secret=invitation.secret)
    with pytest.raises(Failure, match="another host has used"):
        inviter.join(tmp_path / "other", invitation)


def test_a_first_disk_is_never_given_to_a_second_host(inviter, host, tmp_path):
    inviter.join(host, inviter.invite("node2"))
    (inviter.folder / "data" / "node1" / "invitations.json").unlink()
    inviter.restart()
    shutil.copytree(host / "data" / "node2", inviter.folder / "data" / "node2")  # even if a copy comes back
    with pytest.raises(Failure, match="was given to another host"):
        inviter.join(tmp_path / "other", inviter.invite("node2"))
    shutil.rmtree(host / "data")
    with pytest.raises(Failure, match=r"was given to another host.*only start its voter"):
        inviter.join(host, inviter.invite("node2"))


def test_a_first_disk_is_not_given_after_the_first_election(inviter, host):
    """It may have been copied by hand, and the copy may have voted."""
    early = inviter.invite("node3")
    inviter.elect()
    with pytest.raises(Failure, match="the first election has taken place"):
        inviter.join(host, early)
    identity = read_identity(inviter.join(host, inviter.invite("node3")).data_dir)
    assert identity.disk_id != inviter.identity.members["node3"]
    assert not identity.is_original_disk


def test_a_first_disk_in_use_or_of_another_restore_is_not_given(inviter, host, tmp_path):
    lock = FolderLock.take(inviter.folder / "data" / "node2")
    with pytest.raises(Uncertain, match="another process is using this directory"):
        inviter.join(host, inviter.invite("node2"))
    lock.release()
    shutil.rmtree(inviter.folder / "data" / "node3")
    (Inviter(tmp_path / "other").folder / "data" / "node3").rename(inviter.folder / "data" / "node3")
    with pytest.raises(Failure, match="does not have the first disk of node3"):
        inviter.invite("node3")


def test_the_given_disk_is_deleted_only_once_its_voter_has_connected(inviter, host):
    inviter.join(host, inviter.invite("node2"))
    inviter.watch()
    assert len(list((inviter.folder / "data").glob(".node2.given-*"))) == 1
    inviter.connect("node2")
    inviter.watch()
    assert sorted(each.name for each in (inviter.folder / "data").iterdir()) == ["node1", "node3", "worker1"]
    assert [each.name for each in sorted(inviter.folder.glob("node*.toml"))] == ["node1.toml", "node3.toml"]


def test_only_the_listed_files_of_the_given_disk_can_be_downloaded(inviter):
    connection = Connection(inviter, inviter.invite("node2"))
    with pytest.raises(Failure, match="404"):
        connection.download(SEED, "raft.db", list)
    connection.redeem(SEED)
    with pytest.raises(Failure, match="404"):
        connection.download(SEED, "../node3/raft.db", list)
    with pytest.raises(Failure, match="another host"):
        connection.download("b" * 64, "raft.db", list)


def test_an_invitation_expires_after_an_hour(inviter, host, tmp_path):
    second, third = inviter.invite("node2"), inviter.invite("node3")
    inviter.now_ms += HOUR_MS - 1
    inviter.join(host, second)
    inviter.now_ms += 1
    with pytest.raises(Failure, match="it has expired; `fencepost voter invite node3` creates another"):
        inviter.join(tmp_path / "late", third)


def test_a_newer_invitation_or_the_removal_of_its_issuer_voids_an_invitation(inviter, host):
    older, newer = inviter.invite("node2"), inviter.invite("node2")
    with pytest.raises(Failure, match="401"):
        inviter.join(host, older)
    inviter.remove_operator()
    with pytest.raises(Failure, match="no longer an operator"):
        inviter.join(host, newer)


def change_credentials(inviter, name):
    folder = inviter.folder / "credentials"
    if name == "ca":
        ca, key = Authority.create("another", now_ms=inviter.now_ms)
        (folder / "ca.pem").write_bytes(ca)
        (folder / "ca.key").write_bytes(key)
    else:
        (folder / f"{name}.token").write_text(secrets.token_hex(32) + "\n")


@pytest.mark.parametrize(
    ("name", "restarts"), [("operator", True), ("recovery", False), ("cluster", False), ("ca", True)]
)
def test_changing_a_credential_or_the_ca_closes_an_invitation(inviter, host, name, restarts):
    inviter.elect()
    invitation = inviter.invite("node3")
    change_credentials(inviter, name)
    if restarts:
        inviter.restart()
    with pytest.raises(Failure, match="credentials or the CA have changed"):
        inviter.join(host, invitation)


def test_a_host_that_has_redeemed_gets_neither_new_tokens_nor_a_vote_after_a_rotation(inviter):
    inviter.elect()
    connection = Connection(inviter, inviter.invite("node3"))
    disk_id = connection.redeem(SEED).disk_id
    change_credentials(inviter, "operator")
    inviter.restart()
    inviter.connect("node3", disk_id, "not_accepted")
    inviter.watch()
    assert inviter.sent == []
    with pytest.raises(Failure, match="have changed"):
        connection.redeem(SEED)


def test_a_removed_token_cannot_invite_before_the_reload(inviter, host):
    change_credentials(inviter, "operator")
    with pytest.raises(Failure, match="removed from the voter's files"):
        inviter.invite("node2")
    inviter.restart()
    inviter.join(host, inviter.invite("node2"))


def test_an_invitation_of_an_earlier_release_is_closed_because_its_credentials_are_unknown(inviter, host):
    invitation, file = inviter.invite("node2"), inviter.folder / "data" / "node1" / "invitations.json"
    released = ("voter", "digest", "principal", "host", "replaces", "until_ms", "claimant", "worker", "closed")
    file.write_text(json.dumps([{key: each[key] for key in released} for each in json.loads(file.read_text())]))
    inviter.restart()
    with pytest.raises(Failure, match="this invitation is closed"):
        inviter.join(host, invitation)


def test_use_is_audited_once_there_is_an_owner_even_after_a_restart(inviter, host, tmp_path):
    inviter.invite("node2")
    invitation = inviter.invite("node2", "10.0.0.9")
    inviter.join(host, invitation)
    inviter.address = "10.6.6.6"
    for name in ("second", "third"):
        with pytest.raises(Failure, match="another host has used"):
            inviter.join(tmp_path / name, invitation)
    inviter.watch()
    assert inviter.audited == []
    inviter.elect()
    for _ in range(2):
        inviter.restart()
        inviter.watch()
    assert inviter.audited == [
        ("operator", "invite_voter", "node2", None),
        ("operator", "invite_voter", "node2", "10.0.0.9"),
        ("node2", "join_voter", "node2", "10.0.0.7"),
        ("node2", "refuse_voter_join", "node2", "10.6.6.6"),
    ]


def test_the_list_follows_an_invitation_and_names_the_voters_that_did_not_answer(inviter, host):
    def states():
        return [(each["voter"], each["state"], each["redeemed_from"]) for each in inviter.listed()["invitations"]]

    inviter.elect()
    assert inviter.listed() == {"invitations": [], "unanswered": ["node2", "node3"]}
    invitation = inviter.invite("node3")
    assert states() == [("node3", "open", None)]
    inviter.join(host, invitation)
    assert states() == [("node3", "redeemed", "10.0.0.7")]
    change_credentials(inviter, "recovery")
    assert states() == [("node3", "closed", "10.0.0.7")]


def test_the_list_includes_the_invitations_of_connected_voters(inviter, tmp_path):
    inviter.others["node2"] = other = Inviter(tmp_path / "other")
    other.invite("node3", "10.0.0.9")
    inviter.elect()
    listed = inviter.listed()
    assert ([each["host"] for each in listed["invitations"]], listed["unanswered"]) == (["10.0.0.9"], ["node3"])


def test_replicated_credentials_can_neither_invite_nor_join_a_voter(inviter, host):
    invitation = inviter.invite("node2")
    principals = {"alice-token": Principal("alice", "operator"), "other-invitation": Principal("node2", INVITED)}
    inviter.bearers.set_replicated({hashlib.sha256(key.encode()).digest(): each for key, each in principals.items()})
    with pytest.raises(Failure, match=r"403: .*own files"):
        inviter.invite("node2", token="alice-token")
    with pytest.raises(Failure, match="403: This is not the invitation of a voter"):
        inviter.join(host, replace(invitation, secret="other-invitation"))


@pytest.mark.parametrize(
    ("voter", "address", "raft", "message"),
    [
        ("node4", None, {}, "unknown voter node4; the voters are node1, node2, node3"),
        ("node1", None, {}, "node1 is running"),
        ("node2", None, {}, "node2 is running"),
        ("node3", None, {"leader": None}, "needs a majority without node3"),
        ("node3", "::", {}, "400: host must be"),
        ("node3", 'a"b', {}, "400: host must be"),
    ],
)
def test_an_impossible_or_harmful_replacement_is_not_invited(inviter, voter, address, raft, message):
    inviter.elect(**raft)
    with pytest.raises(Failure, match=message):
        inviter.invite(voter, address)


def test_credentials_are_never_sent_without_tls(tmp_path):
    with pytest.raises(Failure, match="only over the cluster's own TLS"):
        Inviter(tmp_path / "plain", hosts={}, tls_from_ms=None).invite("node2")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"credentials/ca.key"', '"../first/credentials/ca.key"', "ca.key is not a relative path below"),
        ('"credentials/ca.key"', '"absent.key"', "absent.key cannot be read"),
        ("[listen]", "[lissen]", "node2.toml:"),
    ],
)
def test_an_unusable_configuration_is_reported_when_inviting(inviter, old, new, message):
    file = inviter.folder / "node2.toml"
    file.write_text(file.read_text().replace(old, new))
    with pytest.raises(Failure, match=message):
        inviter.invite("node2")


def test_damaged_files_on_the_joining_host_are_reported_before_anything_moves(inviter, host):
    inviter.join(host, inviter.invite("node3"))
    inviter.elect()
    file, invitation = host / "node3.toml", inviter.invite("node3")
    (host / "joining.seed").write_bytes(b"\xff")
    with pytest.raises(Failure, match=r"joining\.seed: is damaged"):
        inviter.join(host, invitation)
    file.write_text(file.read_text().replace("[listen]", "[lissen]"))
    with pytest.raises(InputError, match="lissen"):
        inviter.join(host, invitation)
    assert read_identity(host / "data" / "node3").is_original_disk


def test_exactly_the_invited_disk_is_accepted_also_after_a_restart(inviter, host):
    inviter.elect()
    disk_id = read_identity(inviter.join(host, inviter.invite("node3")).data_dir).disk_id
    inviter.restart()
    inviter.watch()
    inviter.connect("node3", "f" * 32, "not_accepted")
    inviter.watch()
    assert inviter.sent == []
    inviter.connect("node3", disk_id, "not_accepted")
    inviter.watch()
    inviter.connect("node3", disk_id, "catching_up")
    inviter.watch()
    assert inviter.sent == [(inviter.operator, "/v1/voters/replace", {"voter": "node3", "disk_id": disk_id})]


@pytest.mark.parametrize("event", ["the old disk returns", "an hour passes"])
def test_a_late_replacement_does_not_evict_the_voter(inviter, host, event):
    inviter.elect()
    disk_id = read_identity(inviter.join(host, inviter.invite("node3")).data_dir).disk_id
    if event == "an hour passes":
        inviter.now_ms += HOUR_MS
    else:
        inviter.connect("node3")
    inviter.watch()
    inviter.restart()
    inviter.connect("node3", disk_id, "not_accepted")
    inviter.watch()
    assert inviter.sent == []


def test_a_replacement_gets_the_inviters_settings_at_its_own_address_and_ports(inviter, host):
    file = inviter.folder / "node1.toml"
    edited = file.read_text().replace("[listen]\n", '[listen]\nprobes = "10.0.0.1:7401" # for Prometheus\n')
    file.write_text(edited + "\n[timing]\ndrain_s = 7\n")
    with (inviter.folder / "console.toml").open("a") as console:
        console.write('tls = { certificate = "console.pem", key = "console.key" }\n')
    inviter.restart()
    inviter.elect()
    config = inviter.join(host, inviter.invite("node3", "fd00::9"))
    assert [*map(str, config.listen.addresses.values())] == [
        "[fd00::9]:7103",
        "[fd00::9]:7203",
        "127.0.0.1:7303",
        "[fd00::9]:7401",
    ]
    assert (config.voters["node3"], config.admission_urls[2]) == ("https://[fd00::9]:7103", "https://[fd00::9]:7203")
    assert (config.announce, config.timing.drain_s, config.data_dir) == (True, 7, host / "data" / "node3")
    assert load_console(host / "console.toml").tls is None


@pytest.mark.parametrize(("listen", "bound"), [(None, "0.0.0.0:7102"), ("::", "[::]:7102")])
def test_a_host_name_is_advertised_but_not_bound(inviter, host, listen, bound):
    config = inviter.join(host, inviter.invite("node2", "two.example"), listen=listen)
    assert (config.voters["node2"], str(config.listen.cluster)) == ("https://two.example:7102", bound)


def test_a_surviving_host_keeps_its_settings_and_its_old_disk_is_moved_aside(inviter, host):
    old = inviter.join(host, inviter.invite("node3"))
    with (host / "node3.toml").open("a") as file:
        file.write("\n[timing]\ndrain_s = 7\n")
    inviter.elect()
    invitation = inviter.invite("node3")
    lock = FolderLock.take(old.data_dir)
    with pytest.raises(Unfit, match="stop it first"):
        inviter.join(host, invitation)
    lock.release()
    assert inviter.join(host, invitation).timing.drain_s == 7
    assert read_identity(host / "data" / "node3.old-1").is_original_disk
    assert not read_identity(host / "data" / "node3").is_original_disk


@pytest.mark.parametrize(
    ("name", "message"), [("notes.txt", "is not empty"), ("node2.toml", "belongs to another cluster or voter")]
)
def test_other_files_are_never_overwritten_and_the_invitation_stays_usable(inviter, host, tmp_path, name, message):
    invitation = inviter.invite("node2")
    host.mkdir()
    (host / name).write_text('name = "node2"\n')
    with pytest.raises(Failure, match=message):
        inviter.join(host, invitation)
    assert contents(host) == {name: b'name = "node2"\n'}
    inviter.join(tmp_path / "empty", invitation)


def test_a_file_outside_the_directory_is_not_written(inviter, host):
    invitation = inviter.invite("node2")
    connection = Connection(inviter, invitation)
    files = connection.redeem(SEED)
    files.files["../escaped"] = ""
    with patch.object(connection, "redeem", return_value=files), pytest.raises(Failure, match="outside the directory"):
        VoterJoin(host, invitation, connection, secrets.token_hex).run()
    assert not (host.parent / "escaped").exists()


def test_a_worker_name_in_use_is_refused_before_the_invitation_is_used(inviter, host, tmp_path):
    inviter.join(host, inviter.invite("node2"), worker="web")
    invitation = inviter.invite("node3")
    for name in ("web", "worker1", "node1", "recovery"):
        with pytest.raises(Failure, match=f"the name {name} is taken"):
            inviter.join(tmp_path / "third", invitation, worker=name)
    inviter.join(tmp_path / "third", invitation, worker="web3")


def test_a_damaged_invitation_file_voids_the_invitations_but_not_the_voter(inviter, host):
    invitation = inviter.invite("node2")
    (inviter.folder / "data" / "node1" / "invitations.json").write_text("[{")
    inviter.restart()
    with pytest.raises(Failure, match="401"):
        inviter.join(host, invitation)
    inviter.join(host, inviter.invite("node2"))


@pytest.mark.parametrize(
    ("case", "invites_again"),
    [
        ("first disk", False),
        ("replacement", True),
        pytest.param("first disk", True, marks=pytest.mark.exhaustive),
        pytest.param("replacement", False, marks=pytest.mark.exhaustive),
        pytest.param("surviving host", False, marks=pytest.mark.exhaustive),
        pytest.param("surviving host", True, marks=pytest.mark.exhaustive),
    ],
)
def test_a_join_interrupted_at_any_sync_on_either_host_can_be_repeated(tmp_path, case, invites_again):
    for point in itertools.count():
        inviter, host = Inviter(tmp_path / f"first{point}"), tmp_path / f"new{point}"
        if case == "surviving host":
            inviter.join(host, inviter.invite("node3"))
        if is_replacement := case in {"replacement", "surviving host"}:
            inviter.elect()
        invitation = inviter.invite("node3")
        with patch("os.fsync", side_effect=itertools.chain([None] * point, itertools.repeat(KeyboardInterrupt))):
            try:
                inviter.join(host, invitation)
                break
            except KeyboardInterrupt:
                pass
        if (host / "node3.toml").exists() and (host / "joining.seed").exists():
            assert case == "surviving host", "a voter could start while its disk can still be created again"
        inviter.restart()
        if invites_again and (is_replacement or (host / "joining.seed").exists()):
            invitation = inviter.invite("node3")
        identity = read_identity(inviter.join(host, invitation).data_dir)
        assert identity.is_original_disk != is_replacement
        disk_ids = [read_identity(each).disk_id for each in host.glob("data/*")]
        assert len(set(disk_ids)) == len(disk_ids)
        assert (inviter.identity.members["node3"] in disk_ids) == (case != "replacement")
        assert not [*host.glob("*.joining"), *host.glob("*.seed"), *host.glob("*.previous")]
        inviter.connect("node3", identity.disk_id, "not_accepted" if is_replacement else "voter")
        inviter.watch()
        assert len(inviter.sent) == is_replacement
    assert point > 20

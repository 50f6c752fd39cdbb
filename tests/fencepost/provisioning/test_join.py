"""Joining is atomic, and repeating an interrupted join with the same invitation completes it."""

import hashlib
import itertools
import stat
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from fencepost.cluster.token_file import load_token
from fencepost.config.client_file import load_client
from fencepost.config.files import load_worker
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure, InputError, Uncertain
from fencepost.provisioning import join as joining
from fencepost.provisioning.join import join

WORKER = Invitation(
    name="web3", role="worker", secret="5" * 64, admission_urls=["http://10.0.0.1:7201"], pools=["default", "gpu"]
)
AGAIN = Invitation(name="web3", role="worker", secret="6" * 64, admission_urls=["http://10.0.0.1:7201"], pools=["x"])
PERSON = Invitation(
    name="anna",
    role="recovery",
    secret="7" * 64,
    admission_urls=["http://10.0.0.1:7201"],
    management_urls=["http://127.0.0.1:7301"],
)


class Record:
    """What the voters keep: one digest for each invitation."""

    def __init__(self) -> None:
        self.kept: list[str] = []
        self.drawn = itertools.count()

    def take_up(self, digest: str) -> None:
        if digest not in self.kept:
            self.kept.append(digest)

    def token_hex(self, count: int) -> str:
        return hashlib.sha512(str(next(self.drawn)).encode()).hexdigest()[: 2 * count]

    def join(
        self, folder: Path, invitation: Invitation = WORKER, take_up: Callable[[str], str | None] | None = None
    ) -> Path:
        return join(folder, invitation, take_up or self.take_up, self.token_hex)


def files(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def presented(file: Path) -> str:
    return hashlib.sha256(load_worker(file).token).hexdigest()


def test_a_joined_worker_folder_is_ready_to_use(tmp_path: Path) -> None:
    record = Record()
    file = record.join(tmp_path / "f")
    config = load_worker(file)
    assert (config.name, config.pools, config.admission_urls) == ("web3", None, ("http://10.0.0.1:7201",))
    assert config.data_dir.is_dir()
    assert [presented(file)] == record.kept
    assert {stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "f" / "credentials").iterdir()} == {0o600}
    assert list(tmp_path.iterdir()) == [tmp_path / "f"], "nothing else is left"


def test_a_worker_joining_a_tls_cluster_gets_a_certificate(tmp_path: Path) -> None:
    trusting = msgspec.structs.replace(WORKER, ca="whom to trust", admission_urls=["https://10.0.0.1:7201"])
    config = load_worker(Record().join(tmp_path / "f", trusting, lambda _: "certificate and key"))
    assert config.tls is not None
    assert config.tls.certificate is not None
    assert (config.tls.ca, config.tls.certificate.read_text()) == (b"whom to trust", "certificate and key")
    assert stat.S_IMODE(config.tls.certificate.stat().st_mode) == 0o600


def test_a_joined_user_folder_has_a_working_client_configuration(tmp_path: Path) -> None:
    file = Record().join(tmp_path / "f", PERSON)
    assert file.name == "recovery.toml"
    assert load_client(file).management_urls == ("http://127.0.0.1:7301",)


def test_a_rejected_join_leaves_the_host_unchanged(tmp_path: Path) -> None:
    def refuse(_: str) -> None:
        raise Failure("no")

    with pytest.raises(Failure, match="no"):
        Record().join(tmp_path / "f", take_up=refuse)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("fault", [Uncertain("k", "lost"), KeyboardInterrupt()])
@pytest.mark.parametrize("on_record", [True, False])
def test_a_repeat_completes_an_interrupted_join(tmp_path: Path, fault: BaseException, on_record: bool) -> None:
    record = Record()

    def cut_off(digest: str) -> None:
        if on_record:
            record.take_up(digest)
        raise fault

    with pytest.raises(type(fault)):
        record.join(tmp_path / "f", take_up=cut_off)
    assert not (tmp_path / "f").exists()
    assert [presented(record.join(tmp_path / "f"))] == record.kept
    assert [presented(record.join(tmp_path / "f"))] == record.kept, "once more is the same"


def test_a_repeat_completes_a_join_that_crashed_before_the_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    record = Record()
    with monkeypatch.context() as patch:
        patch.setattr(joining, "rename_into_place", lambda *_: (_ for _ in ()).throw(KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            record.join(tmp_path / "f")
    assert [presented(record.join(tmp_path / "f"))] == record.kept


def test_rejoining_rotates_only_the_token(tmp_path: Path) -> None:
    record = Record()
    file = record.join(tmp_path / "f")
    file.write_text(file.read_text().replace("slots = 8", "slots = 2"))
    before, worker = files(tmp_path / "f"), load_worker(file)
    assert record.join(tmp_path / "f", AGAIN) == file
    after = files(tmp_path / "f")
    assert {name for name in before | after if before.get(name) != after.get(name)} == {"credentials/web3.token"}
    assert presented(file) == record.kept[1]
    assert worker.current_token() == load_token(worker.credential), "the running worker finds it"
    with pytest.raises(Uncertain):
        record.join(tmp_path / "f", WORKER, lambda _: (_ for _ in ()).throw(Uncertain("k", "lost")))
    assert presented(file) == record.kept[1], "the value in use stays until another one is on record"


def test_rejoining_updates_a_workers_voter_addresses(tmp_path: Path) -> None:
    record = Record()
    file = record.join(tmp_path / "f")
    file.write_text(file.read_text().replace("slots = 8", "slots = 2  # small"))
    urls = [f"https://10.0.0.{host}:7201" for host in (1, 2, 3)]
    grown = msgspec.structs.replace(AGAIN, admission_urls=urls, ca="whom to trust")
    for _ in range(2):
        record.join(tmp_path / "f", grown, lambda _: "certificate and key")
        config = load_worker(file)
        assert config.admission_urls == tuple(urls)
        assert config.tls is not None
        assert config.tls.ca == b"whom to trust"
        assert "slots = 2  # small\n" in file.read_text()


def test_a_folder_with_other_content_is_left_unchanged(tmp_path: Path) -> None:
    (tmp_path / "f").mkdir()
    (tmp_path / "f" / "worker.toml").write_text("mine")
    record = Record()
    with pytest.raises(Failure, match="not an empty folder; join overwrites nothing"):
        record.join(tmp_path / "f")
    assert (record.kept, files(tmp_path)) == ([], {"f/worker.toml": b"mine"})


def test_an_invitation_survives_email_formatting_and_shows_no_secret() -> None:
    line = WORKER.encode()
    assert Invitation.decode(f"  {line[:70]}\r\n{line[70:]}\n") == WORKER
    assert WORKER.secret not in repr(WORKER)


@pytest.mark.parametrize("text", ["", "ls -l", WORKER.encode()[:-9], WORKER.encode()[1:], WORKER.encode() + "é"])
def test_an_invalid_invitation_is_rejected_without_being_echoed(text: str) -> None:
    with pytest.raises(InputError) as refusal:
        Invitation.decode(text)
    assert not text or text[30:] == "" or text[30:] not in str(refusal.value)

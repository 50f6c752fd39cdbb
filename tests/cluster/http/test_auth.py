"""Bearer token parsing and validation. Tokens never appear in errors."""

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.token_file import load_token, load_tokens

ANN = Principal("ann", "operator")
BOB = Principal("bob", "worker", pools=frozenset({"default"}))
ANN_TOKEN = b"ann-0123456789abcdef"
BOB_TOKEN = b"bob-0123456789abcdef"
BEARERS = Authenticator([(ANN, ANN_TOKEN), (BOB, BOB_TOKEN)])


@pytest.mark.parametrize("scheme", [b"Bearer", b"bearer", b"BEARER"])
def test_each_token_maps_to_its_principal(scheme: bytes) -> None:
    assert BEARERS.authenticate([scheme + b" " + ANN_TOKEN]) is ANN
    assert BEARERS.authenticate([scheme + b" " + BOB_TOKEN]) is BOB


@pytest.mark.parametrize(
    "headers",
    [
        [],
        [b""],
        [b"Bearer"],
        [b"Bearer "],
        [ANN_TOKEN],
        [b"Basic " + ANN_TOKEN],
        [b"Bearer " + ANN_TOKEN[:-1]],
        [b"Bearer " + ANN_TOKEN + b"x"],
        [b"Bearer " + ANN_TOKEN.upper()],
        [b"Bearer " + ANN_TOKEN + b", Bearer " + ANN_TOKEN],
        [b"Bearer " + ANN_TOKEN, b"Bearer " + ANN_TOKEN],
        [b"Bearer " + ANN_TOKEN, b""],
        [b"Bearer \xe9" + ANN_TOKEN],
        [b"Bearer\t" + ANN_TOKEN],
        [b"Bearer \x00" + ANN_TOKEN],
    ],
)
def test_an_invalid_authorization_header_is_unauthenticated(headers: list[bytes]) -> None:
    assert BEARERS.authenticate(headers) is None


@given(st.lists(st.binary(max_size=64), max_size=3))
def test_authentication_never_raises_on_arbitrary_bytes(headers: list[bytes]) -> None:
    assert BEARERS.authenticate(headers) is None


def test_a_listener_without_credentials_rejects_all_requests() -> None:
    assert Authenticator([]).authenticate([b"Bearer "]) is None


def test_duplicate_tokens_are_rejected_with_the_principal_names() -> None:
    with pytest.raises(Unfit, match=r"'ann' and 'bob' hold the same token") as refusal:
        Authenticator([(ANN, ANN_TOKEN), (BOB, ANN_TOKEN)])
    assert ANN_TOKEN.decode() not in str(refusal.value)


@pytest.mark.parametrize(
    "token", [b"", b"short", b"a token with spaces", b"nul-\x00-0123456789abcd", "é".encode() * 16, b"x" * 4097]
)
def test_an_invalid_token_is_rejected_without_being_shown(token: bytes) -> None:
    with pytest.raises(Unfit, match="'ann'") as refusal:
        Authenticator([(ANN, token)])
    assert not token or repr(token)[2:-1] not in str(refusal.value)


def test_no_repr_shows_a_token() -> None:
    assert b"0123456789abcdef" not in repr((BEARERS, vars(BEARERS))).encode()


def _file(folder: Path, content: bytes, mode: int = 0o600) -> Path:
    path = folder / "token"
    path.write_bytes(content)
    path.chmod(mode)
    return path


@pytest.mark.parametrize("end", [b"", b"\n", b"\r\n", b" \r\n", b"\n\n"])
def test_a_token_file_may_end_with_whitespace(tmp_path: Path, end: bytes) -> None:
    assert load_token(_file(tmp_path, ANN_TOKEN + end)) == ANN_TOKEN


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o601])
def test_a_token_file_with_loose_permissions_is_rejected(tmp_path: Path, mode: int) -> None:
    with pytest.raises(Unfit, match=rf"token is accessible to other users \(mode {mode:04o}\); run: chmod 600"):
        load_token(_file(tmp_path, ANN_TOKEN, mode))


@pytest.mark.parametrize("content", [b"", b"\n", b"short\n", b"\n" + ANN_TOKEN, b"x" * 5000])
def test_an_invalid_token_file_is_rejected_without_showing_its_content(tmp_path: Path, content: bytes) -> None:
    path = _file(tmp_path, content)
    with pytest.raises(Unfit, match=str(path)) as refusal:
        load_token(path)
    assert ANN_TOKEN.decode() not in str(refusal.value)


def test_a_missing_token_file_gives_a_one_line_error(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match=r"nowhere cannot be read \(No such file or directory\)"):
        load_token(tmp_path / "nowhere")


@pytest.mark.parametrize("token", [ANN_TOKEN.decode(), "ab/" + "c" * 300, f"head.{'b' * 40}.{'c' * 40}"])
def test_a_token_passed_as_a_path_is_not_shown(tmp_path: Path, token: str) -> None:
    with pytest.raises(Unfit, match="may be a token itself; put the token in a file") as refused:
        load_token(tmp_path / token)
    assert str(tmp_path) in str(refused.value)
    assert token.rpartition("/")[2] not in str(refused.value)


def test_a_named_pipe_as_token_file_does_not_block(tmp_path: Path) -> None:
    path = tmp_path / "token"
    os.mkfifo(path, 0o600)
    with pytest.raises(Unfit, match="is empty"):
        load_token(path)


def test_a_token_file_may_also_hold_the_previous_token(tmp_path: Path) -> None:
    path = _file(tmp_path, BOB_TOKEN + b"\n" + ANN_TOKEN + b"\n")
    assert load_tokens(path) == (BOB_TOKEN, ANN_TOKEN)
    assert load_token(path) == BOB_TOKEN, "its holder presents the first one"


def test_a_file_with_a_third_token_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="more than 2 lines"):
        load_tokens(_file(tmp_path, b"\n".join([ANN_TOKEN, BOB_TOKEN, b"cat-0123456789abcdef"])))


def test_credentials_are_replaced_atomically() -> None:
    bearers = Authenticator([(ANN, ANN_TOKEN)])
    bearers.set_local([(BOB, BOB_TOKEN), (BOB, BOB_TOKEN.upper())])
    assert bearers.authenticate([b"Bearer " + ANN_TOKEN]) is None
    assert bearers.authenticate([b"Bearer " + BOB_TOKEN]) is bearers.authenticate([b"Bearer " + BOB_TOKEN.upper()])
    with pytest.raises(Unfit):
        bearers.set_local([(ANN, ANN_TOKEN), (BOB, b"short")])
    assert bearers.authenticate([b"Bearer " + ANN_TOKEN]) is None
    assert bearers.authenticate([b"Bearer " + BOB_TOKEN]) is BOB

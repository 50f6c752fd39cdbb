"""Every reader of a user's file accepts the same encodings, and refuses the others without quoting the file."""

import io
import traceback
from unittest.mock import patch

import pytest

from fencepost.cli.invitation_input import read_invitation
from fencepost.cluster.errors import Unfit
from fencepost.cluster.token_file import load_tokens
from fencepost.config.secret import ClientSecret
from fencepost.config.secret_source import SecretSource
from fencepost.config.tls import read_pem
from fencepost.config.toml_file import TomlFile
from fencepost.errors import InputError
from fencepost.schedules.importing.files import read_source
from fencepost.text import NotText, decode_text
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.secret_files import read_secret
from tests.fencepost.cli.test_invitation_input import INVITATION

TOKEN = "hunter2-hunter2-hunter2"
SECRET = ClientSecret(name="shop", urls=("http://127.0.0.1:7101",), token=TOKEN)


def read_piped_invitation(path):
    with patch("sys.stdin", io.TextIOWrapper(io.BytesIO(path.read_bytes()))):
        return read_invitation()


READERS = {
    "toml": (lambda path: TomlFile.read(path).table, 'name = "Zoë"', {"name": "Zoë"}),
    "import": (lambda path: read_source(path).files[""], "@daily /café", "@daily /café\n"),
    "invitation": (read_piped_invitation, INVITATION.encode(), INVITATION),
    "client secret": (lambda path: SecretSource("FILE", path=path).read(ClientSecret), SECRET.encode(), SECRET),
    "job secret": (read_secret, "pässword", "pässword"),
    "token": (load_tokens, TOKEN, (TOKEN.encode(),)),
    "pem": (read_pem, "-----BEGIN CERTIFICATE-----", b"-----BEGIN CERTIFICATE-----\r\n"),
}


@pytest.fixture
def path(tmp_path):
    (file := tmp_path / "file").touch(0o600)
    return file


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    ("mark", "encoding"),
    [(b"", "utf-8"), (b"\xef\xbb\xbf", "utf-8"), (b"\xff\xfe", "utf-16-le"), (b"\xfe\xff", "utf-16-be")],
)
def test_files_from_windows_are_read(path, reader, mark, encoding):
    read, text, expected = READERS[reader]
    path.write_bytes(mark + f"{text}\r\n".encode(encoding))
    assert read(path) == expected


@pytest.mark.parametrize("reader", [each for each in READERS if each != "import"])  # it rejects single jobs
@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (f"{TOKEN}é".encode("cp1252"), "not UTF-8 text"),
        (TOKEN.encode("utf-16")[:-1], "not UTF-8 text"),
        (TOKEN.encode("utf-16-le"), "UTF-16 without a byte order mark"),
        (TOKEN.encode("utf-16-be"), "UTF-16 without a byte order mark"),
        (TOKEN.encode("utf-32"), "UTF-32"),
    ],
)
def test_other_files_are_refused_with_the_cause_and_the_fix(path, reader, content, cause):
    path.write_bytes(content)
    with pytest.raises((InputError, Unfit, Refused), match=f"{cause}.*; save it as UTF-8") as refusal:
        READERS[reader][0](path)
    printed = "".join(traceback.format_exception(refusal.value))
    assert ("hunter2" in printed, "0xe9" in printed) == (False, False)


def test_the_error_has_the_line_and_keeps_no_exception_with_the_bytes():
    with pytest.raises(NotText) as refusal:
        decode_text(b"\xef\xbb\xbfa\nb\n\xe9")
    assert (refusal.value.line, refusal.value.__context__) == (3, None)


def test_a_byte_order_mark_outranks_a_named_encoding():
    assert [decode_text("é".encode(each), "cp1252") for each in ("cp1252", "utf-8-sig", "utf-16")] == ["é"] * 3

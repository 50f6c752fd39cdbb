"""Secrets are read only from files that are private to the worker."""

import os
from pathlib import Path

import pytest

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.secret_files import MAX_SECRET_BYTES, SecretFiles
from fencepost.worker.protocol import SecretName
from tests.support.receiver import write_secret


def test_a_literal_resolves_to_itself_and_a_secret_name_to_its_file(tmp_path: Path) -> None:
    write_secret(tmp_path, "slack", "https://hooks.example/T0")
    secrets = SecretFiles(tmp_path / "secrets")
    assert secrets.resolve("demo", "plain") == "plain"
    assert secrets.resolve("demo", SecretName("slack")) == "https://hooks.example/T0"
    write_secret(tmp_path, "slack", "line one\nline two\n")
    assert secrets.resolve("demo", SecretName("slack")) == "line one\nline two\n", "one newline is the editor's"
    with pytest.raises(Refused, match="other/slack"):
        secrets.resolve("other", SecretName("slack"))


@pytest.mark.parametrize(
    ("namespace", "name"), [("..", "x"), ("demo", "../demo/slack"), ("demo", ""), ("/etc", "passwd")]
)
def test_a_name_is_never_a_path(tmp_path: Path, namespace: str, name: str) -> None:
    write_secret(tmp_path, "slack", "s3cret")
    with pytest.raises(Refused, match="never a path"):
        SecretFiles(tmp_path / "secrets").read(namespace, name)


def test_an_invalid_secret_is_rejected_without_showing_its_content(tmp_path: Path) -> None:
    secrets = SecretFiles(tmp_path / "secrets")
    write_secret(tmp_path, "open", "s3cret")
    place = tmp_path / "secrets" / "demo"
    (place / "open").chmod(0o640)
    os.mkfifo(place / "pipe", 0o600)
    (place / "folder").mkdir(mode=0o700)
    for name, content in {
        "binary": b"s3cret\xff",
        "nul": b"s3cret\0",
        "long": b"s" * (MAX_SECRET_BYTES + 1),
        "void": b"\n",
    }.items():
        (place / name).write_bytes(content)
        (place / name).chmod(0o600)
    for name in ("open", "pipe", "folder", "binary", "nul", "long", "void", "absent"):
        with pytest.raises(Refused, match=f"demo/{name}") as refused:
            secrets.read("demo", name)
        assert "s3cret" not in str(refused.value)

"""Worker and client secrets: one-line values with a credential, the addresses and the CA certificates.

Applications import this, so it needs no server code. Neither a repr nor a message includes any part of a secret.
"""

import base64
import re
import zlib
from typing import Annotated, ClassVar, Final, Self

import msgspec

from fencepost.cluster.errors import Unfit
from fencepost.cluster.token_file import check_token
from fencepost.config.address import parse_base_url
from fencepost.config.nearest import ANY_SECRET
from fencepost.errors import InputError
from fencepost.worker.withheld_secrets import CLIENT_FILE_VARIABLE, CLIENT_VARIABLE, WORKER_VARIABLE

MAX_BYTES: Final = 1 << 17
"""Maximum size of a secret, encoded or not. Linux passes no longer environment variable."""
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


class Secret(msgspec.Struct, frozen=True, kw_only=True):
    """What both kinds hold. Unknown fields are ignored, so that a later release can add some.

    Attributes:
        urls: admission listeners for a worker; consoles or management listeners for a client.
        ca: the trusted CA certificates in PEM; None for plain HTTP or the system's CAs.
    """

    KIND: ClassVar[str]
    VARIABLE: ClassVar[str]
    FILE_VARIABLE: ClassVar[str]
    PRINTED_BY: ClassVar[str]

    name: Annotated[str, msgspec.Meta(pattern=r"^[a-z0-9][a-z0-9._-]*\Z")]
    urls: tuple[str, ...]
    ca: str | None = None
    token: str

    def __repr__(self) -> str:
        """Show only the credential's name."""
        return f"{type(self).__name__}(name={self.name!r})"

    def encode(self) -> str:
        """Return the secret in characters that no shell, YAML or dotenv file needs to quote."""
        packed = zlib.compress(msgspec.json.encode(self), 9)  # also adds a checksum
        return f"fencepost-{self.KIND}-{base64.urlsafe_b64encode(packed).decode('ascii').rstrip('=')}"

    def fits(self) -> bool:
        """Return whether the secret is small enough for `decode` and for an environment variable."""
        variable = f"{self.VARIABLE}={self.encode()}"
        return max(len(msgspec.json.encode(self)), len(variable)) < MAX_BYTES

    @classmethod
    def decode(cls, text: str, source: str) -> Self:
        """Decode a secret, ignoring whitespace, invisible characters, and a dotenv file's `VARIABLE=`, quotes and comments.

        Raises:
            InputError: the text is invalid. The message calls it `source`.
        """
        word = "".join(char for char in re.sub(r"#[^\r\n]*", "", text) if char.isprintable() and not char.isspace())
        word = re.sub(rf"^(export)?{cls.VARIABLE}=", "", word).strip("\"'")
        prefix, fix = f"fencepost-{cls.KIND}-", f"use the line that `{cls.PRINTED_BY}` printed"
        if not word.startswith(prefix):
            raise InputError(f"{source} {_describe_other(word, prefix)}; {fix}")
        try:
            secret = msgspec.json.decode(_unpack(word.removeprefix(prefix)), type=cls)
            check_token(secret.token.encode(), source)
            if secret.urls and tuple(map(parse_base_url, secret.urls)) == secret.urls:
                return secret
        except ValueError, RecursionError, zlib.error, msgspec.MsgspecError, Unfit:
            pass  # raised below, so that no exception with its contents is chained
        raise InputError(f"{source} is truncated or damaged; {fix}, whole and once")


class WorkerSecret(Secret, frozen=True, kw_only=True):
    """Configures any number of worker instances.

    Attributes:
        certificate: the worker's certificate and key in PEM; None without TLS.
        cluster_id: keeps the ledgers of two clusters apart; None if the invitation lacked it.
    """

    KIND = "worker"
    VARIABLE = WORKER_VARIABLE
    FILE_VARIABLE = "FENCEPOST_WORKER_SECRET_FILE"  # A file with the worker's secret. The worker rereads it when its token is rejected.
    PRINTED_BY = "fencepost join --print-secret"

    certificate: str | None = None
    cluster_id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f-]+\Z")] | None = None


class ClientSecret(Secret, frozen=True, kw_only=True):
    """Configures the CLI and the Python clients."""

    KIND = "client"
    VARIABLE = CLIENT_VARIABLE
    FILE_VARIABLE = CLIENT_FILE_VARIABLE
    PRINTED_BY = "fencepost credential issue --print-secret"


def only_certificates(pem: str | None) -> str | None:
    """Return a CA file's certificates, without any key or comment that it also contains."""
    return None if pem is None else "".join(f"{each}\n" for each in _CERTIFICATE.findall(pem))


def refuse_secret_as(source: str, text: str) -> None:
    """Raise InputError if a secret was given in place of a path or setting, whose errors would print it."""
    if ANY_SECRET.search(text):
        raise InputError(
            f"{source} is itself a secret (not shown); put it in {WorkerSecret.VARIABLE} or {ClientSecret.VARIABLE}"
        )


def _describe_other(word: str, prefix: str) -> str:
    if not word:
        return "is empty"
    if found := ANY_SECRET.match(word):
        return "holds an invitation" if found[1] == "invitation" else f"holds a {found[1]} secret"
    return f"does not begin with {prefix}"


def _unpack(text: str) -> bytes:
    """Undo base64 and compression. Raises ValueError or zlib.error unless `text` is exactly one whole stream."""
    stream = zlib.decompressobj()
    content = stream.decompress(base64.b64decode(text + "=" * (-len(text) % 4), "-_", validate=True), MAX_BYTES)
    if not stream.eof or stream.unused_data:
        raise ValueError("not one whole stream")
    return content

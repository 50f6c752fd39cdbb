"""Loads and validates console.toml."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal
from urllib.parse import urlsplit

from msgspec import Struct

from fencepost.config.address import Address, BadAddress, is_host, is_loopback, parse_listen_address
from fencepost.config.layout import MAX_DISPLAY_CHARS
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import parse_urls, resolve_path
from fencepost.tls.certificate_files import CertificateFiles

Colour = Literal["violet", "magenta", "teal", "brown", "slate"]
"""Accent colours: distinct from the run state colours, and dark enough for white text."""
_PATH: Final = re.compile(r"(/[A-Za-z0-9._~-]+)*/?")
_TOKEN_HEADER: Final = re.compile(r"[Xx]-[A-Za-z0-9-]{1,64}")
"""Excludes Authorization: `/v1` and `/link` rely on a browser's requests never having it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleConfig:
    """The console of one cluster. It holds no credential: users sign in with their own.

    Attributes:
        cluster: the cluster's display name.
        stage: an environment label shown next to the name, such as `production`.
        public: the reverse proxy's host and port, in lower case; None without a proxy.
        encrypted: a proxy terminates TLS.
        tls: set if the console terminates TLS itself.
        api: forward `/v1` requests to the voters.
        token_header: the header in which a single sign-on proxy supplies each user's token.
    """

    management_urls: tuple[str, ...]
    listen: Address
    cluster: str
    stage: str | None
    colour: Colour
    public: str | None
    encrypted: bool
    tls: CertificateFiles | None
    api: bool = False
    token_header: str | None = None

    @property
    def host_names(self) -> frozenset[str]:
        """The names in the console's own certificate, which a renewal can change."""
        return frozenset() if self.tls is None else self.tls.names

    @property
    def local_url(self) -> str:
        """The base URL at which this host reaches the console."""
        return f"{'http' if self.tls is None else 'https'}://{self.listen.local}"


class _TlsForm(Struct, forbid_unknown_fields=True):
    certificate: str  # path: Certificate chain. It and the key are reloaded when they change.
    key: str  # path: Private key; mode 0600.


class _ConsoleForm(Struct, forbid_unknown_fields=True):
    management_urls: list[str]  # URLs: The voters' `listen.management` addresses.
    listen: str  # address: Requires `tls` unless on loopback.
    cluster: str  # Display name.
    stage: str | None = None  # Label such as `production`.
    colour: Colour = "violet"  # Accent colour, to distinguish clusters.
    url: str | None = None  # Public `https://` URL behind a proxy; may include a path.
    tls: _TlsForm | None = None
    api: bool = False  # Serve the `/v1` API to remote clients.
    token_header: str | None = None  # The `X-` header in which a single sign-on proxy supplies each user's token.


def load_console(path: Path) -> ConsoleConfig:
    """Read a console's configuration.

    Raises:
        InputError: the file is invalid.
    """
    file = TomlFile.read(path)
    form = file.convert(_ConsoleForm)
    for key, text in (("cluster", form.cluster), ("stage", "-" if form.stage is None else form.stage)):
        if not text.strip() or len(text) > MAX_DISPLAY_CHARS or not text.isprintable():
            raise file.error_at(
                (key,), f"{key} = {quoted(text)} is not one line of 1 to {MAX_DISPLAY_CHARS} characters"
            )
    try:
        listen = parse_listen_address(form.listen)
    except BadAddress as error:
        raise file.error_at(("listen",), f"listen: {error}") from None
    if not is_loopback(listen.host) and form.tls is None:
        raise file.error_at(
            ("listen",),
            "credentials would cross the network in clear text: add tls = { certificate = …, key = … },"
            ' or listen on 127.0.0.1 behind a reverse proxy and set its URL: url = "https://…"',
        )
    if form.token_header is not None and not _TOKEN_HEADER.fullmatch(form.token_header):
        raise file.error_at(
            ("token_header",),
            f'token_header = {quoted(form.token_header)} is invalid; use a header of its own that begins with "X-",'
            ' such as "X-Fencepost-Token"',
        )
    public = None if form.url is None else _public_host(file, form.url)
    return ConsoleConfig(
        management_urls=parse_urls(file, ("management_urls",), form.management_urls),
        listen=listen,
        cluster=form.cluster,
        stage=form.stage,
        colour=form.colour,
        public=public,
        encrypted=public is not None,
        tls=None if form.tls is None else _load_certificate(file, form.tls),
        api=form.api,
        token_header=form.token_header,
    )


def _public_host(file: TomlFile, url: str) -> str:
    """Validate the console's public HTTPS URL and return its host and port as in a Host header."""
    invalid = file.error_at(
        ("url",), f'url = {quoted(url)} is invalid; expected an HTTPS URL such as "https://jobs.example.org/fencepost/"'
    )
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise invalid from None
    is_valid = parts.scheme == "https" and "@" not in parts.netloc and not parts.query + parts.fragment
    if not is_valid or parts.hostname is None or not is_host(parts.hostname) or not _PATH.fullmatch(parts.path):
        raise invalid
    return parts.netloc.lower().removesuffix(f":{443 if port == 443 else ''}")  # noqa: PLR2004 -- the port of https


def _load_certificate(file: TomlFile, form: _TlsForm) -> CertificateFiles:
    """Read the console's certificate and key; raise InputError if they are unusable."""
    certificate, key = (
        resolve_path(file, ("tls", name), text) for name, text in (("certificate", form.certificate), ("key", form.key))
    )
    try:
        return CertificateFiles(certificate, key)
    except OSError as error:  # includes SSLError
        raise file.error_at(
            ("tls",), f"{certificate} and {key} are not a valid certificate and key: {error.strerror or error}"
        ) from None

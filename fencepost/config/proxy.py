"""The `[proxy]` table of worker.toml."""

import re
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import resolve_path
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http.proxy import Proxy
from fencepost.worker.engine.secret_files import read_secret
from fencepost.worker.protocol.http_rules import HOSTNAME, Unsendable, split_url


class ProxyForm(Struct, forbid_unknown_fields=True):
    """The table as written."""

    url: str  # `http://HOST:PORT`.
    credential: str | None = None  # path: File containing `USER:PASSWORD`; mode 0600.
    hosts: list[str] = []  # Names that the proxy resolves; exempt from `networks`.
    bypass: list[str] = []  # Hosts contacted directly.


def load_proxy(file: TomlFile, form: ProxyForm) -> Proxy:
    """Validate a worker's [proxy] table and return its settings, with any credential read into the URL.

    Raises InputError.
    """
    try:
        url = split_url(form.url)
    except Unsendable as error:
        raise file.error_at(("proxy", "url"), f"proxy.url: {error}") from None
    if url.userinfo is not None or url.target not in {"", "/"}:
        problem = "proxy.url must be http://HOST:PORT; put USER:PASSWORD in the file named by proxy.credential"
        raise file.error_at(("proxy", "url"), problem)
    userinfo = ""
    if form.credential is not None:
        userinfo = _read_userinfo(file, resolve_path(file, ("proxy", "credential"), form.credential))
    return Proxy(
        f"{url.scheme}://{userinfo}{url.authority}",
        hosts=tuple(_parse_host_pattern(file, "hosts", i, text) for i, text in enumerate(form.hosts)),
        bypass=tuple(_parse_host_pattern(file, "bypass", i, text) for i, text in enumerate(form.bypass)),
    )


def _read_userinfo(file: TomlFile, path: Path) -> str:
    """Read a private file and return its `USER:PASSWORD@`, percent-encoded for a URL. Raises InputError."""
    try:
        text = read_secret(path).strip()
    except (Refused, ValueError) as error:
        raise file.error_at(("proxy", "credential"), f"proxy.credential: {error}") from None
    if re.fullmatch(r"[!-~]+:[ -~]*", text) is None:
        problem = f"proxy.credential: {path} must contain one line, USER:PASSWORD, in ASCII"
        raise file.error_at(("proxy", "credential"), problem)
    user, _, password = text.partition(":")
    return f"{quote(user, safe='')}:{quote(password, safe='')}@"


def _parse_host_pattern(file: TomlFile, key: str, index: int, text: str) -> str:
    """Validate and normalize an entry of `proxy.KEY`: a host name, `*.DOMAIN`, or for `bypass` an IP address."""
    with suppress(ValueError):
        if key == "bypass":
            return str(ip_address(text))
    pattern = text.lower().removesuffix(".")
    # A last label that starts with a digit could match an IP address, which only `networks` may allow.
    if HOSTNAME.fullmatch(pattern.removeprefix("*.")) and pattern.rpartition(".")[2][:1].isalpha():
        return pattern
    problem = f'proxy.{key}: invalid host name {quoted(text)}; expected "api.example.com" or "*.example.com"'
    raise file.error_at(("proxy", key, index), problem)

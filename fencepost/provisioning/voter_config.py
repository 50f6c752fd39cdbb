"""Derives a voter's configuration from another's, and collects the files that its host needs."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path, PurePath
from typing import Final
from urllib.parse import urlsplit

from fencepost.config.address import WILDCARDS, Address, bracketed, is_loopback, listen_host, parse_listen_address
from fencepost.config.files import NodeConfig
from fencepost.config.layout import CONSOLE_OFFSET, LOOPBACK
from fencepost.config.toml_file import TomlFile
from fencepost.errors import InputError
from fencepost.text import NotText, decode_text

CLIENT_FILES: Final = ("operator.toml", "recovery.toml")
CONSOLE_FILE: Final = "console.toml"
_HTTPS_PORT: Final = 443


def with_hosts(config: NodeConfig, hosts: Mapping[str, str]) -> NodeConfig:
    """Return the configuration with some voters advertised at other hosts, on the same ports.

    Admission URLs move too if there is one per voter, which are then in the order of `[voters]`.
    """
    voters = {name: _with_host(url, hosts.get(name)) for name, url in config.voters.items()}
    urls = config.admission_urls
    if len(urls) == len(voters):
        urls = tuple(_with_host(url, hosts.get(name)) for name, url in zip(voters, urls, strict=True))
    return replace(config, voters=voters, admission_urls=urls)


def admission_url(config: NodeConfig) -> str:
    """Return the URL at which other hosts reach this voter's own admission listener."""
    if len(config.admission_urls) == len(config.voters):
        return dict(zip(config.voters, config.admission_urls, strict=True))[config.name]
    return f"https://{Address(_host(config.voters[config.name]), config.listen.admission.port)}"


def voter_text(template: TomlFile, name: str, voters: Mapping[str, str], admission_urls: Sequence[str]) -> str:
    """Return the configuration of voter `name`, with these URLs and all other settings of `template`.

    `template` is the file of any voter. Its ports are shifted as far as the two voters' cluster ports differ.

    Raises:
        InputError: a key that must change is not on a line of its own.
    """
    table = template.table
    lines: dict[tuple[str, ...], str] = {
        ("voters", each): f"{json.dumps(each) if '.' in each else each} = {json.dumps(url)}"
        for each, url in voters.items()
    }
    lines["admission", "urls"] = f"urls = {json.dumps(admission_urls)}"
    lines["name",] = f"name = {json.dumps(name)}"
    if "announce" in table:
        lines["announce",] = "announce = true"
    else:
        lines["name",] += "\nannounce = true"
    if name != table["name"]:
        lines["data_dir",] = f"data_dir = {json.dumps(f'data/{name}')}"
    return template.with_lines(lines | _listen_lines(_moved_listeners(template, voters[name])))


def with_listen_host(file: TomlFile, host: str) -> str:
    """Return a voter's configuration with its cluster and admission listeners bound to `host`."""
    ports = {key: parse_listen_address(file.table["listen"][key]).port for key in ("cluster", "admission")}
    return file.with_lines(_listen_lines({key: Address(host, port) for key, port in ports.items()}))


def _moved_listeners(template: TomlFile, url: str) -> dict[str, Address]:
    """Return the template's listen addresses for a voter that is advertised at `url`."""
    own_url = template.table["voters"][template.table["name"]]
    shift = _port(url) - _port(own_url)
    old = {key: parse_listen_address(text) for key, text in template.table["listen"].items() if key != "hosts"}
    moved = {}
    for key, address in old.items():
        is_local = key == "management" or (is_loopback(address.host) and address.host != old["cluster"].host)
        stays = is_local or address.host in WILDCARDS or url == own_url
        has_fixed_port = key == "probes" and _host(url) != _host(own_url)  # Prometheus scrapes one port on all hosts
        host = address.host if stays else listen_host(_host(url))
        moved[key] = Address(host, address.port if has_fixed_port else address.port + shift)
    return moved


def _listen_lines(addresses: Mapping[str, Address]) -> dict[tuple[str, ...], str]:
    return {("listen", key): f'{key} = "{address}"' for key, address in addresses.items()}


def shared_files(template: TomlFile) -> dict[str, str]:
    """Read the credentials that a voter's configuration names, and the client files beside it, by relative path.

    Raises:
        InputError: a file is unreadable, or outside the configuration's directory.
    """
    table, folder = template.table, template.path.parent
    names = [table["credentials"]["cluster"], table["tls"]["ca"], table["tls"]["key"]]
    names += [each["file"] for each in table["principal"]]
    if outside := [name for name in names if not is_inside(name)]:
        raise InputError(f"{template.path}: {outside[0]} is not a relative path below {folder}; move the file there")
    files = _read_all(folder, [*names, *(name for name in CLIENT_FILES if (folder / name).exists())])
    if (folder / CONSOLE_FILE).exists():
        files[CONSOLE_FILE] = _console_text(template)
    return files


def _console_text(template: TomlFile) -> str:
    """Return console.toml, without the address and certificate of a console that serves the network itself."""
    folder = template.path.parent
    table = TomlFile.read(folder / CONSOLE_FILE).table
    if "tls" not in table:
        return _read_all(folder, [CONSOLE_FILE])[CONSOLE_FILE]
    port = min(map(_port, template.table["voters"].values())) + CONSOLE_OFFSET
    kept = {key: table[key] for key in ("management_urls", "cluster", "stage", "colour") if key in table}
    settings = kept | {"listen": f"{LOOPBACK}:{port}"}
    return "".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in settings.items())


def _read_all(folder: Path, names: Iterable[str]) -> dict[str, str]:
    return {name: _read_text(folder / name) for name in names}


def _read_text(path: Path) -> str:
    try:
        return decode_text(path.read_bytes())
    except OSError as error:
        raise InputError(f"{path}: cannot be read: {error.strerror}") from error
    except NotText as error:
        raise InputError(f"{path}: {error}") from error


def is_inside(name: str) -> bool:
    """Return whether a path names something below the directory that it is relative to."""
    path = PurePath(name)
    return bool(path.parts) and not path.is_absolute() and ".." not in path.parts and "\0" not in name


def _with_host(url: str, host: str | None) -> str:
    parts = urlsplit(url)
    port = "" if parts.port is None else f":{parts.port}"
    return url if host is None else f"{parts.scheme}://{bracketed(host)}{port}"


def _host(url: str) -> str:
    return urlsplit(url).hostname or ""


def _port(url: str) -> int:
    return urlsplit(url).port or _HTTPS_PORT

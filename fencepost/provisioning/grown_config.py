"""Rewrites a one-voter cluster's configuration for three voters, without I/O.

Only the necessary lines change; the operator's edits and comments are preserved.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePath
from urllib.parse import urlsplit

from fencepost.config.address import WILDCARDS, Address, bracketed, listen_host
from fencepost.config.files import NodeConfig
from fencepost.config.layout import CA, CA_KEY, tls_line
from fencepost.config.toml_file import TomlFile


@dataclass(frozen=True, slots=True)
class Placement:
    """A voter's host and ports.

    Attributes:
        host: None for the original voter's host.
        port_offset: added to each of the original voter's ports.
    """

    host: str | None
    port_offset: int


@dataclass(frozen=True, slots=True)
class GrownConfig:
    """Renders the configuration files of the grown cluster.

    Attributes:
        node: the original voter.
        file: its configuration file.
        placements: every voter's placement, by name.
    """

    node: NodeConfig
    file: TomlFile
    placements: Mapping[str, Placement]

    @property
    def enables_tls(self) -> bool:
        """Whether growing enables TLS, and therefore needs a new CA."""
        is_multi_host = any(placement.host is not None for placement in self.placements.values())
        return is_multi_host and not {"tls", "insecure_network"} & self.file.table.keys()

    def voter_text(self, name: str) -> str:
        """Return the original voter's TOML with `name`'s data folder, listeners, all voter URLs and any new TLS."""
        file = self.file
        placement, listen = self.placements[name], self.node.listen
        own_url = self.node.voters[self.node.name]
        behind_proxy = self.node.tls is not None and not self.node.tls.admission
        lines = {
            ("name",): f"name = {json.dumps(name)}",
            ("listen", "cluster"): f"cluster = {_listen_value(listen.cluster, placement, change_host=True)}",
            (
                "listen",
                "admission",
            ): f"admission = {_listen_value(listen.admission, placement, change_host=not behind_proxy)}",
            ("listen", "management"): f"management = {_listen_value(listen.management, placement, change_host=False)}",
            ("voters", self.node.name): "\n".join(
                f"{json.dumps(each) if '.' in each else each} = {json.dumps(self._url(own_url, each))}"
                for each in self.placements
            ),
            ("admission", "urls"): f"urls = {self._admission_urls()}",
        }
        if name != self.node.name:
            folder = PurePath(file.table["data_dir"]).with_name(name)
            lines["data_dir",] = f"data_dir = {json.dumps(str(folder), ensure_ascii=False)}"
        if listen.probes is not None:
            lines["listen", "probes"] = f"probes = {_listen_value(listen.probes, placement, change_host=True)}"
        if self.enables_tls:
            token = json.dumps(file.table["credentials"]["cluster"], ensure_ascii=False)
            lines["credentials", "cluster"] = f'cluster = {token}\n\n[tls]\nca = "{CA}"\nkey = "{CA_KEY}"'
        return file.with_lines(lines)

    def worker_text(self, file: TomlFile) -> str:
        """Return a worker's configuration with every voter's URL, and TLS if it is being enabled."""
        lines: dict[tuple[str, ...], str] = {("admission_urls",): f"admission_urls = {self._admission_urls()}"}
        if self.enables_tls and "tls" not in file.table:
            own = json.dumps(file.table["credential"], ensure_ascii=False)
            lines["credential",] = f"credential = {own}\n{tls_line(file.table['name'])}"
        return file.with_lines(lines)

    def client_text(self, file: TomlFile) -> str:
        """Return a client configuration with every voter's management URL, each reachable only on that voter's host."""
        own = self.node.listen.management
        urls = [
            f"http://{Address(own.host, own.port + placement.port_offset)}" for placement in self.placements.values()
        ]
        return file.with_lines({("management_urls",): f"management_urls = {json.dumps(urls)}"})

    def _admission_urls(self) -> str:
        return json.dumps([self._url(url, name) for url in self.node.admission_urls for name in self.placements])

    def _url(self, url: str, name: str) -> str:
        """Translate a URL of the original voter into the corresponding URL of voter `name`."""
        parts, placement = urlsplit(url), self.placements[name]
        port = "" if parts.port is None else f":{parts.port + placement.port_offset}"
        scheme = "https" if self.enables_tls else parts.scheme
        return f"{scheme}://{bracketed(placement.host or parts.hostname or '')}{port}"


def _listen_value(address: Address, placement: Placement, *, change_host: bool) -> str:
    """Return a listen address as a TOML string, with its port shifted by the placement's offset.

    With `change_host`, the address for the placement's host, if it has one, replaces any host but a wildcard.
    """
    host = address.host
    if change_host and placement.host is not None and host not in WILDCARDS:
        host = listen_host(placement.host)
    return json.dumps(str(Address(host, address.port + placement.port_offset)))

"""The files of a cluster of one as they are once it has three voters; decides, writes nothing.

Only the lines that must change do: what a person has written there since `init` stays, comments too.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePath
from urllib.parse import urlsplit

from fencepost.config.address import Address, bracketed
from fencepost.config.files import NodeConfig
from fencepost.config.layout import CA, CA_KEY, tls_line
from fencepost.config.toml_file import TomlFile

_ANY_HOST = frozenset({"0.0.0.0", "::"})  # noqa: S104 -- where it is, the voter listens as it did


@dataclass(frozen=True, slots=True)
class Seat:
    """Where a voter is.

    Attributes:
        host: None for that of the lone voter.
        further: how much higher its ports are than those of the lone voter.
    """

    host: str | None
    further: int


@dataclass(frozen=True, slots=True)
class Growth:
    """What a cluster of one becomes.

    Attributes:
        node: the lone voter as it was.
        file: its configuration.
        seats: of all voters, by name.
    """

    node: NodeConfig
    file: TomlFile
    seats: Mapping[str, Seat]

    @property
    def gets_tls(self) -> bool:
        """Whether it needs an authority, and did not before."""
        is_spread = any(seat.host is not None for seat in self.seats.values())
        return is_spread and not {"tls", "insecure_network"} & self.file.table.keys()

    def voter_text(self, name: str) -> str:
        """Return the file of one voter, made from that of the lone one."""
        file = self.file
        seat, listen = self.seats[name], self.node.listen
        own_url = self.node.voters[self.node.name]
        behind_proxy = self.node.tls is not None and not self.node.tls.admission
        lines = {
            ("name",): f"name = {json.dumps(name)}",
            ("listen", "cluster"): f"cluster = {_bound(listen.cluster, seat, moves=True)}",
            ("listen", "admission"): f"admission = {_bound(listen.admission, seat, moves=not behind_proxy)}",
            ("listen", "management"): f"management = {_bound(listen.management, seat, moves=False)}",
            ("voters", self.node.name): "\n".join(
                f"{json.dumps(each) if '.' in each else each} = {json.dumps(self._url(own_url, each))}"
                for each in self.seats
            ),
            ("admission", "urls"): f"urls = {self._admission_urls()}",
        }
        if name != self.node.name:
            folder = PurePath(file.table["data_dir"]).with_name(name)
            lines["data_dir",] = f"data_dir = {json.dumps(str(folder), ensure_ascii=False)}"
        if listen.probes is not None:
            lines["listen", "probes"] = f"probes = {_bound(listen.probes, seat, moves=True)}"
        if self.gets_tls:
            token = json.dumps(file.table["credentials"]["cluster"], ensure_ascii=False)
            lines["credentials", "cluster"] = f'cluster = {token}\n\n[tls]\nca = "{CA}"\nkey = "{CA_KEY}"'
        return file.with_lines(lines)

    def worker_text(self, file: TomlFile) -> str:
        """Return the file of a worker, which finds all voters."""
        lines: dict[tuple[str, ...], str] = {("admission_urls",): f"admission_urls = {self._admission_urls()}"}
        if self.gets_tls and "tls" not in file.table:
            own = json.dumps(file.table["credential"], ensure_ascii=False)
            lines["credential",] = f"credential = {own}\n{tls_line(file.table['name'])}"
        return file.with_lines(lines)

    def client_text(self, file: TomlFile) -> str:
        """Return the file of a person, which finds the management of all voters: each on its own host."""
        own = self.node.listen.management
        urls = [f"http://{Address(own.host, own.port + seat.further)}" for seat in self.seats.values()]
        return file.with_lines({("management_urls",): f"management_urls = {json.dumps(urls)}"})

    def _admission_urls(self) -> str:
        return json.dumps([self._url(url, name) for url in self.node.admission_urls for name in self.seats])

    def _url(self, url: str, name: str) -> str:
        """Return where a voter is, from where the lone one was."""
        parts, seat = urlsplit(url), self.seats[name]
        port = "" if parts.port is None else f":{parts.port + seat.further}"
        scheme = "https" if self.gets_tls else parts.scheme
        return f"{scheme}://{bracketed(seat.host or parts.hostname or '')}{port}"


def _bound(address: Address, seat: Seat, *, moves: bool) -> str:
    host = seat.host if moves and seat.host is not None and address.host not in _ANY_HOST else address.host
    return json.dumps(str(Address(host, address.port + seat.further)))

"""The names, ports and configuration text of a new cluster folder, without I/O."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fencepost.config.address import WILDCARDS, bracketed, listen_host

FOLDER: Final = ".fencepost"
"""The default cluster folder of `dev` and `up`, next to the schedule file."""
NAMES_FILE: Final = "followed"
"""File in the cluster folder in which `dev` and `up` list the names last applied from the schedule file."""
LOOPBACK: Final = "127.0.0.1"
VOTERS: Final = (1, 3, 5)
MAX_WORKERS: Final = 100
ADMISSION_OFFSET: Final = 100
MANAGEMENT_OFFSET: Final = 200
CONSOLE_OFFSET: Final = 400
"""Offset 300 is left free for the probes listener."""
SLOTS: Final = 8
MAX_DISPLAY_CHARS: Final = 40
"""Maximum length of a cluster's display name."""
CA: Final = "credentials/ca.pem"
CA_KEY: Final = "credentials/ca.key"


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The names, addresses and texts of one cluster.

    Attributes:
        hosts: the advertised host of each voter that is not on loopback.
        listen: the address that the first voter binds, or all voters if it is a wildcard; None for the default.
        webhooks_to_loopback: the workers may send webhooks to their own machine.
        serves_all_pools: the workers' credentials allow every pool, instead of only `default`.
        tls_from_ms: creation time of the CA, which enables TLS on all hosts; None for
            a cluster on one machine, which uses plain HTTP.
        name: the display name in the console.
    """

    cluster_id: str
    voters: int
    workers: int
    base_port: int
    hosts: Mapping[str, str]
    webhooks_to_loopback: bool = False
    serves_all_pools: bool = False
    tls_from_ms: int | None = None
    name: str = "fencepost"
    listen: str | None = None

    def voter_names(self) -> tuple[str, ...]:
        """Return `node1`, `node2`, …."""
        return tuple(f"node{i}" for i in range(1, self.voters + 1))

    def worker_names(self) -> tuple[str, ...]:
        """Return `worker1`, `worker2`, …."""
        return tuple(f"worker{i}" for i in range(1, self.workers + 1))

    def credentials(self) -> tuple[str, ...]:
        """Return the names that get a `credentials/NAME.token`: cluster, operator, recovery and each worker."""
        return ("cluster", "operator", "recovery", *self.worker_names())

    def data_folders(self) -> tuple[str, ...]:
        """Return the folder names under `data/`: one for each voter and worker."""
        return (*self.voter_names(), *self.worker_names())

    def files(self) -> dict[str, str]:
        """Return each configuration file's name and text."""
        first = {"worker1": "worker.toml"}
        return {
            **{f"{name}.toml": self._node_toml(i, name) for i, name in enumerate(self.voter_names(), start=1)},
            **{first.get(name, f"{name}.toml"): self._worker_toml(name) for name in self.worker_names()},
            "operator.toml": self._client_toml("operator"),
            "recovery.toml": self._client_toml("recovery"),
            "console.toml": self._console_toml(),
        }

    def _node_toml(self, index: int, name: str) -> str:
        """Return the text of a voter's configuration; `index` counts from 1 and determines its ports."""
        chosen = self.listen if index == 1 or self.listen in WILDCARDS else None
        host = bracketed(chosen or listen_host(self.hosts.get(name, LOOPBACK)))
        port = self.base_port + index
        lines = [
            f'name = "{name}"',
            f'cluster_id = "{self.cluster_id}"',
            f'data_dir = "data/{name}"',
            "",
            "[listen]",
            f'cluster = "{host}:{port}"',
            f'admission = "{host}:{port + ADMISSION_OFFSET}"',
            f'management = "{LOOPBACK}:{port + MANAGEMENT_OFFSET}"',
            "",
            "[voters]",
            *(f'{voter} = "{self._url(i, 0)}"' for i, voter in enumerate(self.voter_names(), start=1)),
            "",
            "[admission]",
            f"urls = {self._urls(ADMISSION_OFFSET)}",
            "",
            "[credentials]",
            f'cluster = "{_token_file("cluster")}"',
            *(() if self.tls_from_ms is None else ("", "[tls]", f'ca = "{CA}"', f'key = "{CA_KEY}"')),
            *_principal_lines("operator", "operator"),
            *_principal_lines("recovery", "recovery"),
        ]
        for worker in self.worker_names():
            lines += [*_principal_lines(worker, "worker"), *(() if self.serves_all_pools else ('pools = ["default"]',))]
        return "\n".join(lines) + "\n"

    def _worker_toml(self, name: str) -> str:
        """Return the text of a worker's configuration. Its credential determines its pools."""
        lines = [
            f'name = "{name}"',
            f"slots = {SLOTS}",
            f'data_dir = "data/{name}"',
            f"admission_urls = {self._urls(ADMISSION_OFFSET)}",
            f'credential = "{_token_file(name)}"',
        ]
        if self.tls_from_ms is not None:
            lines.append(tls_line(name))
        if self.webhooks_to_loopback:
            lines.append('networks = ["127.0.0.0/8", "::1/128"]')
        return "\n".join(lines) + "\n"

    def _client_toml(self, name: str) -> str:
        """Return the text of a client configuration: the management URLs and the path of `name`'s token."""
        return f'{self._management_urls_line()}credential = "{_token_file(name)}"\n'

    def _console_toml(self) -> str:
        """Return the text of console.toml: the management URLs, a loopback listener and the cluster's name."""
        listen = f'listen = "{LOOPBACK}:{self.base_port + 1 + CONSOLE_OFFSET}"\n'
        return f"{self._management_urls_line()}{listen}cluster = {json.dumps(self.name, ensure_ascii=False)}\n"

    def _management_urls_line(self) -> str:
        """Return the TOML line, with its newline, that lists every voter's management URL on loopback."""
        urls = [f"http://{LOOPBACK}:{self.base_port + i + MANAGEMENT_OFFSET}" for i in range(1, self.voters + 1)]
        return f"management_urls = {json.dumps(urls)}\n"

    def _url(self, index: int, offset: int) -> str:
        """Return the URL of voter number `index` for the listener with port offset `offset`."""
        host = self.hosts.get(f"node{index}", LOOPBACK)
        scheme = "http" if self.tls_from_ms is None else "https"
        return f"{scheme}://{bracketed(host)}:{self.base_port + index + offset}"

    def _urls(self, offset: int) -> str:
        """Return every voter's URL for one listener, as a TOML array."""
        return json.dumps([self._url(i, offset) for i in range(1, self.voters + 1)])


def display_name(text: str) -> str:
    """Return a folder name's printable characters, truncated and stripped; "fencepost" if none remain."""
    return "".join(filter(str.isprintable, text))[:MAX_DISPLAY_CHARS].strip() or "fencepost"


def certificate_file(worker: str) -> str:
    """Return the relative path of a worker's certificate and key."""
    return f"credentials/{worker}.pem"


def tls_line(worker: str) -> str:
    """Return the line of `worker.toml` that enables TLS to the voters."""
    return f'tls = {{ ca = "{CA}", certificate = "{certificate_file(worker)}" }}'


def _token_file(holder: str) -> str:
    """Return the token file's path, relative to the cluster folder."""
    return f"credentials/{holder}.token"


def _principal_lines(name: str, role: str) -> tuple[str, ...]:
    """Return a blank line and the lines of a `[[principal]]` table with its name, role and token file."""
    return ("", "[[principal]]", f'name = "{name}"', f'role = "{role}"', f'file = "{_token_file(name)}"')

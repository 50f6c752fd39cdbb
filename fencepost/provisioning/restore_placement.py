"""Decides where the voters of a restored cluster run, and rewrites this host's configuration to match."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from fencepost.config.address import Address, parse_listen_address
from fencepost.config.files import NodeConfig
from fencepost.config.packaged import service_of, start_command
from fencepost.config.toml_file import TomlFile
from fencepost.config.voter_addresses import with_learned_addresses
from fencepost.errors import Failure, InputError
from fencepost.manual import cite
from fencepost.provisioning.atomic_files import replace_file
from fencepost.provisioning.remote_access import console_of
from fencepost.provisioning.voter_config import voter_text, with_hosts
from fencepost.provisioning.voter_folders import load_voter_files


@dataclass(frozen=True, slots=True)
class Placement:
    """The voters' addresses before and after a restore.

    Attributes:
        files: the voter configurations in the folder, by name. The first is taken to be this host's.
        old_urls: the cluster URLs that the lost cluster last used, as far as this host knows.
        config: the first configuration with the new URLs.
        texts: the new contents of the files that change.
    """

    files: Mapping[str, Path]
    old_urls: Mapping[str, str]
    config: NodeConfig
    texts: Mapping[Path, str]

    def host(self, voter: str) -> str | None:
        return urlsplit(self.config.voters[voter]).hostname

    @property
    def local_files(self) -> list[Path]:
        """The configurations of the voters that run on this host."""
        return [file for name, file in self.files.items() if self.host(name) == self.host(self.config.name)]

    @property
    def listen_address(self) -> Address:
        """The address that the first voter's cluster listener will bind."""
        file = self.files[self.config.name]
        if file not in self.texts:
            return self.config.listen.cluster
        return parse_listen_address(TomlFile.parse(file, self.texts[file]).table["listen"]["cluster"])

    def write(self) -> None:
        """Store the new addresses. Raises Failure."""
        for file, text in self.texts.items():
            try:
                replace_file(file, text, file.stat().st_mode & 0o777)
            except OSError as error:
                raise Failure(
                    f"{file}: cannot be written: {error.strerror}; fix that and repeat the restore"
                ) from error

    def next_steps(self, data_dirs: Mapping[str, Path], *, is_started: bool) -> list[str]:
        """Return how to start the restored voters, here and on the other hosts."""
        file = self.files[self.config.name]
        is_packaged = service_of("runner", file) is not None
        here = self.local_files if is_packaged else self.files.values()
        others = [name for name in self.config.voters if self.files.get(name) not in here]
        if self.config.tls is None or not is_packaged:
            moves = [f"move {data_dirs[name]} to the host of {name}" for name in others]
            return [*moves, "start all voters: the first election needs each of them"]
        steps = [] if is_started else [start_command("runner", each) for each in here]
        if not is_started and (console := console_of(file)) is not None:
            steps.append(start_command("console", console))
        join = f"fencepost join {file.parent} --start"
        return steps + [f"fencepost voter invite {name} | ssh {self.host(name)} {join}" for name in others]


def plan_placement(folder: Path, hosts: Mapping[str, str]) -> Placement:
    """Combine the folder's configuration, the addresses that its old voter learned, and `hosts`. Writes nothing.

    Raises:
        InputError: the configuration is unusable, or `hosts` does not fit it.
    """
    nodes = load_voter_files(folder)
    file, first = next(iter(nodes.items()))
    if unknown := sorted(hosts.keys() - first.voters.keys()):
        raise InputError(f"--host {unknown[0]}: unknown voter; expected one of {', '.join(first.voters)}")
    if hosts and not {"tls", "insecure_network"} & TomlFile.read(file).table.keys():
        raise InputError(f"--host needs a cluster with TLS, and {file} has no [tls]; see {cite('docs/operate/tls.md')}")
    old = with_learned_addresses(first)
    new = with_hosts(old, hosts)
    has_moved = bool(hosts) or (old.voters, old.admission_urls) != (first.voters, first.admission_urls)
    texts = {
        path: voter_text(TomlFile.read(path), node.name, new.voters, new.admission_urls)
        for path, node in nodes.items()
        if has_moved
    }
    return Placement({node.name: path for path, node in nodes.items()}, old.voters, new, texts)

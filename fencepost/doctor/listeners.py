"""Diagnoses the difference between the addresses that a voter binds and those that it advertises."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import urlsplit

from fencepost.config.address import ANY_IPV4, WILDCARDS, Address, listen_host
from fencepost.config.files import NodeConfig
from fencepost.process.local_address import has_only_ipv6, is_local, loopback_address


def names_bound_to_loopback(config: NodeConfig) -> dict[str, str]:
    """Return each host name under `[listen]` that resolves to loopback here, with that address."""
    resolved = {name: loopback_address(name) for name in _bound_names(config)}
    return {name: address for name, address in resolved.items() if address is not None}


def voters_needing_ipv6(config: NodeConfig) -> frozenset[str]:
    """Return the voters that have only IPv6 addresses, if this one listens only on IPv4, as they then probably do."""
    if config.listen.cluster.host != ANY_IPV4:
        return frozenset()
    return frozenset(name for name, host in _advertised_hosts(config).items() if has_only_ipv6(host))


def ipv6_text(file: Path, config: NodeConfig, name: str) -> str:
    """Explain why one of `voters_needing_ipv6` does not accept connections."""
    cause = f"{_advertised_hosts(config)[name]} has only IPv6 addresses"
    if name != config.name:
        return (
            f"{name} refuses connections at {config.voters[name]}: it is stopped, or listens on {ANY_IPV4} although"
            f" {cause}. Run doctor there"
        )
    return (
        f"{name} listens on {ANY_IPV4}, but {cause}, so nothing can connect: replace {ANY_IPV4} with [::] in {file} and"
        " in console.toml, and restart both. For a new voter, pass --listen :: to init or join"
    )


def address_on_other_host(file: Path, config: NodeConfig) -> Address | None:
    """Return the advertised address of a voter that binds all interfaces, if its file awaits another host."""
    hosts = _advertised_hosts(config)
    if config.listen.cluster.host not in WILDCARDS or is_local(hosts[config.name]):
        return None
    has_local_voter = any(file.with_name(f"{name}.toml").exists() and is_local(host) for name, host in hosts.items())
    return Address(hosts[config.name], config.listen.cluster.port) if has_local_voter else None


def loopback_problems(config: NodeConfig, names: Mapping[str, str]) -> Iterator[str]:
    """Explain each of `names_bound_to_loopback`, unless all voters are on this host."""
    if len(set(_advertised_hosts(config).values())) > 1:
        for name, address in names.items():
            yield (
                f"{config.name} listens on {name}, which this host resolves to {address}, so other hosts cannot connect:"
                f" replace the name under [listen] with {ANY_IPV4} and restart the voter"
            )


def refused_peer_text(config: NodeConfig, name: str) -> str | None:
    """Explain a peer's refused connection if, like this voter, it probably binds its host name."""
    url, hosts = config.voters[name], _advertised_hosts(config)
    if not _bound_names(config) or hosts[name] == hosts[config.name] or listen_host(hosts[name]) == hosts[name]:
        return None
    return (
        f"{name} refuses connections at {url}: it is stopped, or listens only on loopback because its host resolves"
        f" {hosts[name]} that way. Run doctor there"
    )


def wrong_address_text(file: Path, config: NodeConfig) -> str:
    """Explain a voter that responds at its listen address but not at its advertised one."""
    return (
        f"{config.name} responds on {config.listen.cluster}, but not at its advertised address"
        f" {config.voters[config.name]}. If that is mistyped, correct it under [voters] and [admission] in {file} and"
        " restart the voter; otherwise check DNS, the firewall and any NAT"
    )


def _bound_names(config: NodeConfig) -> list[str]:
    hosts = {config.listen.cluster.host, config.listen.admission.host}
    return sorted(host for host in hosts if listen_host(host) != host)


def _advertised_hosts(config: NodeConfig) -> dict[str, str]:
    return {name: urlsplit(url).hostname or "" for name, url in config.voters.items()}

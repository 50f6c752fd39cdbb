"""Combines a voter's configured addresses with those that the other voters have announced to it."""

from dataclasses import replace
from functools import partial

from fencepost.cluster.membership.addresses import AddressBook
from fencepost.cluster.storage.address_file import read_announcements, write_announcements
from fencepost.config.files import NodeConfig


def open_address_book(config: NodeConfig) -> AddressBook:
    """Return the voter's address book, which stores changes in its data directory."""
    return AddressBook(
        config.voters,
        config.admission_urls,
        announce_as=config.name if config.announce else None,
        stored=read_announcements(config.data_dir),
        store=partial(write_announcements, config.data_dir),
    )


def with_learned_addresses(config: NodeConfig) -> NodeConfig:
    """Return the configuration with the URLs that the voter currently uses. Nothing is written."""
    addresses = open_address_book(config)
    return replace(config, voters=addresses.cluster_urls, admission_urls=tuple(addresses.admission_urls))

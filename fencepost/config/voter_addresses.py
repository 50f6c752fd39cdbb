"""Combines the configured addresses of the voters with those that a voter or worker has learned.

Learned addresses are kept in the data directory, because the configuration may be read-only. The file is a cache: if
it is lost, damaged or unwritable, they are learned again.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from fencepost.cluster.membership.addresses import AddressBook, Announcement
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.config.secret_source import SecretSource
from fencepost.fsync import replace_private_file, sync_folder
from fencepost.log import get_logger
from fencepost.worker.admission.addresses import UrlOrder, may_learn

FILE_NAME: Final = "addresses.json"


_log = get_logger("addresses")


class _LearnedUrls(msgspec.Struct):
    """A worker's file. `learned` holds only as long as its `admission_urls` equal `configured`."""

    configured: tuple[str, ...]
    learned: tuple[str, ...]


def open_address_book(config: NodeConfig) -> AddressBook:
    """Return the voter's address book, which stores changes in its data directory."""
    return AddressBook(
        config.voters,
        config.admission_urls,
        announce_as=config.name if config.announce else None,
        stored=_read(config.data_dir, dict[str, Announcement]),
        store=partial(_write, config.data_dir),
    )


def with_learned_addresses(config: NodeConfig) -> NodeConfig:
    """Return the configuration with the URLs that the voter currently uses. Nothing is written."""
    addresses = open_address_book(config)
    return replace(config, voters=addresses.cluster_urls, admission_urls=tuple(addresses.admission_urls))


def open_url_order(config: WorkerConfig) -> UrlOrder:
    """Return the worker's admission URLs, which store changes in its data directory."""

    def store(urls: Sequence[str]) -> None:
        _write(config.data_dir, _LearnedUrls(config.admission_urls, tuple(urls)))
        if isinstance(config.credential, SecretSource) and (moved := set(config.admission_urls).difference(urls)):
            todo = "rotate the credential: with an empty data directory, a worker knows only the secret's addresses"
            _log.warning("the worker secret has outdated addresses", urls=sorted(moved), todo=todo)

    return UrlOrder(config.admission_urls, current_admission_urls(config), store)


def current_admission_urls(config: WorkerConfig) -> tuple[str, ...]:
    """Return the URLs that the worker last learned; the configured ones if those were edited since."""
    stored = _read(config.data_dir, _LearnedUrls)
    if stored is None or stored.configured != config.admission_urls or not stored.learned:
        return config.admission_urls
    first = stored.learned[0]
    is_usable = may_learn(first, stored.learned) and (config.tls is None or first.startswith("https:"))
    return stored.learned if is_usable else config.admission_urls


def _read[T](data_dir: Path, form: type[T]) -> T | None:
    try:
        return msgspec.json.decode((data_dir / FILE_NAME).read_bytes(), type=form)
    except FileNotFoundError, NotADirectoryError:
        return None
    except (OSError, ValueError, RecursionError) as error:
        _log.warning("learned addresses ignored", file=str(data_dir / FILE_NAME), why=str(error))
        return None


def _write(data_dir: Path, content: object) -> None:
    """Replace the file atomically and durably, or log why not. Workers may share the directory."""
    try:
        replace_private_file(data_dir / FILE_NAME, msgspec.json.format(msgspec.json.encode(content)) + b"\n")
        sync_folder(data_dir)
    except OSError as error:
        _log.warning("learned addresses not saved", file=str(data_dir / FILE_NAME), why=error.strerror)

"""Finds a person's credentials: their own, and the recovery credential with which they attest."""

import os
import shlex
from argparse import Namespace
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from fencepost.cli.output import Warn
from fencepost.cli.recover.dialog import Dialog
from fencepost.cli.remote import client_from_config, find_config
from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.cluster.errors import Unfit
from fencepost.config.client_file import load_client
from fencepost.errors import Failure, InputError
from fencepost.models.status.cluster import CallerForm, StatusForm


@dataclass(frozen=True, slots=True)
class Account:
    """A client, and what the cluster says about its credential.

    Attributes:
        first_status: from when the account was opened.
        path: of its configuration; None for a client secret.
    """

    client: Client
    first_status: StatusForm
    path: Path | None

    @classmethod
    def identify(cls, client: Client, path: Path | None) -> Self:
        return cls(client, client.read(api.status()).value, path)

    @property
    def caller(self) -> CallerForm:
        return self.first_status.caller

    def covers(self, namespace: str) -> bool:
        return self.caller.namespaces is None or namespace in self.caller.namespaces

    @property
    def label(self) -> str:
        source = "" if self.path is None else f" ({shlex.quote(str(self.path))})"
        return f'"{self.caller.name}"{source}'


def open_accounts(arguments: Namespace, environ: Mapping[str, str], dialog: Dialog) -> tuple[Account, Account | None]:
    """Return the configuration's account, and the recovery account if there is one."""
    source = find_config(arguments, environ)
    own = Account.identify(client_from_config(source), source if isinstance(source, Path) else None)
    if arguments.recovery_config is not None:
        return own, _open_recovery(arguments.recovery_config, own)
    if own.caller.role == "recovery":
        return own, own
    try:
        return own, _open_sibling(own)
    except (InputError, Unfit, Failure) as error:  # the operator's steps do not need it
        dialog.show(Warn(f"The recovery.toml beside your configuration cannot be used: {error}"))
        return own, None


def _open_sibling(own: Account) -> Account | None:
    if own.path is None:
        return None
    path = own.path.with_name("recovery.toml")
    if not os.access(path, os.F_OK):
        return None
    # Nobody named this file, and a planted one could send any other file away as its token.
    if not set(load_client(path).management_urls) <= set(own.client.voters):
        raise InputError(f"it names other voters; if you trust it, pass --recovery-config {shlex.quote(str(path))}")
    return _open_recovery(path, own)


def _open_recovery(path: Path, own: Account) -> Account:
    account = Account.identify(client_from_config(path), path)
    if account.first_status.cluster_id != own.first_status.cluster_id:
        raise InputError(f"{path} belongs to another cluster; give --recovery-config this cluster's recovery.toml")
    if account.caller.role != "recovery":
        raise InputError(f"{path} has the role {account.caller.role}; give --recovery-config a recovery credential")
    return account

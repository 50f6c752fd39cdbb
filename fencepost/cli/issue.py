"""`fencepost credential issue`: creates an application's credential and writes its token and app.toml."""

import hashlib
import secrets
import socket
from argparse import ArgumentTypeError, Namespace
from pathlib import Path
from urllib.parse import urlsplit

from fencepost.cli.parser import Parser
from fencepost.cli.shell import Shell
from fencepost.client.sync import http_client
from fencepost.config.address import BadAddress, is_loopback, parse_base_url
from fencepost.config.client_file import ClientConfig, client_context
from fencepost.config.invitation import Invitation
from fencepost.config.tls import read_pem
from fencepost.errors import Exit, Failure, InputError, Uncertain
from fencepost.models.credentials import ADD_CREDENTIAL, JOIN_CLUSTER, AddCredentialBody, JoinBody
from fencepost.provisioning import join
from fencepost.provisioning.atomic_files import require_unused_path


def add_issue_arguments(parser: Parser) -> None:
    """Add the arguments that determine where app.toml is written and how it reaches the cluster."""
    parser.add_argument("folder", metavar="DIR", type=Path, help="new directory for app.toml and the token")
    parser.add_argument(
        "--url",
        action="append",
        type=_secure_url,
        help="HTTPS address of a console with api = true; repeat for failover (default: the local voters)",
    )
    parser.add_argument("--ca", metavar="FILE", type=Path, help="the consoles' CA certificate (default: system CAs)")


def issue(arguments: Namespace, shell: Shell) -> Exit:
    """Add an operator credential, redeem its invitation into a new directory and print the path of app.toml.

    An interrupted command resumes when it is repeated with the same idempotency key.
    """
    client = shell.client
    if client.derive_secret is None:
        raise InputError("this command writes a token to a directory: run it in a shell")
    require_unused_path(arguments.folder.resolve(), "credential issue")
    ca = None if arguments.ca is None else _read_ca(arguments.ca)
    key = shell.key(arguments)
    secret = client.derive_secret(f"invitation {key}")
    body = AddCredentialBody(
        arguments.name,
        "operator",
        hashlib.sha256(secret.encode()).hexdigest(),
        arguments.namespaces,
        targets=arguments.targets,
        rate_limit=arguments.rate_limit,
    )
    invited = http_client(ClientConfig(management_urls=tuple(client.voters), token=secret.encode()), client.retry)

    def register(digest: str) -> None:
        """Add the credential and activate its token. This runs only once the files are safely on disk.

        Raises Uncertain if the credential was added but its activation is unconfirmed.
        """
        client.change(ADD_CREDENTIAL.call(body), key, arguments.because)
        try:
            invited.change(JOIN_CLUSTER.call(JoinBody(digest, socket.gethostname())), shell.new_key())
        except (Failure, Uncertain) as error:
            raise Uncertain(key, f"{arguments.name} was added, but its token may not be active: {error}") from error

    urls = arguments.url or list(client.voters)
    invitation = Invitation(
        name=arguments.name, role=join.APP, secret=secret, admission_urls=[], management_urls=urls, ca=ca
    )
    config = join.join(arguments.folder, invitation, register, secrets.token_hex)
    shell.write(
        f"Issued {arguments.name}. Its configuration is {config}; keep the directory secret.",
        {"credential": arguments.name, "config": str(config)},
    )
    return Exit.DONE


def _secure_url(text: str) -> str:
    """Parse a base URL argument, rejecting plain HTTP to another host."""
    try:
        url = parse_base_url(text)
    except BadAddress as error:
        raise ArgumentTypeError(str(error)) from None
    host = urlsplit(url).hostname or ""
    if url.startswith("http://") and not is_loopback(host):
        raise ArgumentTypeError(f"{url} would send the token unencrypted; use https://")
    return url


def _read_ca(path: Path) -> str:
    """Return the text of a valid CA file. Raises `InputError` if handing it out would disclose a private key."""
    client_context(path)
    text = read_pem(path).decode("ascii", "ignore")
    if "PRIVATE KEY" in text:
        raise InputError(f"{path} contains a private key; pass a file with certificates only")
    return text

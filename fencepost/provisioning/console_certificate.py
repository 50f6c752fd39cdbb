"""Keeps the certificate of a voter's console in a file, which the console rereads.

The console faces the network, so it runs as another user and never gets the CA's key.
"""

from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from fencepost.config.files import NodeConfig
from fencepost.errors import Failure
from fencepost.provisioning.atomic_files import replace_file
from fencepost.tls.authority import Authority, CertificateError, new_key_and_csr, parse_certificates
from fencepost.tls.renewal import is_due

_MODE: Final = 0o640
"""The directory decides which group may read it."""


def renew_if_due(voter: NodeConfig, path: Path, now_ms: int) -> bool:
    """Write a new certificate and key unless the file's are fresh and fit the voter; return whether it did.

    Raises:
        Failure: the file cannot be written, it is someone else's, or the CA is unusable.
    """
    assert voter.tls is not None, "checked by `load_remote_access`"
    hosts = _hosts(voter)
    try:
        authority = Authority(voter.tls.ca, voter.tls.key)
        if _is_current(path, authority, hosts, now_ms):
            return False
        key, request = new_key_and_csr()
        certificate = authority.issue(request, name=voter.name, role="console", hosts=hosts, now_ms=now_ms)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(path, (certificate + key).decode("ascii"), _MODE)
        path.chmod(_MODE)  # the service's umask removes the group's access
    except OSError as error:
        raise Failure(f"{path}: the console's certificate cannot be written: {error.strerror}") from error
    except CertificateError as error:
        raise Failure(f"the console's certificate cannot be issued: {error}") from error
    return True


def _hosts(voter: NodeConfig) -> list[str]:
    """Return the names at which the console is reached: directly, through a load balancer, and through a tunnel."""
    urls = (voter.voters[voter.name], voter.console_url or "", voter.balancer_url or "", "https://localhost")
    hosts = (urlsplit(url).hostname for url in urls)
    return [host for host in hosts if host and host.isascii()]


def _is_current(path: Path, authority: Authority, hosts: list[str], now_ms: int) -> bool:
    try:
        pem = path.read_bytes()
        certificate = parse_certificates(pem)[0]
    except FileNotFoundError, CertificateError:
        return False
    if certificate.role != "console":
        raise Failure(
            f"{path}: holds a certificate that no voter wrote, and is left alone; remove `certificate` from"
            " `remote_access` to use your own, or name another file"
        )
    return authority.has_issued(pem, hosts) and not is_due(certificate, now_ms)

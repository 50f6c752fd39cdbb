"""OpenSSL accepts the certificates that the cluster issues."""

import ssl
import time
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from fencepost.tls.authority import (
    LIFETIME,
    Authority,
    Certificate,
    CertificateError,
    Role,
    new_key_and_csr,
    parse_certificates,
)
from tests.support.certificates import complete_handshake

DAY_MS = 86_400_000
NOW_MS = 1_700_000_000_000


def issued(
    authority: tuple[bytes, bytes], name: str, role: Role = "voter", hosts: tuple[str, ...] = (), now_ms: int = NOW_MS
) -> tuple[bytes, bytes]:
    key, request = new_key_and_csr()
    return Authority(*authority).issue(request, name=name, role=role, hosts=hosts, now_ms=now_ms), key


def context(folder: Path, purpose: int, trusted: bytes, own: tuple[bytes, bytes] | None) -> ssl.SSLContext:
    made = ssl.SSLContext(purpose)
    made.verify_mode = ssl.CERT_REQUIRED
    made.verify_flags |= ssl.VERIFY_X509_STRICT
    made.load_verify_locations(cadata=trusted.decode())
    if own is not None:
        file = folder / "own.pem"
        file.write_bytes(b"".join(own))
        made.load_cert_chain(file)
    return made


@pytest.fixture(scope="module")
def now_ms() -> int:
    """OpenSSL judges by this machine's clock."""
    return time.time_ns() // 1_000_000


@pytest.fixture(scope="module")
def authority(now_ms: int) -> tuple[bytes, bytes]:
    return Authority.create("a-cluster", now_ms=now_ms)


@pytest.mark.parametrize("meant", ["node1", "10.0.0.1", "fd00::1", "db-1.example.org"])
def test_voters_trust_each_other_under_their_names_and_hosts(
    tmp_path: Path, authority: tuple[bytes, bytes], now_ms: int, meant: str
) -> None:
    hosts = ("10.0.0.1", "fd00::1", "db-1.example.org")
    listener = context(
        tmp_path, ssl.PROTOCOL_TLS_SERVER, authority[0], issued(authority, "node1", "voter", hosts, now_ms)
    )
    caller = context(tmp_path, ssl.PROTOCOL_TLS_CLIENT, authority[0], issued(authority, "node2", now_ms=now_ms))
    complete_handshake(caller, listener, meant)


def test_a_certificate_for_another_voter_fails_hostname_verification(
    tmp_path: Path, authority: tuple[bytes, bytes], now_ms: int
) -> None:
    both = [issued(authority, name, now_ms=now_ms) for name in ("node1", "node2")]
    listener, caller = (
        context(tmp_path, purpose, authority[0], own)
        for purpose, own in zip((ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT), both, strict=True)
    )
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        complete_handshake(caller, listener, "node3")


def test_a_worker_certificate_is_valid_only_as_a_client(
    tmp_path: Path, authority: tuple[bytes, bytes], now_ms: int
) -> None:
    worker = issued(authority, "node1", "worker", now_ms=now_ms)
    voter = issued(authority, "node1", now_ms=now_ms)
    calling = context(tmp_path, ssl.PROTOCOL_TLS_CLIENT, authority[0], worker)
    complete_handshake(calling, context(tmp_path, ssl.PROTOCOL_TLS_SERVER, authority[0], voter), "node1")
    with pytest.raises(ssl.SSLCertVerificationError, match="purpose"):
        complete_handshake(calling, context(tmp_path, ssl.PROTOCOL_TLS_SERVER, authority[0], worker), "node1")


def test_another_clusters_certificate_is_rejected(tmp_path: Path, authority: tuple[bytes, bytes], now_ms: int) -> None:
    stranger = Authority.create("a-cluster", now_ms=now_ms)
    listener = context(tmp_path, ssl.PROTOCOL_TLS_SERVER, authority[0], issued(authority, "node1", now_ms=now_ms))
    caller = context(tmp_path, ssl.PROTOCOL_TLS_CLIENT, authority[0], issued(stranger, "node2", now_ms=now_ms))
    with pytest.raises(ssl.SSLCertVerificationError):
        complete_handshake(caller, listener, "node1")


@pytest.mark.parametrize("apart", [timedelta(hours=-23), timedelta(hours=23)])
def test_certificates_tolerate_hours_of_clock_skew(
    tmp_path: Path, authority: tuple[bytes, bytes], now_ms: int, apart: timedelta
) -> None:
    there_ms = now_ms + int(apart.total_seconds() * 1_000)
    listener = context(tmp_path, ssl.PROTOCOL_TLS_SERVER, authority[0], issued(authority, "node1", now_ms=there_ms))
    caller = context(tmp_path, ssl.PROTOCOL_TLS_CLIENT, authority[0], issued(authority, "node2", now_ms=now_ms))
    complete_handshake(caller, listener, "node1")


def test_a_certificate_exposes_its_name_and_expiry() -> None:
    authority = Authority.create("a-cluster", now_ms=NOW_MS)
    certificate, key = issued(authority, "worker1", "worker")
    ends_ms = NOW_MS + 365 * DAY_MS
    assert parse_certificates(certificate + key) == (Certificate("worker1", "worker", NOW_MS - DAY_MS, ends_ms),)
    names = [(each.name, each.role) for each in parse_certificates(authority[0] + certificate)]
    assert names == [("a-cluster", "authority"), ("worker1", "worker")]


def test_no_certificate_outlives_its_ca() -> None:
    authority = Authority.create("a-cluster", now_ms=NOW_MS)
    (own,) = parse_certificates(authority[0])
    certificate, _ = issued(authority, "node1", now_ms=own.ends_ms - DAY_MS)
    assert parse_certificates(certificate)[0].ends_ms == own.ends_ms
    with pytest.raises(CertificateError, match="the CA certificate expired on 2043-11-09"):
        issued(authority, "node1", now_ms=own.ends_ms)


def test_the_certificate_for_the_key_is_found_among_several() -> None:
    old, new = (Authority.create("a-cluster", now_ms=NOW_MS) for _ in range(2))
    both = old[0] + new[0]
    certificate, _ = issued((both, new[1]), "node1")
    loaded = x509.load_pem_x509_certificate(certificate)
    loaded.verify_directly_issued_by(x509.load_pem_x509_certificate(new[0]))


def test_only_the_public_key_of_a_signing_request_is_used() -> None:
    authority = Authority.create("a-cluster", now_ms=NOW_MS)
    key = rsa.generate_private_key(65_537, 2_048)
    other_kind = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    for request, why in [
        (b"", "invalid PEM certificate signing request"),
        (authority[0], "invalid PEM certificate signing request"),
        (other_kind.public_bytes(Encoding.PEM), "must use an EC P-256 key"),
    ]:
        with pytest.raises(CertificateError, match=why):
            Authority(*authority).issue(request, name="node1", role="voter", now_ms=NOW_MS, lifetime=LIFETIME)


def test_a_ca_needs_a_key_and_its_certificate() -> None:
    one, other = (Authority.create("a-cluster", now_ms=NOW_MS) for _ in range(2))
    with pytest.raises(CertificateError, match="does not match any CA certificate"):
        Authority(one[0], other[1])
    with pytest.raises(CertificateError, match="not an unencrypted PEM key"):
        Authority(one[0], b"-----BEGIN PRIVATE KEY-----\n")
    with pytest.raises(CertificateError, match="no readable PEM certificate"):
        Authority(one[1], one[1])

"""The cluster's certificate authority (CA), which issues one certificate per voter, worker or console.

Functions are pure, except that keys and serial numbers are random. Certificates, keys and requests are PEM bytes.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Final, Literal

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from fencepost.manual import cite

Role = Literal["voter", "worker", "console"]

LIFETIME: Final = timedelta(days=365)
"""Certificate lifetime. Renewal starts after a third of it, so a host can be off for eight months."""
CA_LIFETIME: Final = timedelta(days=20 * 365)
BACKDATE_BY: Final = timedelta(days=1)
"""Certificates are valid this long before issue, because other hosts' clocks may be behind."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_PROOF: Final = b"-----BEGIN RENEWAL PROOF-----\n%s\n-----END RENEWAL PROOF-----\n"
_PROOF_PATTERN: Final = re.compile(_PROOF % b"([A-Za-z0-9+/=]{1,200})")
_PROOF_CONTEXT: Final = b"fencepost certificate renewal\0"


class CertificateError(ValueError):
    """A certificate, key or signing request is invalid. The message never quotes it."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate's subject and validity period.

    Attributes:
        name: the voter or worker; for a CA, the cluster ID.
        role: "voter", "worker", "console" or "authority"; empty in a foreign certificate.
        begins_ms: start of validity, Unix time.
        ends_ms: expiry, Unix time.
    """

    name: str
    role: str
    begins_ms: int
    ends_ms: int

    @property
    def expiry_date(self) -> str:
        """The expiry date in UTC, for display."""
        return f"{_to_datetime(self.ends_ms):%Y-%m-%d}"


def parse_certificates(pem: bytes) -> tuple[Certificate, ...]:
    """Parse all certificates in PEM data, ignoring any key.

    Raises:
        CertificateError: there is no certificate, or one is invalid.
    """
    return tuple(_summarize(each) for each in _load_certificates(pem))


def dns_names(pem: bytes) -> frozenset[str]:
    """Return the first certificate's host names in lower case; none if they cannot be read."""
    try:
        names = _alternative_names(_load_certificates(pem)[0])
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:  # OpenSSL is more lenient
        return frozenset()
    return frozenset(each.value.lower() for each in names if isinstance(each, x509.DNSName))


def new_key_and_csr() -> tuple[bytes, bytes]:
    """Generate an EC P-256 key and a signing request, both PEM. The subject is empty, because the CA chooses it."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    return _key_pem(key), request.public_bytes(Encoding.PEM)


def prove_holder(request: bytes, pem: bytes) -> bytes:
    """Return a signing request, followed by the certificate in `pem` and its key's signature of the requested key.

    This replaces the TLS handshake as proof, which fails with an expired certificate. Raises CertificateError.
    """
    signature = _load_key(pem, "worker's").sign(_signed_bytes(request), ec.ECDSA(hashes.SHA256()))
    return request + _load_certificates(pem)[0].public_bytes(Encoding.PEM) + _PROOF % b64encode(signature)


class Authority:
    """Issues certificates. Its key can impersonate any voter, so its repr omits it."""

    def __init__(self, certificates: bytes, key: bytes) -> None:
        """Load the CA's key and find its certificate among the trusted `certificates`.

        Raises:
            CertificateError: either is invalid, or no certificate matches the key.
        """
        loaded, self._trusted = _load_key(key, "CA"), _load_certificates(certificates)
        certificate = next((each for each in self._trusted if each.public_key() == loaded.public_key()), None)
        if certificate is None:
            raise CertificateError("the CA key does not match any CA certificate")
        self._key, self._certificate = loaded, certificate

    @classmethod
    def create(cls, cluster_id: str, *, now_ms: int) -> tuple[bytes, bytes]:
        """Generate a new cluster's CA and return its self-signed certificate and private key as PEM. Writes no file."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _subject(cluster_id, "authority")
        certificate = (
            _certificate_builder(name, name, key.public_key(), _to_datetime(now_ms), CA_LIFETIME)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(signs_certificates=True), critical=True)
            .sign(key, hashes.SHA256())
        )
        return certificate.public_bytes(Encoding.PEM), _key_pem(key)

    @property
    def ends_ms(self) -> int:
        """Unix time at which the CA certificate expires, and with it all issued certificates."""
        return _to_unix_ms(self._certificate.not_valid_after_utc)

    def is_from_worker(self, request: bytes, name: str) -> bool:
        """Return whether `prove_holder` made a request with a certificate of this worker from a trusted CA, of any age."""
        invalid = (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion)
        if (proof := _PROOF_PATTERN.search(request)) is None:
            return False
        for issuer in self._trusted:
            with suppress(*invalid):
                earlier = _load_certificates(request)[0]
                earlier.verify_directly_issued_by(issuer)
                key, subject = earlier.public_key(), _summarize(earlier)
                if isinstance(key, ec.EllipticCurvePublicKey) and (subject.role, subject.name) == ("worker", name):
                    key.verify(b64decode(proof[1]), _signed_bytes(request), ec.ECDSA(hashes.SHA256()))
                    return True
        return False

    def has_issued(self, pem: bytes, hosts: Iterable[str]) -> bool:
        """Return whether PEM data has a certificate from this CA for exactly these hosts, and its key."""
        try:
            certificate = _load_certificates(pem)[0]
            certificate.verify_directly_issued_by(self._certificate)
            has_key = _load_key(pem, "certificate's").public_key() == certificate.public_key()
        except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
            return False
        return has_key and set(_alternative_names(certificate)) == set(map(_general_name, hosts))

    def issue(
        self,
        request: bytes,
        *,
        name: str,
        role: Role,
        hosts: Iterable[str] = (),
        now_ms: int,
        lifetime: timedelta = LIFETIME,
    ) -> bytes:
        """Issue a certificate for a signing request's key; the request's other fields are ignored.

        Args:
            request: must have an EC P-256 key.
            role: voters get server and client use, workers only client use, and consoles only server use.
            hosts: a server's IP addresses and host names. A voter's `name` is added.
            lifetime: the lifetime, capped at the CA's expiry.

        Raises:
            CertificateError: the request is invalid, or the CA certificate has expired.
        """
        now = _to_datetime(now_ms)
        expires = min(now + lifetime, self._certificate.not_valid_after_utc)
        if expires <= now:
            raise CertificateError(
                f"the CA certificate expired on {expires:%Y-%m-%d}; see {cite('docs/operate/tls.md')} to replace it"
            )
        builder = (
            _certificate_builder(
                _subject(name, role), self._certificate.subject, _requested_key(request), now, expires - now
            )
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(_PURPOSES[role]), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
        )
        if role != "worker":
            names = [name, *hosts] if role == "voter" else hosts
            alt_names = [_general_name(host) for host in dict.fromkeys(names)]
            builder = builder.add_extension(x509.SubjectAlternativeName(alt_names), critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(Encoding.PEM)


_PURPOSES: Final[dict[Role, Sequence[x509.ObjectIdentifier]]] = {
    "voter": (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
    "worker": (ExtendedKeyUsageOID.CLIENT_AUTH,),
    "console": (ExtendedKeyUsageOID.SERVER_AUTH,),
}


def _load_key(pem: bytes, holder: str) -> ec.EllipticCurvePrivateKey:
    try:
        loaded = load_pem_private_key(pem, password=None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise CertificateError(f"the {holder} key is not an unencrypted PEM key") from None
    if not isinstance(loaded, ec.EllipticCurvePrivateKey):
        raise CertificateError(f"the {holder} key is not an EC key")
    return loaded


def _signed_bytes(request: bytes) -> bytes:
    """Return what a renewal proof signs. It names the new key, so that a recorded proof is of no use to another."""
    return _PROOF_CONTEXT + _requested_key(request).public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _load_certificates(pem: bytes) -> list[x509.Certificate]:
    """Parse all certificates in `pem`; raise CertificateError if it is invalid or has none."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError, x509.InvalidVersion:
        raise CertificateError("there is no readable PEM certificate") from None


def _alternative_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    try:
        return list(certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    except x509.ExtensionNotFound:
        return []


def _summarize(certificate: x509.Certificate) -> Certificate:
    """Extract the name, role and validity period, without verifying the certificate."""

    def subject_attribute(part: x509.ObjectIdentifier) -> str:
        """Return the first value of a subject attribute, or an empty string."""
        found = certificate.subject.get_attributes_for_oid(part)
        return str(found[0].value) if found else ""

    return Certificate(
        name=subject_attribute(NameOID.COMMON_NAME),
        role=subject_attribute(NameOID.ORGANIZATIONAL_UNIT_NAME),
        begins_ms=_to_unix_ms(certificate.not_valid_before_utc),
        ends_ms=_to_unix_ms(certificate.not_valid_after_utc),
    )


def _requested_key(request: bytes) -> ec.EllipticCurvePublicKey:
    """Return a signing request's public key; raise CertificateError unless it is EC P-256 and signed the request."""
    try:
        loaded = x509.load_pem_x509_csr(request)
        key, is_signed = loaded.public_key(), loaded.is_signature_valid
    except ValueError, UnsupportedAlgorithm, InvalidSignature:
        raise CertificateError("invalid PEM certificate signing request") from None
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CertificateError("the request must use an EC P-256 key")
    if not is_signed:
        raise CertificateError("the request is not signed with its own key")
    return key


def _certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, now: datetime, lifetime: timedelta
) -> x509.CertificateBuilder:
    """Start a certificate with a random serial number, valid from `now - BACKDATE_BY` to `now + lifetime`."""
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATE_BY)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _subject(name: str, role: str) -> x509.Name:
    """Return an X.509 name with `name` as the common name and `role` as the organizational unit."""
    return x509.Name(
        [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role), x509.NameAttribute(NameOID.COMMON_NAME, name)]
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Return the key usage of a CA (certificate and CRL signing) or of a leaf (digital signatures)."""
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(host: str) -> x509.GeneralName:
    """Return a subject alternative name: an IP address if `host` is one, otherwise a DNS name."""
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Serialize the key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _to_datetime(now_ms: int) -> datetime:
    """Convert Unix milliseconds to a UTC datetime."""
    return _EPOCH + timedelta(milliseconds=now_ms)


def _to_unix_ms(at: datetime) -> int:
    """Convert a timezone-aware datetime to Unix milliseconds, rounding down."""
    return (at - _EPOCH) // timedelta(milliseconds=1)

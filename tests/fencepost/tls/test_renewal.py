import asyncio
import stat
from datetime import timedelta
from pathlib import Path

import pytest
import structlog

from fencepost.tls import renewal
from fencepost.tls.authority import (
    BACKDATE_BY,
    LIFETIME,
    Authority,
    Certificate,
    CertificateError,
    new_key_and_csr,
    parse_certificates,
)
from fencepost.tls.contexts import TlsContexts
from fencepost.tls.renewal import NotIssued, Renewal, is_due
from fencepost.tls.voter import VoterTls
from fencepost.tls.worker import install_worker_certificate, save_certificate
from tests.support.certificates import ClusterCA, complete_handshake, now_ms
from tests.support.peer_links import until


def ms(length: timedelta) -> int:
    return int(length.total_seconds() * 1_000)


@pytest.mark.parametrize(
    ("passed", "due"),
    [
        (timedelta(), False),
        (timedelta(hours=-23), False),
        (timedelta(days=121), False),
        (timedelta(days=122), True),
        (timedelta(days=400), True),
        (timedelta(days=-2), True),  # the clock was set back: others find that it is not valid yet
    ],
)
def test_renewal_is_due_after_a_third_of_the_lifetime_or_a_clock_correction(passed: timedelta, due: bool) -> None:
    issued_ms = 1_800_000_000_000
    certificate = Certificate("node1", "voter", issued_ms - ms(BACKDATE_BY), issued_ms + ms(LIFETIME))
    assert is_due(certificate, issued_ms + ms(passed)) is due


async def test_a_voter_renews_its_certificate_after_a_clock_correction(monkeypatch: pytest.MonkeyPatch) -> None:
    """It starts with a clock of years ago, which is set right later."""
    monkeypatch.setattr(renewal, "CHECK_INTERVAL_S", 0.001)
    issuer, ahead_ms = ClusterCA(), [-3 * 365 * 86_400_000]
    tls = VoterTls(issuer.ca, issuer.key, name="node1", hosts=["10.0.0.1"], now_ms=lambda: now_ms() + ahead_ms[0])
    await tls.renewal.renew()
    assert tls.renewal.certificate is not None
    assert tls.renewal.certificate.ends_ms < now_ms()
    running = asyncio.create_task(tls.renewal.run())
    ahead_ms[0] = 0
    await until(lambda: tls.renewal.certificate and tls.renewal.certificate.ends_ms > now_ms())
    running.cancel()
    await asyncio.wait([running])


async def test_a_worker_saves_its_renewed_certificate(tmp_path: Path) -> None:
    issuer, path = ClusterCA(), tmp_path / "worker1.pem"
    path.write_bytes(old := issuer.issue_pem("worker1", "worker"))
    tls = VoterTls(issuer.ca, issuer.key, name="node1", hosts=[], now_ms=now_ms)

    async def issue(request: bytes) -> bytes:
        return tls.issue_to_worker("worker1", request)

    own = install_worker_certificate(path, old, TlsContexts(issuer.ca), issue, now_ms)
    await own.renew()
    assert path.read_bytes() != old
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert parse_certificates(path.read_bytes()) == (own.certificate,)
    install_worker_certificate(path, path.read_bytes(), TlsContexts(issuer.ca), issue, now_ms)


def test_saving_replaces_the_file_and_leaves_no_temporary_files(tmp_path: Path) -> None:
    (tmp_path / "worker1.pem").write_text("old")
    save_certificate(tmp_path / "worker1.pem", b"new")
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {"worker1.pem": "new"}


async def test_an_unwritable_folder_does_not_block_renewal(tmp_path: Path) -> None:
    issuer, path = ClusterCA(), tmp_path / "gone" / "worker1.pem"
    old = issuer.issue_pem("worker1", "worker")
    tls = VoterTls(issuer.ca, issuer.key, name="node1", hosts=[], now_ms=now_ms)

    async def issue(request: bytes) -> bytes:
        return tls.issue_to_worker("worker1", request)

    own = install_worker_certificate(path, old, TlsContexts(issuer.ca), issue, now_ms)
    before = own.certificate
    with structlog.testing.capture_logs() as lines:
        await own.renew()
    assert own.certificate is not before
    assert [line["event"] for line in lines] == ["certificate not written"]


async def test_a_renewal_failure_is_logged_once_per_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal, "CHECK_INTERVAL_S", 0.0)
    reasons = iter(["nobody is there"] * 5 + ["its disk is full"] * 5)

    async def issue(_: bytes) -> bytes:
        if (why := next(reasons, None)) is None:
            await asyncio.Event().wait()
        raise NotIssued(why)

    with structlog.testing.capture_logs() as lines:
        running = asyncio.create_task(Renewal(TlsContexts(ClusterCA().ca), issue, now_ms=now_ms).run())
        await until(lambda: next(reasons, None) is None)
        running.cancel()
        await asyncio.wait([running])
    assert [line["why"] for line in lines] == ["nobody is there", "its disk is full"]


async def test_days_of_clock_skew_warn_once_without_a_renewal_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(renewal, "CHECK_INTERVAL_S", 0.0)
    issuer, asked = ClusterCA(), []

    async def issue(request: bytes) -> bytes:
        asked.append(request)
        two_days_on_ms = now_ms() + 2 * 86_400_000
        return Authority(issuer.ca, issuer.key).issue(request, name="worker1", role="worker", now_ms=two_days_on_ms)

    with structlog.testing.capture_logs() as lines:
        running = asyncio.create_task(Renewal(TlsContexts(issuer.ca), issue, now_ms=now_ms).run())
        await until(lambda: lines)
        for _ in range(10):
            await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])
    assert (len(asked), len(lines), lines[0]["log_level"]) == (1, 1, "warning")


def test_a_certificate_without_its_key_changes_nothing() -> None:
    issuer = ClusterCA()
    contexts = issuer.contexts("node1")
    for other in (issuer.issue_pem("node1").partition(b"-----BEGIN PRIVATE")[0], b"\n"):
        with pytest.raises(CertificateError, match="cannot be used"):
            contexts.load_certificate(other, b"" if other == b"\n" else new_key_and_csr()[0])
    complete_handshake(contexts.client, issuer.contexts("node2").for_voters, "node2")
    with pytest.raises(CertificateError, match="no readable PEM certificate"):
        TlsContexts(b"")


@pytest.mark.parametrize(
    ("age_days", "folder", "is_renewed"), [(130, ".", True), (130, "read-only", False), (360, ".", False)]
)
async def test_a_worker_reports_the_certificate_of_its_next_start(tmp_path, age_days, folder, is_renewed):
    """A certificate that is 360 days old at startup comes from an image, so saving its successor does not help."""
    issuer = ClusterCA()
    old = issuer.issue_pem("worker1", "worker")

    def later_ms():
        return now_ms() + age_days * 86_400_000

    tls = VoterTls(issuer.ca, issuer.key, name="node1", hosts=[], now_ms=later_ms)

    async def issue(request):
        return tls.issue_to_worker("worker1", request)

    own = install_worker_certificate(tmp_path / folder / "w.pem", old, TlsContexts(issuer.ca), issue, later_ms)
    first_ms = own.restart_ends_ms
    await own.renew()
    assert own.certificate.ends_ms > first_ms
    assert own.restart_ends_ms == (own.certificate.ends_ms if is_renewed else first_ms)


@pytest.mark.parametrize(("is_file", "days"), [(True, 340), (False, 230)], ids=["image", "secret"])
@pytest.mark.parametrize("accepts_proof", [True, False], ids=["current voter", "older voter or proxy"])
async def test_a_fixed_certificate_is_reported_only_if_it_could_not_be_renewed_later(
    tmp_path, accepts_proof, is_file, days
):
    issuer, path = ClusterCA(), tmp_path / "w.pem" if is_file else None
    old = issuer.issue_pem("worker1", "worker", later_ms=-days * 86_400_000)
    tls = VoterTls(issuer.ca, issuer.key, name="node1", hosts=[], now_ms=now_ms)

    async def issue(request):
        return tls.issue_to_worker("worker1", request)

    async def by_proof(request):
        if not (accepts_proof and tls.is_from_worker("worker1", request)):
            raise NotIssued("status 403")
        return await issue(request)

    own = install_worker_certificate(path, old, TlsContexts(issuer.ca), issue, now_ms, by_proof)
    await own.renew()
    assert own.certificate.ends_ms > now_ms() + ms(LIFETIME) // 2
    assert own.restart_ends_ms == (own.certificate if accepts_proof else parse_certificates(old)[0]).ends_ms

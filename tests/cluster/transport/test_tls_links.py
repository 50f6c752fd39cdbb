"""Raft links over TLS verify the peer's identity, and log each failure once."""

import pytest
import structlog

from tests.support.certificates import YEAR_MS, ClusterCA
from tests.support.peer_links import FakeVoter, serving, until


@pytest.fixture(scope="module")
def issuer() -> ClusterCA:
    return ClusterCA()


async def test_two_voters_link_and_a_new_certificate_keeps_the_link(issuer: ClusterCA) -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    first, second = issuer.contexts("node1"), issuer.contexts("node2")
    async with serving(one, tls=first) as url, serving(two, urls={"node1": url}, tls=second):
        assert await one.expect_event("connected") == await two.expect_event("connected")
        for contexts, name in ((first, "node1"), (second, "node2")):
            contexts.load_certificate(issuer.issue_pem(name), b"")
        for frame in (b"one", b"two"):
            one.links[0].send(frame)
            assert await two.expect_event("received") == frame
        two.links[0].close("once more")
        await two.expect_event("disconnected")
        await two.expect_event("connected")


async def test_the_wrong_voter_at_an_address_gets_neither_token_nor_hello(issuer: ClusterCA) -> None:
    one, two = FakeVoter("node1"), FakeVoter("node3")
    with structlog.testing.capture_logs() as lines:
        async with (
            serving(one, tls=issuer.contexts("node1")) as url,
            serving(two, urls={"node2": url}, tls=issuer.contexts("node3")),
        ):
            await until(lambda: [line for line in lines if line["event"] == "no link"])
    (log_entry,) = [line for line in lines if line["event"] == "no link"]
    assert (log_entry["peer"], one.hellos, two.hellos) == ("node2", 0, 0)
    assert "certificate is not valid for 'node2'" in log_entry["why"]


async def test_a_voter_cannot_use_another_voters_certificate(issuer: ClusterCA) -> None:
    one, two = FakeVoter("node1"), FakeVoter("node2")
    with structlog.testing.capture_logs() as lines:
        async with (
            serving(one, tls=issuer.contexts("node1")) as url,
            serving(two, urls={"node1": url}, tls=issuer.contexts("node3")),
        ):
            await until(lambda: [line for line in lines if line["event"] == "no link"])
    assert "node2 presented the certificate of voter node3" in {line.get("why", "")[9:] for line in lines}
    assert one.notes.empty()


@pytest.mark.parametrize(
    ("listener", "words"),
    [
        ("ended", "its certificate has expired: check `date` on both hosts"),
        ("foreign", "its certificate is from another CA"),
        ("plain", "it does not use TLS: configure [tls]"),
    ],
)
async def test_a_link_failure_reason_is_logged_once(issuer: ClusterCA, listener: str, words: str) -> None:
    there = {
        "ended": issuer.contexts("node1", later_ms=-2 * YEAR_MS),
        "foreign": issuer.contexts("node1", by=ClusterCA()),
        "plain": None,
    }[listener]
    one, two = FakeVoter("node1"), FakeVoter("node2")
    with structlog.testing.capture_logs() as lines:
        async with serving(one, tls=there) as url:
            urls = {"node1": url.replace("http:", "https:")}
            async with serving(two, urls=urls, tls=issuer.contexts("node2")):
                await until(lambda: [line for line in lines if line["event"] == "client protocol error"])
                await until(lambda: [line for line in lines if line["event"] == "no link"])
    assert [line["why"].startswith(words) for line in lines if line["event"] == "no link"] == [True], lines
    assert len([line for line in lines if line["event"] == "client protocol error"]) == 1, lines

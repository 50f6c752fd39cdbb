"""Cross-site browser requests are refused even with a valid token; other clients and proxies are accepted."""

import pytest

from fencepost.cluster.http.allowed_hosts import check_host_and_origin
from fencepost.cluster.http.problem import Problem

NAMES = frozenset({"jobs.example.org"})


@pytest.mark.parametrize(
    "host",
    [
        "localhost:7301",
        "LocalHost",
        "localhost.:7301",
        "127.0.0.1:7301",
        "[::1]:7301",
        "[::1]",
        "192.0.2.7:80",
        "jobs.example.org",
        "Jobs.Example.org:443",
    ],
)
def test_allowed_host_names_and_ip_addresses_are_accepted(host: str) -> None:
    check_host_and_origin([host], [], NAMES)
    check_host_and_origin([host], [f"https://{host.lower()}"], NAMES)


@pytest.mark.parametrize(
    "hosts",
    [
        ["evil.example:7301"],
        ["127.0.0.1.evil.example"],
        ["localhost.evil.example"],
        ["2130706433"],
        ["[::1"],
        [""],
        ["localhost", "localhost"],
        ["localhost:7301", "evil.example"],
        ["jobs.example.org.evil"],
    ],
)
def test_an_unknown_host_name_is_rejected_with_advice(hosts: list[str]) -> None:
    with pytest.raises(Problem) as refused:
        check_host_and_origin(hosts, [], NAMES)
    assert (refused.value.status, refused.value.certainty) == (421, "not_done")
    assert "add it to `hosts` under [listen]" in refused.value.detail


@pytest.mark.parametrize(
    "origin",
    ["null", "http://evil.example", "http://localhost:3000", "http://127.0.0.1", "https://jobs.example.org.evil"],
)
def test_a_foreign_origin_is_rejected(origin: str) -> None:
    with pytest.raises(Problem) as refused:
        check_host_and_origin(["localhost:7301"], [origin], NAMES)
    assert refused.value.status == 403
    with pytest.raises(Problem):
        check_host_and_origin([], [origin], NAMES)


def test_an_allowed_origin_is_accepted_behind_a_proxy_that_rewrites_host() -> None:
    check_host_and_origin(["127.0.0.1:7301"], ["https://jobs.example.org"], NAMES)


def test_an_internal_listener_accepts_any_host_but_no_origin() -> None:
    check_host_and_origin(["node1.internal:7101"], [], None)
    check_host_and_origin([], [], None)
    check_host_and_origin([], [], NAMES)
    with pytest.raises(Problem, match="browser"):
        check_host_and_origin(["127.0.0.1:7101"], ["http://127.0.0.1:7101"], None)

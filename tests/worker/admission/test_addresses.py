"""Which admission URLs a worker learns, tries and remembers."""

from types import SimpleNamespace

import pytest

from fencepost.config.voter_addresses import FILE_NAME, open_url_order
from fencepost.worker.admission.addresses import UrlOrder

A, B, OLD, NEW = (f"https://{host}:7201" for host in ("a", "b", "old", "new"))


def started(folder, urls=(A, B, OLD)):
    return open_url_order(SimpleNamespace(admission_urls=urls, data_dir=folder, tls=object(), credential=None))


def test_the_list_of_the_owner_survives_a_restart_until_the_configuration_is_edited(tmp_path):
    started(tmp_path).apply_owner_list(A, [A, B, NEW])
    assert started(tmp_path).order() == [A, B, NEW, OLD]
    assert started(tmp_path, (A, B)).order() == [A, B]


def test_an_unchanged_list_is_not_stored_and_an_old_owner_sends_none(tmp_path):
    route = started(tmp_path)
    route.apply_owner_list(A, [OLD, B, A])
    route.apply_owner_list(A, [])
    assert (route.order(), list(tmp_path.iterdir())) == ([A, B, OLD], [])


def test_a_retired_host_cannot_make_the_worker_forget_the_new_one(tmp_path):
    route = started(tmp_path)
    route.apply_owner_list(A, [A, B, NEW])
    route.apply_owner_hint(OLD, [A, B, OLD])
    assert NEW in route.order()
    assert started(tmp_path).order() == [A, B, NEW, OLD]


@pytest.mark.parametrize("apply", [UrlOrder.apply_owner_hint, UrlOrder.apply_owner_list])
@pytest.mark.parametrize(
    ("source", "listed"),
    [
        pytest.param("http://a:7201", ["http://a:7201", NEW], id="unauthenticated"),
        pytest.param("http://a:7201", ["http://a:7201", "http://127.0.0.1:1"], id="unauthenticated to loopback"),
        pytest.param("http://127.0.0.1:1", ["http://127.0.0.1:1", "http://new:7201"], id="leaves the host"),
        pytest.param(A, [A, "http://new:7201"], id="downgrade"),
        pytest.param(A, [A, "http://127.0.0.1:1"], id="downgrade to loopback"),
        pytest.param("https://proxy:443", [A, NEW], id="proxy"),
        pytest.param(A, [A, "https://user@new:7201"], id="user"),
        pytest.param(A, [A, "https://new:99999"], id="port"),
        pytest.param(A, [A, "https://[new"], id="malformed"),
    ],
)
def test_nothing_is_learned_from_an_unsafe_list(apply, source, listed):
    route = UrlOrder([source], store=pytest.fail)
    apply(route, source, listed)
    assert route.order() == [source]


def test_a_configured_proxy_is_obsolete_only_once_every_listed_url_has_responded():
    route = UrlOrder([A, "https://proxy:443"])
    route.apply_owner_list(A, [A, B])
    assert not route.is_obsolete("https://proxy:443")
    route.apply_owner_hint(B, [A, B])
    assert route.is_obsolete("https://proxy:443")
    assert route.order() == [A, B, "https://proxy:443"]


@pytest.mark.parametrize("learned", ["[]", '["http://127.0.0.1:1"]', '["https://a:1", "x"]', "7", "["])
def test_a_damaged_file_or_one_without_tls_is_ignored(tmp_path, learned):
    (tmp_path / FILE_NAME).write_text(f'{{"configured": ["{A}"], "learned": {learned}}}')
    assert started(tmp_path, (A,)).order() == [A]

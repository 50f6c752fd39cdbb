"""Long lists are printed page by page."""

import json
from argparse import Namespace
from queue import SimpleQueue

import pytest

from fencepost.cli.output import Table, as_json
from fencepost.cli.shell import Shell
from fencepost.client.messages import Response, ResponseLost, parse_result
from fencepost.errors import NoResponse
from fencepost.models.calls import Read
from tests.support.clients import client_of


def show(pages, log, *, streams=True, as_document=False, headers=(), prefetch=False):
    """Serve `pages` (None loses the response) to `show_all`, logging requests, output and warnings in order."""

    def exchange(_method, target, _body, _headers):
        log.append(target)
        n = int(target.partition("=")[2] or 0)
        if pages[n] is None:
            raise ResponseLost("reset")
        cursor = {"fencepost-next": str(n + 1)} if n + 1 < len(pages) else {}
        return Response(200, cursor | dict(headers), json.dumps(pages[n]).encode())

    def format_page(names):
        return [Table(("NAME", "N"), [(name, len(name)) for name in names], empty="None."), "", "Frozen."]

    client = client_of({"voter": exchange}, prefetch=prefetch, allow_stale=True)
    shell = Shell(lambda: client, lambda text, _: log.append(text), log.append, log.append, int, streams=streams)
    shell.show_all(Namespace(json=as_document, local=False), Read("/list", list[str]), format_page)
    return log


def test_pages_form_one_table_with_the_notes_last():
    assert show([["longest"], ["a"], ["bb"], []], []) == [
        *("/list", "NAME     N\nlongest  7"),
        *("/list?after=1", "a        1"),
        *("/list?after=2", "bb       2"),
        *("/list?after=3", "\nFrozen."),
    ]


def test_an_empty_list_says_so():
    assert show([[]], [])[1] == "None."


def test_stale_pages_warn_once():
    assert sum(line.startswith("stale") for line in show([["a"], ["b"]], [], headers={"fencepost-stale": "7"})) == 1


@pytest.mark.parametrize("prefetch", [False, True])
def test_a_lost_page_fails_the_command_after_the_earlier_pages(prefetch):
    log = []
    with pytest.raises(NoResponse):
        show([["a"], ["b"], None], log, prefetch=prefetch)
    assert [line for line in log if not line.startswith("/")] == ["NAME  N\na     1", "b     1"]


def test_prefetching_requests_the_next_page_before_it_is_needed():
    targets = SimpleQueue()

    def exchange(_method, target, _body, _headers):
        targets.put(target)
        return Response(200, {"fencepost-next": "a"} if target == "/list" else {}, json.dumps([target]).encode())

    client = client_of({"voter": exchange}, prefetch=True)
    pages = client.read_pages(Read("/list", list[str]))
    assert next(pages).value == [targets.get()] == ["/list"]
    assert targets.get(timeout=60) == "/list?after=a"
    assert [page.value for page in pages] == [["/list?after=a"]]
    assert targets.empty()


def test_json_and_single_response_shells_get_one_document():
    assert show([["a"], ["b"]], [], as_document=True)[2:] == ['[\n  "a",\n  "b"\n]']
    assert show([["a"], ["b"]], [], streams=False)[2:] == ["NAME  N\na     1\nb     1\n\nFrozen."]


@pytest.mark.parametrize("value", [{"a": [[], {}, None, 1e22, 10**30, 'é\n"😀']}, [float("nan")], ["\ud800"], "", []])
def test_json_parsing_and_output_match_the_standard_library(value):
    result = parse_result(Read("/list", object), Response(200, {}, json.dumps(value).encode()))
    assert as_json(result.json) == json.dumps(value, indent=2)

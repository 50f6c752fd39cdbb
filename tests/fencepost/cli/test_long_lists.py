"""Long lists are printed page by page."""

import json
from argparse import Namespace

import pytest

from fencepost.cli.output import Table, as_json
from fencepost.cli.shell import Shell
from fencepost.client.failover import Response, ResponseLost
from fencepost.client.sync import Client, RetryPolicy
from fencepost.errors import NoResponse
from fencepost.models.calls import Read


def show(pages, log, *, streams=True, as_document=False, headers=()):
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

    client = Client({"voter": lambda: exchange}, RetryPolicy(float, print))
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


def test_a_lost_page_fails_the_command():
    with pytest.raises(NoResponse):
        show([["a"], None], [])


def test_json_and_single_response_shells_get_one_document():
    assert show([["a"], ["b"]], [], as_document=True)[2:] == ['[\n  "a",\n  "b"\n]']
    assert show([["a"], ["b"]], [], streams=False)[2:] == ["NAME  N\na     1\nb     1\n\nFrozen."]


@pytest.mark.parametrize("value", [{"a": [[], {}, None, 1e22, 10**30, 'é\n"😀']}, [float("nan")], ["\ud800"], "", []])
def test_json_output_matches_the_standard_library(value):
    assert as_json(value) == json.dumps(value, indent=2)

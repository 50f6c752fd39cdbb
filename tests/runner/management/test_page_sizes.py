"""Every list ends a page at a size in bytes, and its cursors lead to each row exactly once."""

import msgspec

from fencepost.runner.checkpoint.tables.runs import selection
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.outstanding import decision_routes
from fencepost.runner.management.api.routes import ENDPOINTS
from tests.support import backlogs
from tests.support.large_site import name_of
from tests.support.management import decoded

QUERIES = {
    "/v1/definitions": {"names": ",".join(f"demo/{name_of('late', n)}" for n in range(4))},
    "/v1/matches": {"action": "resolve"},
    "/v1/events": {"limit": "1000"},
}


def cursor_parameter(endpoint):
    """Return the name of a route's cursor; None if it is no list of stored rows."""
    names = {field.name for field in msgspec.structs.fields(endpoint.query)}
    is_paged = "limit" in names or endpoint.path == "/v1/matches"
    return next(iter(names & {"after", "before"}), None) if is_paged else None


async def read_pages(site, path, parameter):
    pages, cursor = [], {}
    while cursor is not None:
        reply = await site.voter.ask("GET", path, **QUERIES.get(path, {}), **cursor)
        body = decoded(reply)
        rows, after = (
            (body["matches"], body["next"]) if "matches" in body else (body, reply.headers.get("Fencepost-Next"))
        )
        pages.append(rows)
        cursor = after and {parameter: after}
    return pages


async def test_small_pages_have_the_rows_of_one_large_page(monkeypatch):
    site = await backlogs.small_site()
    for shape in (backlogs.many_namespaces, backlogs.many_endpoints):
        await shape(site, range(3))
    await backlogs.unknown_jobs(site, range(3, 6))
    rules = [{"namespace": "demo", "name": f"r{n}", "on": ["failed"], "endpoint": "bank"} for n in range(3)]
    await site.post("/v1/apply", {"notify": rules})
    lists = {each.path: parameter for each in ENDPOINTS if (parameter := cursor_parameter(each))}
    whole = {path: await read_pages(site, path, parameter) for path, parameter in lists.items()}

    monkeypatch.setattr(full_pages, "MAX_PAGE_BYTES", 10)
    monkeypatch.setattr(full_pages, "ROWS_PER_STEP", 2)
    monkeypatch.setattr(decision_routes, "JOBS_PER_STEP", 2)
    monkeypatch.setattr(selection, "NAMESPACES_PER_SLICE", 1)
    assert len(lists) >= 11
    for path, parameter in lists.items():
        (rows,), pages = whole[path], await read_pages(site, path, parameter)
        assert [row for page in pages for row in page] == rows, path
        assert max(map(len, pages)) <= 2 < len(rows), path

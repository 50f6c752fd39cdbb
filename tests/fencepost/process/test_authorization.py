"""Every path of every listener of a running voter, with every role, matches docs/reference/permissions.md."""

import asyncio
import hashlib
import secrets
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import aiohttp
import msgspec
import pytest

from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator
from fencepost.cluster.http.refusals import Refusal
from fencepost.config.files import load_node
from fencepost.config.layout import ADMISSION_OFFSET, MANAGEMENT_OFFSET, Layout
from fencepost.process.voter import runner_process
from fencepost.provisioning import init
from fencepost.runner import refusals
from fencepost.runner.authorization import LISTENERS, MANAGEMENT, ROLES
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.worker.protocol import VERSION
from fencepost.worker.protocol.targets import supported_extensions
from tests.support.configuration import CLUSTER, secret_generator
from tests.support.management import cluster
from tests.support.processes import free_base_port, fresh_key
from tests.support.raw_http import request_bytes, send_raw

MINE, THEIRS = "mine", "theirs"
OFFSETS = {"cluster": 1, "admission": 1 + ADMISSION_OFFSET, "management": 1 + MANAGEMENT_OFFSET, "probes": 9}
BOUND = "of-mine"
"""Ends the name of a credential that is for the namespace `mine` alone."""
BOUNDS = {BOUND: 'namespaces = ["mine"]', "of-x": 'pools = ["x"]'}
HOLDERS = (*ROLES[:5], *(f"{each}-{BOUND}" for each in ROLES[:5]), "worker-of-x")

MARK = b"kX7markMARKmark0123456789abcdef"
STATEMENT = {"attester": "Rita", "statement": "it is quiet", "evidence": "seen"}
ATTEMPT = {"run_id": "RUN", "attempt": 1, "row_revision": 1}
CHANGES: Final[dict[str, Any]] = {
    "/v1/apply": {"schedules": [{"namespace": "NS", "name": "new", "every_s": 60, "command": {"argv": ["true"]}}]},
    "/v1/backfill": {
        "namespace": "NS",
        "name": "tick",
        "from": "2026-01-01T00:00:00Z",
        "to": "2026-01-01T00:00:00Z",
    },
    "/v1/jobs": {"namespace": "NS", "id": "Order-42", "call": {"task": "charge"}, "delay_ms": 3_600_000},
    "/v1/jobs/batch": {
        "jobs": [{"namespace": "NS", "id": "Order-43", "call": {"task": "charge"}, "delay_ms": 3_600_000}]
    },
    "/v1/jobs/reschedule": {"namespace": "NS", "id": "Order-42", "delay_ms": 7_200_000},
    "/v1/jobs/cancel": {"namespace": "NS", "id": "Order-42"},
    "/v1/cancel": {"run_id": "RUN"},
    "/v1/rerun": {"run_id": "RUN"},
    "/v1/cancel/batch": {"run_ids": ["RUN"]},
    "/v1/rerun/batch": {"run_ids": ["RUN"]},
    "/v1/retry-now": {"run_id": "RUN"},
    "/v1/retry-now/batch": {"run_ids": ["RUN"]},
    "/v1/redeliver": {"run_id": "RUN"},
    "/v1/resolve": {"run_id": "RUN", "outcome": "done"},
    "/v1/resolve/batch": {"run_ids": ["RUN"], "outcome": "done"},
    "/v1/resolve/period": {"namespace": "NS", "name": "tick", "period": "2026-01", "outcome": "done"},
    "/v1/resolve/range": {
        "namespace": "NS",
        "name": "tick",
        "from": "2026-01-01T00:00:00Z",
        "to": "2026-01-01T00:00:00Z",
        "outcome": "done",
    },
    "/v1/drain": {"worker": "w1"},
    "/v1/undrain": {"worker": "w1"},
    "/v1/freeze": {},
    "/v1/unfreeze": {},
    "/v1/clock/accept": {},
    "/v1/clock/rewind": {},
    "/v1/backup": {"voter": "node1", "applied_index": 1},
    "/v1/apply/refusal": {},
    "/v1/voters/replace": {"voter": "node1"},
    "/v1/attest": {"run_id": "RUN", "attempt": 1, "row_revision": 1, **STATEMENT},
    "/v1/attest/restored/batch": {"generation": 1, "attempts": [ATTEMPT], **STATEMENT},
    "/v1/attest/host": {"host": "web-1", "attempts": [ATTEMPT], **STATEMENT},
    "/v1/attest/incarnation": {"worker": "w1", "incarnation": "i1", "attempts": [ATTEMPT], **STATEMENT},
}
"""What each change is told; any other one names a schedule or an endpoint."""


@dataclass(frozen=True)
class Server:
    """A running voter, a run in each namespace, and everybody's token."""

    base: int
    tokens: dict[str, str | None]
    runs: dict[str, str]
    session: aiohttp.ClientSession

    async def ask(
        self, listener: str, method: str, path: str, bearer: str | None, body: Any = None, *, keyed: bool = True
    ) -> tuple[int, str]:
        headers = {} if bearer is None else {"Authorization": f"Bearer {bearer}"}
        headers |= {"Idempotency-Key": fresh_key()} if keyed else {}
        url = f"http://127.0.0.1:{self.base + OFFSETS[listener]}{path}"
        async with self.session.request(method, url, headers=headers, json=body) as reply:
            return reply.status, await reply.text(errors="replace")

    async def change(self, path: str, body: Any) -> Any:
        status, text = await self.ask("management", "POST", path, self.tokens["operator"], body)
        assert status == 200, text
        return msgspec.json.decode(text)

    async def say(self, path: str, worker: str, number: int, **words: Any) -> Any:
        life = {"version": VERSION, "incarnation": f"i-{worker}", "ledger": f"l-{worker}", "life": 1}
        words |= life | {"number": number}
        if path == "/v1/poll":
            words["extensions"] = sorted(supported_extensions())
        status, text = await self.ask("admission", "POST", path, self.tokens[worker], words)
        assert status == 200, text
        return msgspec.json.decode(text)

    async def cell(self, listener: str, method: str, path: str, holder: str, namespace: str, *, keyed: bool) -> Any:
        words = {"{namespace}": namespace, "{name}": "tick", "{id}": self.runs[namespace], "{table}": "runs"}
        for parameter, word in words.items():
            path = path.replace(parameter, word)
        path += f"?namespace={namespace}&name=tick" if path in {"/v1/next", "/v1/why"} else ""
        path += "&to=2026-12-01T00:00:00Z" if path.startswith("/v1/why") else ""
        path += f"?namespace={namespace}&id=Order-42" if path == "/v1/job" else ""
        path += f"?names={namespace}/tick" if path == "/v1/definitions" else ""
        path += "?action=cancel" if path == "/v1/matches" else ""
        path += "?because=checked" if path.startswith("/v1/resolve") else ""
        body = None
        if method == "POST" and listener == "management":
            body = msgspec.json.encode(
                CHANGES.get(path.partition("?")[0], {"namespace": "NS", "name": "tick"})
            ).decode()
            body = msgspec.json.decode(body.replace("NS", namespace).replace("RUN", self.runs[namespace]))
        method = method.replace("*", "POST")
        return await self.ask(listener, method, path, self.tokens[holder], body, keyed=keyed)


@pytest.fixture
async def house(tmp_path: Path) -> AsyncIterator[Server]:
    base = free_base_port(1)
    folder = tmp_path / "c"
    init.create(folder, Layout(cluster_id=CLUSTER, voters=1, workers=1, base_port=base, hosts={}), secret_generator())
    config = folder / "node1.toml"
    config.write_text(
        config.read_text().replace("[listen]", f'[listen]\nprobes = "127.0.0.1:{base + OFFSETS["probes"]}"')
    )
    with config.open("a") as file:
        for name in HOLDERS:
            if not (folder / "credentials" / f"{name}.token").exists():
                (folder / "credentials" / f"{name}.token").write_text(secrets.token_hex(16))
                (folder / "credentials" / f"{name}.token").chmod(0o600)
                role, _, bound = name.partition("-")
                file.write(
                    f'[[principal]]\nname = "{name}"\nrole = "{role}"\nfile = "credentials/{name}.token"\n{BOUNDS.get(bound, "")}\n'
                )
    tokens: dict[str, str | None] = {"nobody": None, "a stranger": "x" * 32}
    tokens |= {each: (folder / "credentials" / f"{each}.token").read_text().strip() for each in (*HOLDERS, "cluster")}
    async with serving(config), aiohttp.ClientSession() as session:
        made = Server(base, tokens, {}, session)
        await prepared(made)
        yield made


@asynccontextmanager
async def serving(config: Path) -> AsyncIterator[None]:
    task = asyncio.create_task(runner_process._serve(load_node(config), config, None))
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def has_owner(house: Server) -> bool:
    try:
        status = (await house.ask("management", "GET", "/v1/status", house.tokens["operator"]))[1]
        return msgspec.json.decode(status)["owner"] is not None
    except aiohttp.ClientConnectionError:
        return False


async def prepared(house: Server) -> None:
    """Wait until the voter owns; then make a schedule, an endpoint, a rule and a run in each namespace."""
    async with asyncio.timeout(30):
        while not await has_owner(house):  # noqa: ASYNC110 -- it tells nobody but whoever asks
            await asyncio.sleep(0.01)
    invitation = secrets.token_hex(32)
    body = {"name": "new", "role": "worker", "invitation": hashlib.sha256(invitation.encode()).hexdigest()}
    await house.change("/v1/credentials/add", body)
    house.tokens["invited"] = invitation
    for namespace in (MINE, THEIRS):
        secret = {"argv": ["true", f"secret-of-{namespace}"], "env": {"TOKEN": f"secret-of-{namespace}"}}
        body = {
            "schedules": [{"namespace": namespace, "name": "tick", "every_s": 86_400, "command": secret}],
            "endpoints": [
                {
                    "namespace": namespace,
                    "name": "hook",
                    "url": f"https://{namespace}.example/secret-of?x=secret-of",
                    "sign_with": ["k"],
                }
            ],
            "notify": [{"namespace": namespace, "name": "told", "on": ["failed"], "endpoint": "hook"}],
        }
        await house.change("/v1/apply", body)
        await house.change("/v1/jobs", CHANGES["/v1/jobs"] | {"namespace": namespace})
        house.runs[namespace] = (await house.change("/v1/trigger", {"namespace": namespace, "name": "tick"}))["run_id"]


async def troubled(house: Server) -> None:
    """Leave a delivery that has not arrived, and work whose end nobody knows, in each namespace."""
    lost = set()
    for namespace in (MINE, THEIRS):
        daily = {"namespace": namespace, "every_s": 86_400}
        send = daily | {"name": "send", "webhook": {"endpoint": "hook", "body": "{}"}}
        await house.change("/v1/apply", {"schedules": [send, daily | {"name": "lost", "command": {"argv": ["true"]}}]})
        await house.change("/v1/trigger", {"namespace": namespace, "name": "send"})
        lost.add((await house.change("/v1/trigger", {"namespace": namespace, "name": "lost"}))["run_id"])
    number, found = 0, dict[str, Any]()
    async with asyncio.timeout(30):
        while not lost <= found.keys():
            number += 1
            reply = await house.say("/v1/poll", "worker", number, epoch=0, slots=9, held=[], wait_s=1.0)
            found |= {claim["binding"]["run_id"]: claim["binding"] for claim in reply["claims"]}
    wanted = [{"binding": found[run_id], "reservation": "r1"} for run_id in lost]
    permits = await house.say("/v1/permits", "worker", number + 1, items=wanted)
    assert {each["kind"] for each in permits["items"]} == {"granted"}
    of = {"kind": "cannot_tell", "attempt": 1, "incarnation": "i-worker", "ledger": "l-worker"}
    answers = await house.say("/v1/reports", "worker", number + 2, items=[of | {"run_id": run_id} for run_id in lost])
    assert {each["kind"] for each in answers["items"]} == {"recorded"}


def rows() -> Iterator[tuple[str, str, str, Access]]:
    for listener, paths in LISTENERS.items():
        for (method, path), access in paths.items():
            yield listener, method, path, access


def expected(access: Access, role: str, *, bounded: bool, foreign: bool) -> str:
    if access.anyone:
        return "let in"
    if role not in access.roles or (bounded and access.scope is NamespaceScope.CLUSTER_WIDE):
        return "refused"
    if bounded and foreign:
        return {NamespaceScope.NAMED: "refused", NamespaceScope.OWN: "not there"}.get(access.scope, "let in")
    return "let in"


def classify_response(method: str, status: int, text: str, foreign: Sequence[str]) -> str:
    """Return what an answer comes to; what is read without a word of another namespace has nothing of it."""
    if status == 403:
        return "refused"
    has_none = method == "GET" and status == 200 and foreign and not any(word in text for word in foreign)
    is_left_by_batch = method == "POST" and '"code":"no_such_run"' in text  # a backup holds stored refusals too
    return "not there" if status == 404 or has_none or is_left_by_batch else "let in"


async def test_every_path_and_role_matches_the_authorization_table(house: Server) -> None:
    """A change that is to be let in lacks its key: it is refused as incomplete, and changes nothing."""
    await troubled(house)
    answers = {}
    for listener, method, path, access in rows():
        known = ["cluster"] if listener == "cluster" else [*HOLDERS, "invited"]
        for stranger in house.tokens.keys() - known:
            status, _ = await house.cell(listener, method, path, stranger, MINE, keyed=True)
            assert status == (200 if access.anyone else 401), (path, stranger)
        for holder in known:
            role, bounded = holder.partition("-")[0], holder.endswith(BOUND)
            for namespace in (MINE, THEIRS) if bounded else (THEIRS,):
                says = expected(access, role, bounded=bounded, foreign=namespace == THEIRS)
                status, text = await house.cell(listener, method, path, holder, namespace, keyed=says != "let in")
                if status == 200 and access.scope is NamespaceScope.UNRESTRICTED:
                    says = got = "let in"
                else:
                    is_foreign = bounded and namespace == THEIRS
                    got = classify_response(method, status, text, [THEIRS, house.runs[THEIRS]] if is_foreign else [])
                if got != says:
                    answers[f"{method} {path} by {holder} of {namespace}"] = (says, status, text[:200])
                assert status < 500, (path, text)
                assert role not in {"viewer", "inspector"} or "secret-of" not in text, path
    assert answers == {}


async def test_the_probes_listener_serves_only_health_and_metrics(house: Server) -> None:
    assert await house.ask("probes", "GET", "/healthz", None) == (200, '{"healthy":true}')
    assert await house.ask("probes", "GET", "/readyz", None) == (200, '{"ready":true}')
    status, text = await house.ask("probes", "GET", "/metrics", house.tokens["viewer"])
    assert (status, "fencepost_owner 1.0" in text) == (200, True)
    assert (await house.ask("probes", "GET", "/v1/status", house.tokens["viewer"]))[0] == 404


async def test_a_valid_token_with_a_foreign_host_or_origin_changes_nothing(house: Server) -> None:
    url = f"http://127.0.0.1:{house.base + OFFSETS['management']}/v1/freeze"
    keyed = {"Authorization": f"Bearer {house.tokens['operator']}", "Idempotency-Key": fresh_key()}
    for headers, refused in (({"Host": "evil.example"}, 421), ({"Origin": "http://evil.example"}, 403), ({}, 200)):
        async with house.session.post(url, headers=keyed | headers, json={}) as reply:
            assert reply.status == refused
    wanted = {"Authorization": f"Bearer {house.tokens['worker']}", "Origin": "http://evil.example"}
    async with house.session.post(
        f"http://127.0.0.1:{house.base + OFFSETS['admission']}/v1/poll", headers=wanted
    ) as reply:
        assert reply.status == 403


async def test_rejected_requests_appear_in_the_audit_log_within_scope(
    house: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    interval_over = asyncio.Event()  # a short real interval could split the rejections between two summaries
    monkeypatch.setattr(refusals, "asyncio", SimpleNamespace(sleep=lambda _: interval_over.wait()))
    marker = "marker-of-a-secret"
    assert (await house.ask("management", "GET", f"/v1/{marker}?a={marker}", marker))[0] == 401
    for _ in range(2):
        assert (await house.ask("management", "POST", "/v1/freeze", house.tokens[f"operator-{BOUND}"], {}))[0] == 403
    assert (await house.ask("management", "POST", "/v1/freeze", house.tokens["viewer"], {}))[0] == 403
    interval_over.set()

    async def trail(holder: str) -> list[tuple[str, str]]:
        status, text = await house.ask("management", "GET", "/v1/events", house.tokens[holder])
        assert (status, marker in text) == (200, False)
        return [(line["actor"], line["why"]) for line in msgspec.json.decode(text) if line["op"] == "refused"]

    async with asyncio.timeout(20):
        while len(await trail("operator")) < 3:  # noqa: ASYNC110 -- as above
            await asyncio.sleep(0.01)
    own = (f"operator-{BOUND}", "POST /v1/freeze: 2 rejected by node1, from 127.0.0.1")
    others = [
        ("unknown", "management: 1 rejected by node1, from 127.0.0.1"),
        ("viewer", "POST /v1/freeze: 1 rejected by node1, from 127.0.0.1"),
    ]
    assert sorted(await trail("operator")) == sorted([own, *others])
    assert await trail(f"operator-{BOUND}") == [own]
    assert await trail(f"viewer-{BOUND}") == []


WRONG = {
    "missing": [],
    "wrong": [b"Authorization: Bearer " + MARK],
    "empty value": [b"Authorization:"],
    "scheme alone": [b"Authorization: Bearer"],
    "scheme alone, in lower case": [b"Authorization: bearer"],
    "a token of nobody": [b"Authorization: Bearer "],
    "another scheme": [b"Authorization: Basic " + MARK],
    "non-ASCII": [b"Authorization: Bearer \xe9" + MARK],
    "NUL": [b"Authorization: Bearer " + MARK + b"\x00"],
    "two": [b"Authorization: Bearer " + MARK] * 2,
}


async def test_c81_every_invalid_token_gets_the_same_response_on_every_path(
    house: Server, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    bodies = set()
    for listener, method, path, access in rows():
        if access.anyone:
            continue
        port, holder = house.base + OFFSETS[listener], "cluster" if listener == "cluster" else "operator"
        right = f"Authorization: Bearer {house.tokens[holder]}".encode()
        for headers in (*WRONG.values(), [right, right]):
            answer = await send_raw(port, request_bytes(method.replace("*", "POST"), path, *headers))
            assert answer.status == 401, (path, headers)
            bodies.add(answer.body)
        huge = b"Authorization: Bearer " + MARK * 40_000
        assert (await send_raw(port, request_bytes(method.replace("*", "POST"), path, huge))).status == 431
    assert len(bodies) == 1, "the body of a 401 tells wrong bearers apart"
    printed = "".join((*capfd.readouterr(), caplog.text))
    assert "request headers too large" in printed
    assert not [each for each in (MARK.decode(), right.decode()[-16:]) if each in printed]


async def test_c84_only_definitions_and_backups_expose_schedule_content(house: Server) -> None:
    showing = set()
    for listener, method, path, access in rows():
        if method == "GET" and access.roles & {"operator", "viewer"}:
            holder = "operator" if "operator" in access.roles else "viewer"
            status, text = await house.cell(listener, method, path, holder, MINE, keyed=False)
            assert (status == 200) is (path != "/v1/runs/{id}/output"), "nothing was launched"
            showing |= {path} if "secret-of" in text else set()
    assert showing == {"/v1/schedules/{namespace}/{name}", "/v1/definitions", "/v1/backup"}


async def test_a_worker_gets_work_only_from_its_namespaces_and_pools(house: Server) -> None:
    poll = {"epoch": 0, "slots": 4, "held": []}
    (claim,) = (await house.say("/v1/poll", f"worker-{BOUND}", 1, wait_s=5.0, **poll))["claims"]
    assert claim["binding"]["run_id"] == house.runs[MINE]
    assert (await house.say("/v1/poll", "worker-of-x", 1, wait_s=0.2, **poll))["claims"] == []
    wanted = {"items": [{"binding": claim["binding"], "reservation": "r1"}]}
    for worker, kind in (("worker", "denied"), ("worker-of-x", "denied"), (f"worker-{BOUND}", "granted")):
        (answer,) = (await house.say("/v1/permits", worker, 2, **wanted))["items"]
        assert answer["kind"] == kind, worker


async def test_stdin_access_matches_the_authorization_table() -> None:
    voter, _ = cluster()
    refused: list[Refusal] = []
    end = StdinHandler(voter.management, Authenticator([]), refused.append)
    for (method, path), access in MANAGEMENT.items():
        reply = await end.answer(method, path.replace("{", "").replace("}", ""), b"", {})
        assert (reply.status != 403) == access.stdin, path
    assert set(refused) == {Refusal("local stdin", "standard input", "management")}


def test_the_authorization_table_lists_only_known_roles() -> None:
    assert {role for *_, access in rows() for role in access.roles} == set(ROLES)


async def test_head_is_authorized_like_get(house):
    assert await house.ask("probes", "HEAD", "/healthz", None) == (200, "")
    for holder, status in (("nobody", 401), ("worker", 403), ("viewer", 200)):
        assert await house.ask("management", "HEAD", "/v1/status", house.tokens[holder]) == (status, "")
    assert await house.ask("management", "HEAD", "/v1/freeze", house.tokens["operator"]) == (405, "")

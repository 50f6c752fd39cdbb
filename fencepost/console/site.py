"""The console as a web server has it: each address, who may look, and what a browser may do with the answer."""

import asyncio
import re
import traceback
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Final
from urllib.parse import quote

import structlog
from aiohttp import web

from fencepost.config.console_file import ConsoleConfig
from fencepost.console.actions import ACTIONS, Action
from fencepost.console.context import PageContext
from fencepost.console.frame import build_frame
from fencepost.console.guard import rejection_reason
from fencepost.console.outcome import Outcome, perform
from fencepost.console.pages import FILES, PAGES
from fencepost.console.pages.page import File, Page
from fencepost.console.rendering import STATIC, Renderer, changed_regions, sse_message
from fencepost.console.sessions import Session
from fencepost.console.sign_in import MALFORMED, UNRECOGNIZED, Authenticator
from fencepost.errors import Failure, Unrecognised

UPDATE_INTERVAL_S: Final = 1.0
"""Pause between two messages of a live page."""
LOGGED_FRAMES: Final = 6
"""Lines of code that the log names of a fault; what they worked on may be secret."""
LIVE: Final = "live"
"""The parameter with which an open page asks for its messages."""
HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self';"
    " img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",  # with none at all, a browser would not say which page sent a form
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
_CACHE_FOREVER: Final = "public, max-age=31536000, immutable"  # a file that changes gets another address
_URL_SAFE: Final = "/?&=%:+,~"
"""What stays as it is in an address that a page goes back to."""
_ROOT: Final = re.compile(r"\./|(?:\.\./)+")
_NOT_IN_NAMES: Final = re.compile(r"[^A-Za-z0-9-]")
_TYPES: Final = {"css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}

_log = structlog.get_logger("fencepost.console")
_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_SessionHandler = Callable[[web.Request, Session], Awaitable[web.StreamResponse]]


@dataclass(frozen=True, slots=True, eq=False)
class Site:
    """One console.

    Attributes:
        door: lets people in.
        wall_ms: this host's clock.
        fresh_key: returns a new operation key.
    """

    config: ConsoleConfig
    door: Authenticator
    drawing: Renderer
    wall_ms: Callable[[], int]
    fresh_key: Callable[[], str]

    def app(self) -> web.Application:
        """Return the whole site."""
        app = web.Application()
        app.on_response_prepare.append(_add_security_headers)
        add = app.router.add_route
        add("GET", "/static/{name}", self._answered(_static))
        add("POST", "/sign-in", self._answered(self._sign_in))
        add("POST", "/sign-out", self._answered(self._sign_out))
        add("POST", "/link", self._link)
        add("GET", "/enter", self._answered(self._enter))
        add("POST", "/zone", self._for_person(self._zone))
        for page in PAGES:
            add("GET", f"/{page.path}", self._for_person(partial(self._page, page)))
        for file in FILES:
            add("GET", f"/{file.path}", self._for_person(partial(self._file, file)))
        for act in ACTIONS:
            add("GET", f"/act/{act.name}", self._for_person(partial(self._question, act)))
            add("POST", f"/act/{act.name}", self._for_person(partial(self._act, act)))
        add("*", "/{nothing:.*}", self._answered(self._nothing))
        return app

    def _answered(self, answer: _Handler) -> _Handler:
        """Return a handler that answers only what the console's own pages ask, and never fails without a word."""

        async def handle(request: web.Request) -> web.StreamResponse:
            why = rejection_reason(request.method, request.headers, self.config.public)
            if why is not None:
                return web.Response(status=403, text=why)
            try:
                return await answer(request)
            except ConnectionError:
                raise  # nobody is there any more
            except Exception as error:  # noqa: BLE001 - the one middleware: a fault in a page must not end the console
                where = [
                    f"{each.filename}:{each.lineno}"
                    for each in traceback.extract_tb(error.__traceback__)[-LOGGED_FRAMES:]
                ]
                _log.error("a page failed", path=request.path, error=type(error).__name__, where=where)
                return self._fault(request, 500, "This page failed inside; the console’s log says where.")

        return handle

    def _for_person(self, answer: _SessionHandler) -> _Handler:
        """Return a handler for who has signed in; anybody else is asked to."""

        async def handle(request: web.Request) -> web.StreamResponse:
            session = self.door.who(request)
            if session is None:
                return self._sign_in_page(request, _relative_url(request), self.door.gone(request))
            try:
                return await answer(request, session)
            except Unrecognised as fault:
                self.door.forget(request)
                return self._sign_in_page(request, _relative_url(request), str(fault))

        return self._answered(handle)

    # ---- pages

    async def _page(self, page: Page, request: web.Request, session: Session) -> web.StreamResponse:
        if LIVE in request.query:
            return await self._live(page, request, session)
        return _html(self.drawing.page(page.template, await self._facts(page, request, session)))

    async def _live(self, page: Page, request: web.Request, session: Session) -> web.StreamResponse:
        """Tell an open page what has changed, every `UPDATE_INTERVAL_S`, until it goes away."""
        before = self.drawing.parts(page.template, await self._facts(page, request, session))
        stream = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await stream.prepare(request)
        new: Mapping[str, str] = before
        try:
            while True:
                await stream.write(sse_message(new))
                await asyncio.sleep(UPDATE_INTERVAL_S)
                parts = self.drawing.parts(page.template, await self._facts(page, request, session))
                new, before = changed_regions(before, parts, always=("fresh",)), parts
        except (ConnectionError, Unrecognised):
            return stream  # the page comes back, and is told then

    async def _file(self, file: File, request: web.Request, session: Session) -> web.StreamResponse:
        """Send a file as it comes; one that breaks off never looks whole."""
        pieces = file.pieces(self._asked(request, session))
        try:
            first = await anext(pieces, b"")
        except Failure as fault:
            return self._fault(request, 503, str(fault))
        name = "-".join(_NOT_IN_NAMES.sub("", each) for each in (*request.match_info.values(), *request.query.values()))
        headers = {
            "Content-Type": "text/plain; charset=utf-8",
            "Content-Disposition": f'attachment; filename="{name}.txt"',
        }
        answer = web.StreamResponse(headers=headers)
        await answer.prepare(request)
        await answer.write(first)
        try:
            async for piece in pieces:
                await answer.write(piece)
        except Failure as fault:
            raise ConnectionAbortedError(str(fault)) from fault
        return answer

    async def _facts(self, page: Page, request: web.Request, session: Session) -> dict[str, object]:
        """Return what a page's template is given: its own facts, and what stands around every page."""
        asked = self._asked(request, session)
        facts, status = await asyncio.gather(page.facts(asked), asked.read("/v1/status"))
        now = self._now()
        around = {"asked": asked, "frame": build_frame(status, now), "here": page.path, "query": request.query}
        return {**self._everywhere(request), **around, **facts, "times": asked.times}

    def _asked(self, request: web.Request, session: Session, form: Mapping[str, str] | None = None) -> PageContext:
        params = {**request.query, **request.match_info, **(form or {})}
        return PageContext(session, params, self._now())

    def _everywhere(self, request: web.Request) -> dict[str, object]:
        """Return what every template is given, whoever looks."""
        return {"root": _root(request), "pages": PAGES, "back": _relative_url(request)}

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self.wall_ms() / 1_000, UTC)

    # ---- changes

    async def _question(self, act: Action, request: web.Request, session: Session) -> web.StreamResponse:
        """Ask whether something is meant, and give that a key."""
        asked = self._asked(request, session)
        facts = {"act": act, "asked": asked, "times": asked.times, "key": self.fresh_key(), "fields": asked.params}
        return _html(self.drawing.page(act.template, {**self._everywhere(request), **facts, **await act.facts(asked)}))

    async def _act(self, act: Action, request: web.Request, session: Session) -> web.StreamResponse:
        """Ask for a change, and say how that ended: done, not done, or not known."""
        form = await _form(request)
        key, credential = form.pop("key", ""), form.pop("credential", None)
        outcome = await self._outcome(act, form, key, session, credential)
        if outcome.kind == "not_done":
            key = self.fresh_key()  # whoever tries again asks anew; the old key may be answered with the old refusal
        facts = {"act": act, "fields": form, "key": key, "outcome": outcome, "with_credential": credential is not None}
        facts["asked"] = self._asked(request, session)
        return _html(self.drawing.page("outcome.html", {**self._everywhere(request), **facts}))

    async def _outcome(
        self, act: Action, form: Mapping[str, str], key: str, session: Session, credential: str | None
    ) -> Outcome:
        """Ask for a change as the person who has signed in, or by a credential that is for this one change and not kept."""
        if credential is None:
            return await perform(act, form, key, session.account)
        account = self.door.account(credential)
        if account is None:
            return Outcome("not_done", "Not done.", MALFORMED)
        try:
            return await perform(act, form, key, account)
        except Unrecognised:
            return Outcome("not_done", "Not done.", UNRECOGNIZED)

    # ---- the person

    async def _sign_in(self, request: web.Request) -> web.StreamResponse:
        form = await _form(request)
        return await self._let_in(request, form.get("token", ""), form.get("zone", ""), form.get("back", ""))

    async def _link(self, request: web.Request) -> web.StreamResponse:
        """Answer a program that shows a credential with an address that lets a person in, once.

        No page can have a browser send that header to another site without asking first, and nothing here allows it.
        """
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        if scheme != "Bearer" or rejection_reason("GET", request.headers, self.config.public) is not None:
            return web.Response(status=403)
        return web.Response(text=f"enter?code={self.door.links.make(token)}")

    async def _enter(self, request: web.Request) -> web.StreamResponse:
        token = self.door.links.take(request.query.get("code", ""))
        if token is None:
            return self._sign_in_page(request, "", "This address was used already, or is too old.")
        return await self._let_in(request, token, "", "")

    async def _let_in(self, request: web.Request, token: str, zone: str, back: str) -> web.StreamResponse:
        let = await self.door.let_in(token, zone)
        if let.trouble is not None:
            return self._sign_in_page(request, back, let.trouble, let.invited)
        return web.Response(
            status=303, headers={"Location": f"./{quote(back, safe=_URL_SAFE)}", "Set-Cookie": let.header}
        )

    async def _sign_out(self, request: web.Request) -> web.StreamResponse:
        return web.Response(status=303, headers={"Location": "./", "Set-Cookie": self.door.forget(request)})

    async def _zone(self, request: web.Request, session: Session) -> web.StreamResponse:
        form = await _form(request)
        session.choose_zone(form.get("zone", ""))
        return web.Response(status=303, headers={"Location": f"./{quote(form.get('back', ''), safe=_URL_SAFE)}"})

    def _sign_in_page(self, request: web.Request, back: str, says: str, invited: str | None = None) -> web.Response:
        facts = {**self._everywhere(request), "back": back, "says": says, "invited": invited}
        asks_itself = LIVE in request.query or "HX-Request" in request.headers
        return _html(self.drawing.page("sign_in.html", facts), status=401 if asks_itself else 200)

    async def _nothing(self, request: web.Request) -> web.StreamResponse:
        return self._fault(request, 404, "There is no such page.")

    def _fault(self, request: web.Request, status: int, says: str) -> web.Response:
        return _html(self.drawing.page("error.html", {**self._everywhere(request), "says": says}), status=status)


async def _static(request: web.Request) -> web.StreamResponse:
    name = request.match_info["name"]
    if name not in {each.name for each in STATIC.iterdir()}:
        return web.Response(status=404)
    kind = _TYPES[name.rpartition(".")[2]]
    return web.Response(
        body=(STATIC / name).read_bytes(), headers={"Content-Type": kind, "Cache-Control": _CACHE_FOREVER}
    )


async def _add_security_headers(_: web.Request, response: web.StreamResponse) -> None:
    for name, value in HEADERS.items():
        response.headers[name] = value
    response.headers.setdefault("Cache-Control", "no-store")


def _root(request: web.Request) -> str:
    """Return the way from the page that a person has in front of them to the console's own address.

    What a page asks for goes into that page, whose script says where it stands: a proxy may have put a path before it.
    """
    said = request.headers.get("Console-Root", "")
    return said if _ROOT.fullmatch(said) else "../" * (request.path.count("/") - 1) or "./"


def _relative_url(request: web.Request) -> str:
    """Return what a person has in front of them, relative to the console's own address."""
    return str(request.rel_url.without_query_params(LIVE)).removeprefix("/")


async def _form(request: web.Request) -> dict[str, str]:
    """Return the fields of a form, as text."""
    return {name: value for name, value in (await request.post()).items() if isinstance(value, str)}


def _html(text: str, status: int = 200) -> web.Response:
    return web.Response(text=text, status=status, content_type="text/html")

"""The console's routes, authentication and security headers."""

import asyncio
import re
import traceback
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import count
from typing import Final
from urllib.parse import quote

import structlog
from aiohttp import web

from fencepost.client import api
from fencepost.config.console_file import ConsoleConfig
from fencepost.config.invitation import Invitation
from fencepost.console.access.guard import rejection_reason
from fencepost.console.access.invitations import TOKEN_BYTES, activate_token, decode_invitation
from fencepost.console.access.sessions import Session
from fencepost.console.access.sign_in import MALFORMED, UNRECOGNIZED, Authenticator, SignInResult, is_invitation
from fencepost.console.api_proxy import ApiProxy, api_disabled
from fencepost.console.context import BadRequest, PageContext, Params, fetch_schedule_zone
from fencepost.console.dialogs.actions import ACTIONS, AnyAction
from fencepost.console.dialogs.form_keys import FormKey, FormKeys
from fencepost.console.dialogs.outcome import Outcome, not_sent, perform
from fencepost.console.dialogs.review import ANSWERS, Submission
from fencepost.console.filters import join_range_times
from fencepost.console.frame import build_frame
from fencepost.console.health import Readiness, serve_healthz
from fencepost.console.pages import FILES, PAGES
from fencepost.console.pages.page import File, Page
from fencepost.console.rendering import STATIC, Renderer, changed_regions, sse_message
from fencepost.console.times import Times
from fencepost.errors import Failure, InputError, Unauthenticated, Uncertain
from fencepost.models.runs import RERUN
from fencepost.models.uuid7 import uuid7_ms

UPDATE_INTERVAL_S: Final = 1.0
PROXIED_UPDATES: Final = 60
"""After this many, the browser must reconnect, so that a single sign-on proxy checks the user again."""
LOGGED_FRAMES: Final = 6
"""Only the locations of an exception are logged, because its values may be secret."""
LIVE: Final = "live"
"""The query parameter that requests a page's event stream."""
HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self';"
    " img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",  # with no-referrer, forms would lack their Origin
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Console-Reply": "true",  # by which the script tells a reply from a proxy's error page
}
_CACHE_FOREVER: Final = "public, max-age=31536000, immutable"  # static URLs contain a content hash
_DIALOG_FORM: Final = "form#confirmation"
"""How htmx names the form of `action.html`, which has the user's input."""
_URL_SAFE: Final = "/?&=%:+,~"
_ROOT: Final = re.compile(r"\./|(?:\.\./)+")
_NOT_IN_NAMES: Final = re.compile(r"[^A-Za-z0-9-]")
_TYPES: Final = {"css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}

_log = structlog.get_logger("fencepost.console")
_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_SessionHandler = Callable[[web.Request, Session], Awaitable[web.StreamResponse]]


@dataclass(frozen=True, slots=True, eq=False)
class Site:
    """The web application. `proxy`, if set, serves `/v1`."""

    config: ConsoleConfig
    auth: Authenticator
    renderer: Renderer
    wall_ms: Callable[[], int]
    keys: FormKeys
    proxy: ApiProxy | None = None

    def app(self) -> web.Application:
        """Build the application with security headers and the routes for pages, actions, sign-in, files and `/v1`."""
        app = web.Application()
        app.on_response_prepare.append(_add_security_headers)
        add = app.router.add_route
        add("*", "/v1/{route:.*}", api_disabled if self.proxy is None else self.proxy.handle)
        app.router.add_get("/healthz", serve_healthz)
        app.router.add_get("/readyz", Readiness(self.auth.voters).serve)
        add("GET", "/static/{name}", self._guarded(_serve_static))
        add("POST", "/sign-in", self._guarded(self._sign_in))
        add("POST", "/join", self._guarded(self._join))
        add("POST", "/sign-out", self._guarded(self._sign_out))
        add("POST", "/link", self._create_sign_in_link)
        add("GET", "/enter", self._guarded(self._redeem_sign_in_link))
        add("POST", "/zone", self._authenticated(self._set_zone))
        add("POST", "/review", self._authenticated(self._submit_answers))
        for page in PAGES:
            add("GET", f"/{page.path}", self._authenticated(partial(self._serve_page, page)))
        for file in FILES:
            add("GET", f"/{file.path}", self._authenticated(partial(self._stream_download, file)))
        for action in ACTIONS:
            add("GET", f"/act/{action.name}", self._authenticated(partial(self._serve_dialog, action)))
            add("POST", f"/act/{action.name}", self._authenticated(partial(self._submit, action)))
        add("*", "/{nothing:.*}", self._guarded(self._not_found))
        return app

    def _guarded(self, handler: _Handler) -> _Handler:
        """Wrap a handler to answer 403 for a wrong host or origin, and to log exceptions and show an error page."""

        async def handle(request: web.Request) -> web.StreamResponse:
            """Reject a disallowed request with 403, or call `handler`; log an unexpected error and respond 500."""
            reason = rejection_reason(request.method, request.headers, self.config.public, self.config.host_names)
            if reason is not None:
                return web.Response(status=403, text=reason)
            try:
                return await handler(request)
            except ConnectionError:
                raise  # the browser disconnected
            except BadRequest as error:
                return self._error_page(request, error.status, str(error))
            except Exception as error:  # noqa: BLE001 - a bug in one page must not stop the console
                frames = [
                    f"{each.filename}:{each.lineno}"
                    for each in traceback.extract_tb(error.__traceback__)[-LOGGED_FRAMES:]
                ]
                _log.error("page failed", path=request.path, error=type(error).__name__, where=frames)
                return self._error_page(request, 500, "Internal error. See the console’s log.")

        return handle

    def _authenticated(self, handler: _SessionHandler) -> _Handler:
        """Wrap a handler with the cross-site checks and pass it the session.

        Shows the sign-in page if there is no session. If the voters reject the credential, signs the user out first.
        """

        async def handle(request: web.Request) -> web.StreamResponse:
            """Call `handler` with the session, or show the sign-in page; sign out if the cluster rejects the token."""
            session = await self.auth.authenticate(request)
            if isinstance(session, SignInResult):
                return self._deny(request, session)
            try:
                return await handler(request, session)
            except Unauthenticated as error:
                self.auth.sign_out(request)
                return self._deny(request, SignInResult(error=str(error)))

        return self._guarded(handle)

    # ---- pages

    async def _serve_page(self, page: Page, request: web.Request, session: Session) -> web.StreamResponse:
        """Render a page, or serve its live updates if the query requests them."""
        if LIVE in request.query:
            return await self._stream_updates(page, request, session)
        return _html_response(self.renderer.render(page.template, await self._page_data(page, request, session)))

    async def _stream_updates(self, page: Page, request: web.Request, session: Session) -> web.StreamResponse:
        """Stream a page's changed regions until the browser disconnects or the session is no longer valid."""
        before = self.renderer.render_regions(page.template, await self._page_data(page, request, session))
        stream = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await stream.prepare(request)
        new: Mapping[str, str] = before
        with suppress(ConnectionError, Unauthenticated):
            for _ in range(PROXIED_UPDATES) if session.is_proxied else count():
                if not self.auth.is_signed_in(request):
                    break
                await stream.write(sse_message(new))
                await asyncio.sleep(UPDATE_INTERVAL_S)
                parts = self.renderer.render_regions(page.template, await self._page_data(page, request, session))
                new, before = changed_regions(before, parts, always=("fresh",)), parts
        return stream  # the browser reconnects, and is authenticated again

    async def _stream_download(self, file: File, request: web.Request, session: Session) -> web.StreamResponse:
        """Stream a text file as an attachment; a failure before the first chunk gives a 503 page.

        A later failure aborts the connection, so that a partial file never looks complete.
        """
        chunks = file.chunks(await self._context(request, session))
        try:
            first = await anext(chunks, b"")
        except Failure as error:
            return self._error_page(request, 503, str(error))
        name = "-".join(_NOT_IN_NAMES.sub("", each) for each in (*request.match_info.values(), *request.query.values()))
        headers = {
            "Content-Type": "text/plain; charset=utf-8",
            "Content-Disposition": f'attachment; filename="{name}.txt"',
        }
        response = web.StreamResponse(headers=headers)
        await response.prepare(request)
        await response.write(first)
        try:
            async for chunk in chunks:
                await response.write(chunk)
        except Failure as error:
            raise ConnectionAbortedError(str(error)) from error
        return response

    async def _page_data(self, page: Page, request: web.Request, session: Session) -> dict[str, object]:
        """Fetch a page's template data, and the cluster status for the header that all pages share."""
        ctx = await self._context(request, session)
        data, status = await asyncio.gather(page.load(ctx), ctx.read(api.status()))
        if status.error is None and not build_frame(status, self._now()).live:  # a long search is not an outage
            status = await ctx.read(api.status())
        now = self._now()
        frame_data: dict[str, object] = {
            "ctx": ctx,
            "frame": build_frame(status, now),
            "here": page.path,
            "query": request.query,
        }
        frame_data["issue_key"] = self.keys.issue
        return {**self._common_data(request), **frame_data, **data, "times": ctx.times}

    async def _context(
        self, request: web.Request, session: Session, form: Mapping[str, str] = frozendict()
    ) -> PageContext:
        """Build the page context; form fields override path parameters, which override the query."""
        params = Params(join_range_times({**request.query, **request.match_info, **form}))
        return PageContext(session, params, self._now(), _root_url(request), await fetch_schedule_zone(session, params))

    def _common_data(self, request: web.Request) -> dict[str, object]:
        """Return the data for every template: the console's root URL, the list of pages and this page's URL."""
        return {"root": _root_url(request), "pages": PAGES, "back": _relative_url(request)}

    def _now(self) -> datetime:
        """Return the injected wall clock's time, in UTC."""
        return datetime.fromtimestamp(self.wall_ms() / 1_000, UTC)

    # ---- changes

    async def _serve_dialog(self, action: AnyAction, request: web.Request, session: Session) -> web.StreamResponse:
        """Fetch the data for an action's confirmation dialog, if any, and render it with a new idempotency key."""
        ctx = await self._context(request, session)
        data: dict[str, object] = {
            "action": action,
            "ctx": ctx,
            "times": ctx.times,
            "key": self.keys.issue(),
            "fields": ctx.params,
        }
        data |= await action.load(ctx) if action.load else {}
        return _html_response(self.renderer.render(f"actions/{action.name}.html", self._common_data(request) | data))

    async def _submit(self, action: AnyAction, request: web.Request, session: Session) -> web.StreamResponse:
        """Perform a submitted action and render its outcome.

        The form keeps its idempotency key, unless nothing was done under it and nothing can be.
        """
        form = await _read_form(request)
        key, credential = self._take_key(form), form.pop("credential", None)
        ctx = await self._context(request, session, form)
        outcome = await self._perform_action(action, form, key, session, credential)
        needs_new_key = outcome.kind == "not_done" and outcome.fields is None  # the old one could replay the refusal
        data: dict[str, object] = {
            "action": action,
            "fields": outcome.fields or form,
            "key": self.keys.issue() if needs_new_key else key.text,
            "is_resent": not needs_new_key,
            "outcome": outcome,
            "with_credential": credential is not None,
            "ctx": ctx,
        }
        if needs_new_key and not outcome.is_final and request.headers.get("HX-Source") == _DIALOG_FORM:
            refusal = _html_response(self.renderer.render("refusal.html", {**self._common_data(request), **data}))
            refusal.headers["HX-Retarget"] = "#refusal"
            return refusal
        return _html_response(self.renderer.render("outcome.html", {**self._common_data(request), **data}))

    async def _submit_answers(self, request: web.Request, session: Session) -> web.StreamResponse:
        """Resolve or rerun each run as answered, and render what took effect and the questions that remain."""
        form, ctx = await _read_form(request), await self._context(request, session)
        key, credential = self._take_key(form), form.pop("credential", "")
        operator = session.account if ctx.may_call("POST", RERUN.path) else self.auth.account(credential)
        questions = await Submission(form, key, session.account, operator).send()
        # The old key would replay a refusal, but only it can settle an unknown outcome.
        keeps_key = any(each.outcome and each.outcome.kind == "unknown" for each in questions)
        data = {
            "ctx": ctx,
            "questions": questions,
            "answers": ANSWERS,
            "because": form.get("because", ""),
            "key": key.text if keeps_key else self.keys.issue(),
            "is_resent": keeps_key,
            "is_submitted": True,
        }
        return _html_response(self.renderer.render("review_form.html", {**self._common_data(request), **data}))

    def _take_key(self, form: dict[str, str]) -> FormKey:
        """Remove the idempotency key from a form. It becomes a header, so anything but a UUIDv7 is a `BadRequest`."""
        key = form.pop("key", "")
        if uuid7_ms(key) is None:
            raise BadRequest("The form’s key is missing or damaged. Reload the page and submit it again.")
        return self.keys.use(key, is_resent=bool(form.pop("resent", "")))

    async def _perform_action(
        self, action: AnyAction, form: Mapping[str, str], key: FormKey, session: Session, credential: str | None
    ) -> Outcome:
        """Perform an action as the signed-in user, or with a `credential` that is used once and not stored."""
        if credential is None:
            return await perform(action, form, key, session.account)
        account = self.auth.account(credential)
        if account is None:
            return not_sent(key, MALFORMED)
        try:
            return await perform(action, form, key, account)
        except Unauthenticated:
            return not_sent(key, UNRECOGNIZED)

    # ---- sessions

    async def _sign_in(self, request: web.Request) -> web.StreamResponse:
        """Start a session with the form's token and redirect back, or offer a new token for an invitation."""
        form = await _read_form(request)
        pasted, back = form.get("token", ""), form.get("back", "")
        if not is_invitation(pasted):
            return await self._start_session(request, pasted, form.get("zone", ""), back)
        try:
            return self._join_page(request, back, decode_invitation(pasted), self.auth.sessions.token_hex(TOKEN_BYTES))
        except InputError as error:
            return self._sign_in_page(request, back, str(error))

    async def _join(self, request: web.Request) -> web.StreamResponse:
        """Redeem an invitation for the offered token and sign in. After a failure, offer the same token again."""
        form = await _read_form(request)
        token, back = form.get("token", ""), form.get("back", "")
        try:
            invitation = decode_invitation(form.get("invitation", ""))
            await activate_token(self.auth.voters, invitation, token, self.keys.generate())
        except InputError as error:
            return self._sign_in_page(request, back, str(error))
        except Failure as error:
            return self._join_page(request, back, invitation, token, error.summary)
        except Uncertain:
            detail = "No voter confirmed that the token is active. Keep it and try again, which is safe."
            return self._join_page(request, back, invitation, token, detail)
        return await self._start_session(request, token, form.get("zone", ""), back)

    def _join_page(
        self, request: web.Request, back: str, invitation: Invitation, token: str, detail: str = ""
    ) -> web.Response:
        data = {**self._sign_in_data(request, back, detail), "invitation": invitation, "token": token}
        return _html_response(self.renderer.render("join.html", data))

    async def _create_sign_in_link(self, request: web.Request) -> web.StreamResponse:
        """Exchange a bearer token that the voters accept for a single-use sign-in link.

        A cross-site request with this header needs a CORS preflight, which the console never grants.
        """
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        if (
            scheme != "Bearer"
            or rejection_reason("GET", request.headers, self.config.public, self.config.host_names) is not None
        ):
            return web.Response(status=403)
        verified = await self.auth.verify(token)
        if isinstance(verified, SignInResult):
            return web.Response(status=503 if verified.retryable else 401, text=verified.error)
        return web.Response(text=f"enter?code={self.auth.links.create_code(token.strip())}")

    async def _redeem_sign_in_link(self, request: web.Request) -> web.StreamResponse:
        """Consume a single-use sign-in link and start a session, or show the sign-in page with an error."""
        token = self.auth.links.redeem_code(request.query.get("code", ""))
        if token is None:
            return self._sign_in_page(request, "", "This link was already used or has expired.")
        return await self._start_session(request, token, "", "")

    async def _start_session(self, request: web.Request, token: str, zone: str, back: str) -> web.StreamResponse:
        """Sign in, set the session cookie and redirect to `back`; on failure, show the sign-in page."""
        result = await self.auth.sign_in(token, zone)
        if result.error is not None:
            return self._sign_in_page(request, back, result.error)
        return web.Response(
            status=303, headers={"Location": f"./{quote(back, safe=_URL_SAFE)}", "Set-Cookie": result.header}
        )

    async def _sign_out(self, request: web.Request) -> web.StreamResponse:
        """Delete the session, clear its cookie and redirect to the console's root."""
        return web.Response(status=303, headers={"Location": "./", "Set-Cookie": self.auth.sign_out(request)})

    async def _set_zone(self, request: web.Request, session: Session) -> web.StreamResponse:
        """Store the submitted time zone choice in the session and redirect back."""
        form = await _read_form(request)
        session.set_browser_zone(form.get("browser_zone") or session.browser_zone)
        session.choose_zone(form.get("zone", ""))
        return web.Response(status=303, headers={"Location": f"./{quote(form.get('back', ''), safe=_URL_SAFE)}"})

    def _deny(self, request: web.Request, result: SignInResult) -> web.Response:
        """Show the sign-in page, or an error if a proxy chooses the token, which signing in could not replace."""
        if not self.auth.proxy_token(request):
            return self._sign_in_page(request, _relative_url(request), result.error or "")
        if result.retryable:
            return self._error_page(request, 503, "Single sign-on is unavailable.", result.error)
        cause = "It is not one Fencepost token." if result.error == MALFORMED else result.error
        advice = f"{cause} Ask an operator to check the token that the proxy sends in {self.auth.token_header}."
        return self._error_page(request, 401, "The proxy’s token was rejected.", advice)

    def _sign_in_page(self, request: web.Request, back: str, detail: str) -> web.Response:
        """Render the sign-in page, with status 401 for background requests and 200 otherwise.

        `back` is the URL to open afterwards, and `detail` the error.
        """
        data = self._sign_in_data(request, back, detail)
        is_background = LIVE in request.query or "HX-Request" in request.headers
        return _html_response(self.renderer.render("sign_in.html", data), status=401 if is_background else 200)

    def _sign_in_data(self, request: web.Request, back: str, detail: str) -> dict[str, object]:
        sentence = detail and f"{detail[0].upper()}{detail[1:].removesuffix('.')}."
        times = Times(self._now(), "utc", "UTC")
        return {**self._common_data(request), "back": back, "detail": sentence, "times": times}

    async def _not_found(self, request: web.Request) -> web.StreamResponse:
        """Respond to an unknown URL with the HTML error page and status 404."""
        return self._error_page(request, 404, "Page not found.")

    def _error_page(self, request: web.Request, status: int, detail: str, advice: str | None = None) -> web.Response:
        """Render the HTML error page with the message `detail`, as a response with this HTTP status."""
        data = {**self._common_data(request), "detail": detail, "advice": advice}
        return _html_response(self.renderer.render("error.html", data), status=status)


async def _serve_static(request: web.Request) -> web.StreamResponse:
    """Serve a bundled static file with long-lived caching, or respond 404."""
    name = request.match_info["name"]
    if name not in {each.name for each in STATIC.iterdir()}:
        return web.Response(status=404)
    kind = _TYPES[name.rpartition(".")[2]]
    return web.Response(
        body=(STATIC / name).read_bytes(), headers={"Content-Type": kind, "Cache-Control": _CACHE_FOREVER}
    )


async def _add_security_headers(_: web.Request, response: web.StreamResponse) -> None:
    """Set the security headers, and disable caching unless the response has its own policy."""
    for name, value in HEADERS.items():
        response.headers[name] = value
    response.headers.setdefault("Cache-Control", "no-store")


def _root_url(request: web.Request) -> str:
    """Return the relative URL from the displayed page to the console's root, which may be behind a proxy prefix.

    A fragment is inserted into another page, whose script sends that page's value in a header.
    """
    header = request.headers.get("Console-Root", "")
    return header if _ROOT.fullmatch(header) else "../" * (request.path.count("/") - 1) or "./"


def _relative_url(request: web.Request) -> str:
    """Return the page's URL relative to the console's root, without the live update parameter."""
    return str(request.rel_url.without_query_params(LIVE)).removeprefix("/")


async def _read_form(request: web.Request) -> dict[str, str]:
    """Return the fields of a form, as text. Raises `BadRequest` if it cannot be read."""
    try:
        fields = {name: value for name, value in (await request.post()).items() if isinstance(value, str)}
        "".join((*fields, *fields.values())).encode()  # a charset such as UTF-7 can yield surrogates
    except web.HTTPRequestEntityTooLarge:
        raise BadRequest("The form is larger than 1 MiB. Shorten its text, or select fewer runs.", 413) from None
    except ValueError, LookupError:  # the latter for an unknown charset
        raise BadRequest("The form is malformed, or is not UTF-8. Reload the page and submit it again.") from None
    return fields


def _html_response(text: str, status: int = 200) -> web.Response:
    """Wrap rendered HTML in a `text/html` response."""
    return web.Response(text=text, status=status, content_type="text/html")

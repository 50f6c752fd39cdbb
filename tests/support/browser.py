"""Chromium driven by Playwright, with page errors reported as test failures. For tests marked `host`."""

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

AXE = Path(__file__).parents[2] / ".venv" / "host" / "node_modules" / "axe-core" / "axe.min.js"
RECORD_CSP_VIOLATIONS = "window.reported = []; addEventListener('securitypolicyviolation', (e) => reported.push(`${e.violatedDirective} ${e.blockedURI}`));"
SIZES = {390: 844, 1280: 800, 1920: 1080}


@asynccontextmanager
async def browser() -> AsyncIterator[Any]:
    """Launch Chromium, or fail with installation instructions."""
    from playwright.async_api import async_playwright  # noqa: PLC0415 - installed only for host tests

    os.environ.setdefault("FONTCONFIG_FILE", str(Path(__file__).parent / "fonts.conf"))
    program = shutil.which("chromium")
    assert program, "no chromium: apt-get install chromium"
    async with async_playwright() as playwright:
        chromium = await playwright.chromium.launch(executable_path=program)
        try:
            yield chromium
        finally:
            await chromium.close()


@asynccontextmanager
async def page(
    chromium: Any,
    url: str,
    *,
    width: int = 1280,
    dark: bool = False,
    expected_errors: tuple[str, ...] = (),
    **context_options: Any,
) -> AsyncIterator[Any]:
    """Yield a page in a new, signed-out browser context.

    Fails on a Content Security Policy violation, a request to another host, or a script or console error that
    contains none of `expected_errors`.
    """
    size = {"width": width, "height": SIZES.get(width, 800)}
    scheme = "dark" if dark else "light"
    context = await chromium.new_context(
        viewport=size, color_scheme=scheme, timezone_id="Europe/Berlin", locale="en-GB", **context_options
    )
    found, own_host, reported = await context.new_page(), urlsplit(url).netloc, list[str]()
    await context.add_init_script(RECORD_CSP_VIOLATIONS)
    found.on("console", lambda each: reported.append(f"console: {each.text}") if _is_page_error(each) else None)
    found.on("pageerror", lambda error: reported.append(f"script: {error}"))
    found.on("request", lambda each: reported.append(f"left: {each.url}") if _is_external(each.url, own_host) else None)
    try:
        yield found
        reported += await found.evaluate("window.reported ?? []")
    finally:
        await context.close()
    reported = [each for each in reported if not any(text in each for text in expected_errors)]
    assert not reported, reported


def _is_page_error(message: Any) -> bool:
    """Return whether a console message is a page error. Connection errors are ignored."""
    return message.type == "error" and not any(each in message.text for each in ("net::ERR", "htmx:sse:error"))


def _is_external(url: str, own_host: str) -> bool:
    """Return whether loading `url` contacts a host other than `own_host`."""
    return urlsplit(url).netloc != own_host and not url.startswith(("data:", "blob:", "about:"))


async def accessibility_violations(window: Any) -> list[str]:
    """Return the serious and critical accessibility violations that axe-core finds."""
    await window.evaluate(AXE.read_text())
    found = await window.evaluate("axe.run(document, {resultTypes: ['violations']})")
    return [
        f"{each['id']}: {node['html'][:200]}"
        for each in found["violations"]
        if each["impact"] in {"serious", "critical"}
        for node in each["nodes"]
    ]

"""The list of all work that awaits a decision."""

from typing import Final

from fencepost.client import api
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.pages.page import PageData

ROWS: Final = 50


async def decisions(ctx: PageContext) -> PageData:
    """Load a page of the owner's list. It is read again after each change, so that a settled item leaves at once."""
    changes = await ctx.search(api.events(changes=True, limit=1))
    version = [each.revision for each in changes.rows]
    call = api.decisions(after=ctx.param("after"), limit=ROWS)
    return {"fetched": await ctx.search(call, "after", fresh_s=SLOW_REFRESH_S, version=version)}

"""The routes. They have no authentication: add yours before you expose them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Annotated

from fastapi import FastAPI, HTTPException, Path, Request, status
from pydantic import AwareDatetime, BaseModel, ConfigDict, Field
from sqlalchemy.exc import IntegrityError, NoResultFound

import fencepost
from subscriptions import models, outbox, provider
from subscriptions.models import Renewal, Session, State, Subscription, build_reference, build_renewal, lock_renewal

PRICE_CENTS = 900

Number = Annotated[int, Path(ge=1, lt=2**31)]
DueTime = Annotated[AwareDatetime, Field(ge=datetime(2000, 1, 1, tzinfo=UTC), lt=datetime(3000, 1, 1, tzinfo=UTC))]


class Change(BaseModel):
    model_config = ConfigDict(extra="forbid")

    due_at: DueTime | None = None
    is_enabled: bool | None = None


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This connects on first use. The timeout is how long an unreachable cluster delays a request.
    async with fencepost.AsyncClient.from_env(timeout=2) as app.state.client:
        yield
    await models.engine.dispose()


app = FastAPI(lifespan=lifespan)


@app.post("/customers/{customer}/subscription", status_code=status.HTTP_201_CREATED)
async def subscribe(request: Request, customer: Number) -> dict:
    async with Session.begin() as session:
        subscription = Subscription(customer=customer, cents=PRICE_CENTS, has_keys=provider.HAS_KEYS)
        session.add(subscription)
        try:
            await session.flush()
        except IntegrityError:
            raise HTTPException(status.HTTP_409_CONFLICT, "This customer already has a subscription.") from None
        row = build_renewal(subscription, period=1, starts_on=models.now().date())
        row.queue()
        session.add(row)
    await outbox.submit_after_commit(request.app.state.client, row)
    return _describe(row)


@app.patch("/customers/{customer}/renewals/{period}")
async def change_renewal(request: Request, customer: Number, period: Number, change: Change) -> dict:
    """Move, cancel or enable a renewal. The path names the period, so a repeated request cannot reach the next one."""
    async with Session.begin() as session:
        try:
            row = await lock_renewal(session, build_reference(customer, period))
        except NoResultFound:
            raise HTTPException(status.HTTP_404_NOT_FOUND, "There is no such renewal.") from None
        _apply(change, row)
        if row.state == State.PLANNED and row.is_due:
            row.queue()
    await outbox.submit_after_commit(request.app.state.client, row)
    return _describe(row)


@app.get("/customers/{customer}/renewals/{period}")
async def get_renewal(customer: Number, period: Number) -> dict:
    async with Session() as session:
        row = await session.get(Renewal, build_reference(customer, period))
    if row is None:
        raise HTTPException(status.HTTP_404_NOT_FOUND, "There is no such renewal.")
    return _describe(row)


def _apply(change: Change, row: Renewal) -> None:
    is_sent = row.state == State.SENT
    is_closed = row.state not in (State.PLANNED, *models.OPEN)
    if is_closed or (is_sent and change.due_at):
        raise HTTPException(status.HTTP_409_CONFLICT, f"It is too late: this renewal is {row.state}.")
    if change.due_at:
        row.due_at = change.due_at
    # Cancelling a renewal that was sent may not stop its charge, but the next period inherits the setting.
    if change.is_enabled is not None:
        row.is_enabled = change.is_enabled


def _describe(row: Renewal) -> dict:
    return {"reference": row.reference, "state": row.state, "due_at": row.due_at, "is_enabled": row.is_enabled}

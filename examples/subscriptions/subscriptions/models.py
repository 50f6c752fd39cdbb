"""The tables. `python -m subscriptions.models` creates them."""

import asyncio
import os
from datetime import UTC, date, datetime, time, timedelta
from enum import StrEnum, auto

from sqlalchemy import DateTime, Dialect, Enum, ForeignKey, Index, TypeDecorator, update
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

PERIOD = timedelta(days=30)
DATABASE_URL = os.environ.get("DATABASE_URL", "sqlite+aiosqlite:///subscriptions.sqlite3")

engine = create_async_engine(DATABASE_URL, pool_pre_ping=True)
Session = async_sessionmaker(engine, expire_on_commit=False)


def now() -> datetime:
    """Return the time. The tests replace this with their virtual clock."""
    return datetime.now(UTC)


class State(StrEnum):
    PLANNED = auto()  # not charged, and has no job
    QUEUED = auto()  # not charged, and needs a job
    SENT = auto()  # may have been charged
    PAID = auto()
    DECLINED = auto()
    WAIVED = auto()  # its job was resolved as not needed


OPEN = (State.QUEUED, State.SENT)


class UtcDateTime(TypeDecorator[datetime]):
    """Stores UTC, because SQLite discards a time's offset."""

    impl = DateTime
    cache_ok = True

    def process_bind_param(self, value: datetime | None, _dialect: Dialect) -> datetime | None:
        return value.astimezone(UTC).replace(tzinfo=None) if value else None

    def process_result_value(self, value: datetime | None, _dialect: Dialect) -> datetime | None:
        return value.replace(tzinfo=UTC) if value else None


class Base(DeclarativeBase):
    pass


class Subscription(Base):
    __tablename__ = "subscriptions"

    customer: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    cents: Mapped[int]
    has_keys: Mapped[bool]  # whether its provider honours idempotency keys


class Renewal(Base):
    """The charge for one period. Moving, cancelling and enabling it all change this one row."""

    __tablename__ = "renewals"
    __table_args__ = (Index("renewals_to_sweep", "state", "due_at"),)

    reference: Mapped[str] = mapped_column(primary_key=True)  # also the idempotency key
    customer: Mapped[int] = mapped_column(ForeignKey(Subscription.customer))
    period: Mapped[int]
    starts_on: Mapped[date]
    # These are copied from the subscription, so that every retry sends the same request.
    cents: Mapped[int]
    has_keys: Mapped[bool]

    due_at: Mapped[datetime] = mapped_column(UtcDateTime)
    is_enabled: Mapped[bool] = mapped_column(default=True)

    state: Mapped[State] = mapped_column(Enum(State, native_enum=False), default=State.PLANNED)
    version: Mapped[int]  # rises with every `set_state`
    job_number: Mapped[int] = mapped_column(default=1)  # rises only when the current job finds nothing to do
    queued_at: Mapped[datetime | None] = mapped_column(UtcDateTime)
    sent_at: Mapped[datetime | None] = mapped_column(UtcDateTime)
    sent_by_run: Mapped[str | None]
    charge_id: Mapped[str | None]  # the provider's
    resolution: Mapped[str | None]  # who closed the row and why, unless its own job did

    @property
    def job_id(self) -> str:
        return f"{self.reference}/job-{self.job_number}"

    @property
    def is_due(self) -> bool:
        return self.is_enabled and self.due_at <= now()

    def set_state(self, state: State) -> None:
        self.state = state
        self.version += 1

    def queue(self) -> None:
        self.set_state(State.QUEUED)
        self.queued_at = now()


def build_reference(customer: int, period: int) -> str:
    return f"customer-{customer}/period-{period}"


def build_renewal(subscription: Subscription, period: int, starts_on: date) -> Renewal:
    return Renewal(
        reference=build_reference(subscription.customer, period),
        customer=subscription.customer,
        period=period,
        starts_on=starts_on,
        cents=subscription.cents,
        has_keys=subscription.has_keys,
        due_at=datetime.combine(starts_on, time(), UTC),
        version=1,
    )


async def lock_renewal(session: AsyncSession, reference: str) -> Renewal:
    """Read a row, and lock it until the transaction finishes. Raises `NoResultFound` if it does not exist."""
    # An UPDATE that changes nothing takes the lock, because SQLAlchemy omits FOR UPDATE on SQLite.
    lock = update(Renewal).where(Renewal.reference == reference).values(version=Renewal.version)
    await session.execute(lock)
    return await session.get_one(Renewal, reference, populate_existing=True)


async def close_renewal(session: AsyncSession, row: Renewal, state: State) -> None:
    """Close a locked row, and plan the next period unless the card was declined."""
    row.set_state(state)
    if state == State.DECLINED:
        return
    if await session.get(Renewal, build_reference(row.customer, row.period + 1)):
        return
    subscription = await session.get_one(Subscription, row.customer)
    # A period that is paid late starts today, so a returning customer is not charged for the gap.
    started_on = max(row.starts_on, now().date())
    following = build_renewal(subscription, row.period + 1, started_on + PERIOD)
    following.is_enabled = row.is_enabled
    session.add(following)


async def create_tables() -> None:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(create_tables())

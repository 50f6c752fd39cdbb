"""A task for each newer kind of annotation. It must receive what a direct call would pass."""

from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, NamedTuple, Never, NewType, NotRequired, ReadOnly, TypedDict

import attrs
import msgspec

import fencepost

PRICE = Decimal("10.5")
DAY = date(2026, 12, 1)
KEEP = sentinel("KEEP")

type Job = fencepost.Run | None
type Location = str | Path
type Change[T] = T | KEEP
type Reversed[V, K] = dict[K, V]
type Row[*Ts] = tuple[date, *Ts]
type Prices = Decimal | list[Prices] | dict[str, Prices | None]
type Nested[T] = list[T | Nested[T]]
type Forest = list[Trunk]
type Trunk = dict[date, "Forest"]


@dataclass(frozen=True, slots=True)
class Patch:
    price: Decimal | KEEP | None = KEEP
    day: date = KEEP
    note: Change[Annotated[str, msgspec.Meta(max_length=3)]] = KEEP


@dataclass
class Node:
    patch: Patch | int
    children: list[Node] = field(default_factory=list)
    count: int = field(init=False, default=0)

    def __post_init__(self):
        self.count = len(self.children)


@dataclass
class Box[T]:
    item: T | KEEP = KEEP


@dataclass
class PriceBox(Box[Decimal]): ...


@attrs.frozen
class Label:
    day: date | KEEP = KEEP


class Refund(msgspec.Struct, tag=True, rename="camel", frozen=True):
    net_price: Decimal | KEEP = KEEP
    patches: tuple[Patch, ...] = ()


class Sale(msgspec.Struct, tag=True): ...


class Pair(NamedTuple):
    price: Change[Decimal]
    where: Location = "here"


class Order(TypedDict):
    price: ReadOnly[Decimal]
    due: "ReadOnly[NotRequired[date]]"  # noqa: UP037 - `__required_keys__` is then wrong
    paid: NotRequired[ReadOnly[date]]


class Totals[T](TypedDict, extra_items=ReadOnly[T]):
    day: date


class NamedTotals(Totals[Decimal]):
    name: NotRequired[str]


class Open(TypedDict, extra_items=Any): ...


class Closed(TypedDict, closed=True):
    price: Decimal


class AlsoClosed(TypedDict, extra_items=Never):
    price: Decimal


CASES = {
    "sentinel": (str | None | KEEP, "x"),
    "sentinel-and-none": (str | None | KEEP, None),
    "sentinel-in-list": (list[Change[Decimal]], [PRICE]),
    "defaults": (Patch, Patch()),
    "fields": (Patch, Patch(PRICE, DAY, "x")),
    "set": (frozenset[Patch], frozenset({Patch(None)})),
    "new-type": (NewType("Edit", Patch), Patch(PRICE)),
    "recursive-class": (Node | None, Node(1, [Node(Patch(PRICE))])),
    "generic-class": (tuple[Box[date], Box[date], PriceBox], (Box(DAY), Box(), PriceBox(PRICE))),
    "attrs": (list[Label], [Label(), Label(DAY)]),
    "structs": (list[Refund | Sale], [Refund(), Sale(), Refund(PRICE, (Patch(day=DAY),))]),
    "named-tuple": (Pair, Pair(PRICE)),
    "read-only": (list[Order], [{"price": PRICE}, {"price": PRICE, "due": DAY, "paid": DAY}]),
    "extra-items": (Totals[Decimal] | int, {"day": DAY, "eu": PRICE}),
    "inherited-extra-items": (NamedTotals, {"day": DAY, "name": "1", "eu": PRICE}),
    "records-as-extra-items": (Totals[Patch], {"day": DAY, "eu": Patch(PRICE)}),
    "any-extra-items": (Open, {"a": {"b": [1]}}),
    "closed": (tuple[Closed, AlsoClosed], ({"price": PRICE}, {"price": PRICE})),
    "alias": (Location, "a/b"),
    "alias-in-list": (list[Location | None], ["a/b", None]),
    "generic-alias": (Reversed[Decimal, date], {DAY: PRICE}),
    "variadic-alias": (Row[Decimal, int], (DAY, PRICE, 1)),
    "alias-of-itself": (Change[Change[Decimal]], PRICE),
    "recursive-alias": (Prices, [PRICE, {"a": [PRICE], "b": None}]),
    "recursive-generic-alias": (Nested[date], [DAY, [[DAY]]]),
    "mutual-aliases": (Forest, [{DAY: [{DAY: []}]}]),
    "frozendict": (frozendict[str, Patch], frozendict(a=Patch(PRICE))),
}
"""Each annotation, with a value for it."""


def _define(name, annotation, expected):
    @fencepost.task(name)
    def work(job: Job, value: annotation = KEEP):
        assert isinstance(job, fencepost.Run)
        assert repr(value) == repr(expected)  # unlike `==`, this also compares the types

    return work


TASKS = {name: _define(name, *case) for name, case in CASES.items()}


@fencepost.task("all", isolation="process")
def receive_all(job: Job, patch: Patch, totals: NamedTotals, order: Order, prices: Prices, where: Change[Location]):
    assert isinstance(job, fencepost.Run)
    assert (patch, totals, order) == (Patch(PRICE), {"day": DAY, "eu": PRICE}, {"price": PRICE})
    assert (prices, where) == ([[PRICE]], "a/b")

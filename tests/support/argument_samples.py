"""Seeded task arguments made of partly set pydantic models. Earlier releases import this file too."""

import random
from collections import deque
from dataclasses import dataclass, is_dataclass
from datetime import date
from decimal import Decimal

import pydantic

VALUES = {
    "name": ["x", 'é "\\', "omit"],
    "email": ["a@shop.example"],
    "currency": ["EUR", "USD"],
    "weight": [0.0, 1.5],
    "price": [Decimal("0.10"), Decimal(7)],
    "dueDate": [date(2026, 1, 31)],
    "tags": [(), ("a", "b")],
    "address": [{}, {"street": "High St"}, {"country": "DE"}],
}
"""Inputs by field. Some equal the default, and must still arrive set."""


class Application:
    """One version of an application's models. A `currency` of `...` makes that field required."""

    def __init__(self, currency="EUR", country="DE"):
        default_currency, default_country = currency, country

        class Address(pydantic.BaseModel, frozen=True):
            street: str | None = None
            country: str = default_country

        class Patch(pydantic.BaseModel, frozen=True):
            id: int
            name: str | None = None
            email: str | None = None
            currency: str = default_currency
            weight: float = 0.0
            price: Decimal = Decimal("0.10")
            due: date | None = pydantic.Field(None, alias="dueDate")
            tags: tuple[str, ...] = ()
            address: Address | None = None

        class Removal(pydantic.BaseModel):
            id: int
            cascade: bool = False

        class Batch(pydantic.BaseModel):
            rows: list[Patch]
            unique: frozenset[Patch] = frozenset()
            queue: deque[Patch] | None = None
            note: str | None = None

        @dataclass
        class Envelope:
            rows: tuple[Patch, ...]

        self.patch = Patch
        self.shapes = {
            "list": (list[Patch], list),
            "dict": (dict[int, Patch], lambda rows: {each.id: each for each in rows}),
            "set": (frozenset[Patch], frozenset),
            "model": (Batch, lambda rows: Batch(rows=rows)),
            "nested": (Batch, lambda rows: Batch(rows=[], unique=rows[::2], queue=rows[1::2])),
            "dataclass": (Envelope, lambda rows: Envelope(tuple(rows))),
            "root": (pydantic.RootModel[list[Patch]], pydantic.RootModel[list[Patch]]),
            # Without its unset fields, `Patch(id=1)` would be read as a `Removal`.
            "union": (list[Removal | Patch], lambda rows: [*rows, Removal(id=0), Patch(id=1)]),
        }
        """By name, a parameter's type and a function that makes its argument from a list of models."""

    def argument(self, shape, rows, seed=0, *, nulls=True):
        chance = random.Random(seed)
        values = VALUES | ({"email": [*VALUES["email"], None]} if nulls else {})
        patches = []
        for number in range(rows):
            names = chance.sample(sorted(values), chance.choice([0, 1, 1, 2, len(values)]))
            patches.append(self.patch(id=number, **{name: chance.choice(values[name]) for name in names}))
        return self.shapes[shape][1](patches)


def describe(value):
    """Return a value's classes, contents and set fields, for comparison across versions of a model."""
    if isinstance(value, pydantic.BaseModel):
        return [type(value).__name__.partition("[")[0], sorted(value.model_fields_set), describe(vars(value))]
    if is_dataclass(value):
        return [type(value).__name__, describe(vars(value))]
    if isinstance(value, dict):
        return {repr(key): describe(each) for key, each in value.items()}
    if isinstance(value, frozenset):
        return ["frozenset", *sorted(map(describe, value), key=repr)]
    if isinstance(value, list | tuple | deque):
        return [type(value).__name__, *map(describe, value)]
    return repr(value)

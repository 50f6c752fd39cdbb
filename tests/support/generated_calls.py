"""Generates the source of an application whose tasks have random signatures, with a random call of each."""

import random

PRELUDE = '''
import pickle
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypedDict
from uuid import UUID

import attrs, msgspec, pydantic
import fencepost

class Color(Enum):
    RED = "red"

class Level(IntEnum):
    HIGH = 10

class Point(NamedTuple):
    x: int
    day: date

class Order(TypedDict):
    quantity: int
    price: Decimal

@dataclass
class Box[T]:
    content: T

class Packet[T](msgspec.Struct, rename="camel"):
    the_content: T

class Model(pydantic.BaseModel):
    total: Decimal
    extra: Any = None

@attrs.define
class Private:
    _day: date | None = None

def record(task, arguments):
    """Write a task's arguments next to this file. Any run is written alike."""
    values = {name: "the run" if isinstance(each, fencepost.Run) else each for name, each in arguments.items()}
    Path(__file__).with_name(task).write_bytes(pickle.dumps(values))

CALLS = {}
'''
KEYS = [
    ("str", ["'z'", "'é\\n'", "'7'", "''"]),
    ("int", ["10", "9", "-2**63"]),
    ("date", ["date(2027, 1, 31)", "date(2026, 2, 1)"]),
    ("UUID", ["UUID(int=2)", "UUID(int=1)"]),
    ("Decimal", ["Decimal('10.50')", "Decimal(3)"]),
    ("Color", ["Color.RED"]),
    ("Level", ["Level.HIGH"]),
]
LEAVES = [
    *KEYS,
    ("bool", ["True", "False"]),
    ("float", ["0.1", "1e300"]),
    ("bytes", ["b'abc'", "b''"]),
    ("datetime", ["datetime(2027, 1, 1, 12)", "datetime(2027, 1, 1, microsecond=1, tzinfo=UTC)"]),
    ("timedelta", ["timedelta(hours=-1)"]),
    ("Path", ["Path('/srv/a b')"]),
    ("Point", ["Point(1, date(2027, 1, 1))"]),
    ("Order", ["{'quantity': 3, 'price': Decimal(10)}", "{'price': Decimal(10), 'quantity': 3}"]),
]
RISKY_LEAVES = [
    ("Private", ["Private()", "Private(date(2027, 1, 1))"]),
    ("Model", ["Model(total=1)", "Model(total=1, extra={'b': 1, 'a': 2})", "Model(total=1, extra={7: Decimal(1)})"]),
    ("Annotated[int, pydantic.AfterValidator(abs)]", ["-1", "1"]),
    ("dict", ["{'b': (1, None), 'a': {'d': 1.0, 'c': 2}}", "{7: 5}", "{'price': Decimal(10)}"]),
    ("Any", ["None", "2**64", "float('nan')", "{1}", "object()"]),
]
RUN_PARAMETERS = ["run", "_run", "_", "job: fencepost.Run"]
NAMES = ["order", "ctx", "amount", "user"]


def _typed(chance, depth, leaves):
    """Return an annotation, and a function that returns a value of that type. Both are source text."""
    if depth == 0 or chance.random() < 0.3:
        annotation, values = chance.choice(leaves)
        return annotation, lambda: chance.choice(values)
    inner, value = _typed(chance, depth - 1, leaves)
    key, keys = chance.choice(KEYS)

    def items():
        return ", ".join(f"{each}: {value()}" for each in chance.sample(keys, len(keys)))

    return chance.choice(
        [
            (f"list[{inner}]", lambda: f"[{value()}, {value()}]"),
            (f"tuple[{inner}, int]", lambda: f"({value()}, 1)"),
            (f"dict[{key}, {inner}]", lambda: f"{{{items()}}}"),
            (f"set[{key}]", lambda: f"{{{', '.join(keys)}}}"),
            (f"Box[{inner}]", lambda: f"Box({value()})"),
            (f"Packet[{inner}]", lambda: f"Packet({value()})"),
        ]
    )


def _parameter(chance, name, *, is_exact, has_default):
    """Return a parameter and an argument, which has its type only if `is_exact`."""
    leaves = LEAVES if is_exact else LEAVES + RISKY_LEAVES * 3
    annotation, value = _typed(chance, 2, leaves)
    if not is_exact:
        annotation = chance.choice([annotation, annotation, annotation, None, "Any", _typed(chance, 1, leaves)[0]])
    parameter = (name if annotation is None else f"{name}: {annotation}") + (" = None" if has_default else "")
    return parameter, "None" if has_default and chance.random() < 0.3 else value()


def _task(chance, name, *, is_exact):
    names = chance.sample(NAMES, chance.randint(1, 3 if is_exact else 2))
    required, positional = chance.randint(0, len(names)), chance.randint(0, len(names))
    parameters, args, kwargs = [], [], []
    for n, each in enumerate(names):
        parameter, value = _parameter(chance, each, is_exact=is_exact, has_default=n >= required)
        parameters.append(parameter)
        if n < positional:
            args.append(f"{value},")
        elif n < required or chance.random() < 0.7:
            kwargs.append(f"{each}={value}")
    run = [chance.choice(RUN_PARAMETERS)] if chance.random() < 0.4 else []
    return f"""
@fencepost.task("{name}", isolation="process")
{chance.choice(["def", "async def"])} {name}({", ".join(run + parameters)}):
    record("{name}", locals())

CALLS[{name}] = {["the run"] * len(run)}, ({" ".join(args)}), dict({", ".join(kwargs)})
"""


def application(seed, tasks):
    """Return a module whose `CALLS` maps each task to its run, if it takes one, its `args` and its `kwargs`.

    The arguments of the tasks named `exact_N` have their parameters' types.
    """
    chance = random.Random(seed)
    names = [f"{'exact' if n % 4 == 0 else 'loose'}_{n}" for n in range(tasks)]
    return PRELUDE + "".join(_task(chance, each, is_exact=each.startswith("exact")) for each in names)

"""What a worker reports if its operating system cannot run everything."""

from typing import Annotated, Final

from msgspec import Meta, Struct

MAX_TASKS: Final = 1_000
_Name = Annotated[str, Meta(max_length=64)]


class LeftOut(Struct, frozen=True):
    """Why a worker outside Linux serves no commands, and lacks some tasks. For messages only.

    Attributes:
        system: its operating system, such as `macOS`.
        tasks: the isolated tasks that it has imported and does not serve.
    """

    system: _Name
    tasks: Annotated[tuple[_Name, ...], Meta(max_length=MAX_TASKS)] = ()

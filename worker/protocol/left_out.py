"""What a worker reports if it does not offer everything that it has imported."""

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


class BlockedLoop(Struct, frozen=True):
    """Why a worker takes no `async def` tasks for now. For messages only.

    Attributes:
        blocker: the task that blocks their event loop; "" if other code does.
        tasks: the tasks that wait for that loop.
    """

    blocker: _Name
    tasks: Annotated[tuple[_Name, ...], Meta(max_length=MAX_TASKS)]

"""Workers that share one credential: each draws a name of its own, and has a ledger of that name."""

import re
from pathlib import Path
from typing import Final

from fencepost.worker.errors import Unfit
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import COPY_PATTERN

_BITS: Final = 32


def open_copy(data_dir: Path, *, credential: str, clock: Clock, randomness: Randomness) -> tuple[Ledger, Path]:
    """Open a ledger below a folder that several processes share, and return it with its own folder.

    One whose process has ended is taken up again, so that what it left is reported. If there is none, a name is drawn.
    The folder's name is the copy's; the worker is called `CREDENTIAL/COPY`.

    Raises:
        Unfit: the folder cannot be used.
    """
    try:
        data_dir.mkdir(mode=0o700, exist_ok=True)
        known = sorted(each for each in data_dir.iterdir() if re.fullmatch(COPY_PATTERN, each.name))
    except OSError as fault:
        raise Unfit(f"data_dir {data_dir} cannot be used: {fault.strerror}") from fault
    for folder in known:
        try:
            return _open(folder, credential, clock, randomness), folder
        except Unfit:
            continue  # a copy that lives holds it
    folder = data_dir / f"{randomness.getrandbits(_BITS):08x}"
    return _open(folder, credential, clock, randomness), folder


def _open(folder: Path, credential: str, clock: Clock, randomness: Randomness) -> Ledger:
    return Ledger.open(folder, worker=f"{credential}/{folder.name}", clock=clock, randomness=randomness, is_copy=True)

"""The steps by which the simulated operator avoids a known limitation of the product.

Each hides real harm from the search. So the manual lists it under limitations, and `test_limitations.py` runs a plan
without it.
"""

from enum import Enum, auto


class Precaution(Enum):
    MOVE_THE_DEPLOYED_TARGET = auto()
    """Do not change a schedule's namespace and its arguments in one deployment."""
    MOVE_AN_EDITED_LIST_STRICTLY = auto()
    """Pass `--strict` when moving an `at` list whose past times may have run with other arguments."""
    STATE_AN_EDITED_RENAME = auto()
    """Add `renamed_from` when a deployment changes both the name and an argument."""

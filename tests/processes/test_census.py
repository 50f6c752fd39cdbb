"""The memory census of the ageing tests counts what a process holds, also in objects that the collector ignores."""

import subprocess
import sys

from tests.support.processes import ENVIRON

PROGRAM = """
import gc, sys, types
from functools import lru_cache
from tests.support.census import count_memory

class Row: __module__ = "fencepost.sample"
module = sys.modules["fencepost.sample"] = types.ModuleType("fencepost.sample")
module.leaked, decode = [], lru_cache(maxsize=100)(lambda n: Row())
gc.freeze()  # as a voter does after its imports
module.leaked += [Row(), Row()]
for n in range(50):
    decode(n)
counts = count_memory()
print(counts["fencepost.sample.Row"], counts["fencepost.sample.leaked"])
"""


def test_a_frozen_cache_is_emptied_and_a_frozen_module_is_counted():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], env=ENVIRON, text=True) == "2 2\n"

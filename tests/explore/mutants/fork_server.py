"""Run `python -m` commands in forks of one process, so that the libraries are imported only once.

Each line of input is a JSON list: a module and its arguments. Each reply is the exit code and the output. This
process imports none of the product, so every command sees the source files as they are when it starts.
"""

import gc
import importlib
import json
import os
import runpy
import sys
import tempfile
from typing import NoReturn

LIBRARIES = (
    *("pytest", "pytest_asyncio.plugin", "pytest_timeout", "xdist.scheduler", "hypothesis.strategies"),
    *("aiohttp.web", "cryptography.x509", "msgspec", "prometheus_client", "standardwebhooks", "structlog", "yaml"),
    *("ctypes", "http.server", "pdb", "sqlite3", "tomllib", "unittest.mock", "xml.etree.ElementTree"),
)


def run_module(command: list[str], output_fd: int) -> NoReturn:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(output_fd, 1)
    os.dup2(output_fd, 2)
    sys.argv = command
    runpy.run_module(command[0], run_name="__main__", alter_sys=True)
    sys.exit(0)


def main() -> None:
    for name in LIBRARIES:
        importlib.import_module(name)
    assert "fencepost" not in sys.modules
    gc.freeze()
    for line in sys.stdin:
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            if (pid := os.fork()) == 0:
                run_module(json.loads(line), output.fileno())
            exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            output.seek(0)
            print(json.dumps([exit_code, output.read()]), flush=True)


if __name__ == "__main__":
    main()

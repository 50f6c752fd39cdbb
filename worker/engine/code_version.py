"""Identifies the code that a worker has loaded, so that the owner can tell versions apart during a deployment."""

import hashlib
import sys
from contextlib import suppress
from pathlib import Path


def code_version() -> str:
    """Return a digest of the files of all imported modules outside the standard library.

    It covers libraries too, because any module can take part in validating arguments. Paths do not count.
    """
    digest = hashlib.sha256(sys.version.encode())
    for name, module in sorted(sys.modules.copy().items()):
        if name.partition(".")[0] in sys.stdlib_module_names:
            continue
        with suppress(AttributeError, KeyError, OSError, TypeError):  # it has no readable file
            path = Path(object.__getattribute__(module, "__dict__")["__file__"])  # does not load a lazy module
            content = path.read_bytes() if path.suffix == ".py" else b"%d" % path.stat().st_size
            digest.update(b"%r %d\n%s" % (name, len(content), content))
    return digest.hexdigest()[:16]

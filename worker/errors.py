"""Fatal worker errors."""

import errno


class Unfit(Exception):
    """The data directory or configuration is unusable, so the worker cannot start. No attempt was lost.

    The message is one line that gives the problem and its fix.
    """


class DataDirLocked(Unfit):
    """Another process is using the data directory."""


class AnnotationImportError(Unfit, ImportError):
    """The annotation of a task's parameter needs a lazy import that fails. Clients raise it too."""


class LedgerBroken(BaseException):
    """Ledger I/O failed and its content is unknown. Nothing more may be launched from this ledger.

    A BaseException, so that `except Exception` cannot swallow it. The first failure is fatal because a later successful
    write could hide the loss. The next start reads the real state from disk.
    """


def port_fix(error: BaseException) -> str:
    """Return the clause to append to an error of the application's startup if its port is in use; otherwise nothing."""
    if not isinstance(error, OSError) or error.errno != errno.EADDRINUSE:
        return ""
    return (
        "; several processes import this module, so open the port in a @fencepost.lifespan, in a module that no"
        " isolated task imports"
    )

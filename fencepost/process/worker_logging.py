"""The logging of a standalone worker, which shares structlog's process-wide configuration with its application."""

import logging

import structlog

from fencepost.log import use_own_logger
from fencepost.process.dev_worker import dev_log_processors
from fencepost.process.system import JSON_LINE, open_stderr_log
from fencepost.worker.engine.integrations import optional
from fencepost.worker.engine.task_result import EscapingFormatter


def configure_worker_logging(name: str) -> None:
    """Write the worker's own events as JSON lines, and the application's too until it configures structlog.

    Under manage.py, the project may have configured structlog already. It then gets the worker's events too, as with
    an embedded worker, except under `dev`, which must recognize them.
    """
    is_configured = structlog.is_configured()
    if not is_configured or dev_log_processors():
        use_own_logger(_create_own_logger(name))
    if not is_configured:
        _replace_structlog_defaults(name)
    if logging.lastResort:  # prints task tracebacks unless a task module configures logging
        logging.lastResort.setFormatter(EscapingFormatter())


def _create_own_logger(name: str) -> structlog.typing.FilteringBoundLogger:
    """Take nothing from structlog's configuration. Its context variables may hold values that the application masks."""

    def add_name(_: object, __: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
        event.setdefault("worker", name)
        return event

    logger_class = structlog.make_filtering_bound_logger(logging.NOTSET)
    logger: structlog.typing.FilteringBoundLogger = structlog.wrap_logger(
        structlog.WriteLogger(open_stderr_log()),
        processors=[*dev_log_processors(), add_name, *JSON_LINE],
        wrapper_class=logger_class,
        context_class=dict,
    ).bind()
    return logger


def _replace_structlog_defaults(name: str) -> None:
    """Loggers are not cached, so one that was used before the application's `configure` follows that call too."""
    structlog.configure(
        processors=[*dev_log_processors(), structlog.contextvars.merge_contextvars, *JSON_LINE],
        logger_factory=structlog.WriteLoggerFactory(open_stderr_log()),
    )
    structlog.contextvars.bind_contextvars(worker=name)
    # Otherwise `configure_once`, and a `configure` that depends on `is_configured`, would do nothing.
    # structlog has no public way to change its defaults without counting as configured.
    with optional("let an application configure structlog after a check of `is_configured`", "structlog"):
        structlog._config._CONFIG.is_configured = False  # noqa: SLF001 - see above
        if structlog.is_configured():
            raise LookupError("structlog keeps this state elsewhere")

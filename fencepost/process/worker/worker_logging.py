"""The logging of a standalone worker, which shares structlog's process-wide configuration with its application."""

import logging
from collections.abc import Sequence
from typing import Any, TextIO, cast

import structlog

from fencepost.log import use_own_logger
from fencepost.process.dev.dev_worker import dev_log_processors
from fencepost.process.system import JSON_LINE, open_stderr_log
from fencepost.process.worker.task_labels import current_label
from fencepost.worker.engine.python_tasks.escaping import EscapingFormatter
from fencepost.worker.engine.python_tasks.integrations import optional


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
    renderer = _DefaultRenderer(console_steps=structlog.get_config()["processors"][:-1])
    structlog.configure(
        processors=[structlog.contextvars.merge_contextvars, renderer.add_fields, renderer],
        # As structlog's default logger does, this one prints whatever the last processor returns, such as bytes.
        logger_factory=structlog.PrintLoggerFactory(cast("TextIO", _WholeLines(open_stderr_log()))),
    )
    structlog.contextvars.bind_contextvars(worker=name)
    # Otherwise `configure_once`, and a `configure` that depends on `is_configured`, would do nothing.
    # structlog has no public way to change its defaults without counting as configured.
    with optional("let an application configure structlog after a check of `is_configured`", "structlog"):
        structlog._config._CONFIG.is_configured = False  # noqa: SLF001 - see above
        if structlog.is_configured():
            raise LookupError("structlog keeps this state elsewhere")


class _DefaultRenderer(structlog.dev.ConsoleRenderer):
    """Renders JSON, until the application finds it with `ConsoleRenderer.get_active()` and changes a setting.

    Those settings describe console output, so the application's lines then look as they do outside a worker.
    """

    def __init__(self, console_steps: Sequence[structlog.typing.Processor]) -> None:
        """`console_steps` are the processors that precede structlog's own default renderer."""
        super().__init__(colors=False)
        self._console_steps = console_steps
        self._json_steps = [*dev_log_processors(), *JSON_LINE[:-1]]
        self._is_customized = False

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        if not name.startswith("_"):
            self._is_customized = True

    def add_fields(self, logger: object, method: str, event: Any) -> Any:  # noqa: ANN401 - as for any processor
        """Add the job, level and time. This is a separate processor, so that an application can replace only the renderer."""
        if label := current_label():
            event.setdefault("job", label)
        for step in self._console_steps if self._is_customized else self._json_steps:
            event = step(logger, method, event)
        return event

    def __call__(self, logger: object, name: str, event_dict: structlog.typing.EventDict) -> str:
        render = super().__call__ if self._is_customized else JSON_LINE[-1]
        return cast("str", render(logger, name, event_dict))


class _WholeLines:
    """Joins the two writes of a `print`, so that another thread's line cannot come between a line and its end.

    structlog holds a lock on this file from the first write until the flush.
    """

    def __init__(self, log: TextIO) -> None:
        self._log = log
        self._line = ""

    def write(self, text: str) -> None:
        self._line += text

    def flush(self) -> None:
        line, self._line = self._line, ""
        self._log.write(line)

"""A standalone worker leaves structlog's configuration to its application, and keeps its own lines as they are."""

import json
import logging
import re
import subprocess
import sys
from contextvars import copy_context

import pytest
import structlog

from fencepost.log import get_logger
from fencepost.process.system import flush_log
from fencepost.process.worker.worker_logging import configure_worker_logging
from tests.support.processes import ENVIRON, HANG_S

CARD = "4111111111111111"


def mask_card(_, __, event):
    return {**event, "card": "****"}


def render(_, __, event):
    return f"shop: {event['event']} {event['card']}"


def configure_shop(configure=None):
    (configure or structlog.configure)(processors=[mask_card, render])


def configure_shop_if_needed():
    if not structlog.is_configured():
        configure_shop()


@pytest.fixture
def lines_of(monkeypatch, capfd):
    """Return a function that starts the worker's logging, calls an application and returns what was logged."""
    monkeypatch.setattr(logging, "lastResort", logging.lastResort)

    def run(application):
        context = copy_context()
        context.run(configure_worker_logging, "worker1")
        context.run(application)
        flush_log()
        return capfd.readouterr().err.splitlines()

    return run


def without_time(line):
    return [(name, value) for name, value in json.loads(line).items() if name != "at"]


@pytest.mark.parametrize(
    "configure",
    [configure_shop, configure_shop_if_needed, lambda: configure_shop(structlog.configure_once)],
    ids=["always", "if not configured", "once"],
)
def test_a_logger_that_was_already_used_follows_the_applications_configuration(lines_of, configure):
    def application():
        log = structlog.get_logger()
        log.info("loaded")
        configure()
        log.info("charging", card=CARD)

    loaded, charging = lines_of(application)
    assert without_time(loaded) == [("event", "loaded"), ("worker", "worker1"), ("level", "info")]
    assert charging == "shop: charging ****"


def test_the_application_can_extend_the_default_processors(lines_of):
    def application():
        structlog.configure(processors=[mask_card, *structlog.get_config()["processors"]])
        structlog.get_logger().info("charging", card=CARD)

    (line,) = lines_of(application)
    assert json.loads(line)["card"] == "****"


CUSTOMIZED_CONSOLE = """
renderer = structlog.dev.ConsoleRenderer.get_active()
renderer.exception_formatter = lambda out, exc_info: out.write(f"formatted {exc_info[1]!r}")
try:
    raise KeyError("card")
except KeyError:
    structlog.get_logger().exception("declined", order=7)
"""
BYTES_RENDERER = """
structlog.configure(processors=[lambda _, __, event: event["event"].encode()])
structlog.get_logger().info("charging")
"""
START_WORKER = """
from fencepost.process.worker.worker_logging import configure_worker_logging
configure_worker_logging("worker1")
structlog.contextvars.clear_contextvars()
"""


@pytest.mark.parametrize(
    ("application", "expected"),
    [(CUSTOMIZED_CONSOLE, "formatted KeyError('card')"), (BYTES_RENDERER, "b'charging'")],
    ids=["get_active", "bytes"],
)
def test_a_documented_use_of_structlogs_defaults_prints_what_it_does_outside_a_worker(application, expected):
    def output_of(code):
        argv = [sys.executable, "-c", f"import structlog\n{code}"]
        done = subprocess.run(argv, env=ENVIRON, capture_output=True, text=True, timeout=HANG_S, check=True)
        return re.sub(r"\d", "0", done.stdout + done.stderr)  # the times differ

    outside = output_of(application)
    assert expected in outside
    assert output_of(START_WORKER + application) == outside


def test_the_applications_line_is_queued_in_one_piece(lines_of, monkeypatch):
    pieces = []
    monkeypatch.setattr("fencepost.process.system._writer.write", pieces.append)
    lines_of(lambda: structlog.get_logger().info("loaded"))
    assert [(json.loads(each)["event"], each[-1]) for each in pieces] == [("loaded", "\n")]


def test_a_project_that_configured_structlog_before_the_worker_gets_its_events(lines_of):
    with structlog.testing.capture_logs() as events:
        assert lines_of(lambda: get_logger("worker").info("working", slots=1)) == []
    assert events == [{"event": "working", "log_level": "info", "slots": 1}]


def test_the_workers_lines_take_nothing_from_a_later_configuration(lines_of):
    def application():
        configure_shop()
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
        structlog.contextvars.clear_contextvars()
        structlog.contextvars.bind_contextvars(card=CARD)
        get_logger("worker").info("working", slots=1)

    (line,) = lines_of(application)
    assert without_time(line) == [("slots", 1), ("event", "working"), ("worker", "worker1"), ("level", "info")]
    assert structlog.get_config()["processors"] == [mask_card, render]


def test_a_structlog_with_other_internals_causes_a_warning(lines_of, monkeypatch, caplog):
    monkeypatch.setattr("fencepost.worker.engine.python_tasks.integrations._logged", {})
    monkeypatch.delattr(structlog, "_config")
    (line,) = lines_of(lambda: (configure_shop(), structlog.get_logger().info("charging", card=CARD)))
    assert line == "shop: charging ****"
    assert "Fencepost cannot let an application configure structlog" in caplog.text


LIST_SHARED_LOGGERS = """
import sys
import fencepost.process.worker.worker_process, fencepost.process.worker.embedded, structlog
proxy = type(structlog.get_logger())
own = [module for name, module in sys.modules.items() if name.startswith("fencepost.")]
print([each.__name__ for each in own if proxy in map(type, vars(each).values())])
"""


def test_no_module_of_a_worker_logs_through_the_applications_configuration():
    argv = [sys.executable, "-c", LIST_SHARED_LOGGERS]
    done = subprocess.run(argv, env=ENVIRON, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.stdout == "[]\n", done.stderr

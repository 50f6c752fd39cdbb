"""Suite-wide setup: isolation from the caller, logging and test order."""

import asyncio
import fcntl
import gc
import os
import resource
import signal
from collections.abc import Iterator
from functools import cache

import pytest
import structlog
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

import fencepost.commands
from fencepost.log import use_own_logger
from tests.support import port_reservations
from tests.support.scheduling import TwoEndedQueue, in_queue_order
from tests.support.steady_loop import SteadyLoop
from tests.support.tiers import EXTENDED, GATE, read_durations, tier_of

pytest_plugins = ["tests.release.journal", "tests.support.failures"]

settings.register_profile("repeatable", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("repeatable")
# Hypothesis also draws literals from every imported project module, so examples would depend on test order.
assert callable(providers.is_local_module_file)
providers.is_local_module_file = lambda _: False
# Building the parser is most of the cost of a command run in-process.
fencepost.commands.parser = cache(fencepost.commands.parser)

CALLER_VARIABLES = (
    *("TEST_JOURNAL", "TEST_WITHOUT", "FENCEPOST_CONFIG", "NOTIFY_SOCKET", "COLUMNS", "LINES"),
    "KUBERNETES_SERVICE_HOST",
    *(f"FENCEPOST_{kind}_SECRET{suffix}" for kind in ("WORKER", "CLIENT") for suffix in ("", "_FILE")),
    *("FENCEPOST_SLOTS", "FENCEPOST_POOLS", "FENCEPOST_DATA_DIR", "FENCEPOST_TERMINATION_GRACE"),
    *("NO_COLOR", "FORCE_COLOR", "PYTHON_COLORS", "COLORTERM", "TTY_COMPATIBLE", "TTY_INTERACTIVE"),
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier", action="append", choices=(*GATE, *EXTENDED), help="run only this tier; repeatable (tests/README.md)"
    )


def pytest_configure() -> None:
    """Reset inherited process state, which every process that a test starts would inherit in turn.

    Shells ignore SIGINT and SIGQUIT in background jobs, and `nohup` ignores SIGHUP.
    """
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM, signal.SIGCHLD):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.umask(0o022)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8_192)), hard))
    os.environ["LANGUAGE"] = "C"  # untranslated messages; also halves the time that argparse takes to build the parser
    for name in CALLER_VARIABLES:
        os.environ.pop(name, None)


@pytest.fixture(autouse=True)
def _release_ports() -> Iterator[None]:
    """Fixtures of a wider scope are set up before this one, and keep their ports."""
    with port_reservations.released_afterwards():
        yield


@pytest.fixture(autouse=True)
def isolated_logging(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Undo logging configuration, which would otherwise keep writing to an earlier test's closed standard error."""
    configure = structlog.configure
    monkeypatch.setattr(structlog, "configure", lambda **how: configure(**{**how, "cache_logger_on_first_use": False}))
    yield
    structlog.reset_defaults()
    use_own_logger(None)


def pytest_asyncio_loop_factories(item):
    """Run async tests on a `SteadyLoop`, unless they share real time with other programs."""
    is_shared = item.get_closest_marker("processes") or item.get_closest_marker("host")
    return {"real": asyncio.SelectorEventLoop} if is_shared else {"steady": SteadyLoop}


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    return TwoEndedQueue(config, log) if config.getvalue("dist") == "loadgroup" else None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Collect a module in one xdist worker at a time, so that the others load the bytecode that the first has written."""
    if not isinstance(collector, pytest.Module) or not hasattr(collector.config, "workerinput"):
        return (yield)
    with collector.path.open("rb") as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Select tests by tier, and order them for the scheduler.

    Without `--tier` or `-m`, the tests that need only Python and are neither random nor exhaustive are selected.
    """
    tiers, has_expression = config.getoption("tier"), "-m" in config.invocation_params.args
    durations = read_durations()
    selected, deselected = [], []
    for item in items:
        markers = {marker.name for marker in item.iter_markers()}
        tier = tier_of(item.nodeid, markers, durations)
        is_selected = tier in tiers if tiers else has_expression or (tier in (*GATE, "slow") and "host" not in markers)
        (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = in_queue_order(selected, durations)


def pytest_collection() -> None:
    """Suspend garbage collection, which finds little while modules are imported, until the first test."""
    gc.disable()


def pytest_collection_finish() -> None:
    """Keep the collected tests and their modules out of every later garbage collection, and collect less often."""
    gc.freeze()
    gc.set_threshold(50_000)
    gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report the number of states searched and the simulators' seeds."""
    properties = [each for report in terminalreporter.getreports("passed") for each in report.user_properties]
    visited = [value for name, value in properties if name == "states visited"]
    if visited:
        terminalreporter.write_line(f"exhaustive search: {len(visited)} walks, {sum(visited):,} states visited")
    for name, value in properties:
        if name == "seeds":
            terminalreporter.write_line(f"simulator: {value}")

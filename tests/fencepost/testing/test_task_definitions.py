"""Definitions of tasks that would not do what they appear to: decorator order, names, `retry_on` and `**kwargs`."""

import runpy
import socket
import sys
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import ModuleType

import pytest

import fencepost
from fencepost.main import main
from fencepost.worker.engine.python_tasks.signature import BadArguments, signatures
from fencepost.worker.task import registered
from fencepost.worker.task_warnings import dropped_decorator_error, task_warnings

JOB = {"namespace": "shop", "id": "a"}
MODULE = """\
import contextlib, fencepost

@contextlib.contextmanager
def atomic():
    yield

def bare(function):
    return lambda: function()

def unchanged(function):
    return function

{decorators}
def book(): ...
"""
TASK = '@fencepost.task("book")'


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 1, tzinfo=UTC))


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Return a function that writes and imports a module."""

    def load(text, name="bookings"):
        (path := tmp_path / f"{name}.py").write_text(text)
        monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
        exec(compile(text, path, "exec"), vars(module))
        return module

    monkeypatch.setattr(sys, "path", [*sys.path])
    return load


def test_a_decorator_above_the_task_is_refused_at_the_call_and_by_validate(client, load, capsys):
    module = load(MODULE.format(decorators=f"@atomic()\n{TASK}"))
    with pytest.raises(TypeError, match=r"bookings\.py:13"):
        fencepost.call(module.book)
    with pytest.raises(TypeError, match=r"bookings\.py:13"):
        client.submit("book", **JOB)
    assert main(["validate", "--tasks", "bookings"]) == 2
    assert "bookings.py:13" in capsys.readouterr().err


def test_a_worker_refuses_only_the_task_with_a_decorator_above_it(client, load):
    job = client.submit("book", delay=60, **JOB)
    load(MODULE.format(decorators=f"@atomic()\n{TASK}"))
    fencepost.task("other")(lambda: None)
    other = client.submit("other", namespace="shop", id="other")
    client.advance(120)
    assert (other.status().state, job.status().state) == ("Succeeded", "Pending")
    assert "@fencepost.task" in job.status().cannot_start
    with pytest.raises(BadArguments):  # an owner of 0.12.0 would assign it
        signatures(registered())["book"].convert_arguments({}, {})
    load(MODULE.format(decorators=TASK))
    assert job.wait().state == "Succeeded"


def test_a_task_that_is_wrapped_later_still_runs(client, load):
    module = load(MODULE.format(decorators=TASK) + "book = atomic()(book)")
    assert client.submit(fencepost.call(module.book), **JOB).wait().state == "Succeeded"
    assert len(task_warnings("book")) == 1


@pytest.mark.parametrize(
    ("decorators", "is_dropped"),
    [
        (f"@bare\n{TASK}", True),
        (f"@bare\n@atomic()\n{TASK}", True),
        (f"class Holder:\n def __init__(s, f): s.f = f\n def __call__(s): s.f()\n@Holder\n{TASK}", True),
        (f"import functools\n@lambda f: functools.partial(print, f)\n{TASK}", True),
        (f"import functools\n@lambda f: functools.partial(print, end=f)\n{TASK}", True),
        (f"import functools\n@functools.cache\n{TASK}", True),
        (f"@lambda f: lambda g=f: g()\n{TASK}", True),
        (f"@unchanged\n{TASK}\ndef book():\n pass\nfirst = book", False),
        (f"{TASK}\n@atomic()", False),
        (f"@unchanged\n{TASK}", False),
    ],
)
def test_only_a_wrapper_above_the_task_is_reported(load, decorators, is_dropped):
    load(MODULE.format(decorators=decorators))
    assert (dropped_decorator_error("book") is not None, task_warnings("book")) == (is_dropped, [])


@pytest.mark.host
@pytest.mark.gate
@pytest.mark.parametrize("celery", ["@celery.shared_task", "@celery.Celery(set_as_current=False).task"])
@pytest.mark.parametrize(
    ("order", "is_dropped"), [("{c}\n{t}", False), ("{t}\n{c}", False), ("{c}\n@atomic()\n{t}", True)]
)
def test_the_decorator_of_celery_may_be_on_either_side(load, caplog, celery, order, is_dropped):
    module = load("import celery\n" + MODULE.format(decorators=order.format(c=celery, t=TASK)), f"b{id(caplog)}")
    with pytest.raises(TypeError) if is_dropped else nullcontext():
        assert fencepost.call(module.book).task == "book"
    assert (dropped_decorator_error("book") is not None, caplog.text) == (is_dropped, "")


def make_payout(region, paid):
    @fencepost.task("payout")
    def payout():
        paid.append(region)

    return payout


def test_a_call_of_a_replaced_function_raises(client, caplog):
    paid = []
    eu, us = (fencepost.call(make_payout(region, paid)) for region in ("eu", "us"))
    assert caplog.text.count("make_payout.<locals>.payout at ") == 2
    with pytest.raises(TypeError, match="would run another function"):
        client.submit(eu, **JOB)
    with pytest.raises(TypeError, match="would run another function"):
        client.put_schedule("shop/eu", task=eu, every=60)
    client.submit(us, **JOB).wait()
    assert paid == ["us"]


def test_functions_of_two_modules_behind_one_decorator_are_told_apart(load, caplog):
    text = MODULE.format(decorators=f"{TASK}\n@atomic()")
    load(text, "first"), load(text, "second")
    assert "second.py:13 replaces book at " in caplog.text
    assert "first.py:13" in caplog.text


def test_a_reload_is_silent_and_keeps_earlier_calls_valid(client, load, tmp_path, caplog):
    call = fencepost.call(load(MODULE.format(decorators=TASK)).book)
    load("\n\n" + MODULE.format(decorators=TASK))
    runpy.run_path(str(tmp_path / "bookings.py"))
    assert (client.submit(call, **JOB).wait().state, caplog.text) == ("Succeeded", "")


def test_a_factory_may_declare_its_schedule_again_but_not_another_for_the_same_name(client):
    def create_app(name, region):
        fencepost.schedule(name, fencepost.call(make_payout(region, paid)), every=60)

    paid = []
    create_app("shop/payout", "first"), create_app("shop/payout", "second")
    client.load_schedules()
    client.advance(60)
    assert paid == ["second"]
    create_app("shop/us", "us")
    with pytest.raises(ValueError, match="would run another function"):
        client.load_schedules()


def test_a_stored_job_runs_under_an_alias(client):
    stored, called = client.submit("old", delay=5, **JOB), []

    @fencepost.task("new", aliases=["old"], retry={"attempts": 2})
    def work(run: fencepost.Run):
        called.append(run.task)

    assert stored.wait().state == "Succeeded"
    client.submit(fencepost.call(work), namespace="shop", id="b").wait()
    assert called == ["old", "new"]
    assert fencepost.call(fencepost.task("newer")(work)).task == "newer"


@pytest.mark.parametrize(("aliases", "error"), [(["Old"], ValueError), ([1], TypeError), (None, TypeError)])
def test_invalid_aliases_are_refused(aliases, error):
    with pytest.raises(error, match=r"invalid task name|aliases must list"):
        fencepost.task("new", aliases=aliases)


def test_a_signal_receiver_gets_only_its_named_parameters(client):
    @fencepost.task("receiver")
    def receiver(sender: str = "", **kwargs):
        return sender, kwargs

    job = client.submit(fencepost.call(receiver, "shop"), **JOB).wait()
    assert "returned ('shop', {})" in client.get_run(job.run_id).attempts[0].evidence
    with pytest.raises(TypeError, match="unexpected keyword argument 'typo'"):
        fencepost.call(receiver, typo=1)


class OperationalError(Exception):
    pass


@contextmanager
def library():
    """Export the class from a subpackage, as `django.db` does. Any other attribute would be imported lazily."""
    package, sys.modules["webkit.db"] = ModuleType("webkit"), ModuleType("webkit.db")
    sys.modules["webkit.db"].OperationalError = OperationalError
    package.__getattr__ = lambda name: pytest.fail(f"imported {name}")
    sys.modules["webkit"] = package
    try:
        yield
    finally:
        del sys.modules["webkit"], sys.modules["webkit.db"]


@pytest.mark.parametrize(
    ("error", "name", "attempts", "is_reported"),
    [
        (OperationalError, "webkit.db.OperationalError", 2, False),
        (FileNotFoundError, "IOError", 2, False),
        (OperationalError, f"{__name__.partition('.')[0]}.OperationalError", 2, False),
        (KeyError, f"{__name__.partition('.')[0]}.OperationalError", 1, False),
        (OSError, "OSErorr", 1, True),
        (OSError, "webkit.lazy.Error", 1, True),
        (OSError, "print", 1, True),
    ],
)
def test_retry_on_resolves_names_among_the_loaded_modules(client, error, name, attempts, is_reported):
    @fencepost.task("work")
    def work():
        raise error

    with library():
        job = client.submit("work", retry={"attempts": 2}, retry_on=[name], **JOB).wait()
    made = client.get_run(job.run_id).attempts
    assert (len(made), f"retry_on lists {name}, which" in made[-1].evidence) == (attempts, is_reported)


def test_retry_on_without_attempts_is_reported(client, load, caplog, capsys):
    load(
        'import fencepost\nfencepost.task("work", retry_on=OSError)(lambda: None)\n'
        'fencepost.schedule("a/b", "work", every=60, retry_on=["OSErorr"])'
    )
    assert "retry_on has no effect with one attempt" in client.submit("work", retry_on=OSError, **JOB).warnings[0]
    assert "task work has retry_on but no attempts" in caplog.text
    assert main(["validate", "--tasks", "bookings"]) == 0
    printed = capsys.readouterr().err
    for words in ("a/b: retry_on has no effect", "task work has retry_on but", "a/b: retry_on lists OSErorr"):
        assert f"warning: {words}" in printed


def test_retry_later_does_not_lengthen_the_backoff_of_real_failures(client):
    errors, times = [OSError(), *[fencepost.RetryLater("1s")] * 12, OSError(), OSError()], []

    @fencepost.task("work", retry={"attempts": 20, "backoff": "10s", "max": "1d"})
    def work():
        times.append(client.now)
        if errors:
            raise errors.pop(0)

    client.submit("work", **JOB).wait()
    assert [(later - earlier).seconds for earlier, later in pairwise(times)] == [10, *[1] * 12, 20, 40]


@pytest.mark.parametrize("duration", ["1m30s", "PT90S", 90, 90.0, timedelta(seconds=90)])
def test_every_duration_takes_the_same_forms(client, duration):
    start, called = client.now, []
    fencepost.task("work", timeout=duration)(lambda: called.append((client.now - start).seconds))
    client.put_schedule("shop/tick", task="work", every=duration, run_timeout=duration, max_runs=1)
    job = client.submit("work", delay=duration, deadline=duration, run_timeout=duration, **JOB)
    client.advance(duration)
    status = job.wait(duration)
    assert (called, status.deadline_s, status.call.timeout_ms) == ([90, 90], 90, 90_000)
    assert fencepost.RetryLater(duration).after_ms == 90_000


def test_a_duration_without_a_unit_is_refused(client):
    with pytest.raises(ValueError, match="delay is '20': the unit is missing"):
        client.submit("work", delay="20", **JOB)


def test_a_decorator_above_a_task_in_a_factory_is_refused_too():
    @library()
    @fencepost.task("book")
    def book(): ...

    with pytest.raises(TypeError, match="decorator above"):
        fencepost.call(book)


SUBMITTING = """
import fencepost

calls = []

def decorator(function):
    return lambda client: client.submit(fencepost.call(function), namespace="shop", id="a")

@decorator
@fencepost.task("book")
def book():
    calls.append("book")
"""


def test_the_advice_for_a_decorator_that_submits_its_task_works(client, load):
    load(SUBMITTING)
    advised = dropped_decorator_error("book").split("`")[1]
    module = load(SUBMITTING.replace("@decorator\n", "") + advised)
    module.book_later(client).wait()
    assert (module.calls, task_warnings("book")) == (["book"], [])


def test_the_refusal_of_a_leading_underscore_gives_that_rule():
    with pytest.raises(ValueError, match="beginning and ending with a letter or digit"):
        fencepost.task("_load_icon")


def test_a_schedule_passes_none_to_its_task(client):
    received = []

    @fencepost.task("note")
    def note(user: int | None, tags: dict):
        received.append((user, tags))

    client.put_schedule("shop/note", task=fencepost.call(note, None, {"by": None}), every=60)
    client.advance(60)
    assert received == [(None, {"by": None})]


def test_a_port_that_is_opened_at_import_gets_the_advice_of_a_lifespan(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    with socket.create_server(("127.0.0.1", 0)) as workers_port:
        (tmp_path / "metrics_at_import.py").write_text(
            f"import socket\nsocket.create_server({workers_port.getsockname()})"
        )
        assert main(["validate", "--tasks", "metrics_at_import"]) == 2
    assert "fencepost.lifespan" in capsys.readouterr().err

"""The lines of in-process tasks can be told apart in the log that they share."""

import io
import json
import logging
from contextvars import copy_context
from datetime import UTC, datetime

import pytest
import structlog

from fencepost.process.system import flush_log
from fencepost.process.worker.task_labels import label_lines
from fencepost.process.worker.worker_logging import configure_worker_logging
from fencepost.worker.task import CURRENT_RUN, Run

RUN_ID = "01a281d5-c440-8111-92d6-d7e144518eb0"


def in_task(function, job_id="order-7"):
    context = copy_context()
    run = Run(id=RUN_ID, instant=datetime.now(UTC), idempotency_key="key", fencing_token=1, task="mail", job_id=job_id)
    context.run(CURRENT_RUN.set, run)
    context.run(function)


@pytest.fixture
def stream():
    return io.TextIOWrapper(io.BytesIO(), write_through=True)


def lines(stream):
    return stream.buffer.getvalue().decode().splitlines()


def test_only_a_tasks_messages_get_its_label_and_json_stays_valid(stream):
    handler = logging.StreamHandler(stream)  # as under manage.py, it is older than the worker
    label_lines(stream)

    def task():
        print("sent", 3, file=stream)
        handler.handle(logging.makeLogRecord({"msg": "declined\nTraceback"}))
        print(json.dumps({"sent": 3}), file=stream)

    in_task(task)
    print("outside", file=stream)
    label = "[mail order-7 44518eb0]"
    assert lines(stream) == [f"{label} sent 3", f"{label} declined", "Traceback", '{"sent": 3}', "outside"]


@pytest.mark.parametrize(("job_id", "label"), [(None, "[mail 44518eb0]"), ("a\nb", "[mail a b 44518eb0]")])
def test_a_label_is_one_line_and_follows_another_tasks_unfinished_one(stream, job_id, label):
    label_lines(stream)
    in_task(lambda: stream.write("waiting "))
    in_task(lambda: print("sent", file=stream), job_id)
    assert lines(stream) == [f"[mail order-7 44518eb0] waiting {label} sent"]


def test_a_labelled_stream_still_refuses_bytes(stream):
    label_lines(stream)
    with pytest.raises(TypeError):
        in_task(lambda: stream.write(b""))


def test_structlogs_default_lines_name_the_job(monkeypatch, capfd):
    monkeypatch.setattr(logging, "lastResort", logging.lastResort)
    copy_context().run(configure_worker_logging, "worker1")
    in_task(lambda: structlog.get_logger().info("sent"))
    flush_log()
    assert json.loads(capfd.readouterr().err)["job"] == "mail order-7 44518eb0"

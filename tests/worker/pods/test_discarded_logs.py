"""Logs that the stand-in kubelet rotates or discards, as `real_node/test_logs_and_waits.py` shows a real one to do."""

import asyncio

import pytest

from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods import logs
from fencepost.worker.engine.pods.evidence import is_running
from tests.support.pods import KEY, MARKS, PodNamespace, ref_of, script, submit, until

pytestmark = MARKS
WAIT = "while [ ! -e {} ]; do sleep 0.1; done"


@pytest.fixture
async def kube(tmp_path):
    async with PodNamespace(tmp_path).running() as namespace:
        yield namespace


def output(kube):
    return OutputFolder(kube.folder / "output").read(*KEY, "out", 0, 1 << 20)[1].decode()


@pytest.mark.parametrize("is_evicted", [False, True])
async def test_a_followed_pod_keeps_the_lines_that_it_writes_as_it_stops(kube, is_evicted):
    async with kube.engine() as engine:
        job = await submit(engine, script("trap 'printf two; exit 1' TERM; echo one; sleep 600 & wait"))
        observer = asyncio.ensure_future(job.observe())
        await until(lambda: output(kube))
        if is_evicted:
            kube.kubelet.evict(kube.kubelet.starts[0].pod)
        else:
            job.stop()
        assert ((await observer).output_loss, output(kube)) == ("", "one\ntwo\n")


async def test_without_a_stream_the_log_is_copied_before_the_deletion(kube, monkeypatch):
    monkeypatch.setattr(logs, "MAX_LOG_STREAMS", 0)
    async with kube.engine() as engine:
        job = await submit(engine, script("echo one; touch printed; exec sleep 600"))
        observer = asyncio.ensure_future(job.observe())
        await until(lambda: (kube.kubelet.folder / "printed").exists() and is_running(engine.cache.pods[KEY]))
        job.stop()
        assert "could not be downloaded completely: unable to retrieve" in (await observer).output_loss
        assert output(kube) == "one\n"


async def test_a_rotation_while_the_worker_is_down_keeps_the_earlier_copy_and_is_reported(kube):
    folder = kube.kubelet.folder
    text = f"echo one; {WAIT.format('a')}; echo two; touch printed; {WAIT.format('b')}; echo three"
    async with kube.engine() as engine:
        job = await submit(engine, script(text))
        observer = asyncio.ensure_future(job.observe())
        await until(lambda: output(kube))
        observer.cancel()
    (folder / "a").touch()
    await until((folder / "printed").exists)
    kube.kubelet.rotate_logs(kube.kubelet.starts[0].pod)
    (folder / "b").touch()
    async with kube.engine() as engine:
        assert "rotated" in (await engine.reattach(ref_of(job)).observe()).output_loss
    assert output(kube) == "one\nthree\n"


@pytest.mark.parametrize(("last", "log"), [("true", "one\n"), ("echo two", "one\ntwo\n"), ("printf two", "one\ntwo\n")])
async def test_a_rotation_while_the_pod_is_followed_loses_nothing(kube, last, log):
    async with kube.engine() as engine:
        observer = asyncio.ensure_future(
            (await submit(engine, script(f"echo one; {WAIT.format('a')}; {last}"))).observe()
        )
        await until(lambda: output(kube))
        kube.kubelet.rotate_logs(kube.kubelet.starts[0].pod)
        (kube.kubelet.folder / "a").touch()
        assert ((await observer).output_loss, output(kube)) == ("", log)

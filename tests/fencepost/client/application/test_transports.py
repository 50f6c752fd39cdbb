"""Both public clients on real sockets: connection reuse, threads, forks, event loops and imports."""

import asyncio
import gc
import json
import subprocess
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from fencepost import AsyncClient, Client, ConfigError, OutcomeUnknown, Refused
from fencepost.client.application.session_pool import MAX_STOPPED_LOOPS
from fencepost.models.jobs import JobChanged
from tests.support.responses import complete
from tests.support.scripted_voter import ScriptedVoter, closed_url, hangs_up, problem, responds, write_operator_config

TOKEN = "a-token-that-must-stay-unseen"
both = pytest.mark.parametrize("kind", [Client, AsyncClient])


class EchoJob(BaseHTTPRequestHandler):
    """Accepts every job on a keep-alive connection, recording its source port and key by job ID."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_POST(self):
        job_id = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        if job_id.startswith("together"):
            self.server.barrier.wait()
        elif self.client_address[1] in self.server.broken_ports:
            self.server.lost.append(job_id)
            self.close_connection = True
            return
        self.server.ports[job_id], self.server.keys[job_id] = self.client_address[1], self.headers["Idempotency-Key"]
        body = json.dumps(complete(JobChanged, {"id": job_id})).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), EchoJob) as made:
        made.ports, made.keys, made.url = {}, {}, f"http://127.0.0.1:{made.server_port}"
        made.barrier, made.broken_ports, made.lost = threading.Barrier(4), set(), []
        made.daemon_threads = False  # so that closing it waits for every connection to close
        thread = threading.Thread(target=made.serve_forever, args=(0.01,))
        thread.start()
        yield made
        made.shutdown()
        thread.join()


def submit(client, job_id="Order-42"):
    result = client.submit("charge", namespace="shop", id=job_id)
    return asyncio.run(result) if isinstance(client, AsyncClient) else result


def test_threads_share_connections_and_get_their_own_responses(server):
    ids = [str(n) for n in range(40)]
    with Client(server.url, TOKEN) as client, ThreadPoolExecutor(4) as threads:
        assert list(threads.map(lambda each: submit(client, each).id, ids)) == ids
    assert len(set(server.ports.values())) <= 4


def test_each_event_loop_reuses_and_closes_its_own_connection(server):
    client = AsyncClient(server.url, TOKEN)

    async def submit_each(ids):
        for each in ids:
            await client.submit("charge", namespace="shop", id=each)

    asyncio.run(submit_each("ab"))
    asyncio.run(submit_each("cd"))
    assert server.ports["a"] == server.ports["b"] != server.ports["c"] == server.ports["d"]


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("closes_loops", [True, False])
def test_hand_made_event_loops_leak_no_descriptors(server, closes_loops):
    client, loops = AsyncClient(server.url, TOKEN), weakref.WeakSet()

    def run(call):
        loops.add(loop := asyncio.new_event_loop())
        loop.run_until_complete(call)
        if closes_loops:
            loop.close()

    def live_loops():
        for _ in range(3):  # an unreferenced generator's finalizer revives its loop once
            gc.collect()
        return len(loops)

    for n in range(20):
        run(client.submit("charge", namespace="shop", id=str(n)))
    before_close = live_loops()
    run(client.close())
    assert (before_close, live_loops()) == (1 if closes_loops else MAX_STOPPED_LOOPS + 1, 0)


@both
def test_a_dropped_reply_followed_by_a_refusal_is_unknown(kind):
    with ScriptedVoter(hangs_up, problem(403, "not_done")) as voter, pytest.raises(OutcomeUnknown) as caught:
        submit(kind([closed_url(), voter.url], TOKEN))
    assert [each.headers["idempotency-key"] for each in voter.requests] == [caught.value.key] * 2


@both
def test_waiting_for_an_acknowledged_job_that_is_gone_is_unknown(kind):
    with ScriptedVoter(responds(JobChanged, {"id": "Order-42"}), problem(404, "not_done")) as voter:
        job = submit(kind(voter.url, TOKEN))
        with pytest.raises(OutcomeUnknown):
            asyncio.run(job.wait()) if kind is AsyncClient else job.wait()


def test_one_lost_response_discards_all_idle_connections(server):
    with Client(server.url, TOKEN) as client, ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda n: client.submit("charge", namespace="shop", id=f"together-{n}"), range(4)))
        server.broken_ports.update(server.ports.values())
        client.submit("charge", namespace="shop", id="next")
    assert (len(server.broken_ports), server.lost) == (4, ["next"])


async def test_one_lost_response_discards_all_idle_connections_of_a_loop(server):
    async with AsyncClient(server.url, TOKEN) as client:
        await asyncio.gather(*(client.submit("charge", namespace="shop", id=f"together-{n}") for n in range(4)))
        server.broken_ports.update(server.ports.values())
        await client.submit("charge", namespace="shop", id="next")
    assert (len(server.broken_ports), server.lost) == (4, ["next"])


def test_a_connection_closed_while_idle_does_not_make_the_outcome_unknown():
    with ScriptedVoter(problem(403, "not_done")) as second:
        with ScriptedVoter(responds(JobChanged, {})) as first:
            client = Client([first.url, second.url], TOKEN)
            submit(client)
        with client, pytest.raises(Refused):
            submit(client)


@pytest.mark.parametrize(
    "settings",
    [
        {"urls": []},
        {"urls": f"http://me:{TOKEN}@localhost"},
        {"token": f"{TOKEN}\nX: y"},
        {"token": None},
        {"ca": __file__},
    ],
)
def test_invalid_settings_are_rejected_without_showing_the_token(settings):
    with pytest.raises(ConfigError) as caught:
        Client(**{"urls": "http://127.0.0.1:1", "token": TOKEN, **settings})
    assert TOKEN not in str(caught.value)


FORKING = """
import asyncio, os, sys, fencepost
client, loop = getattr(fencepost, sys.argv[1]).from_config(sys.argv[2]), asyncio.new_event_loop()
def finish(result, run=loop.run_until_complete):
    return run(result) if asyncio.iscoroutine(result) else result
finish(client.submit("charge", namespace="shop", id="before"))
if os.fork() == 0:
    finish(client.submit("charge", namespace="shop", id="child"), asyncio.run)
    finish(client.close(), asyncio.run)
    os._exit(0)
os.wait()
finish(client.submit("charge", namespace="shop", id="after"))
finish(client.close())
"""


@both
def test_a_forked_child_uses_its_own_connection_and_keys(kind, server, tmp_path):
    subprocess.run(
        [sys.executable, "-c", FORKING, kind.__name__, write_operator_config(tmp_path, server.url)], check=True
    )
    assert server.ports["before"] == server.ports["after"] != server.ports["child"]
    assert len({key[-12:] for key in server.keys.values()}) == 3


WITHOUT_UNIX = """
import asyncio, os, sys, aiohttp
sys.modules.update(dict.fromkeys(["fcntl", "pwd", "grp", "resource", "termios", "ctypes", "sqlite3", "pysyncobj"]))
del os.O_NONBLOCK, os.O_CLOEXEC, os.fork, os.geteuid
import fencepost
fencepost.Client.from_config(sys.argv[1]).submit("charge", namespace="shop", id="a")
asyncio.run(fencepost.AsyncClient.from_config(sys.argv[1]).submit("charge", namespace="shop", id="b"))
print(*(name.removeprefix("fencepost.") for name in sys.modules if name.startswith("fencepost.")))
"""


def test_the_clients_need_no_server_or_unix_only_code(server, tmp_path):
    command = [sys.executable, "-c", WITHOUT_UNIX, write_operator_config(tmp_path, server.url)]
    loaded = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.split()
    others = {
        name
        for name in loaded
        if not name.startswith(("public", "client", "failover", "models", "config", "worker.protocol"))
    }
    tasks = {"worker", "worker.task", "worker.task_policy", "worker.run_parameter", "worker.unpatched_dates"}
    tasks |= {"worker.task_registrations", "worker.task_warnings", "worker.task_logger", "worker.withheld_secrets"}
    tasks |= {"worker.errors", "worker.task_annotations", "worker.engine", "worker.engine.python_tasks"}
    encoding = ("", ".annotated", ".changes", ".return_values", ".values")  # of arguments and results; no engine
    tasks |= {f"worker.engine.python_tasks.encoding{name}" for name in encoding}
    assert others == {
        "error_digest",
        "errors",
        "text",
        "manual",
        "manual.kubernetes",
        "cluster",
        "cluster.errors",
        "cluster.token_file",
        "tls",
        "tls.ssl_errors",
        "tls.system_trust",
        *tasks,
    }


@both
def test_both_clients_accept_a_response_of_17_mib(kind):
    with ScriptedVoter(responds(JobChanged, {"id": "x" * (17 << 20)})) as voter:
        assert len(submit(kind(voter.url, TOKEN)).id) == 17 << 20

"""Times one DBOS process on a backlog of queued workflows without steps. Runs in the peers' environment.

Usage: python -m bench.peers.dbos_burst SOCKET_DIRECTORY JOBS. Prints seconds.
"""

import sys
import time

from dbos import DBOS

QUEUE = "bench"
POLL_S = 0.05
started_s: list[float] = []


def record_start() -> None:
    """Append the current time to `started_s`."""
    started_s.append(time.time())


def launch(url: str, queues: list[str]) -> None:
    """Start DBOS, dequeuing only from `queues`."""
    DBOS(config={"name": "bench", "system_database_url": url, "log_level": "ERROR"})
    DBOS.listen_queues(queues)
    DBOS.launch()


def drain_s(socket_folder: str, jobs: int) -> float:
    """Enqueue workflows, then run them; return the seconds from the first start to the last recorded success."""
    workflow = DBOS.workflow()(record_start)
    url = f"postgresql://postgres@localhost/postgres?host={socket_folder}"
    launch(f"{url}&options=-csynchronous_commit%3Doff", [])  # insertion is not measured
    queue = DBOS.register_queue(QUEUE, polling_interval_sec=POLL_S)  # the default is a second
    for _ in range(jobs):
        queue.enqueue(workflow)
    DBOS.destroy()
    assert not started_s, "workflows ran during insertion"
    launch(url, [QUEUE])
    while len(started_s) < jobs or DBOS.list_workflows(status="PENDING", limit=1):
        time.sleep(POLL_S)
    elapsed_s = time.time() - started_s[0]
    succeeded = len(DBOS.list_workflows(status="SUCCESS"))
    DBOS.destroy()
    assert succeeded == jobs, f"{succeeded} of {jobs} workflows succeeded"
    return elapsed_s


if __name__ == "__main__":
    print(drain_s(sys.argv[1], int(sys.argv[2])))

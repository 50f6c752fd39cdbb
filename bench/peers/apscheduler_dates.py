"""Times how long APScheduler 3 on PostgreSQL takes to start a burst of jobs. Runs in the peers' environment.

Usage: python -m bench.peers.apscheduler_dates SOCKET_DIRECTORY JOBS. Prints seconds.
"""

import sys
import time
from datetime import UTC, datetime

from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler

LOOK_S = 0.01
started: list[float] = []


def start() -> None:
    """Record the job's start time."""
    started.append(time.time())


def scheduler(socket_folder: str, options: str = "") -> BackgroundScheduler:
    """Start and return a paused scheduler with a PostgreSQL job store and the default ten job threads."""
    store = SQLAlchemyJobStore(f"postgresql+psycopg://postgres@/postgres?host={socket_folder}{options}")
    found = BackgroundScheduler(jobstores={"default": store}, timezone=UTC)
    found.start(paused=True)
    return found


def fill(socket_folder: str, jobs: int) -> None:
    """Store due jobs with asynchronous commits, since insertion is not measured.

    This scheduler is left paused, because shutting it down would run due jobs.
    """
    filling = scheduler(socket_folder, "&options=-csynchronous_commit%3Doff")
    due = datetime.now(UTC)
    for n in range(jobs):
        filling.add_job(start, "date", run_date=due, misfire_grace_time=None, id=str(n))


def main() -> None:
    """Store due jobs as argv specifies, resume a scheduler, and print the seconds until the last job starts."""
    socket_folder, jobs = sys.argv[1], int(sys.argv[2])
    fill(socket_folder, jobs)
    going = scheduler(socket_folder)
    began_s = time.time()
    going.resume()
    while len(started) < jobs:
        time.sleep(LOOK_S)
    print(max(started) - began_s)


if __name__ == "__main__":
    main()

"""An example remote engine, built on aiohttp and SQLite, that implements `contracts/openapi/engine.yaml`.

Run `ENGINE_TOKEN=… python remote_engine.py` and add an [[endpoint]] with its URL. Replace `work` with your own code.
The rest deduplicates submissions, rejects stale ones, and reports "stopped" only once a job has fully stopped.
"""

import asyncio
import hmac
import json
import os
import sqlite3
from collections.abc import Mapping
from functools import partial
from typing import Any

from aiohttp import web

TOKEN = f"Bearer {os.environ['ENGINE_TOKEN']}"
DATABASE = os.environ.get("DATABASE", "engine.db")
SCHEMA = """
CREATE TABLE IF NOT EXISTS job (
    id INTEGER PRIMARY KEY, submission TEXT NOT NULL UNIQUE, schedule TEXT NOT NULL, token INTEGER NOT NULL,
    state TEXT NOT NULL DEFAULT 'running', message TEXT NOT NULL DEFAULT '');
CREATE INDEX IF NOT EXISTS newest ON job (schedule, token);"""


async def work(headers: Mapping[str, str], body: Any) -> str:
    """Run a job and return its result message. A stop request cancels this coroutine."""
    await asyncio.sleep(body.get("seconds", 1))
    return f"worked for {headers['X-Scheduled-For']}"


class Engine:
    """Stores jobs and runs them. Only one process may use the database."""

    def __init__(self) -> None:
        self.db = sqlite3.connect(DATABASE, isolation_level=None)
        self.db.execute("PRAGMA synchronous = FULL")
        self.db.executescript(SCHEMA)
        self.running: dict[int, asyncio.Task[str]] = {}
        # Jobs die with this process, possibly after doing part of their work.
        self.db.execute("UPDATE job SET state = 'failed', message = 'the engine restarted' WHERE state = 'running'")

    async def submit(self, request: web.Request) -> web.Response:
        """Accept a job at most once. It is committed before it starts and before the response is sent."""
        try:
            body = json.loads(await request.read())
        except ValueError:
            raise web.HTTPBadRequest(text="invalid JSON body") from None
        headers = request.headers
        submission, schedule, token = headers["X-Submission-Key"], headers["X-Schedule-Id"], headers["X-Fencing-Token"]
        # There is no await before the INSERT, so concurrent submissions cannot interleave.
        found = self.db.execute("SELECT id FROM job WHERE submission = ?", [submission]).fetchone()
        if found is None:
            (newest,) = self.db.execute("SELECT MAX(token) FROM job WHERE schedule = ?", [schedule]).fetchone()
            if newest is not None and int(token) < newest:  # with `overlap = "allow"`, compare within X-Run-Id
                raise web.HTTPConflict(text=f"stale fencing token {token}: the newest is {newest}")
            insert = "INSERT INTO job (submission, schedule, token) VALUES (?, ?, ?) RETURNING id"
            found = self.db.execute(insert, [submission, schedule, int(token)]).fetchone()
            self.running[found[0]] = task = asyncio.create_task(work(headers, body))
            task.add_done_callback(partial(self.store_result, found[0]))
        return web.Response(status=202, headers={"Location": f"/jobs/{found[0]}", "Retry-After": "1"})

    def store_result(self, job: int, task: asyncio.Task[str]) -> None:
        """Store the result of a job that has fully stopped."""
        del self.running[job]
        if task.cancelled():
            end = ("stopped", "")
        else:
            end = ("succeeded", task.result()) if task.exception() is None else ("failed", repr(task.exception()))
        self.db.execute("UPDATE job SET state = ?, message = ? WHERE id = ?", [*end, job])

    def find_job(self, request: web.Request) -> tuple[int, str, str]:
        """Look up a job by ID or submission key; return its ID, state and message."""
        column, value = "submission", request.query.get("submission")
        if value is None:
            column, value = "id", request.match_info.get("job")
        select = f"SELECT id, state, message FROM job WHERE {column} = ?"
        job: tuple[int, str, str] | None = self.db.execute(select, [value]).fetchone()
        if job is None:
            raise web.HTTPNotFound(text="job not found")
        return job

    async def status(self, request: web.Request) -> web.Response:
        _, state, message = self.find_job(request)
        return web.json_response({"state": state, "message": message}, headers={"Retry-After": "1"})

    async def stop(self, request: web.Request) -> web.Response:
        """Ask a job to stop. Only its status confirms that it has."""
        job, _, _ = self.find_job(request)
        if job in self.running:
            self.running[job].cancel()
        return web.Response(status=202)


@web.middleware
async def authenticated(request: web.Request, handler: Any) -> web.StreamResponse:
    if not hmac.compare_digest(request.headers.get("Authorization", "").encode(), TOKEN.encode()):
        raise web.HTTPUnauthorized
    response: web.StreamResponse = await handler(request)
    return response


def application() -> web.Application:
    engine = Engine()
    app = web.Application(middlewares=[authenticated])
    for path in ("/jobs", "/jobs/{job}"):
        app.router.add_get(path, engine.status)
        app.router.add_delete(path, engine.stop)
    app.router.add_post("/jobs", engine.submit)
    return app


if __name__ == "__main__":
    web.run_app(application(), host="127.0.0.1", port=int(os.environ.get("PORT", "8000")))

"""A receiver with FastAPI and PostgreSQL: `WEBHOOK_SECRETS=whsec_… DATABASE=postgresql://… fastapi run fastapi_postgresql.py`."""

import os

import psycopg
from fastapi import FastAPI, HTTPException, Request
from fastapi.concurrency import run_in_threadpool
from fencepost_webhooks import SCHEMA, Refused, once, verify

SECRETS = os.environ["WEBHOOK_SECRETS"].split()
DATABASE = os.environ["DATABASE"]

with psycopg.connect(DATABASE) as setup:
    setup.execute(SCHEMA)
    setup.execute("CREATE TABLE IF NOT EXISTS booking (body TEXT)")

app = FastAPI()


def book(key: str, body: bytes) -> None:
    with psycopg.connect(DATABASE) as db:  # commits on exit, or rolls back after an error
        if once(db, key):
            db.execute("INSERT INTO booking (body) VALUES (%s)", [body.decode()])


@app.post("/hook", status_code=204)
async def hook(request: Request) -> None:
    body = await request.body()
    try:
        key = verify(body, request.headers, SECRETS)
    except Refused:
        raise HTTPException(401) from None
    await run_in_threadpool(book, key, body)

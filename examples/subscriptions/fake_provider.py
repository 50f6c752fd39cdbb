"""A payment provider for the tests and for `uvicorn fake_provider:app --port 8001`. It keeps its charges in memory."""

from collections.abc import Awaitable, Callable
from enum import Enum, auto
from typing import Annotated

from fastapi import FastAPI, Header, HTTPException, status


class Fault(Enum):
    BUSY = auto()
    DECLINED = auto()
    LOST_REQUEST = auto()  # a gateway's timeout, and nothing is charged
    LOST_REPLY = auto()  # the same timeout, but the card is charged


class FakeProvider:
    def __init__(self) -> None:
        self.charges: list[dict] = []
        self.by_key: dict[str, dict] = {}
        self.faults: dict[int, list[Fault]] = {}
        """For each customer, what happens to their next requests."""
        self.before_reply: Callable[[], Awaitable[None]] | None = None
        self.app = FastAPI()
        self.app.post("/charges")(self.charge)
        self.app.get("/charges")(self.list_charges)

    async def charge(self, body: dict, idempotency_key: Annotated[str | None, Header()] = None) -> dict:
        faults = self.faults.get(body["customer"])
        fault = faults.pop(0) if faults else None
        charge = self.by_key.get(idempotency_key)
        if charge is None and fault not in (Fault.BUSY, Fault.LOST_REQUEST):
            result = "declined" if fault is Fault.DECLINED else "succeeded"
            charge = body | {"id": f"ch_{len(self.charges) + 1}", "status": result}
            self.charges.append(charge)
            if idempotency_key:
                self.by_key[idempotency_key] = charge
        if self.before_reply:
            await self.before_reply()
        if fault is Fault.BUSY:
            raise HTTPException(status.HTTP_429_TOO_MANY_REQUESTS)
        if fault in (Fault.LOST_REQUEST, Fault.LOST_REPLY):
            raise HTTPException(status.HTTP_504_GATEWAY_TIMEOUT)
        return charge

    async def list_charges(self, reference: str | None = None) -> list[dict]:
        return [each for each in self.charges if reference in (None, each["reference"])]


app = FakeProvider().app

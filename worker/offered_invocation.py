"""An invocation that was reserved for an offer, before the cluster had its attempt."""

from collections.abc import Callable
from typing import Final

from fencepost.worker.invocation import Invocation, InvocationContext
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.row import DiscardOffer, RowState
from fencepost.worker.protocol import Answer, Claim

_NOT_CLAIMED: Final = frozenset({"no_such_run", "worker_differs", "binding_differs"})
"""The denials which prove that the cluster has no attempt with the offer's binding, and so no permit for it."""


class OfferedInvocation(Invocation):
    """Takes the same steps as any invocation, but leaves no row if the owner did not make the claim."""

    _is_offered = True

    def __init__(
        self, claim: Claim, context: InvocationContext, on_granted: Callable[["OfferedInvocation"], None]
    ) -> None:
        super().__init__(claim, context)
        self._on_granted = on_granted

    @property
    def discard(self) -> tuple[Key, DiscardOffer]:
        """The ledger command that deletes the reservation. Use it only if no permit can exist."""
        return self.key, DiscardOffer(self._reservation)

    @property
    def is_reserved(self) -> bool:
        """Whether its own reservation is durable, and neither fenced nor consumed."""
        row = self._context.ledger.unanswered_row(self.key)
        return row is not None and row.reservation == self._reservation and row.state is RowState.RESERVED

    async def _request_permit(self) -> Answer | None:
        # Permits that arrived while the offer waited also count as evidence of a rollback.
        self._token_before = self._context.ledger.witnessed.token
        answer = await super()._request_permit()
        if answer is not None and answer.kind == "granted":
            self._on_granted(self)
        elif answer is not None and answer.reason in _NOT_CLAIMED:
            async with self._lock:
                if self.is_reserved:  # the reporter settles a fenced row
                    await self._store(DiscardOffer(self._reservation))
        return answer

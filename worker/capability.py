"""The right to submit one attempt to an engine, once.

The cluster grants an attempt one *permit* to launch, and the worker's *ledger*, its durable record of attempts,
*consumes* it once. A capability carries that guarantee from the ledger to the engine. A bug that submits twice, or
without consuming, then raises an error instead of running the work again. It exists only in memory, so a restart cannot
bring it back.

An *engine* starts one kind of work, such as commands or pods. A *fencing token* is a number that grows with each
permit, by which a job's own systems can reject an older attempt.
"""

from typing import Final, NoReturn, final

MINT: Final = object()
"""Required to create a capability. A test checks that only `ledger/ledger.py` uses it."""


class CapabilityMisuse(Exception):
    """A launch capability was illegally created, copied or spent. The call that raises this launches nothing."""


@final
class LaunchCapability:
    """Single-use permission to launch an attempt. Only `Ledger.consume` creates it and only `Engine.submit` spends it.

    It represents a permit that the quorum committed and this ledger durably consumed. It cannot be copied, pickled or
    reused, so one consumption leads to at most one submission.

    Attributes:
        expires_at_s: the latest time at which the work may start, on the worker's monotonic clock.
            `spend` does not check it. `Invocation` and then the engine enforce it, because an operator may afterwards
            attest that the attempt is stopped. For a pod, it limits only the release to the Kubernetes scheduler.
    """

    __slots__ = ("_attempt", "_run_id", "_spent", "_token", "expires_at_s")

    def __init__(
        self, run_id: str, attempt: int, token: int, *, mint: object, expires_at_s: float = float("inf")
    ) -> None:
        """Raise CapabilityMisuse unless `mint` is the ledger's MINT sentinel."""
        if mint is not MINT:
            raise CapabilityMisuse("only the ledger makes launch capabilities")
        self._run_id = run_id
        self._attempt = attempt
        self._token = token
        self._spent = False
        self.expires_at_s = expires_at_s

    def spend(self, run_id: str, attempt: int) -> int:
        """Spend the capability on this attempt and return the permit's fencing token.

        Every engine calls it before starting the work, and only on the worker's event loop, so it needs no lock.

        Raises:
            CapabilityMisuse: it is already spent or belongs to another attempt. The caller must not launch.
        """
        if self._spent:
            raise CapabilityMisuse(f"the launch capability of {self._run_id}.{self._attempt} is already spent")
        if (run_id, attempt) != (self._run_id, self._attempt):
            raise CapabilityMisuse(
                f"the launch capability of {self._run_id}.{self._attempt} does not cover {run_id}.{attempt}"
            )
        # Spent before the work starts, and never refunded: a submission that fails may still have started it.
        self._spent = True
        return self._token

    def __copy__(self) -> NoReturn:
        """Raise CapabilityMisuse: a copy would allow a second launch."""
        raise CapabilityMisuse("a launch capability cannot be copied")

    def __deepcopy__(self, _memo: object) -> NoReturn:
        """Raise CapabilityMisuse: a copy would allow a second launch."""
        raise CapabilityMisuse("a launch capability cannot be copied")

    def __reduce_ex__(self, _protocol: object) -> NoReturn:
        """Raise CapabilityMisuse: a pickled capability would allow a second launch."""
        raise CapabilityMisuse("a launch capability cannot be pickled")

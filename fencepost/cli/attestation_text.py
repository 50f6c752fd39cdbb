"""The result of `fencepost attest`, in sentences for a terminal."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Good, Part
from fencepost.client.formatting import plural
from fencepost.models.recovery import Attested, AttestedAttempt, HostAttested, IncarnationAttested

_LIMITS: Final = (
    "An attestation neither cancels a permit nor undoes an effect, and it does not say whether the work was done."
    " Only you vouch that work outside Fencepost has stopped."
)


def describe_attestation(value: Attested | IncarnationAttested | HostAttested) -> Iterator[Part]:
    """Yield what was recorded, what that does not mean, and what was skipped meanwhile."""
    attempts: Sequence[Attested | AttestedAttempt] = [value] if isinstance(value, Attested) else value.attested
    subject = "An earlier request with this key recorded" if value.again else "Recorded"
    yield Good(f"{subject} that {plural(len(attempts), 'attempt has', 'attempts have')} stopped.")
    for each in attempts:
        yield f"Run {each.run_id} is {each.run_state}, after attempt {each.attempt}."
    for retired in value.retired if isinstance(value, HostAttested) else ():
        yield f"The lost process of worker {retired.worker} can start no more work."
    yield _LIMITS
    for skipped in value.skipped or ():
        count = plural(skipped.count, "occurrence")
        yield f"Meanwhile, {skipped.schedule} skipped {count}, from {skipped.first} to {skipped.last}."
    if value.skipped or any(each.run_state == "Quiesced" for each in attempts):
        yield from ("", "`fencepost recover` takes you through the remaining steps. Or use these commands:")

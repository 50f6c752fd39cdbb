"""Interprets the result of `fencepost attest`."""

from subprocess import CompletedProcess

from fencepost.runner.management.forms.refusal_text import explain_refusal

TEMPORARY_REFUSALS = ("still_alive", "row_changed", "permit_unused")
"""The worker has yet to report that the job stopped, its report arrived after the row was read, or a
backup holds a permit that has yet to expire."""


def fill_in(command: str) -> str:
    """Replace the placeholders of a printed `fencepost attest`."""
    return command.replace(" NAME", " Rita").replace(" TEXT", " checked")


def is_attested(result: CompletedProcess[str]) -> bool:
    """Return whether attestations succeeded. Assert that any failure is one of `TEMPORARY_REFUSALS`."""
    messages = [explain_refusal(reason, {}).summary for reason in TEMPORARY_REFUSALS]
    assert result.returncode == 0 or any(each in result.stderr for each in messages), result.stdout + result.stderr
    return result.returncode == 0

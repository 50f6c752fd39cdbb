"""Asks about the dependants that the answer "run" would start, if another run may have done their work.

That none of a load was done says nothing about its payout, which a colleague may have triggered meanwhile.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from fencepost.cli.output import Warn
from fencepost.cli.recover.dialog import EACH, LATER, RUN, Dialog
from fencepost.cli.recover.prompts import Kind, Subject
from fencepost.cli.recover.session import Session
from fencepost.cli.recover.wording import describe_undo
from fencepost.client import chain_rules
from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.review import RUN_MEANS, as_sentence
from fencepost.errors import Failure, NoResponse
from fencepost.models.outstanding.resolutions import DONE, PARTLY, RESOLVE_RANGE, ResolveRangeBody
from fencepost.models.outstanding.resolve_commands import format_resolve

ASK_AGAIN: Final = "ask again"
"""A dependant was resolved, which changes what the upstream's question showed."""


class _Occurrences(NamedTuple):
    schedule: str
    first: str
    last: str

    @property
    def label(self) -> str:
        times = self.first if self.first == self.last else f"{self.first} to {self.last}"
        return f"{self.schedule}, due {times}"

    @property
    def selector(self) -> str:
        return f"{self.schedule} --from {self.first} --to {self.last}"


def ask(session: Session, doubts: Iterable[tuple[Subject, str]], *, is_group: bool) -> str:
    """Return `RUN` if none of that work was done; otherwise `ASK_AGAIN`, `EACH` or `LATER`.

    Args:
        doubts: the work to run, with each of its doubted dependants.
        is_group: the answer was for several rows.
    """
    occurrences = [upstream._replace(schedule=name, run_id=None) for upstream, name in doubts]
    for subjects in group_by(occurrences, lambda each: each.schedule):
        dialog = session.dialog.about(subjects)
        choice = _ask_about_group(session, dialog) if is_group else _ask_about_one(session, dialog)
        if choice != RUN:
            return choice
    return RUN


def _ask_about_group(session: Session, dialog: Dialog) -> str:
    if any(each.key in session.partly_done for each in dialog.subjects):
        return EACH
    name = dialog.subjects[0].schedule
    rows = plural(len(dialog.subjects), "row")
    warning = Warn(f"This also starts {name}. For {rows}, another run may have done that work.")
    choices = {RUN: f"{RUN_MEANS}; let it start", EACH: "some of it may be done; see the rows one at a time"}
    return dialog.choose(Kind.DONE, f"Was {name} done for those times?", choices, [warning])


def _ask_about_one(session: Session, dialog: Dialog) -> str:
    subject = dialog.subjects[0]
    work = _Occurrences(subject.schedule, subject.first or "", subject.last or "")
    if not _is_undecided(session, work):
        return RUN
    if advice := session.partly_done.get(subject.key):
        dialog.show(f"Nothing was changed. {advice}")
        return LATER
    choices = {
        DONE: "all of it was done; record that, so that it does not start",
        RUN: f"{RUN_MEANS}; let it start",
        PARTLY: "some of it was done; run nothing, and show how to finish it",
    }
    warning = Warn(f"This also starts {work.label}. Another run may have done that work.")
    choice = dialog.choose(Kind.DONE, f"Was {work.schedule} done?", choices, [warning])
    if choice == PARTLY:
        session.partly_done[subject.key] = (
            f"{work.label}, is partly done, and the success of its upstream would repeat that part. Do the rest by"
            f" hand, and then record that with `{format_resolve(work.selector)}`."
        )
        dialog.show(f"Nothing was changed. {session.partly_done[subject.key]}")
    if choice == DONE and (because := dialog.ask_text(Kind.REASON, "How do you know that it was done?")):
        return ASK_AGAIN if _record_as_done(session, work, because) else LATER
    return RUN if choice == RUN else LATER


def _is_undecided(session: Session, work: _Occurrences) -> bool:
    preview = session.try_read(chain_rules.preview_dependant(*work))
    return isinstance(preview, Failure) or chain_rules.is_undecided(
        preview
    )  # a needless question is safer than a repeat


def _record_as_done(session: Session, work: _Occurrences, because: str) -> bool:
    """Return whether the answer was used."""
    namespace, _, name = work.schedule.partition("/")
    body = ResolveRangeBody(namespace, name, first=work.first, last=work.last, outcome=DONE, unless_resolved=True)
    why = "another change came first"
    try:
        with session.changing(f"your answer for {work.label}"):
            resolved = session.client.change(RESOLVE_RANGE.call(body), session.new_key(), because).value
            session.note_dependants(resolved.actions)
            if resolved.changed:
                session.record(f"Recorded as done: {work.label}.")
                session.dialog.show(*describe_undo(work.selector))
                return True
    except NoResponse:
        raise
    except Failure as refusal:
        why = refusal.summary
    session.dialog.show(Warn(f"Your answer was not used for {work.label}. {as_sentence(why)}"))
    return False

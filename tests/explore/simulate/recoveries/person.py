"""A person who answers every question of one session truthfully, and knows only the bank, the hosts and the screen."""

from fencepost.cli.output import plain
from fencepost.cli.recover.prompts import Kind
from tests.explore.simulate.recoveries.payer import REFUSED

MAX_PROMPTS = 300
MAX_WAITS = 3
_TEXTS = {Kind.ATTESTER: "operator", Kind.EVIDENCE: "checked the host", Kind.REASON: "checked the bank"}


class Person:
    """Looks at the bank when a question appears, and takes `think_s` to type each answer.

    Args:
        works_of: returns the work of a prompt's subject.
        habits: `postpones` and `quits` are the chances of those answers. With `trusts_errors`, the person believes
            the screen when it says that the bank refused every connection of some jobs, and does not look them up.

    Attributes:
        asked: the scheduled work of the questions, in their order, each with whether it had launched.
        declared_done: the work for which that was the answer.
    """

    def __init__(self, bank, hosts, works_of, habits, random, sleep, note):
        self._bank, self._hosts, self._works_of = bank, hosts, works_of
        self._habits, self._random, self._sleep, self._note = habits, random, sleep, note
        self.asked, self.declared_done = [], set()
        self._screen, self._picked = "", []
        self._prompts = self._waits = 0

    def see(self, page):
        self._screen = plain(page)
        self._note(self._screen)

    def answer(self, prompt):
        self._prompts += 1
        assert self._prompts < MAX_PROMPTS, "the questions do not end"
        line = self._decide(prompt)
        self._sleep(self._habits["think_s"])
        self._note(f"{prompt.text}{line}")
        if prompt.choices and prompt.kind is not Kind.CONFIRMATION:
            self._bank.counts[f"{prompt.kind.name.lower()}: {line or 'later'}"] += 1
        return line

    def _decide(self, prompt):
        answers = {
            Kind.HOST_GONE: lambda: "yes" if self._hosts[prompt.subjects[0].host].is_gone else "no",
            Kind.STOPPED: lambda: self._hesitate() or self._answer_for_all(prompt, self._has_stopped),
            Kind.GROUPS: lambda: "answer",
            Kind.DONE: lambda: self._answer_whether_done(prompt),
            Kind.STILL_WANTED: lambda: self._answer_whether_wanted(prompt),
            Kind.NUMBERS: lambda: ",".join(map(str, self._picked)),
            Kind.CONFIRMATION: lambda: prompt.choices[0],
            Kind.RETRY_ATTESTATION: lambda: self._be_patient("try again"),
        }
        return _TEXTS.get(prompt.kind) or answers[prompt.kind]()

    def _hesitate(self):
        if self._random.random() < self._habits["quits"]:
            return "quit"
        return "later" if self._random.random() < self._habits["postpones"] else None

    def _be_patient(self, word):
        self._waits += 1
        return word if self._waits <= MAX_WAITS else "later"

    def _answer_for_all(self, prompt, truth_of):
        """Return what is true of every subject, or else divide them."""
        truths = {each.number: truth_of(each) for each in prompt.subjects}
        first = truths[prompt.subjects[0].number]
        self._picked = [number for number, truth in truths.items() if truth == first]
        if len(self._picked) == len(truths):
            return first
        return self._random.choice([each for each in ("some", "each") if each in prompt.choices])

    def _has_stopped(self, subject):
        return "no" if self._bank.is_running(subject.run_id, subject.attempt) else "yes"

    def _works(self, prompt):
        return [work for each in prompt.subjects for work in self._works_of(each)]

    def _answer_whether_done(self, prompt):
        works = self._works(prompt)
        if "unneeded" in prompt.choices:  # otherwise it follows the answer for an upstream
            scheduled = (work for each in prompt.subjects if each.first for work in self._works_of(each))
            self.asked += [(work, self._bank.has_launched(work)) for work in scheduled]
        if hesitation := self._hesitate():
            return hesitation
        truth = "run" if self._believes_refusal(works) else self._answer_for_all(prompt, self._state_of)
        if truth not in prompt.choices:
            return self._answer_otherwise(prompt, works)
        for work in works if truth == "done" else ():
            self.declared_done.add(work)
            self._bank.answered_done(work)
        return truth

    def _believes_refusal(self, works):
        """A manual run may have done a schedule's work, so its errors prove nothing."""
        _, heading, rest = self._screen.partition("All have this error:\n")
        is_refused = heading and REFUSED in rest.splitlines()[0]
        believes = (
            self._habits["trusts_errors"] and is_refused and all(each.name.startswith("refund") for each in works)
        )
        self._bank.counts["groups judged by their error"] += bool(believes)
        return believes

    def _state_of(self, subject):
        """That work is no longer wanted does not show at the bank, so it is not this question's answer."""
        works = self._works_of(subject)
        if all(map(self._bank.is_done, works)):
            return "done"
        return "run" if all(map(self._bank.is_untouched, works)) else "partly"

    def _answer_otherwise(self, prompt, works):
        """The truth is not among the choices."""
        if "each" in prompt.choices:
            return "each"
        if not any(map(self._bank.is_wanted, works)):
            return "unneeded"
        return self._be_patient("wait") if "wait" in prompt.choices else "later"

    def _answer_whether_wanted(self, prompt):
        wishes = set(map(self._bank.is_wanted, self._works(prompt)))
        assert len(wishes) == 1, "one question covers cancellations with different reasons"
        return "yes" if wishes.pop() else "no"

"""Compares runs with what their commands really did. It imports no product code and reads no tables."""

from collections import Counter

FINAL = {"Succeeded", "Failed", "Cancelled", "Quiesced"}


class Oracle:
    def __init__(self, report):
        self.counts, self._report = Counter(), report
        self.commands, self.cancelled = {}, set()

    def launches(self):
        return list(self.commands.values())

    def launched(self, command, *, is_adopted):
        if is_adopted:
            self._report(f"{command.run_id} was launched from an adopted ledger")
        if self.commands.setdefault(command.run_id, command) is not command:
            self._report(f"{command.run_id} was launched again")

    def check_truthful(self, run_id, state):
        command = self.commands.get(run_id)
        end = "never launched" if command is None else command.end
        if (state in FINAL and end is None) or (state == "Succeeded" and end != "finished"):
            self._report(f"{run_id} is {state}, but its command is {end or 'running'}")

    def check_answered(self, run, policy, *, is_provable):
        """Check a launched run after the faults. `is_provable`: any running instance has a proof."""
        run_id, state = run["run_id"], run["state"]
        end, is_cancelled = self.commands[run_id].end, run_id in self.cancelled
        if end != "killed":
            expected = {"Succeeded", "Cancelled"} if is_cancelled else {"Succeeded"}
        elif not is_provable:
            return
        elif is_cancelled:
            expected = {"Cancelled"}
        else:
            expected = {"Quiesced" if policy == "prove" else "Unknown"}
            if not any(each["code"] == "quiet" for each in run["attempts"][-1]["reports"]):
                self._report(f"{run_id} is unanswered: the proof of its stop was not reported")
        if state not in expected:
            self._report(f"{run_id} is unanswered: it is {state}, but its command is {end}")
        self.counts[f"{end} and {state}"] += 1

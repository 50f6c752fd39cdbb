"""The worker's durable record of attempts, which keeps it from launching one twice, even across a crash.

Read `row` first: it has the rules. `commit_plan` decides what must be durable before anything acts on it, `ledger`
carries that out, and `recovery` handles the rows that an earlier process left unfinished.
"""

"""The questions of `fencepost recover`, a client of the ordinary routes.

It stores nothing. `undecided` reads what awaits a decision from the cluster, so any call continues an interrupted one.
`steps` has the order: `stops`, then `runs` and `skips`, which share the loop in `questions`, and then `summary`.
`prompts` describes each question as data, for a program that answers in place of a person.

An answer holds only for what was on the screen. Work is read just before it is shown, and again before the answer is
sent. If the two differ, the person is asked again. A request has the revision or mark of the first read, so the cluster
refuses an attestation or a launch after any later change.
"""

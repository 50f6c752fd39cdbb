"""The module for `--tasks`. It imports every task, and declares the schedules."""

import fencepost
from subscriptions.lookup import look_up_charges
from subscriptions.outbox import NAMESPACE, sweep

# Their runs may overlap, so one that is lost with its host need not block the next.
fencepost.schedule(f"{NAMESPACE}/sweep", fencepost.call(sweep), every="30s", on_unknown="release", expect="10m")
fencepost.schedule(f"{NAMESPACE}/look-up", fencepost.call(look_up_charges), every="1m", on_unknown="release")

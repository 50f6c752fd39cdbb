"""Decides which stored schedules an apply continues, renames and prunes, and judges the skips of a retiming.

`rules.plan_deployment` is the decision, a pure function of the operation and an `inventory.Inventory`.
"""

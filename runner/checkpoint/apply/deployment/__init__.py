"""Decides which stored schedules an apply continues, renames and prunes.

`rules.plan_deployment` is the decision, a pure function of the operation and an `inventory.Inventory`.
"""

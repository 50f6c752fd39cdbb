"""Tests an oracle with the defects that earlier cluster versions had, which the state machine keeps for replay."""

from contextlib import ExitStack
from unittest.mock import patch

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def run_with_old_rules(plan, version):
    """Run a plan with the current owner, and with a state machine that lacks every feature after this version."""
    with logs_silenced(), ExitStack() as patches:
        for feature in Feature:
            if feature.since > version:
                patches.enter_context(patch.object(feature, "since", VERSION + 1))
        return run_plan(plan)

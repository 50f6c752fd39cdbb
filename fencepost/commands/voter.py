"""`fencepost voter prepare` and `fencepost voter replace`."""

import secrets
import time
from argparse import Namespace
from pathlib import Path

from fencepost.cli.declared import Option, add_mutation
from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.stdio import report_done, warn
from fencepost.config.files import load_node
from fencepost.errors import Exit
from fencepost.models.cluster import REPLACE_VOTER
from fencepost.provisioning import prepare
from fencepost.runner.checkpoint.states.attempt_numbers import MAX_GENERATION


def register(commands: Commands) -> None:
    voter = add_command(commands, "voter", "Replace a voter's lost disk.")
    actions = voter.add_subparsers(dest="action", required=True, metavar="ACTION")
    command = add_command(
        actions, "prepare", "Create an empty data directory for the voter. Run this on the voter's host."
    )
    command.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    restored = "cluster generation, which each restore increments (default: as reported by another voter, or 1)"
    command.add_argument("--generation", type=between(1, MAX_GENERATION), metavar="N", help=restored)
    command.set_defaults(main=prepare_voter)
    disk = Option("--disk", "disk_id", "text", "disk ID printed by `voter prepare` (default: the connected disk)", "ID")
    add_mutation(
        actions, "replace", REPLACE_VOTER, "Admit a voter's new disk. The lost disk is rejected permanently.", disk
    )


def prepare_voter(arguments: Namespace) -> Exit:
    """Create a voter's replacement data directory, by default with its peers' generation; print the next steps."""
    from fencepost.doctor.collect import Clocks, peer_generation

    config = load_node(arguments.config)
    clocks = Clocks(lambda: time.time_ns() / 1e9, time.perf_counter)
    generation = arguments.generation or peer_generation(config, clocks)
    disk_id = prepare.prepare(config, secrets.token_hex, generation or 1)
    if generation is None:
        warn(prepare.UNKNOWN_GENERATION_WARNING)
    return report_done(
        prepare.next_steps(config, arguments.config, disk_id), f"prepared {config.data_dir}: disk {disk_id}"
    )

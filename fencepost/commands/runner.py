"""`fencepost runner`."""

import gc
from argparse import Namespace
from functools import partial
from pathlib import Path

from fencepost.cli.parser import Commands, add_command
from fencepost.commands import parser
from fencepost.config.files import load_node
from fencepost.config.packaged import refuse_root_by_hand
lazy from fencepost.process import import_aiohttp_without_cas, import_without
lazy from fencepost.process.voter import runner_process
lazy from fencepost.stdin.standard_input import StandardInput


def register(commands: Commands) -> None:
    description = "Run a voter and its scheduler. Also accepts commands on standard input, unless that is /dev/null."
    runner = add_command(commands, "runner", description)
    runner.add_argument("--config", type=Path, required=True, metavar="FILE", help="voter configuration (nodeN.toml)")
    runner.add_argument(
        "--trust-clock", action="store_true", help="resume without `clock accept` even after over a week's downtime"
    )
    runner.set_defaults(main=_serve)


def _serve(arguments: Namespace) -> int:
    config = load_node(arguments.config)
    refuse_root_by_hand("runner", config.name, config.data_dir)
    gc.disable()  # until the lazy imports are done, whose objects each collection would scan
    import_without("structlog", "rich")  # for coloured output
    import_without("pysyncobj", "cryptography")  # for its own transport
    import_aiohttp_without_cas()

    def load_input() -> runner_process.OpenInput:
        return partial(StandardInput, parser())

    return runner_process.run(config, arguments.config, load_input, trust_clock=arguments.trust_clock)

"""`fencepost calendar write`."""

from argparse import Namespace

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import use_utf8_stdout, write_stdout
from fencepost.errors import Exit
lazy from fencepost.schedules.public_holidays import holidays_file_text, parse_years


def register(commands: Commands) -> None:
    calendar = add_command(commands, "calendar", "Generate date lists for schedules to exclude. Works offline.")
    actions = calendar.add_subparsers(dest="action", required=True, metavar="ACTION")
    write = add_command(actions, "write", "Print a country's or a market's holidays. Requires the `holidays` extra.")
    write.add_argument(
        "country",
        metavar="COUNTRY",
        help="ISO 3166 code, such as DE, or market code, such as XECB; a bank's holidays may differ",
    )
    write.add_argument("--part", metavar="CODE", help="subdivision, such as BY (default: national holidays only)")
    write.add_argument("--years", required=True, metavar="Y..Y", help="range of years, such as 2026..2028")
    write.set_defaults(main=print_calendar)


def print_calendar(arguments: Namespace) -> Exit:
    use_utf8_stdout()
    write_stdout(holidays_file_text(arguments.country, arguments.part, parse_years(arguments.years)))
    return Exit.DONE

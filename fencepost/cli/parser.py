"""The argument parser for the shell, standard input and MCP. It raises one-line errors instead of printing or exiting."""

import argparse
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NoReturn, TypeAlias, override

from fencepost.config.nearest import quoted, suggestion
from fencepost.errors import InputError
from fencepost.runner.management.api.plain_line import is_one_plain_line

SYNONYMS: Final = frozendict(
    {
        "kill": "cancel",
        "pause": "disable",
        "remove": "delete",
        "restart": "rerun",
        "resume": "enable",
        "retry": "rerun",
        "run": "trigger",
        "start": "trigger",
        "stop": "cancel",
    }
)
"""Other tools' names for our commands. Matching by spelling would suggest the wrong command for each."""


class Help(Exception):  # not an error
    """The command line asks for help; the message is the help."""


class _StoreOnce(argparse.Action):
    """Stores an option's value and rejects a repetition as ambiguous."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,  # noqa: ANN401  # whatever the option's type returns
        option_string: str | None = None,
    ) -> None:
        """Store the value; report a usage error if it is missing or the option is repeated."""
        if (values == [] and self.nargs != "*") or (option_string and values == "--"):  # as for `--key=--`
            parser.error(f"argument {option_string}: expected one argument")
        if getattr(namespace, self.dest) is not self.default:
            parser.error(f"argument {option_string or self.dest}: given twice")
        setattr(namespace, self.dest, values)


class Parser(argparse.ArgumentParser):
    """A parser that never prints and never exits: it returns arguments, or raises Help or InputError."""

    def __init__(self, **settings: Any) -> None:  # noqa: ANN401  # argparse's own
        """Create a parser whose options may by default be given only once."""
        super().__init__(**settings)
        self.register("action", None, _StoreOnce)
        self.examples: Sequence[str] = ()

    @override
    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """Return the help text, followed by the examples, which must not be wrapped."""
        examples = "".join(f"  {line}\n" for line in self.examples)
        return super().format_help(formatter) + (f"\nexamples:\n{examples}" if examples else "")

    @override
    def error(self, message: str) -> NoReturn:
        """Raise a one-line InputError instead of printing the usage."""
        raise InputError(f"{message} (see `{self.prog} --help`)")

    @override
    def _check_value(self, action: argparse.Action, value: object) -> None:
        """Report a usage error for an invalid choice, suggesting a synonym or the nearest one, or else listing all."""
        if action.choices is not None and value not in action.choices:
            kind = "command" if isinstance(action.choices, dict) else action.dest
            word, known = str(value), list(map(str, action.choices))
            synonym = SYNONYMS.get(word)
            hint = f"did you mean {quoted(synonym)}?" if synonym in known else suggestion(word, known)
            self.error(f"invalid {kind} {quoted(word)}; {hint}")

    @override
    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:  # argparse's own
        """Parse arguments, suggesting the nearest option for an unknown one."""
        parsed, unknown = self.parse_known_args(args, namespace)
        if unknown:
            command = self.command(parsed.command) or self
            action = command.command(getattr(parsed, "action", ""))
            (action or command).reject_unknown_argument(unknown[0])
        return parsed

    def reject_unknown_argument(self, word: str) -> NoReturn:
        """Raise a usage error for an unexpected argument, or for an unknown option with a suggestion."""
        if not word.startswith("-"):
            self.error(f"unexpected argument {quoted(word)}")
        command = self.prog.partition(" ")[2]
        hint = suggestion(word.partition("=")[0], self.options)
        self.error(f"unknown option {quoted(word)} for {command}; {hint}")

    @property
    def options(self) -> list[str]:
        return [option for each in self._actions for option in each.option_strings]

    @override
    def print_help(self, file: object = None) -> NoReturn:
        """Raise `Help` with the help text instead of printing it; `file` is ignored."""
        del file
        raise Help(self.format_help().rstrip())

    def parse_words(self, words: Sequence[str]) -> argparse.Namespace:
        """Parse a command line, treating `help COMMAND` as `COMMAND --help`; raises InputError or Help."""
        parsed: argparse.Namespace = self.parse_args([*words[1:], "--help"] if words[:1] == ["help"] else words)
        return parsed

    def json_to_argv(self, members: Mapping[str, object]) -> list[str]:
        """Convert JSON arguments to a command line: `{"run": "R", "dry_run": true}` to `--dry-run -- R`.

        Names use `_` for `-`, true selects a flag, and a list repeats an option.

        Raises:
            InputError: a name is unknown, or a value is not a string, integer, boolean or null.
        """
        positionals = [each.dest for each in self._actions if not each.option_strings]
        options = {
            option.lstrip("-").replace("-", "_"): option for each in self._actions for option in each.option_strings
        }
        argv: list[str] = []
        for name, value in members.items():
            if name not in options and name not in positionals:
                self.error(f"unknown argument {quoted(name)}")
            for item in value if isinstance(value, list) else [value]:
                if not (item is None or isinstance(item, int) or (isinstance(item, str) and is_one_plain_line(item))):
                    self.error(f"argument {name}: expected one line of plain text, an integer, true or false")
                if name in options and item is not None and item is not False:
                    argv += [options[name]] if item is True else _option_words(options[name], str(item))
        values = [str(members[name]) for name in positionals if members.get(name) is not None]
        return [*argv, "--", *values] if values else argv

    @property
    def arguments(self) -> Sequence[argparse.Action]:
        """All options and positional arguments."""
        return self._actions

    @property
    def commands(self) -> list[Parser]:
        found = [dict(each.choices) for each in self._actions if isinstance(each.choices, dict)]
        return [each for choices in found for each in choices.values()]

    def schema(self) -> dict[str, Any]:
        """Return a JSON Schema object with one property for each of this command's arguments."""
        named = {
            max(each.option_strings or [each.dest], key=len).lstrip("-").replace("-", "_"): each
            for each in self._actions
        }
        return {
            "type": "object",
            "properties": {name: self._argument_schema(each) for name, each in named.items()},
            "required": [name for name, each in named.items() if each.required],
        }

    def _argument_schema(self, action: argparse.Action) -> dict[str, Any]:
        metavar = str(action.metavar or "")
        description = ": ".join(part for part in (metavar if len(metavar) > 1 else "", action.help) if part)
        value: dict[str, Any] = {"type": "string"}
        if isinstance(action.type, IntegerRange):
            value = {"type": "integer", "minimum": action.type.low, "maximum": action.type.high}
        elif action.nargs == 0:
            value = {"type": "boolean"}
        if action.choices is not None:
            value["enum"] = list(action.choices)
        if isinstance(action, self._registry_get("action", "append")):
            value = {"type": "array", "items": value}
        return value | ({"description": description} if description else {})

    def command(self, name: str) -> Parser | None:
        """Return the parser of the named subcommand, or None if there is none."""
        commands = next((each for each in self._actions if isinstance(each.choices, dict)), None)
        subparser = None if commands is None else dict(commands.choices or {}).get(name)
        return subparser if isinstance(subparser, Parser) else None


def _option_words(option: str, value: str) -> list[str]:
    """Return the argument words for an option: `--long=value`, or `-s` and `value`."""
    return [f"{option}={value}"] if option.startswith("--") else [option, value]


Commands: TypeAlias = "argparse._SubParsersAction[Parser]"  # noqa: SLF001  # it has no public name


def add_command(commands: Commands, name: str, description: str) -> Parser:
    """Add a command. `description` starts with a verb, and command lists show its first sentence."""
    return commands.add_parser(name, help=summary(description), description=description)


def add_tasks_option(command: Parser) -> None:
    description = "import this module to register its @task functions; repeatable"
    command.add_argument("--tasks", action="append", default=[], metavar="MODULE", help=description)


def summary(description: str) -> str:
    """Return the first sentence, without its period."""
    return description.partition(". ")[0].removesuffix(".")


@dataclass(frozen=True, slots=True)
class IntegerRange:
    """An argparse type for an integer in an inclusive range."""

    low: int
    high: int

    def __call__(self, text: str) -> int:
        """Parse ASCII digits as an integer from `low` to `high`; otherwise raise a usage error."""
        plain = text.isascii() and text.isdigit() and len(text) <= len(str(self.high))
        if not plain or not self.low <= int(text) <= self.high:
            raise argparse.ArgumentTypeError(f"expected an integer from {self.low} to {self.high}")
        return int(text)


between: Final = IntegerRange


def text_argument(text: str) -> str:
    """Return the argument, or raise a usage error if it has surrogates, which stand for invalid UTF-8."""
    try:
        text.encode()
    except UnicodeEncodeError:
        raise argparse.ArgumentTypeError("invalid UTF-8") from None
    return text

"""What a command line and a line on standard input are parsed with: every error is one line, and nothing prints or exits."""

import argparse
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, NoReturn, TypeAlias

from fencepost.config.nearest import quoted, suggestion
from fencepost.errors import Mistake
from fencepost.runner.management.api.plain_line import is_one_plain_line

SYNONYMS: Final = MappingProxyType(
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
"""What other programs call our commands: by its letters, each is nearer to another one."""


class Help(Exception):  # it ends a command, and nothing is wrong
    """The command line asks for help; the message is the help."""


class _StoreOnce(argparse.Action):
    """Stores an option's value, and refuses a second one: two readers would believe different ones."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,  # noqa: ANN401  # whatever the option's type returns
        option_string: str | None = None,
    ) -> None:
        if values == [] or (option_string and values == "--"):  # what argparse makes of `--key=--`, by its version
            parser.error(f"argument {option_string}: expected one argument")
        if getattr(namespace, self.dest) is not self.default:
            parser.error(f"argument {option_string or self.dest}: given twice")
        setattr(namespace, self.dest, values)


class Parser(argparse.ArgumentParser):
    """A parser that never prints and never exits: it returns arguments, or raises Help or Mistake."""

    def __init__(self, **settings: Any) -> None:  # noqa: ANN401  # argparse's own
        super().__init__(**settings)
        self.register("action", None, _StoreOnce)
        self.examples: Sequence[str] = ()

    def format_help(self) -> str:
        """Return the help text, followed by the examples, which must not be wrapped."""
        examples = "".join(f"  {line}\n" for line in self.examples)
        return super().format_help() + (f"\nexamples:\n{examples}" if examples else "")

    def error(self, message: str) -> NoReturn:
        """Raise a Mistake: wrong usage is one line like every other mistake, without the usage in front."""
        raise Mistake(f"{message} (`{self.prog} --help` shows what is right)")

    def _check_value(self, action: argparse.Action, value: object) -> None:
        """Name the nearest choice instead of all of them: that is what was meant as a rule."""
        if action.choices is not None and value not in action.choices:
            what = "command" if isinstance(action.choices, dict) else action.dest
            word, known = str(value), list(map(str, action.choices))
            meant = SYNONYMS.get(word)
            hint = f"did you mean {quoted(meant)}?" if meant in known else suggestion(word, known)
            self.error(f"{quoted(word)} is no {what}; {hint}")

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:  # noqa: ANN401  # argparse's own
        """Return the arguments; an option that there is not is answered with the nearest one."""
        found, left = self.parse_known_args(args, namespace)
        if left:
            self._refuse(left[0], found.command)
        return found

    def _refuse(self, word: str, command: str) -> NoReturn:
        if not word.startswith("-"):
            self.error(f"{quoted(word)} is one argument too many")
        known = (self.command(command) or self).options
        self.error(f"{quoted(word)} is no option of {command}; {suggestion(word.partition('=')[0], known)}")

    @property
    def options(self) -> list[str]:
        """Return what its options are called."""
        return [option for each in self._actions for option in each.option_strings]

    def print_help(self, file: object = None) -> NoReturn:
        """Raise the help that `--help` asks for."""
        del file
        raise Help(self.format_help().rstrip())

    def parse_words(self, words: Sequence[str]) -> argparse.Namespace:
        """Return the arguments that words mean; `help COMMAND` is `COMMAND --help`.

        Raises:
            Mistake: wrong usage.
            Help: the words ask for help.
        """
        found: argparse.Namespace = self.parse_args([*words[1:], "--help"] if words[:1] == ["help"] else words)
        return found

    def words(self, named: Mapping[str, object]) -> list[str]:
        """Return named values as words: `{"run": "R", "dry_run": true}` as `--dry-run -- R`.

        An option's name has `_` for `-`, true stands for an option without a value, a list for a repeated option.

        Raises:
            Mistake: the command takes no such name, or a value is neither text nor a whole number, true, false or null.
        """
        places = [each.dest for each in self._actions if not each.option_strings]
        options = {
            option.lstrip("-").replace("-", "_"): option for each in self._actions for option in each.option_strings
        }
        found: list[str] = []
        for name, value in named.items():
            if name not in options and name not in places:
                self.error(f"{quoted(name)} is no argument of this command")
            for one in value if isinstance(value, list) else [value]:
                if not (one is None or isinstance(one, int) or (isinstance(one, str) and is_one_plain_line(one))):
                    self.error(f"argument {name}: one line of plain text, a whole number, true or false is right")
                if name in options and one is not None and one is not False:
                    found += [options[name]] if one is True else _with_value(options[name], str(one))
        in_place = [str(named[name]) for name in places if named.get(name) is not None]
        return [*found, "--", *in_place] if in_place else found

    @property
    def arguments(self) -> Sequence[argparse.Action]:
        """Return its options and places."""
        return self._actions

    @property
    def commands(self) -> list["Parser"]:
        """Return the parsers of its commands."""
        found = [dict(each.choices) for each in self._actions if isinstance(each.choices, dict)]
        return [each for choices in found for each in choices.values()]

    def schema(self) -> dict[str, Any]:
        """Return the JSON schema of what `words` takes."""
        named = {
            max(each.option_strings or [each.dest], key=len).lstrip("-").replace("-", "_"): each
            for each in self._actions
        }
        return {
            "type": "object",
            "properties": {name: self._schema(each) for name, each in named.items()},
            "required": [name for name, each in named.items() if each.required],
        }

    def _schema(self, action: argparse.Action) -> dict[str, Any]:
        metavar = str(action.metavar or "")
        told = ": ".join(part for part in (metavar if len(metavar) > 1 else "", action.help) if part)
        value: dict[str, Any] = {"type": "string"}
        if isinstance(action.type, IntegerRange):
            value = {"type": "integer", "minimum": action.type.low, "maximum": action.type.high}
        elif action.nargs == 0:
            value = {"type": "boolean"}
        if action.choices is not None:
            value["enum"] = list(action.choices)
        if isinstance(action, self._registry_get("action", "append")):
            value = {"type": "array", "items": value}
        return value | ({"description": told} if told else {})

    def command(self, name: str) -> "Parser | None":
        """Return the parser of one of this parser's commands."""
        commands = next((each for each in self._actions if isinstance(each.choices, dict)), None)
        found = None if commands is None else dict(commands.choices or {}).get(name)
        return found if isinstance(found, Parser) else None


def _with_value(option: str, value: str) -> list[str]:
    return [f"{option}={value}"] if option.startswith("--") else [option, value]


Commands: TypeAlias = "argparse._SubParsersAction[Parser]"  # noqa: SLF001  # it has no public name


def add_command(commands: Commands, name: str, description: str) -> Parser:
    """Add a command; command lists show the first sentence of its description."""
    return commands.add_parser(name, help=summary(description), description=description)


def summary(description: str) -> str:
    """Return the first sentence, without its period."""
    return description.partition(". ")[0].removesuffix(".")


@dataclass(frozen=True, slots=True)
class IntegerRange:
    """What argparse takes for the type of a whole number in a range, both ends included."""

    low: int
    high: int

    def __call__(self, text: str) -> int:
        """Return the number that an argument states."""
        plain = text.isascii() and text.isdigit() and len(text) <= len(str(self.high))
        if not plain or not self.low <= int(text) <= self.high:
            raise argparse.ArgumentTypeError(f"a number from {self.low} to {self.high} is right")
        return int(text)


between: Final = IntegerRange


def text_argument(text: str) -> str:
    """Return an argument that is sent to a voter: bytes that are no UTF-8 arrive here as surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        raise argparse.ArgumentTypeError("it is not UTF-8 text") from None
    return text

import tomllib
from itertools import product
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.config.toml_file import MAX_BYTES, TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.errors import InputError

TEXT = """\
title = "x"

[[schedule]]
name = "a"
env.ONE = "1"
env.TWO = "2"

[[schedule]]
name = '''
b'''
argv = [
  "sh",
]

[schedule.command]
timeout = 3
"""


class Command(msgspec.Struct, forbid_unknown_fields=True):
    timeout: str | None = None


class Entry(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    overlap: Literal["skip", "queue"] = "skip"
    limit: Annotated[int, msgspec.Meta(ge=1)] = 1
    argv: list[str] = []
    env: dict[str, str] = {}
    command: Command | None = None


class Form(msgspec.Struct, forbid_unknown_fields=True):
    title: str = ""
    schedule: list[Entry] = []


def parsed(text: str) -> TomlFile:
    return TomlFile.parse(Path("f.toml"), text)


@pytest.mark.parametrize(
    ("keys", "line"),
    [
        (("title",), 1),
        (("schedule", 0), 3),
        (("schedule", 0, "name"), 4),
        (("schedule", 0, "env", "TWO"), 6),
        (("schedule", 1), 8),
        (("schedule", 1, "name"), 9),
        (("schedule", 1, "argv"), 11),
        (("schedule", 1, "argv", 0), 12),
        (("schedule", 1, "command", "timeout"), 16),
        (("schedule", 2), None),
        (("schedule", "name"), None),
        (("title", "x"), None),
    ],
)
def test_the_line_of_a_path(keys: Keys, line: int | None) -> None:
    assert parsed(TEXT.replace("3", '"3s"')).line_of(keys) == line


def first_prefix_that_holds(text: str, keys: Keys) -> int | None:
    """Return the fewest lines that hold the path, once the strings and brackets that they leave open are closed."""
    lines = text.split("\n")
    for count, closing in product(range(1, len(lines) + 1), ("", "]", "}", "]}", "}]}", "'''", '"""')):
        try:
            value: Any = tomllib.loads("\n".join([*lines[:count], closing]))
            for key in keys:
                value = value[key]
        except tomllib.TOMLDecodeError, KeyError, IndexError, TypeError:
            continue
        return count
    return None


entries = st.sampled_from(
    [
        *("[[s]]", "k = 1", "j = [\n1, # ]\n2,\n]", "t = '''\n\n'''", "# note [", "", "[s.c]", "e = { x = 1 }"),
        *(
            'u = """\n\\"""" # """ [\n""""" # [',
            "v = '''\n''['''''",
            'w = "\\"[#" # \'',
            "[[s.d]]",
            "c.k = 1",
            '[ s . "c" ]',
        ),
    ]
)


RESTS: list[Keys] = [(), ("k",), ("j", 1), ("c",), ("e", "x"), ("c", "k"), ("d", 1), ("d", 0, "k"), ("u",), ("w",)]


@given(st.lists(entries, max_size=30), st.integers(0, 5), st.sampled_from(RESTS))
def test_the_line_is_that_of_the_shortest_prefix_that_holds_the_path(parts: list[str], index: int, rest: Keys) -> None:
    text = "\n".join(parts)
    try:
        file = parsed(text)
    except InputError:
        return  # the parts do not always make a file: a key twice, a table of nothing
    keys = ("s", index, *rest)
    assert file.line_of(keys) == first_prefix_that_holds(text, keys)


INLINE = """
  # a comment, with = and {
m = { # }
  a = 1979-05-27 07:32, "b=,".c = '}',

  "b=," . 'd' = [
    [], # ,
    { k = 1,
      j = "#" },
    -1.5,
  ],
  e = {},
}
z = 1
"""


def paths_in(value, keys=()):
    items = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, item in items:
        yield (*keys, key)
        yield from paths_in(item, (*keys, key))


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_every_item_of_a_multiline_inline_table_has_its_own_line(newline):
    file = parsed(INLINE.replace("\n", newline))
    lines = {keys: file.line_of(keys) for keys in paths_in(file.table)}
    assert lines == {keys: first_prefix_that_holds(INLINE, keys) for keys in lines}
    assert lines["m", "b=,", "d", 1, "j"] == 9


@pytest.mark.parametrize(
    "value", [r'"put f \exports"', r'"C:\x64"', r'"\xyz"', r'"\\\e"', r'["a", { "\e" = 1 }]', '"""\\e"""']
)
def test_an_escape_that_would_change_a_path_is_refused(value):
    with pytest.raises(InputError, match=r"^f\.toml:4: .*double the backslash"):
        parsed(f'a = """\n\\n\n"""\nb = {value}\n')


@pytest.mark.parametrize(
    ("value", "meaning"),
    [
        (r'"\\exports\\x64"', r"\exports\x64"),
        (r"""'"\exports\x64"'""", r'"\exports\x64"'),
        ("'''\n\"\\e\"'''", r'"\e"'),
        (r'"\u001b" # "\e"', "\x1b"),
        ('"""\\\nexports"""', "exports"),
    ],
)
def test_other_backslashes_keep_their_meaning(value, meaning):
    assert parsed(f"a = {value}").table == {"a": meaning}


@pytest.mark.timeout(20)
@pytest.mark.parametrize(
    ("filler", "keys"),
    [
        ("argv = [\n" + "'a',\n" * 20_000 + "]", ("schedule", 0, "b")),
        ("argv = [\n" + "1,\n" * 100_000 + "]", ("schedule", 0, "b")),
        ("\n" * 600_000, ("schedule", 0, "b")),
        ("\n".join(f"k{i} = 1" for i in range(20_000)), ("schedule", 0, "b")),
        ("[[schedule]]\n" * 30_000 + "a = 1", ("schedule", 30_000, "b")),
        ('t = """' + "\\n" * 400_000 + '"""', ("schedule", 0, "b")),
    ],
    ids=["arguments", "numbers", "nothing", "keys", "tables", "one text"],
)
def test_the_line_is_found_in_a_long_file(filler: str, keys: Keys) -> None:
    text = f"[[schedule]]\n{filler}\nb = 1\n"
    assert len(text) <= MAX_BYTES
    assert parsed(text).line_of(keys) == text.count("\n")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('titel = "x"', 'f.toml:1: unknown key "titel"; did you mean "title"?'),
        ("\nzzz = 1", 'f.toml:2: unknown key "zzz"; expected one of: schedule, title'),
        ("title = 3", 'f.toml:1: "title": expected a string, got an integer'),
        ("[[schedule]]\n\nlimit = 2", 'f.toml:1: "name" is missing'),
        ('[[schedule]]\nname = "a"\noverlap = "skipp"', 'f.toml:3: overlap = "skipp"; did you mean "skip"?'),
        ('[[schedule]]\nname = "a"\nlimit = 0', 'f.toml:3: "limit": expected an integer >= 1'),
        ('[[schedule]]\nname = "a"\nenv.X = 1', 'f.toml:3: "env": expected a string, got an integer'),
        (
            '[[schedule]]\nname = "a"\n[schedule.command]\ntimeot = ""',
            'f.toml:4: unknown key "timeot"; did you mean "timeout"?',
        ),
        ('[[schedule]]\nname = "a"\ncommand = {\n  timeot = "",\n\n}', 'f.toml:4: unknown key "timeot"'),
        ("[schedule]", 'f.toml:1: "schedule": expected a list, got a table; write [[schedule]]'),
        (
            '[[schedule]]\nname = "a"\n[schedule.command]\nlimit = 2',
            'f.toml:4: unknown key "limit"; it belongs right below [[schedule]]',
        ),
        ('[[schedule]]\nname = "a"\ntitle = "x"', 'f.toml:3: unknown key "title"; it belongs at the top of the file'),
        ('"\\u001b[2J" = 1', 'f.toml:1: unknown key "\ufffd[2J"; expected one of: schedule, title'),
        ("a = 'x", "f.toml:1: Expected"),
        ("ok = 1\n= 3", "f.toml:2: Invalid statement"),
        ("a = 1\na = 2\n", "f.toml:2: Cannot overwrite a value"),
        ("a = " + "9" * 5_000, "f.toml: "),
        ("a = " + "[" * 50_000, "f.toml:1: nested deeper than 32"),
        ("a = 2026-02-30", "f.toml:1: Invalid date or datetime"),
    ],
)
def test_every_error_is_one_line_with_its_location_and_fix(text: str, words: str) -> None:
    with pytest.raises(InputError) as caught:
        parsed(text).convert(Form)
    assert str(caught.value).startswith(words)
    assert str(caught.value).isprintable()


def test_files_that_cannot_be_read(tmp_path: Path) -> None:
    latin, long = tmp_path / "latin.toml", tmp_path / "long.toml"
    latin.write_bytes(b"a = 1\nb = '\xe9'\n")
    long.write_bytes(b"#" * (MAX_BYTES + 1))
    for path, words in (
        (latin, f"{latin}:2: not UTF-8 text"),
        (long, f"{long}: longer than"),
        (tmp_path, f"{tmp_path}: cannot be read: Is a directory"),
        (tmp_path / "none.toml", f"{tmp_path}/none.toml: cannot be read: No such file or directory"),
    ):
        with pytest.raises(InputError) as caught:
            TomlFile.read(path)
        assert str(caught.value).startswith(words)


def test_with_lines_replaces_only_the_given_keys() -> None:
    text = '# top\nurls = [\n  "a",  # first\n]\n\n[at]  # here\n"x.y" = 1\nz = 2\n\n[[at.list]]\nz = 3\n'
    changed = parsed(text).with_lines({("urls",): 'urls = ["b"]', ("at", "x.y"): '"x.y" = 5\nnew = 6'})
    assert changed == '# top\nurls = ["b"]\n\n[at]  # here\n"x.y" = 5\nnew = 6\nz = 2\n\n[[at.list]]\nz = 3\n'


@pytest.mark.parametrize("text", ["at = { z = 1 }", "at.z = 1"])
def test_with_lines_requires_the_key_on_its_own_line(text: str) -> None:
    with pytest.raises(
        InputError, match=r"^f\.toml:1: cannot update this key; write `z = …` on a line of its own below \[at\]$"
    ):
        parsed(text).with_lines({("at", "z"): "z = 2"})

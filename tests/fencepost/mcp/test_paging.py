"""Long results are split into pages within the size limit, without loss."""

from collections.abc import Iterator

from hypothesis import given
from hypothesis import strategies as st

from fencepost.mcp.paging import MAX_CHARS, MAX_STORED_RESULTS, ResultPager, json_size, split_json

MOST = 400
TEXT = st.text(max_size=900) | st.sampled_from(["line\n" * 300, '"' * 700, "\x01" * 500])
ANSWERS = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | TEXT,
    lambda inner: st.lists(inner, max_size=8) | st.dictionaries(st.text("abcdef", max_size=8), inner, max_size=8),
    max_leaves=25,
)


def leaves(answer: object) -> Iterator[str]:
    match answer:
        case dict():
            for value in answer.values():
                yield from leaves(value)
        case list():
            for value in answer:
                yield from leaves(value)
        case _:
            yield from str(answer)


@given(ANSWERS)
def test_pages_fit_the_limit_and_keep_all_content_in_order(answer: object) -> None:
    parts = list(split_json(answer, MOST))
    assert [letter for part in parts for letter in leaves(part)] == list(leaves(answer))
    assert all(json_size(part) <= MOST for part in parts)
    assert {type(part) for part in parts} == {type(answer)}


def test_rows_and_lines_stay_whole() -> None:
    rows = [{"run_id": f"r{n}", "state": "Failed"} for n in range(50)]
    assert [row for part in split_json(rows, MOST) for row in part] == rows
    assert all(part.endswith("\n") for part in split_json("a line\n" * 200, MOST))


def test_only_the_newest_answers_are_kept() -> None:
    answers = ResultPager()
    marks = [
        answers.first_part({"answer": f"{n}" * 2 * MAX_CHARS})["more"]["rest"] for n in range(MAX_STORED_RESULTS + 1)
    ]
    kept = [answers.part_at(mark) for mark in marks]
    assert [None if each is None else each["answer"][0] for each in kept] == [
        None,
        *map(str, range(1, MAX_STORED_RESULTS + 1)),
    ]

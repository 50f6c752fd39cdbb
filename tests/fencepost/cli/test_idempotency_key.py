import uuid
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.cli.shell import parse_key
from fencepost.errors import InputError
from fencepost.main import main
from fencepost.runner.ids import uuid7, uuid7_ms
from tests.support.scripted_voter import KEY, ScriptedVoter, closed_url, responds_json, write_operator_config


@given(st.integers(0, 2**48 - 1), st.integers())
def test_a_fresh_key_is_a_uuid_of_version_7_that_begins_with_its_time(now_ms: int, seed: int) -> None:
    text = uuid7(now_ms, Random(seed))
    key = uuid.UUID(text)
    assert (key.version, key.variant, key.int >> 80) == (7, uuid.RFC_4122, now_ms)
    assert uuid7_ms(text) == now_ms
    assert parse_key(text) == text


def test_every_random_bit_counts() -> None:
    class Bits(Random):
        def __init__(self, drawn: int) -> None:
            super().__init__()
            self.drawn = drawn

        def getrandbits(self, k: int, /) -> int:
            taken = self.drawn & (1 << k) - 1
            self.drawn >>= k
            return taken

    assert len({uuid7(1, Bits(1 << bit)) for bit in range(74)}) == 74


def test_a_key_is_normalized_to_lowercase() -> None:
    assert parse_key("01890A5D-AC96-774B-BCCE-B302099A8057") == "01890a5d-ac96-774b-bcce-b302099a8057"


@pytest.mark.parametrize(
    "text", ["", "again", "f47ac10b-58cc-4372-a567-0e02b2c3d479", "01890a5d-ac96-774b-bcce-b302099a805\n", "\x1b[2J"]
)
def test_an_invalid_key_is_rejected(text: str) -> None:
    with pytest.raises(InputError, match="is invalid") as caught:
        parse_key(text)
    assert str(caught.value).isprintable()


def test_key_validation_agrees_with_the_uuid_module_for_every_changed_character():
    valid = "01890a5d-ac96-774b-bcce-b302099a8057"
    for at in range(len(valid) + 1):
        for character in "0789abcfgAB-\n\u0667":
            text = valid[:at] + character + valid[at + 1 :]
            try:
                parsed = uuid.UUID(text)
            except ValueError:
                parsed = None
            is_valid = parsed is not None and str(parsed) == text and parsed.version == 7
            assert uuid7_ms(text) == (parsed.int >> 80 if is_valid else None), text


def refusal(status, **fields):
    return responds_json(status, {"certainty": "not_done", "detail": "as scripted", **fields})


@pytest.mark.parametrize(
    ("script", "exit_code"),
    [
        pytest.param([refusal(503)], 3, id="no owner"),
        pytest.param([refusal(401)], 3, id="revoked meanwhile"),
        pytest.param([refusal(409, code="disks_low")], 3, id="never proposed"),
        pytest.param([refusal(409, again=False)] * 2, 3, id="not stored"),
        pytest.param([refusal(409, again=False), refusal(409, again=True)], 1, id="stored now"),
        pytest.param([refusal(409, again=True)], 1, id="stored earlier"),
        pytest.param([refusal(422, again=False, code="key_reused")] * 2, 1, id="the key of another request"),
    ],
)
def test_only_the_stored_result_settles_a_retry(tmp_path, capsys, script, exit_code):
    with ScriptedVoter(*script) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main(["trigger", "shop/export", "--key", KEY, "--config", config]) == exit_code
    assert (f"repeat with --key {KEY}" in capsys.readouterr().err) == (exit_code == 3)


@pytest.mark.parametrize("command", ["trigger shop/export", "cancel shop/order-42", "rerun --schedule shop/export"])
def test_a_retry_that_reaches_no_voter_stays_unknown(tmp_path, command):
    words = [*command.split(), "--config", write_operator_config(tmp_path, closed_url())]
    assert (main(words), main([*words, "--key", KEY])) == (1, 3)

"""Secret values never reach stored output, failure tails or execution IDs."""

import shlex
import subprocess

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.masking import Masker, mask_text
from fencepost.worker.protocol import SecretName
from tests.support.commands import output, shell
from tests.support.receiver import delivery_claim, receiver, run_delivery, submit_delivery, webhook_engine, write_secret
from tests.support.remote_engines import TOKEN, remote_claim, remote_engine


@pytest.mark.parametrize(
    ("secrets", "text", "expected"),
    [
        (["hunter2"], "a hunter2 hunter2hunter2 hunt", "a [hidden] [hidden][hidden] hunt"),
        (["abcd", "cdef"], "<abcdef>", "<[hidden]>"),
        (["ab", "abcd"], "abcd abc", "[hidden] [hidden]c"),
        (["pä.*\nß"], "pä.*\nß päx", "[hidden] päx"),
        (["token \n"], "token!", "[hidden]!"),
        (["correct horse battery"], "killed at correct hor", "killed at [hidden]"),
    ],
)
def test_masking_byte_by_byte(secrets, text, expected):
    masker = Masker(secrets)
    assert b"".join(masker.feed(bytes([each])) for each in text.encode()) + masker.flush() == expected.encode()
    assert mask_text(text, secrets) == expected


@settings(derandomize=True, deadline=None, max_examples=150)
@given(st.lists(st.text("ab", min_size=1, max_size=5), max_size=3), st.lists(st.text("abc", max_size=6)))
def test_exactly_the_bytes_of_secrets_are_removed_however_output_is_split(secrets, chunks):
    text, masker = "".join(chunks), Masker(secrets)
    covered = {
        at + n for each in secrets for at in range(len(text)) if text.startswith(each, at) for n in range(len(each))
    }
    masked = (b"".join(masker.feed(each.encode()) for each in chunks) + masker.flush()).decode()
    assert masked.replace("[hidden]", "") == "".join(each for at, each in enumerate(text) if at not in covered)
    assert masked == mask_text(text, secrets)


AWKWARD_SECRETS = ["ZZ'ZZ", "'ZZ''ZZ'", "ZZ'\nZZ", "ZZ\x1b\t\\\x01ZZ", "ZZäZZ", "ZZä\x7f'ZZ", "~ZZ=~:~#ZZ"]
AWKWARD_SECRETS += [f"ZZ{chr(code)}ZZ" for code in range(1, 128)]


@pytest.mark.parametrize("locale", ["C", "C.UTF-8"])
@pytest.mark.parametrize(
    ("program", "script"),
    [
        ("bash", 'set -x; : "$PW" "--password=$PW" "a $PW b"; copy=$PW; set +x'),
        ("bash", 'printf "%q %q" "$PW" "a $PW"; echo "${PW@Q}"; declare -p PW'),
        ("bash", 'quoted=${PW@Q}; set -x; : ssh db "login $quoted"; set +x'),
        ("sh", 'set -x; : "$PW"; set +x; export PW; export -p'),
    ],
)
def test_a_secret_that_a_shell_has_quoted_is_masked(program, script, locale):
    argv = [program, "-c", f"exec 2>&1; for PW; do {script}; printf '\\0'; done", program, *AWKWARD_SECRETS]
    printed = subprocess.check_output(argv, env={"LC_ALL": locale}, cwd="/").split(b"\0")[:-1]
    for secret, text in zip(AWKWARD_SECRETS, printed, strict=True):
        masker = Masker([secret])
        masked = b"".join(masker.feed(bytes([each])) for each in text) + masker.flush()
        assert b"[hidden]" in masked
        assert b"ZZ" not in masked


def test_a_secret_that_python_has_quoted_for_a_shell_is_masked():
    for secret in AWKWARD_SECRETS:
        assert "ZZ" not in mask_text(shlex.join(["login", secret]), [secret])


def test_a_secret_in_apostrophes_does_not_hide_the_bare_word():
    assert mask_text("a 'a' a", ["'a'"]) == "a [hidden] a"


@pytest.mark.processes
@pytest.mark.usefixtures("kill_leftovers")
async def test_a_traced_secret_does_not_reach_the_reported_output(folder):
    write_secret(folder, "db", "it's hunter2")
    outcome = await shell(folder, """bash -xc 'false "$PW"'""", env={"PW": SecretName("db")})
    assert outcome.tail == "+ false '[hidden]'"


def test_ordinary_output_is_not_delayed():
    assert Masker(["a-long-password"]).feed(b"50% done") == b"50% done"


@pytest.mark.processes
@pytest.mark.usefixtures("kill_leftovers")
async def test_a_secret_printed_in_two_writes_reaches_no_file(folder):
    write_secret(folder, "db", "hunter2")
    script = 'printf "is hun"; until [ -s "$OUT" ]; do sleep 0.01; done; printf "ter2 h"; echo "$PW $PLAIN" >&2; exit 2'
    outcome = await shell(folder, script, env={"PW": SecretName("db"), "PLAIN": "shown", "OUT": str(output(folder))})
    assert (output(folder).read_text(), outcome.tail) == ("is [hidden] h", "[hidden] shown")
    assert [each.name for each in folder.rglob("*") if each.is_file() and b"hunter2" in each.read_bytes()] == ["db"]
    with pytest.raises(Refused, match=r"^/\[hidden\]: No such file"):
        await shell(folder, "true", env={"PW": SecretName("db")}, cwd="/hunter2")


async def test_a_response_cannot_echo_short_or_signing_secrets(folder):
    key = "QUJD" * 8
    write_secret(folder, "pin", "4711")
    write_secret(folder, "signing", f"whsec_{key}")
    response = f"HTTP/1.1 401 No\r\nContent-Length: 45\r\n\r\npin 4711 key {key}".encode()
    async with receiver(response) as endpoint, webhook_engine(folder) as engine:
        outcome = await run_delivery(
            engine, delivery_claim(endpoint.url, headers={"Pin": SecretName("pin")}, sign_with=("signing",))
        )
    assert outcome.tail == "pin [hidden] key [hidden]"


async def test_a_status_url_with_a_secret_is_not_stored(folder):
    response = f"HTTP/1.1 202 Accepted\r\nLocation: /jobs/1?token={TOKEN}\r\nContent-Length: 0\r\n\r\n".encode()
    async with receiver(response) as endpoint, remote_engine(folder) as engine:
        work = await submit_delivery(engine, remote_claim(endpoint.url))
    assert work.receipt.execution_id.startswith("?submission=")


def test_the_password_of_a_secret_url_is_masked_alone():
    secrets = ["postgres://app:s3cret%2Fword@db/shop", "redis://app:app@cache"]
    text = "app: password=s3cret/word, or s3cret%2Fword, in postgres://app:s3cret%2Fword@db/shop"
    assert mask_text(text, secrets) == "app: password=[hidden], or [hidden], in [hidden]"

import pytest

from bench.support.wire import parse_response

PLAIN = b"HTTP/1.1 200 OK\r\nContent-Type: x\r\nContent-Length: 5\r\n\r\nhello"
CHUNKED = b"HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nhel\r\n2\r\nlo\r\n0\r\n\r\n"


@pytest.mark.parametrize(("raw", "status"), [(PLAIN, 200), (CHUNKED, 503)])
def test_a_complete_response_is_parsed_and_trailing_bytes_are_kept(raw: bytes, status: int) -> None:
    assert all(parse_response(raw[:length]) is None for length in range(len(raw)))
    assert parse_response(raw + b"HTTP/1.1 2") == (status, b"hello", b"HTTP/1.1 2")

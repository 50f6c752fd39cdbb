"""What a task with `store_result` returned, as its worker reports it and the cluster stores it."""

from typing import Annotated, Final

from msgspec import Meta, Struct

MAX_RESULT_BYTES: Final = 64 * 1024
MAX_TYPE_CHARS: Final = 256
_MAX_REQUEST_CHARS: Final = 1 << 20  # any value that fits in a request, because an invalid report would be denied

# The values of `Returned.problem`.
TOO_LARGE: Final = "too_large"
NOT_ENCODABLE: Final = "not_encodable"
OVER_QUOTA: Final = "over_quota"


class Returned(Struct, frozen=True, gc=False, omit_defaults=True):
    """A task's return value, or the reason why it cannot be stored. Neither affects the attempt's outcome.

    Attributes:
        value: JSON text, of at most 64 KiB in UTF-8. The owner replaces any other text with a `problem`.
        type: names the member of the return annotation that the value has; absent if the task declares none.
        problem: `too_large`, `not_encodable` or `over_quota`. There is then no `value`.
        detail: explains `not_encodable`. It may quote the value.
    """

    value: Annotated[str, Meta(max_length=_MAX_REQUEST_CHARS)] = ""
    type: Annotated[str, Meta(max_length=MAX_TYPE_CHARS)] | None = None
    problem: Annotated[str, Meta(max_length=64)] | None = None
    detail: Annotated[str, Meta(max_length=1024)] | None = None

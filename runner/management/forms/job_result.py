"""Describes the stored result of a one-off job."""

from typing import Final

import msgspec

from fencepost.models.jobs import ResultForm
from fencepost.worker.protocol.returned import OVER_QUOTA, TOO_LARGE, Returned

_DETAILS: Final = {
    TOO_LARGE: "the value is over 64 KiB; store the data elsewhere, and return its ID",
    OVER_QUOTA: "the namespace had reached its quota of bytes for jobs; raise its [job_quota], or shorten the retention",
}


def result_form(returned: Returned) -> ResultForm:
    if returned.problem is None:
        return ResultForm(value=msgspec.json.decode(returned.value), type=returned.type)
    return ResultForm(problem=returned.problem, detail=_DETAILS.get(returned.problem, returned.detail))

"""The clients' methods, each with its signature and docstring, as the requests and delays that it takes.

`blocking.py` and `asynchronous.py` turn each into a method that performs them.
"""

from fencepost.client.application.operations.bulk import BulkOperations
from fencepost.client.application.operations.jobs import JobOperations
from fencepost.client.application.operations.runs import RunOperations
from fencepost.client.application.operations.schedules import ScheduleOperations


class Operations(JobOperations, ScheduleOperations, RunOperations, BulkOperations):
    """All operations of one client."""

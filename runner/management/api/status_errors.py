"""The errors of the failed runs that a status names."""

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.cluster import StatusForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.management.api.permissions import visible_error


def scan_errors(form: StatusForm, principal: Principal) -> Sliced[StatusForm]:
    """Add the errors that the principal may read to a status."""
    run_ids = {schedule.run_id for schedule in form.troubled}
    run_ids.update(jobs.run_id for jobs in form.unsuccessful_jobs)
    run_ids.update(group.latest.run_id for group in form.outstanding_groups)
    errors = {}
    for batch in batches(sorted(filter(None, run_ids))):
        db = yield
        for run_id in batch:
            run = queries.run(db, run_id)
            if run is not None and (error := visible_error(db, principal, run)):
                errors[run_id] = error
    return replace(form, errors=errors)

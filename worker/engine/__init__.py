"""The engines that run jobs, and their common interface (`base`).

A package can be upgraded under a running worker, which then still starts or imports `keeper`, `task_server`,
`task_process`, `tracked_process` and `pydantic_types`. Those modules therefore keep their paths.
"""

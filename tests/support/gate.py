"""The tests that stay in the gate, however long they take. Each entry is the start of node IDs, relative to `tests/`."""

PROMISES = {
    "1. Each attempt is launched at most once": (
        "processes/test_crash_rows.py",
        "processes/voter/test_kill_the_owner.py",
        "processes/test_corrupt_target.py",
        "processes/recovery/test_rollback.py",
        "worker/test_crashes.py",
        "worker/test_reattach.py",
        "explore/search/test_search.py",
    ),
    "2. A run's state shows only what is confirmed": (
        "processes/test_outcomes.py",
        "processes/test_unfinished_work.py",
        "processes/test_harmless_crash.py",
        "processes/test_command_line.py::test_cancel_stops_the_whole_process_group",
        "processes/console/test_recovery_page.py::test_the_recovery_guide_works_as_written",
        "worker/engine/test_contract.py",
    ),
    "3. Acknowledged changes survive, and no scheduled time is skipped silently": (
        "processes/voter/test_kill_the_owner.py",
        "processes/test_system_calls.py",
        "processes/console/test_recovery_page.py::test_every_occurrence_skipped_during_an_incident_runs_once",
        "explore/raft_faults/test_crashes.py",
    ),
    "4. Each scheduled time is recorded exactly once": (
        "processes/voter/test_failover.py",
        "processes/voter/test_kill_the_owner.py",
        "processes/voter/test_stalled_voters.py",
    ),
    "5. A run repeats only on request, and no period runs twice under `once`": (
        "processes/test_money_examples.py",
        "processes/test_named_periods.py",
        "processes/test_shifted_command.py",
        "processes/test_undeclared_work.py",
        "upgrades/test_adopting_once.py",
        "runner/checkpoint/once/",
    ),
    "6. Required work that fails, is missed or is late alerts you": (
        "processes/alerts/test_notifications.py",
        "processes/alerts/test_on_call.py",
        "processes/worker/test_full_worker.py",
    ),
    "Webhooks arrive at least once, under a stable key": (
        "processes/webhooks/test_webhooks.py",
        "processes/test_crash_rows.py::test_each_worker_crash_has_its_documented_outcome",
    ),
    "Callers are authenticated, and secrets stay secret": (
        "processes/access/test_credentials.py",
        "processes/access/test_planted_secrets.py",
        "processes/access/test_tls.py",
        "cluster/http/test_auth.py",
    ),
    "No fault that the simulator found returns": (
        "explore/simulate/test_product.py::test_saved_plans_violate_nothing",
    ),
    "An upgrade can be made under load, and undone": (
        "processes/test_upgrade.py",
        "processes/test_upgrade_from_older_releases.py",
        "upgrades/test_early_features.py",
        "processes/test_version_hold.py::test_three_voters_return_to_the_previous_release_after_work_under_a_hold",
    ),
    "The result that an old worker reports is never lost": (
        "processes/test_old_programs.py::test_a_worker_of_",
        "processes/test_old_programs.py::test_the_unsent_result_in_an_old_ledger_arrives",
    ),
    "The data of every release opens whole": (
        "upgrades/test_replay.py::test_logs_replay_to_the_same_results_and_rows",
        "upgrades/test_replay.py::test_scenarios_replay_as_the_previous_release_runs_them",
        "upgrades/test_release_data.py",
        "upgrades/test_busy_clusters.py",
        "upgrades/test_saved.py",
        "fencepost/provisioning/test_migrate.py",
    ),
    "A restore launches nothing twice": ("processes/recovery/test_restore.py",),
}
"""What users rely on, starting with the README's guarantees, and its tests."""

SMOKE_TESTS = {
    "The console in a browser": "fencepost/console/test_browser.py::test_sign_in_shows_what_needs_attention",
    "The demo": "processes/test_demo.py::test_the_demo_kills_the_owner",
    "The quickstart": "project/test_manual.py::test_the_quickstart_works",
    "The examples of the previous release": "upgrades/test_shipped_examples.py::test_the_readme",
    "Commands on standard input": "processes/test_stdin.py::test_stdin_commands_work_end_to_end",
    "These lists": "project/test_tiers.py::test_the_gate_tests_the_promises",
    "Bounded steps": "runner/management/test_step_growth.py::test_no_step_grows_with_a_backlog",
    "Pods": "worker/pods/test_cluster.py::test_show_logs_cancel_and_attest",
}
"""One test of each subject that only slow tests cover."""

KEPT = tuple(f"tests/{test}" for tests in (*PROMISES.values(), SMOKE_TESTS.values()) for test in tests)


def stays_in_gate(node_id: str) -> bool:
    return node_id.startswith(KEPT)

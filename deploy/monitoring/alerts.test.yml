# `promtool test rules alerts.test.yml`: incidents that must alert, and normal operation that must not.
# Instance "a" is node1, the owner, and "b" is node2. Time starts at the Unix epoch.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: All is well; a voter is restarted, and a schedule that has failed succeeds a little later.
    interval: 15s
    input_series:
      - &owner {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '1x400'}
      - &other {series: 'fencepost_owner{job="fencepost", instance="b"}', values: '0x400'}
      - {series: 'fencepost_voter_connected{job="fencepost", instance="a", voter="node1"}', values: '1x60'}
      - {series: 'fencepost_voter_connected{job="fencepost", instance="a", voter="node2"}', values: '1x10 0x8 1x42'}
      - {series: 'fencepost_voter_connected{job="fencepost", instance="b", voter="node1"}', values: '0x60'}
      - {series: 'fencepost_voter_disk_low{job="fencepost", instance="a", voter="node1"}', values: '0x60'}
      - {series: 'fencepost_voter_clock_offset_seconds{job="fencepost", instance="a", voter="node2"}', values: '-0.02x60'}
      - {series: 'fencepost_voter_clock_offset_seconds{job="fencepost", instance="b", voter="node1"}', values: '30x60'}
      - {series: 'fencepost_trouble{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_certificate_days{job="fencepost", instance="a", holder="authority"}', values: '7299x60'}
      - {series: 'fencepost_clock_stepped{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_clock_behind{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_frozen{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_unresolved_attempts{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="a"}', values: '0x60'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="a", worker="w1"}', values: '0+15x60'}
      - {series: 'fencepost_worker_credential{job="fencepost", instance="a", worker="w1"}', values: '1x60'}
      - {series: 'fencepost_schedule_success_expected_by_timestamp_seconds{job="fencepost", instance="a", namespace="billing", schedule="close"}', values: '3600x60'}
      - {series: 'fencepost_schedule_troubled{job="fencepost", instance="a", namespace="billing", schedule="close", by="failed"}', values: '1x20 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}

  - name: No worker is left to send a notification. Symptoms, and conditions with their own alert, add nothing.
    interval: 15s
    input_series:
      - *owner
      - *other
      - {series: 'fencepost_condition{job="fencepost", instance="a", condition="no_workers", severity="warning", symptom="false"}', values: '1x40 stale'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", condition="pool_stalled", severity="critical", subject="default", symptom="true"}', values: '1x40 stale'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", condition="frozen", severity="warning", symptom="false"}', values: '1x40 stale'}
      - {series: 'fencepost_condition{job="fencepost", instance="b", condition="voter_behind", severity="critical", subject="node3", symptom="false"}', values: '1x40 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="FencepostCondition", alertstate="firing", job="fencepost", condition="no_workers", severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m}

  - name: A required payout fails, and is resolved ten minutes later.
    interval: 15s
    input_series:
      - *owner
      - *other
      - {series: 'fencepost_outstanding_occurrences{job="fencepost", instance="a", namespace="billing"}', values: '1x40 stale'}
      - {series: 'fencepost_outstanding_occurrences{job="fencepost", instance="b", namespace="billing"}', values: '1x40 stale'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", condition="outstanding", severity="critical", namespace="billing", subject="payout", symptom="false"}', values: '1x40 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="FencepostOutstandingWork", alertstate="firing", job="fencepost", namespace="billing", severity="critical"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m}

  - name: A required payout is late, and finishes ten minutes later.
    interval: 15s
    input_series:
      - *owner
      - *other
      - {series: 'fencepost_late_occurrences{job="fencepost", instance="a", namespace="billing"}', values: '1x40 stale'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", condition="late", severity="critical", namespace="billing", subject="payout", symptom="false"}', values: '1x40 stale'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="FencepostLateWork", alertstate="firing", job="fencepost", namespace="billing", severity="critical"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m}

  - name: The owner moves.
    interval: 15s
    input_series:
      - {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '1x10 0x30'}
      - {series: 'fencepost_owner{job="fencepost", instance="b"}', values: '0x12 1x28'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="a", worker="w1"}', values: '0+15x10 stale'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="b", worker="w1"}', values: '_x12 195+15x28'}
      - {series: 'fencepost_worker_credential{job="fencepost", instance="a", worker="w1"}', values: '1x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}

  - name: No voter owns.
    interval: 15s
    input_series:
      - {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '0x20'}
      - {series: 'fencepost_owner{job="fencepost", instance="b"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s}
      - &no_owner
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="FencepostNoOwner"}', value: 1}]

  - name: Prometheus reaches no voter.
    interval: 15s
    input_series:
      - {series: 'up{job="fencepost", instance="a"}', values: '0x20'}
      - {series: 'up{job="fencepost", instance="b"}', values: '0x20'}
    promql_expr_test: [*no_owner]

  - name: Prometheus has no voter among its targets.
    interval: 15s
    input_series: []
    promql_expr_test: [*no_owner]

  - name: One of two clusters stops, and so does an unrelated service.
    interval: 15s
    input_series:
      - *owner
      - {series: 'up{job="fencepost", instance="a"}', values: '1x40'}
      - {series: 'up{job="fencepost", instance="b"}', values: '0x40'}
      - {series: 'fencepost_owner{job="scheduler", instance="c"}', values: '1x8 stale'}
      - {series: 'up{job="scheduler", instance="c"}', values: '1x8 0x32'}
      - {series: 'up{job="mail", instance="d"}', values: '0x40'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="FencepostNoOwner", job="scheduler"}', value: 1}]

  - name: A schedule is overdue, another namespace has one of the same name, and the targets have a namespace label.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_schedule_success_expected_by_timestamp_seconds{job="fencepost", instance="a", namespace="ops", exported_namespace="billing", schedule="close"}', values: '600x100'}
      - {series: 'fencepost_schedule_success_expected_by_timestamp_seconds{job="fencepost", instance="a", namespace="ops", exported_namespace="shop", schedule="close"}', values: '9000x100'}
    alert_rule_test:
      - alertname: FencepostScheduleOverdue
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: fencepost, namespace: ops, exported_namespace: billing, schedule: close}
            exp_annotations:
              summary: billing/close should have succeeded 5m 0s ago.
              description: >-
                `fencepost why billing/close` shows the outcome of each occurrence and suggests a fix.

  - name: A voter is away, and another one cannot do its part.
    interval: 15s
    input_series:
      - *owner
      - *other
      - {series: 'fencepost_voter_connected{job="fencepost", instance="a", voter="node2"}', values: '1x60'}
      - {series: 'fencepost_voter_connected{job="fencepost", instance="a", voter="node3"}', values: '0x60'}
      - {series: 'fencepost_trouble{job="fencepost", instance="b"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, voter, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="FencepostVoterAway", voter="node3"}', value: 1}
          - {labels: '{alertname="FencepostVoterNotReady", instance="b"}', value: 1}

  - name: A disk is nearly full, as two voters say.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_voter_disk_low{job="fencepost", instance="a", voter="node3"}', values: '1x60'}
      - {series: 'fencepost_voter_disk_low{job="fencepost", instance="b", voter="node3"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (alertname, voter) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="FencepostDiskNearlyFull", voter="node3"}', value: 1}]

  - name: A lasting overload alerts, and a burst does not.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_namespace_overloaded{job="fencepost", instance="a", namespace="reports"}', values: '1x40'}
      - {series: 'fencepost_namespace_overloaded{job="fencepost", instance="a", namespace="burst"}', values: '_x20 1x4 stale'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="FencepostOverloaded", namespace="reports"}', value: 1}]

  - name: A renamed task alerts even across a failover; a deployment and a short backlog do not.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_stranded_work{job="fencepost", instance="a", namespace="shop", cause="task", subject="mail"}', values: '150x20 stale'}
      - {series: 'fencepost_stranded_work{job="fencepost", instance="b", namespace="shop", cause="task", subject="mail"}', values: '_x23 150x40'}
      - {series: 'fencepost_stranded_work{job="fencepost", instance="a", namespace="shop", cause="not_started", subject="charge"}', values: '_x25 3x20 stale'}
      - {series: 'fencepost_slot_wait_seconds{job="fencepost", instance="a", namespace="shop", pool="default"}', values: '60+15x50 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: count by (alertname, namespace, cause, subject) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{alertname="FencepostWorkStranded", namespace="shop", cause="task", subject="mail"}', value: 1}]

  - name: Runs wait a quarter of an hour for a slot.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_slot_wait_seconds{job="fencepost", instance="a", namespace="shop", pool="default"}', values: '60+15x70'}
    promql_expr_test:
      - expr: count by (alertname, namespace, pool) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{alertname="FencepostLongWait", namespace="shop", pool="default"}', value: 1}]

  - name: One clock is off, then most of them jump.
    interval: 15s
    input_series:
      - *owner
      - *other
      - {series: 'fencepost_voter_clock_offset_seconds{job="fencepost", instance="a", voter="node2"}', values: '-4x100'}
      - {series: 'fencepost_voter_clock_offset_seconds{job="fencepost", instance="b", voter="node1"}', values: '4x100'}
      - {series: 'fencepost_clock_stepped{job="fencepost", instance="a"}', values: '0x60 1x40'}
      - {series: 'fencepost_clock_behind{job="fencepost", instance="a"}', values: '0x100'}
    promql_expr_test:
      - expr: count by (alertname, voter) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: [&off {labels: '{alertname="FencepostClockOff", voter="node2"}', value: 1}]
      - expr: count by (alertname, voter) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [*off, {labels: '{alertname="FencepostClockDoubted"}', value: 1}]

  - name: The authority's certificate will end, and nobody has replaced it.
    interval: 1m
    input_series:
      - {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '1x90'}
      - {series: 'fencepost_certificate_days{job="fencepost", instance="a", holder="authority"}', values: '59x90'}
      - {series: 'fencepost_certificate_days{job="fencepost", instance="a", holder="node1"}', values: '300x90'}
    promql_expr_test:
      - expr: count by (alertname, holder) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="FencepostCertificateEnds", holder="authority"}', value: 1}]

  - name: Three workers fall silent, and the owner moves meanwhile. One was drained before, one is revoked after 20 minutes; a copy of a fourth comes and goes.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="b", worker="w1"}', values: '0+15x8 stale'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="b", worker="w2"}', values: '0+15x8 stale'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="b", worker="app/3"}', values: '0+15x8 stale'}
      - {series: 'fencepost_worker_last_contact_timestamp_seconds{job="fencepost", instance="b", worker="w3"}', values: '0+15x8 stale'}
      - {series: 'fencepost_worker_drained{job="fencepost", instance="a", worker="w2"}', values: '1x400'}
      - {series: 'fencepost_worker_credential{job="fencepost", instance="a", worker="w1"}', values: '1x400'}
      - {series: 'fencepost_worker_credential{job="fencepost", instance="a", worker="w2"}', values: '1x400'}
      - {series: 'fencepost_worker_credential{job="fencepost", instance="a", worker="w3"}', values: '1x80 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m}
      - expr: count by (alertname, worker) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="FencepostWorkerAway", worker="w1"}', value: 1}
          - {labels: '{alertname="FencepostWorkerAway", worker="w3"}', value: 1}
      - expr: count by (alertname, worker) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: [{labels: '{alertname="FencepostWorkerAway", worker="w1"}', value: 1}]

  - name: An Unknown run waits for a human, and a freeze was forgotten.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_unresolved_attempts{job="fencepost", instance="a"}', values: '2x400'}
      - {series: 'fencepost_frozen{job="fencepost", instance="a"}', values: '1x400'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [&unknown {labels: '{alertname="FencepostUnknownRun"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 62m
        exp_samples: [*unknown, {labels: '{alertname="FencepostFrozen"}', value: 1}]

  - name: A schedule has not succeeded for longer than it should; one voter has not applied its last success yet.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_schedule_success_expected_by_timestamp_seconds{job="fencepost", instance="a", namespace="billing", schedule="close"}', values: '600x100'}
      - {series: 'fencepost_schedule_success_expected_by_timestamp_seconds{job="fencepost", instance="b", namespace="billing", schedule="close"}', values: '300x100'}
    alert_rule_test:
      - {alertname: FencepostScheduleOverdue, eval_time: 10m}
      - alertname: FencepostScheduleOverdue
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: fencepost, namespace: billing, schedule: close}
            exp_annotations:
              summary: billing/close should have succeeded 5m 0s ago.
              description: >-
                `fencepost why billing/close` shows the outcome of each occurrence and suggests a fix.

  - name: One schedule keeps failing, one may yet succeed, and a job that is not required was interrupted.
    interval: 15s
    input_series:
      - *owner
      - {series: 'fencepost_condition{job="fencepost", instance="a", namespace="billing", symptom="false", condition="failing", severity="warning", subject="close", pending="false"}', values: '1x100'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", namespace="billing", symptom="false", condition="failing", severity="warning", subject="sync", pending="true"}', values: '1x100'}
      - {series: 'fencepost_condition{job="fencepost", instance="a", namespace="billing", symptom="false", condition="outstanding", severity="critical", subject="export", pending="false"}', values: '1x100'}
    promql_expr_test:
      - expr: count by (alertname, subject) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="FencepostCondition", subject="close"}', value: 1}
          - {labels: '{alertname="FencepostOutstandingWork"}', value: 1}

  - name: Two nights without a backup. One voter has not applied the newest yet; then there is one.
    interval: 1m
    input_series:
      - {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '1x180'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="a"}', values: '-170000x150 9000x30'}
      - {series: 'fencepost_last_backup_timestamp_seconds{job="fencepost", instance="b"}', values: '-260000x180'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 100m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples: [{labels: '{alertname="FencepostBackupOld"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 160m}

  - name: An endpoint fails for 20 minutes and then recovers.
    interval: 1m
    input_series:
      - {series: 'fencepost_owner{job="fencepost", instance="a"}', values: '1x30'}
      - {series: 'fencepost_endpoint_unhealthy{job="fencepost", instance="a", endpoint="shop/orders"}', values: '1x20 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: count by (alertname, endpoint) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{alertname="FencepostEndpointUnhealthy", endpoint="shop/orders"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}

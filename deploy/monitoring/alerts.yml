# Prometheus alerting rules. Each alert needs an operator's action and describes it.
# Commands run on a voter's host, with FENCEPOST_CONFIG=/etc/fencepost/operator.toml.
# Several voters report the same value, so each rule aggregates by cluster (the labels `cluster` and `job`) and by the
# metric's own labels. Prometheus renames those to `exported_*` if a target has a label of the same name.
groups:
  - name: fencepost
    rules:
      - alert: FencepostNoOwner
        # No voter is the owner, no voter of a cluster can be scraped, or no voter is scraped at all.
        expr: >-
          max by (cluster, job) (fencepost_owner) == 0
          or max by (cluster, job) (up{job=~".*fencepost.*"} or up and on (cluster, job) last_over_time(fencepost_owner[7d])) == 0
          or on () absent(fencepost_owner)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no owner. No new runs are starting.
          description: >-
            Running jobs continue; due runs wait.
            A majority of the voters must run and reach each other. On each voter's host: `systemctl status 'fencepost-runner@*'`,
            and start those that are down. `fencepost doctor` diagnoses a host.
            On Kubernetes, use `kubectl describe pod` and `kubectl logs` instead.
            If the voters are healthy, Prometheus cannot reach them: check its targets.

      - alert: FencepostCondition
        # Every condition without an alert of its own: `failing`, and those that stop notifications, such as `no_workers`.
        expr: >-
          max by (cluster, job, condition, severity, namespace, exported_namespace, subject) (
          max_over_time(fencepost_condition{symptom="false", pending!="true", severity!="info",
          condition!~"no_owner|voter_unreachable|not_ready|disk_low|disk_full|overloaded|stranded|long_wait|clock_stepped|clock_behind|clock_skew|certificate|worker_out_of_contact|unresolved|outstanding|late|endpoint|backup_old|frozen"}[1m])
          and on (cluster, job, instance) max_over_time(fencepost_owner[1m]) == 1) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.condition }}: {{ or $labels.exported_namespace $labels.namespace }} {{ $labels.subject }} (count: {{ $value }})"
          description: >-
            `fencepost status` prints the cause and the next step. See `fencepost docs reference/conditions`.

      - alert: FencepostVoterAway
        expr: max by (cluster, job, voter) (fencepost_voter_connected == 0 and on (cluster, job, instance) fencepost_owner == 1) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Voter {{ $labels.voter }} is unreachable. With three voters, another failure would stop scheduling.
          description: >-
            On its host: `systemctl status fencepost-runner@{{ $labels.voter }}` and `journalctl -u fencepost-runner@{{ $labels.voter }} -n 50`. Restart it or fix the network.
            If its disk is lost, do not start it with an empty one: `fencepost docs operate/hosts`.
            On Kubernetes, use `kubectl describe pod` and `fencepost docs operate/kubernetes` instead.

      - alert: FencepostVoterNotReady
        expr: fencepost_trouble == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The voter at {{ $labels.instance }} is running but not ready.
          description: >-
            `fencepost status` on its host prints the cause and fix, such as a full disk, corrupt data or a disk that is not accepted yet.

      - alert: FencepostDiskNearlyFull
        expr: max by (cluster, job, voter) (fencepost_voter_disk_low) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of voter {{ $labels.voter }} is nearly full. If a majority of disks are, no new runs start.
          description: >-
            Free space on the file system of its `data_dir` (`df -h`). Do not delete files inside `data_dir`.
            If Fencepost's own files fill the disk, lower `retention` or `keep` of the schedules that run most often: `fencepost apply -f FILE`.

      - alert: FencepostOverloaded
        expr: max by (cluster, job, namespace, exported_namespace) (max_over_time(fencepost_namespace_overloaded[1m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Namespace {{ or $labels.exported_namespace $labels.namespace }} is overloaded. Its runs start late or are skipped.
          description: >-
            Check slot usage with `fencepost status`. If all slots are in use, add workers or raise pool limits.
            Otherwise lengthen intervals or pause schedules. See `fencepost docs jobs/limit-concurrency`.

      - alert: FencepostWorkStranded
        expr: max by (cluster, job, namespace, exported_namespace, cause, subject) (max_over_time(fencepost_stranded_work[1m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} schedules, jobs or runs in {{ or $labels.exported_namespace $labels.namespace }} cannot start ({{ $labels.cause }}: {{ $labels.subject }})."
          description: >-
            They wait, and are skipped if their catch-up window or deadline passes.
            `fencepost status` names an example and the fix. See `fencepost docs incidents/troubleshooting`.

      - alert: FencepostLongWait
        expr: max by (cluster, job, namespace, exported_namespace, pool) (fencepost_slot_wait_seconds) > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Runs in {{ or $labels.exported_namespace $labels.namespace }} have waited {{ $value | humanizeDuration }} for a slot in pool {{ $labels.pool }}.
          description: >-
            `fencepost status` counts them and shows slot usage. Add workers or raise the limits: `fencepost docs jobs/limit-concurrency`.

      - alert: FencepostClockDoubted
        expr: max by (cluster, job) (fencepost_clock_stepped + fencepost_clock_behind) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The voters' clocks jumped. Scheduling is suspended until they agree.
          description: >-
            Compare `date -u` on the voters' hosts with a trusted clock, and correct the wrong ones (`chronyc makestep`).
            Scheduling resumes 10 s after a majority agrees. If the clocks are correct and `fencepost status` reports `clock_stepped`, run `fencepost clock accept`.

      - alert: FencepostClockOff
        expr: max by (cluster, job, voter) (abs(fencepost_voter_clock_offset_seconds) and on (cluster, job, instance) fencepost_owner == 1) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The clock of voter {{ $labels.voter }} is {{ $value | humanizeDuration }} off the owner's.
          description: >-
            Scheduling uses the median clock and is not affected yet. If a second clock drifts, runs start at the wrong time or not at all.
            On its host: `chronyc tracking`, or `timedatectl`. If this fires for all other voters, the owner's clock is wrong.

      - alert: FencepostCertificateEnds
        expr: min by (cluster, job, holder) (fencepost_certificate_days) < 60
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The certificate of {{ $labels.holder }} expires in {{ $value }} days. New connections between hosts will then fail.
          description: >-
            Voters renew their certificates automatically; check the log for renewal errors. `fencepost doctor` lists expiring certificates.
            The CA certificate (holder `authority`) lasts 20 years and must be replaced manually: `fencepost docs operate/tls`.

      - alert: FencepostWorkerAway
        expr: >-
          time() - max by (cluster, job, worker) (last_over_time(fencepost_worker_last_contact_timestamp_seconds{worker!~".+/.+"}[1d])) > 300
          and max by (cluster, job, worker) (fencepost_worker_credential) == 1
          unless max by (cluster, job, worker) (fencepost_worker_drained) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Worker {{ $labels.worker }} has been out of contact for {{ $value | humanizeDuration }}.
          description: >-
            Restart it on its host: `systemctl start fencepost-worker`, or on Kubernetes check its pod. It normally reattaches to its running jobs.
            If the host is lost: `fencepost docs recovery`. If the worker was decommissioned, run `fencepost drain {{ $labels.worker }}` or revoke its credential to clear this alert.

      - alert: FencepostOutstandingWork
        expr: >-
          max by (cluster, job, namespace, exported_namespace) (fencepost_outstanding_occurrences) > 0
          or max by (cluster, job, namespace, exported_namespace) (fencepost_condition{condition="outstanding"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} runs need a decision in {{ or $labels.exported_namespace $labels.namespace }}."
          description: >-
            Nothing retries this work. Run `fencepost recover`.

      - alert: FencepostLateWork
        expr: max by (cluster, job, namespace, exported_namespace) (fencepost_late_occurrences) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "At least {{ $value }} occurrences of required work are late in {{ or $labels.exported_namespace $labels.namespace }}."
          description: >-
            They are unfinished after their `required_within`. `fencepost status` shows what they wait for.

      - alert: FencepostUnknownRun
        expr: >-
          max by (cluster, job) (fencepost_unresolved_attempts) > 0
          or max by (cluster, job) (fencepost_condition{condition="unresolved"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The outcome of {{ $value }} attempts is unknown. Their schedules may be blocked until they are resolved.
          description: >-
            These runs are not retried while they are Unknown, so take time to investigate.
            Restart their workers if they are down, and run `fencepost recover`.

      - alert: FencepostScheduleOverdue
        expr: time() - max by (cluster, job, namespace, exported_namespace, schedule) (fencepost_schedule_success_expected_by_timestamp_seconds) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.schedule }} should have succeeded {{ $value | humanizeDuration }} ago."
          description: >-
            `fencepost why {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.schedule }}` shows the outcome of each occurrence and suggests a fix.

      - alert: FencepostEndpointUnhealthy
        expr: max by (cluster, job, endpoint, exported_endpoint) (fencepost_endpoint_unhealthy) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Webhook endpoint {{ or $labels.exported_endpoint $labels.endpoint }} is failing, or disabled with deliveries waiting."
          description: >-
            `fencepost endpoints` shows its state. Once the receiver is fixed, run
            `fencepost endpoint enable {{ or $labels.exported_endpoint $labels.endpoint }}` and redeliver as in `fencepost docs jobs/send-webhooks`.

      - alert: FencepostBackupOld
        expr: time() - max by (cluster, job) (fencepost_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: No backup has been taken for two days.
          description: >-
            `fencepost backup --into /var/backups/fencepost` on a voter's host takes one now or reports why it cannot.
            `fencepost docs operate/backup` has a schedule that takes one each night.

      - alert: FencepostFrozen
        expr: max by (cluster, job) (fencepost_frozen) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The cluster has been frozen for an hour. No new runs are starting.
          description: >-
            `fencepost status` shows who froze it and when. If the incident is over: `fencepost unfreeze`.

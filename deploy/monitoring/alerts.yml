# Alert rules for Prometheus. Each one means that a human must act, and says what to do.
# Commands run on a voter's host, with FENCEPOST_CONFIG=/etc/fencepost/operator.toml.
# `max without (instance)` takes several voters that tell of the same thing for one.
groups:
  - name: fencepost
    rules:
      - alert: FencepostNoOwner
        expr: max without (instance) (fencepost_owner) == 0 or absent(fencepost_owner)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No voter decides. Nothing new is started.
          description: >-
            What runs goes on; what falls due waits.
            A majority of the voters must run and reach each other. On each voter's host: `systemctl status 'fencepost-runner@*'`,
            and start those that are down. `fencepost doctor` says what is wrong on a host.
            If the voters are well, Prometheus does not reach them: look at its targets.

      - alert: FencepostVoterAway
        expr: max without (instance) (fencepost_voter_connected == 0 and on (job, instance) fencepost_owner == 1) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Voter {{ $labels.voter }} is away. Work goes on, but not if one more of three fails.
          description: >-
            On its host: `systemctl status fencepost-runner@{{ $labels.voter }}` and `journalctl -u fencepost-runner@{{ $labels.voter }} -n 50`. Start it again, or mend the network.
            If its disk is lost, do not start it with an empty one: docs/how-to/replace-a-voter.md.

      - alert: FencepostVoterNotReady
        expr: fencepost_trouble == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The voter at {{ $labels.instance }} runs, but cannot do its part.
          description: >-
            `fencepost status` on its host says why, and what to do: its disk is full, or the others have not accepted it.

      - alert: FencepostDiskNearlyFull
        expr: max without (instance) (fencepost_voter_disk_low) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of voter {{ $labels.voter }} is nearly full. When most are, nothing new is started.
          description: >-
            Make room on the file system of its `data_dir` (`df -h`). Delete nothing inside `data_dir`.
            If Fencepost's own files fill the disk, lower `retention` or `keep` of the schedules that run most often: `fencepost apply -f FILE`.

      - alert: FencepostClockDoubted
        expr: max without (instance) (fencepost_clock_stepped + fencepost_clock_behind) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The voters' clocks jumped. Nothing is planned until they agree.
          description: >-
            Compare `date -u` on the voters' hosts with a clock that you trust, and set right what is off (`chronyc makestep`).
            Planning goes on 10 s after most of them agree. If they are right as they are, and `fencepost status` says `clock_stepped`: `fencepost clock accept`.

      - alert: FencepostClockOff
        expr: max without (instance) (abs(fencepost_voter_clock_offset_seconds) and on (job, instance) fencepost_owner == 1) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The clock of voter {{ $labels.voter }} is {{ $value | humanizeDuration }} off the owner's.
          description: >-
            Nothing is wrong yet: the middle one of the clocks decides. When a second one is off, work starts at wrong times, or not at all.
            On its host: `chronyc tracking`, or `timedatectl`. If all other voters are named, the owner's own clock is the one that is off.

      - alert: FencepostCertificateEnds
        expr: min without (instance) (fencepost_certificate_days) < 60
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The certificate of {{ $labels.holder }} lasts {{ $value }} more days. Then hosts no longer speak with each other.
          description: >-
            A voter renews its own long before: its log says why not. `fencepost doctor` on its host names what ends.
            That of the authority lasts 20 years, and is replaced by hand: docs/how-to/tls.md.

      - alert: FencepostWorkerAway
        expr: >-
          time() - max without (instance) (last_over_time(fencepost_worker_last_contact_timestamp_seconds{worker!~".+/.+"}[1d])) > 300
          and max without (instance) (fencepost_worker_credential) == 1
          unless max without (instance) (fencepost_worker_drained) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Worker {{ $labels.worker }} has been silent for {{ $value | humanizeDuration }}.
          description: >-
            Start it again on its host: `systemctl start fencepost-worker`. As a rule its runs go on as if nothing had happened.
            If the host is lost: docs/recovery.md. If the worker is gone for good: `fencepost drain {{ $labels.worker }}`, or the end of its credential, ends this alert.

      - alert: FencepostUnknownRun
        expr: max without (instance) (fencepost_unresolved_attempts) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Nobody can tell whether work still runs ({{ $value }} attempts). Its schedules wait for a human.
          description: >-
            Nothing of it is launched again meanwhile, so take your time.
            `fencepost unknown` lists it. Start its worker again first; if it is still listed a minute later, go by docs/recovery.md.

      - alert: FencepostScheduleOverdue
        expr: time() - max without (instance) (fencepost_schedule_success_expected_by_timestamp_seconds) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.schedule }} should have succeeded {{ $value | humanizeDuration }} ago."
          description: >-
            `fencepost why {{ $labels.namespace }}/{{ $labels.schedule }}` says what became of each instant, and which command helps.

      - alert: FencepostScheduleInTrouble
        expr: max without (instance) (fencepost_schedule_troubled{by=~"failed|missed"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.schedule }}: {{ $labels.by }}, and no success since."
          description: >-
            `fencepost logs {{ $labels.namespace }}/{{ $labels.schedule }}` shows what the last run wrote,
            `fencepost why {{ $labels.namespace }}/{{ $labels.schedule }}` which instants are missing.
            Once the cause is mended: `fencepost trigger {{ $labels.namespace }}/{{ $labels.schedule }}`, or wait for the next run.

      - alert: FencepostBackupOld
        expr: time() - max without (instance) (fencepost_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: No backup has been taken for two days.
          description: >-
            `fencepost backup --into /var/backups/fencepost` on a voter's host takes one now, and says what is in its way.
            docs/how-to/backup.md has a schedule that takes one each night.

      - alert: FencepostFrozen
        expr: max without (instance) (fencepost_frozen) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A freeze has been in force for an hour. Nothing is started.
          description: >-
            `fencepost status` says since when and by whom. If the incident is over: `fencepost unfreeze`.

groups:
  - name: holdfast
    rules:
      - alert: HoldfastNodeDown
        # A node gets five minutes for a restart, while most of its region runs.
        expr: |
          max_over_time(up{job="holdfast"}[4m]) == 0 and up{job="holdfast"} == 0
            or up{job="holdfast"} == 0 and on (region) avg by (region) (up{job="holdfast"}) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} of region {{ $labels.region }} does not answer"
      - alert: HoldfastStatusCritical
        # The restart of a node is over sooner.
        expr: max by (area, place) (holdfast_status) == 3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.place }}: {{ $labels.area }} is critical: `holdfast status` says why"
      - alert: HoldfastStatusNotOk
        # One alert for all levels, so that a condition that alternates between them raises it too.
        # All areas of a node that is down are unknown, and it has the alert above.
        expr: |
          max by (area, place) (holdfast_status) > 0
            unless on (place) holdfast_status{area="nodes"} == 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.place }}: {{ $labels.area }} needs attention, or cannot be checked: `holdfast status` says why"
      - alert: HoldfastStatusUnchecked
        # A leader of the previous release has no such metric.
        expr: |
          max by (region) (holdfast_status_checked) == 0
            unless on (region) (holdfast_raft_leading == 1 unless on (instance) holdfast_status_checked)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node of region {{ $labels.region }} checks the status, so its alerts may be missing"
      - alert: HoldfastNodeDrainedByHealing
        expr: max by (place) (holdfast_status{area="healing"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "Healing has drained node {{ $labels.place }}, because it did not respond: see `holdfast cluster nodes`"
      - alert: HoldfastGroupWithoutLeader
        # A leader that has lost its majority still says that it leads; nodes of earlier versions say nothing else.
        expr: |
          max by (region, group) (holdfast_raft_led{group!="control"}) == 0
            or sum by (region, group) (holdfast_raft_leading) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} of region {{ $labels.region }} has no leader: no writes and no reads"
      - alert: HoldfastControlWithoutLeader
        # Data goes on; tenants, tables, users and passwords cannot be changed.
        expr: max by (job) (holdfast_raft_led{group="control"}) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The control group has no leader: a majority of the nodes of all regions cannot be reached"
      - alert: HoldfastLeaderChanges
        # A restart of every node changes the leader of a group as often as the region has nodes.
        expr: sum by (region, group) (increase(holdfast_raft_leader_changes_total[15m])) > 6
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} keeps changing its leader, last to nodes of {{ $labels.region }}: look at disks, load and network"
      - alert: HoldfastChangeStalled
        # The leader of the control group sets it after ten minutes without progress.
        expr: max by (job) (holdfast_topology_change_stalled) == 1
        labels: {severity: warning}
        annotations:
          summary: "A change of the topology has stalled: `holdfast cluster nodes` says what it waits for"
      - alert: HoldfastNodeRestarts
        # A full or failing disk ends the process, and so does every other fatal error.
        expr: changes(holdfast_start_time_seconds[30m]) > 2
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} of region {{ $labels.region }} keeps restarting: its log says why"
      - alert: HoldfastDiskFillsUp
        # Fast growth on an empty disk, such as a copy from other nodes, often ends before the disk is half full.
        expr: |
          holdfast_disk_bytes{what="free"} / ignoring (what) holdfast_disk_bytes{what="size"} < 0.15
            or sum without (what) (predict_linear(holdfast_disk_bytes{what="free"}[6h], 86400)) < 0
            and holdfast_disk_bytes{what="free"} / ignoring (what) holdfast_disk_bytes{what="size"} < 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is filling up: a full one ends the node"
      - alert: HoldfastDiskNearlyFull
        expr: holdfast_disk_bytes{what="free"} / ignoring (what) holdfast_disk_bytes{what="size"} < 0.05
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full: a full one ends the node"
      - alert: HoldfastBackupOverdue
        # A node that made backups before keeps its last value, so the newest one counts.
        expr: |
          time() - max by (region) (holdfast_backup_seconds{what="covered_until"})
            > 3 * max by (region) (holdfast_backup_seconds{what="interval"}) + 300
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "What region {{ $labels.region }} wrote in the last {{ $value | humanizeDuration }} is in no backup: `holdfast backups status` says why"
      - alert: HoldfastRestoreUnproven
        # A region without a backup zone has no such series.
        expr: |
          time() - max by (region) (holdfast_backup_seconds{what="restored_at"}) > 8 * 86400
            or max by (region) (up{job="holdfast"}) == 1 unless on (region) holdfast_backup_seconds{what="restored_at"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup of region {{ $labels.region }} was restored for a test in eight days: look at `holdfast backups test`"
      - alert: HoldfastRecordingsNotBackedUp
        # Under steady load the last backups always wait for their files, but those of ten minutes ago have them.
        expr: |
          max by (region, what) (holdfast_backup_recordings{what="missing"}) > 0
            or max by (region, what) (holdfast_backup_recordings{what="backups_behind"}) > 0
            unless on (region) max by (region) (holdfast_backup_number{what="copied"})
              >= max by (region) (holdfast_backup_number{what="last"} offset 10m)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Backups of region {{ $labels.region }} lack files of recordings ({{ $labels.what }}): `holdfast backups status` says why"
      - alert: HoldfastPipelineComponentDown
        expr: holdfast_pipeline_running == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }}: {{ $labels.component }} of the pipeline does not run"
      - alert: HoldfastPipelineDropsEvents
        expr: increase(holdfast_pipeline_dropped_events_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} drops events, because the buffer of {{ $labels.component }} is full"
      - alert: HoldfastPipelineSinkStuck
        expr: increase(holdfast_pipeline_retries_total[10m]) > 0 unless increase(holdfast_pipeline_sent_events_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }}: sink {{ $labels.component }} accepts no events"
      - alert: HoldfastDeadLetters
        expr: increase(holdfast_pipeline_dead_letter_events_total[15m]) > 0
        labels: {severity: info}
        annotations:
          summary: "Node {{ $labels.instance }}: events became dead letters at {{ $labels.component }}"
      - alert: HoldfastDeadLettersLost
        expr: increase(holdfast_pipeline_dead_letters{what="files_lost"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has deleted dead letters for lack of room"
      - alert: HoldfastPipelineFileRefused
        expr: holdfast_pipeline_refused_files > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} ignores a pipeline or a list, because it has a mistake"
      - alert: HoldfastArchiveNotWritten
        expr: increase(holdfast_archive_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot write the archive of events: see holdfast status"
      - alert: HoldfastNodeBehind
        # Nodes are scraped at different moments, so each is compared with what the others had a minute ago.
        expr: max by (region, group) (holdfast_raft_applied_index offset 1m) - on (region, group) group_right () holdfast_raft_applied_index > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is behind in group {{ $labels.group }}"
      - alert: HoldfastDataAtRisk
        # No other region has these changes: they would be lost with this one.
        expr: min by (region) (max by (region, to) (holdfast_replication_exposure_seconds)) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Changes of region {{ $labels.region }} from the last {{ $value | humanizeDuration }} are in no other region"
      - alert: HoldfastRegionLacksChanges
        expr: max by (region, to) (holdfast_replication_exposure_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.to }} lacks changes of {{ $labels.region }} from the last {{ $value | humanizeDuration }}"
      - alert: HoldfastRecordingsAtRisk
        # The bytes of recordings travel apart from their rows, and may lag behind them.
        expr: max by (region) (holdfast_recordings_exposure_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Recordings of region {{ $labels.region }} from the last {{ $value | humanizeDuration }} are in no other region"
      - alert: HoldfastRecordingsAbsent
        expr: sum by (region) (holdfast_recordings{what="absent"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: no node that responds has a copy of {{ $value }} files of recordings"
      - alert: HoldfastRecordingsLackCopies
        # A few files are always on their way from other regions, but none for ten minutes.
        expr: |
          sum by (region) (min_over_time(holdfast_recordings{what="below_majority"}[30m])) > 0
            unless max by (region) (holdfast_recordings{what="below_majority_seconds"}) < 600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }}: files of recordings stay on fewer than a majority of their nodes"
      - alert: HoldfastRecordingDamaged
        expr: holdfast_recordings{what="damaged"} > 0 or increase(holdfast_recording_repairs_total{what="damaged"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has found damaged copies of recordings: check its disk"
      - alert: HoldfastNoRoomForRecordings
        expr: holdfast_recordings{what="room_bytes"} < ignoring (what) 0.1 * holdfast_recordings{what="bytes"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has room for only {{ $value | humanize1024 }}B more of recordings"
      - alert: HoldfastLinkNotLive
        expr: sum by (region, group, from) (holdfast_replication_link_state{state!="live"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} does not keep up with {{ $labels.from }} for group {{ $labels.group }}"
      - alert: HoldfastReplicationSlow
        expr: histogram_quantile(0.99, sum by (region, from, le) (rate(holdfast_replication_remote_durable_seconds_bucket[5m]))) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Changes of {{ $labels.from }} take over 5 s to be durable in {{ $labels.region }}"
      - alert: HoldfastServerErrors
        # A drained node responds to each check of a load balancer with 503.
        expr: sum by (region, route) (rate(holdfast_api_requests_total{status=~"5..", route!="/readyz"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.route }} fail in region {{ $labels.region }}"
      - alert: HoldfastConflicts
        expr: sum by (region) (increase(holdfast_conflicts_total[10m])) > 100
        labels: {severity: info}
        annotations:
          summary: "Many concurrent writes of the same fields in region {{ $labels.region }}"
      - alert: HoldfastIncidentReportOverdue
        expr: sum by (region) (holdfast_incident_clocks{state="overdue"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: an incident should have been reported to an authority or controller"
      - alert: HoldfastCallsNotTold
        # No sink accepted a page within the time of its step, or one rejected it.
        expr: sum by (region) (increase(holdfast_escalation_pages_total{what=~"untold|refused"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: a person was not paged (holdfast notifications list)"
      - alert: HoldfastCallsReachNobody
        expr: sum by (region, policy) (holdfast_escalation_unreached) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: no sink reaches some people of policy {{ $labels.policy }}"
      - alert: HoldfastNobodyReminded
        expr: sum by (region) (holdfast_incident_clocks{state="nobody_reminded"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: a reporting deadline runs, and no policy says who is reminded"
      - alert: HoldfastNoticesRefused
        expr: sum by (region, sink) (increase(holdfast_notices_total{what=~"refused|lost"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }}: sink {{ $labels.sink }} rejects notifications (holdfast notifications list)"
      - alert: HoldfastSinkSaysLater
        expr: sum by (region, sink) (increase(holdfast_notices_total{what="later"}[10m])) > 0 unless sum by (region, sink) (increase(holdfast_notices_total{what="taken"}[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }}: sink {{ $labels.sink }} accepts nothing"
      - alert: HoldfastReportRefused
        expr: sum by (region, action) (increase(holdfast_reports_refused_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: the result of a task ({{ $labels.action }}) was refused and not stored"
      - alert: HoldfastClockAhead
        expr: abs(holdfast_clock_ahead_seconds) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s from the other nodes'"
      - alert: HoldfastNobodyAnswers
        # All steps of an escalation are done, and nobody has acknowledged.
        expr: sum by (region) (increase(holdfast_escalation_pages_total{what="exhausted"}[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: nobody answers a page about an incident"
      - alert: HoldfastDetectionBehind
        expr: max by (region, shard) (holdfast_detection_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} of region {{ $labels.region }} is more than five minutes behind"
      - alert: HoldfastDutyFails
        expr: sum by (region, duty) (increase(holdfast_duty_faults_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }}: the task {{ $labels.duty }} fails, or cannot store its results"
      - alert: HoldfastDetectionForgets
        expr: sum by (region, what) (increase(holdfast_detection_events_total{what=~"keys_evicted|entries_lost|early|forgotten_early|late_unseen|unreadable|rows_lost|standing"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }}: detection may miss something ({{ $labels.what }})"
      - alert: HoldfastRulesRefused
        expr: sum by (region, instance) (increase(holdfast_rules_read_total{what="refused"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} ignores the rules on its disk, because they have a mistake"
      - alert: HoldfastCertificateExpires
        expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }}: its {{ $labels.certificate }} certificate expires within two weeks, or cannot be read: see holdfast status"

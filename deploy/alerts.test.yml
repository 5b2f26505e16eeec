# What the alerts say of a cluster: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster raises nothing
    interval: 15s
    input_series:
      - {series: 'up{job="holdfast", instance="eu-1", region="eu"}', values: '1x80'}
      - {series: 'holdfast_raft_leading{job="holdfast", instance="eu-1", region="eu", group="0"}', values: '1x80'}
      - {series: 'holdfast_raft_leading{job="holdfast", instance="eu-2", region="eu", group="0"}', values: '0x80'}
      - {series: 'holdfast_raft_led{job="holdfast", instance="eu-1", region="eu", group="control"}', values: '1x80'}
      - {series: 'holdfast_raft_led{job="holdfast", instance="eu-2", region="eu", group="control"}', values: '0x80'}
      - {series: 'holdfast_raft_leader_changes_total{job="holdfast", instance="eu-1", region="eu", group="0"}', values: '1x20 2x60'}
      - {series: 'holdfast_start_time_seconds{job="holdfast", instance="eu-1", region="eu"}', values: '100x40 700x40'}
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-1", region="eu", what="free"}', values: '950-4x80'}
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-1", region="eu", what="size"}', values: '1000x80'}
      - {series: 'holdfast_replication_exposure_seconds{job="holdfast", instance="eu-1", region="eu", group="0", to="us"}', values: '0 1 0x78'}
      - {series: 'holdfast_replication_link_state{job="holdfast", instance="eu-1", region="eu", group="0", from="us", state="live"}', values: '1x80'}
    alert_rule_test:
      - {eval_time: 19m, alertname: HoldfastNodeDown}
      - {eval_time: 19m, alertname: HoldfastGroupWithoutLeader}
      - {eval_time: 19m, alertname: HoldfastControlWithoutLeader}
      - {eval_time: 19m, alertname: HoldfastLeaderChanges}
      - {eval_time: 19m, alertname: HoldfastNodeRestarts}
      - {eval_time: 19m, alertname: HoldfastDiskFillsUp}
      - {eval_time: 19m, alertname: HoldfastDiskNearlyFull}
      - {eval_time: 19m, alertname: HoldfastDataAtRisk}
      - {eval_time: 19m, alertname: HoldfastRegionLacksChanges}
      - {eval_time: 19m, alertname: HoldfastLinkNotLive}

  - name: a node that is down, and groups without a leader
    interval: 15s
    input_series:
      - {series: 'up{job="holdfast", instance="eu-1", region="eu"}', values: '0x20'}
      - {series: 'holdfast_raft_leading{job="holdfast", instance="eu-2", region="eu", group="0"}', values: '0x20'}
      - {series: 'holdfast_raft_led{job="holdfast", instance="eu-2", region="eu", group="control"}', values: '0x20'}
      - {series: 'holdfast_raft_leading{job="holdfast", instance="us-1", region="us", group="1"}', values: '1x20'}
      - {series: 'holdfast_raft_led{job="holdfast", instance="us-1", region="us", group="1"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: eu-1, region: eu}
            exp_annotations: {summary: "Node eu-1 of region eu does not answer"}
      - eval_time: 3m
        alertname: HoldfastGroupWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical, region: eu, group: "0"}
            exp_annotations: {summary: "Group 0 of region eu has no leader: no writes and no reads"}
          - exp_labels: {severity: critical, region: us, group: "1"}
            exp_annotations: {summary: "Group 1 of region us has no leader: no writes and no reads"}
      - eval_time: 3m
        alertname: HoldfastControlWithoutLeader
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast}
            exp_annotations:
              summary: "The control group has no leader: a majority of the nodes of all regions cannot be reached"

  - name: a rolling restart, and a node that does not come back
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="eu-1", region="eu"}', values: '1x4 0x2 1x22'}
      - {series: 'up{job="holdfast", instance="eu-2", region="eu"}', values: '1x8 0x2 1x18'}
      - {series: 'up{job="holdfast", instance="eu-3", region="eu"}', values: '1x12 0x17'}
    alert_rule_test:
      - {eval_time: 7m, alertname: HoldfastNodeDown}
      - {eval_time: 11m, alertname: HoldfastNodeDown}
      - eval_time: 19m
        alertname: HoldfastNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: eu-3, region: eu}
            exp_annotations: {summary: "Node eu-3 of region eu does not answer"}

  - name: steady writes that are scraped ten seconds apart, and a node that is stuck
    interval: 15s
    input_series:
      - {series: 'holdfast_raft_applied_index{job="holdfast", instance="eu-1", region="eu", group="0"}', values: '5000+7500x20'}
      - {series: 'holdfast_raft_applied_index{job="holdfast", instance="eu-2", region="eu", group="0"}', values: '0+7500x20'}
      - {series: 'holdfast_raft_applied_index{job="holdfast", instance="eu-3", region="eu", group="0"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastNodeBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: eu-3, region: eu, group: "0"}
            exp_annotations: {summary: "Node eu-3 is behind in group 0"}

  - name: a load balancer that checks a drained node, and requests that fail
    interval: 1m
    input_series:
      - {series: 'holdfast_api_requests_total{job="holdfast", instance="eu-1", region="eu", route="/readyz", status="503"}', values: '0+120x12'}
      - {series: 'holdfast_api_requests_total{job="holdfast", instance="eu-2", region="eu", route="/v1/events", status="503"}', values: '0+120x12'}
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastServerErrors
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, route: /v1/events}
            exp_annotations: {summary: "Requests to /v1/events fail in region eu"}

  - name: steady uploads of recordings, and files that are stuck
    interval: 1m
    input_series:
      - {series: 'holdfast_recordings{job="holdfast", instance="eu-1", region="eu", what="below_majority"}', values: '3x80'}
      - {series: 'holdfast_recordings{job="holdfast", instance="eu-1", region="eu", what="below_majority_seconds"}', values: '2x80'}
      - {series: 'holdfast_backup_recordings{job="holdfast", instance="eu-1", region="eu", what="backups_behind"}', values: '1x80'}
      - {series: 'holdfast_backup_number{job="holdfast", instance="eu-1", region="eu", what="copied"}', values: '0+15x80'}
      - {series: 'holdfast_backup_number{job="holdfast", instance="eu-1", region="eu", what="last"}', values: '1+15x80'}
      - {series: 'holdfast_recordings{job="holdfast", instance="us-1", region="us", what="below_majority"}', values: '3x80'}
      - {series: 'holdfast_recordings{job="holdfast", instance="us-1", region="us", what="below_majority_seconds"}', values: '0+60x80'}
      - {series: 'holdfast_backup_recordings{job="holdfast", instance="us-1", region="us", what="backups_behind"}', values: '1x80'}
      - {series: 'holdfast_backup_number{job="holdfast", instance="us-1", region="us", what="copied"}', values: '7x80'}
      - {series: 'holdfast_backup_number{job="holdfast", instance="us-1", region="us", what="last"}', values: '8x80'}
    alert_rule_test:
      - eval_time: 65m
        alertname: HoldfastRecordingsLackCopies
        exp_alerts:
          - exp_labels: {severity: warning, region: us}
            exp_annotations: {summary: "Region us: files of recordings stay on fewer than a majority of their nodes"}
      - eval_time: 65m
        alertname: HoldfastRecordingsNotBackedUp
        exp_alerts:
          - exp_labels: {severity: warning, region: us, what: backups_behind}
            exp_annotations: {summary: "Backups of region us lack files of recordings (backups_behind): `holdfast backups status` says why"}

  - name: a disk that fills up, and one that is nearly full
    interval: 1m
    input_series:
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-1", region="eu", what="free"}', values: '900-1x480'}
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-1", region="eu", what="size"}', values: '1000x480'}
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-2", region="eu", what="free"}', values: '40x480'}
      - {series: 'holdfast_disk_bytes{job="holdfast", instance="eu-2", region="eu", what="size"}', values: '1000x480'}
    alert_rule_test:
      - eval_time: 7h
        alertname: HoldfastDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: eu-1, region: eu}
            exp_annotations: {summary: "The disk of eu-1 is filling up: a full one ends the node"}
          - exp_labels: {severity: warning, job: holdfast, instance: eu-2, region: eu}
            exp_annotations: {summary: "The disk of eu-2 is filling up: a full one ends the node"}
      - eval_time: 7h
        alertname: HoldfastDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: eu-2, region: eu}
            exp_annotations: {summary: "The disk of eu-2 is nearly full: a full one ends the node"}

  - name: data that only one region has
    interval: 15s
    input_series:
      - {series: 'holdfast_replication_exposure_seconds{job="holdfast", instance="eu-1", region="eu", group="0", to="us"}', values: '0+15x60'}
      - {series: 'holdfast_replication_exposure_seconds{job="holdfast", instance="eu-1", region="eu", group="0", to="ap"}', values: '0x60'}
      - {series: 'holdfast_replication_exposure_seconds{job="holdfast", instance="us-1", region="us", group="0", to="eu"}', values: '0+15x60'}
      - {series: 'holdfast_replication_exposure_seconds{job="holdfast", instance="us-1", region="us", group="0", to="ap"}', values: '0+15x60'}
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastDataAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, region: us}
            exp_annotations: {summary: "Changes of region us from the last 4m 0s are in no other region"}
      - eval_time: 7m
        alertname: HoldfastRegionLacksChanges
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, to: us}
            exp_annotations: {summary: "Region us lacks changes of eu from the last 7m 0s"}
          - exp_labels: {severity: warning, region: us, to: eu}
            exp_annotations: {summary: "Region eu lacks changes of us from the last 7m 0s"}
          - exp_labels: {severity: warning, region: us, to: ap}
            exp_annotations: {summary: "Region ap lacks changes of us from the last 7m 0s"}

  - name: leaders that change and a node that cannot stay up
    interval: 15s
    input_series:
      - {series: 'holdfast_raft_leader_changes_total{job="holdfast", instance="eu-1", region="eu", group="0"}', values: '1+1x60'}
      - {series: 'holdfast_start_time_seconds{job="holdfast", instance="eu-1", region="eu"}', values: '0+15x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, region: eu, group: "0"}
            exp_annotations:
              summary: "Group 0 keeps changing its leader, last to nodes of eu: look at disks, load and network"
      - eval_time: 10m
        alertname: HoldfastNodeRestarts
        exp_alerts:
          - exp_labels: {severity: critical, job: holdfast, instance: eu-1, region: eu}
            exp_annotations: {summary: "Node eu-1 of region eu keeps restarting: its log says why"}

  - name: a backup zone that has stopped, and one that has restored lately
    interval: 1m
    input_series:
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="eu-1", region="eu", what="restored_at"}', values: '-700000+0x65'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="us-1", region="us", what="restored_at"}', values: '0x65'}
    alert_rule_test:
      - eval_time: 62m
        alertname: HoldfastRestoreUnproven
        exp_alerts:
          - exp_labels: {severity: warning, region: eu}
            exp_annotations:
              summary: "No backup of region eu was restored for a test in eight days: look at `holdfast backups test`"
  - name: a region whose backups fail, and one with nothing new
    interval: 15s
    input_series:
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="eu-1", region="eu", what="covered_until"}', values: '0x80'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="eu-1", region="eu", what="interval"}', values: '150x80'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="us-1", region="us", what="covered_until"}', values: '0x80'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="us-2", region="us", what="covered_until"}', values: '0+15x80'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="us-2", region="us", what="interval"}', values: '150x80'}
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastBackupOverdue
        exp_alerts: []
      - eval_time: 15m
        alertname: HoldfastBackupOverdue
        exp_alerts:
          - exp_labels: {severity: critical, region: eu}
            exp_annotations:
              summary: "What region eu wrote in the last 15m 0s is in no backup: `holdfast backups status` says why"
  - name: a change of the topology that stalls, and is cancelled
    interval: 1m
    input_series:
      - {series: 'holdfast_topology_change_stalled{job="holdfast", instance="eu-1", region="eu"}', values: '0x9 1x4 0x5'}
      - {series: 'holdfast_topology_change_stalled{job="holdfast", instance="eu-2", region="eu"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: HoldfastChangeStalled, exp_alerts: []}
      - eval_time: 12m
        alertname: HoldfastChangeStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast}
            exp_annotations:
              summary: "A change of the topology has stalled: `holdfast cluster nodes` says what it waits for"
      - {eval_time: 17m, alertname: HoldfastChangeStalled, exp_alerts: []}
  - name: recordings whose bytes stay in their region, on a disk that fills
    interval: 1m
    input_series:
      - {series: 'holdfast_recordings_exposure_seconds{job="holdfast", instance="eu-1", region="eu"}', values: '0+60x15'}
      - {series: 'holdfast_recordings_exposure_seconds{job="holdfast", instance="us-1", region="us"}', values: '2x15'}
      - {series: 'holdfast_recordings{job="holdfast", instance="eu-1", region="eu", what="bytes"}', values: '10000x15'}
      - {series: 'holdfast_recordings{job="holdfast", instance="eu-1", region="eu", what="room_bytes"}', values: '500x15'}
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastRecordingsAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, region: eu}
            exp_annotations:
              summary: "Recordings of region eu from the last 5m 0s are in no other region"
      - eval_time: 12m
        alertname: HoldfastNoRoomForRecordings
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: eu-1, region: eu}
            exp_annotations:
              summary: "Node eu-1 has room for only 500B more of recordings"

  - name: a region without a backup zone
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="eu-1", region="eu"}', values: '1x65'}
      - {series: 'up{job="holdfast", instance="us-1", region="us"}', values: '1x65'}
      - {series: 'holdfast_backup_seconds{job="holdfast", instance="us-1", region="us", what="restored_at"}', values: '0x65'}
    alert_rule_test:
      - eval_time: 62m
        alertname: HoldfastRestoreUnproven
        exp_alerts:
          - exp_labels: {severity: warning, region: eu}
            exp_annotations:
              summary: "No backup of region eu was restored for a test in eight days: look at `holdfast backups test`"

  - name: the status in a rolling restart, and conditions that last
    interval: 1m
    input_series:
      - {series: 'holdfast_status{instance="eu-1", area="nodes", place="eu-2"}', values: '3x3 stale'}
      - {series: 'holdfast_status{instance="eu-1", area="nodes", place="eu-3"}', values: '_x4 3x3 stale'}
      - {series: 'holdfast_status{instance="eu-1", area="copies", place="eu"}', values: '1x7 0x12'}
      - {series: 'holdfast_status{instance="eu-1", area="pipeline", place="eu-1"}', values: '1 2 1 2 1 2 1 2 1 2 3x10'}
    alert_rule_test:
      - {eval_time: 7m, alertname: HoldfastStatusCritical}
      - eval_time: 16m
        alertname: HoldfastStatusCritical
        exp_alerts:
          - exp_labels: {severity: critical, area: pipeline, place: eu-1}
            exp_annotations: {summary: "eu-1: pipeline is critical: `holdfast status` says why"}
      - eval_time: 16m
        alertname: HoldfastStatusNotOk
        exp_alerts:
          - exp_labels: {severity: warning, area: pipeline, place: eu-1}
            exp_annotations: {summary: "eu-1: pipeline needs attention, or cannot be checked: `holdfast status` says why"}

  - name: a node that healing has drained, a region that nobody checks, and one that is being upgraded
    interval: 1m
    input_series:
      - {series: 'holdfast_status{instance="eu-1", area="healing", place="eu-4"}', values: '1x20'}
      - {series: 'holdfast_status{instance="eu-1", area="nodes", place="eu-4"}', values: '3x20'}
      - {series: 'holdfast_status_checked{instance="eu-1", region="eu"}', values: '1x20'}
      - {series: 'holdfast_status_checked{instance="eu-2", region="eu"}', values: '0x20'}
      - {series: 'holdfast_status_checked{instance="us-1", region="us"}', values: '0x20'}
      - {series: 'holdfast_raft_leading{instance="us-1", region="us", group="0"}', values: '1x20'}
      - {series: 'holdfast_status_checked{instance="ap-1", region="ap"}', values: '0x20'}
      - {series: 'holdfast_raft_leading{instance="ap-2", region="ap", group="0"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 16m, alertname: HoldfastStatusNotOk}
      - eval_time: 1m
        alertname: HoldfastNodeDrainedByHealing
        exp_alerts:
          - exp_labels: {severity: warning, place: eu-4}
            exp_annotations: {summary: "Healing has drained node eu-4, because it did not respond: see `holdfast cluster nodes`"}
      - eval_time: 6m
        alertname: HoldfastStatusUnchecked
        exp_alerts:
          - exp_labels: {severity: warning, region: us}
            exp_annotations: {summary: "No node of region us checks the status, so its alerts may be missing"}

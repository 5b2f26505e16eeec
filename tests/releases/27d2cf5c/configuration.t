# A node's file with the keys of the release's manual, and the metrics that dashboards and alerts use.
$ cp node.toml $CLUSTER/nodes/eu-1/full.toml; cp -r sigma $CLUSTER/nodes/eu-1
$ (cd $CLUSTER/nodes/eu-1; echo a-secret-of-more-than-16-bytes >hook.secret; chmod 600 hook.secret; touch app.log
>   printf 'network,country\n198.51.100.0/24,DE\n' >addresses.csv)
$ holdfast check-config $CLUSTER/nodes/eu-1/full.toml >&2

$ as ann; ask /v1/tenants/acme/tables/contacts/records >&2
$ as ada; echo '{"message":"for the metrics"}' | send >&2
$ metrics # may grow
  {"holdfast_api_request_duration_seconds":["histogram","le","method","route"]}
  {"holdfast_api_requests_total":["counter","method","route","status"]}
  {"holdfast_archive":["gauge","what"]}
  {"holdfast_archive_errors_total":["counter"]}
  {"holdfast_audit_leaves":["gauge","group"]}
  {"holdfast_backup_bytes":["gauge","what"]}
  {"holdfast_backup_failures_total":["counter"]}
  {"holdfast_backup_seconds":["gauge","what"]}
  {"holdfast_clock_ahead_seconds":["gauge"]}
  {"holdfast_commands_total":["counter","group","kind"]}
  {"holdfast_data_encrypted":["gauge"]}
  {"holdfast_data_not_encrypted_yet_bytes":["gauge"]}
  {"holdfast_detection_events_total":["counter","shard","what"]}
  {"holdfast_detection_lag_seconds":["gauge","shard","stream"]}
  {"holdfast_detection_state":["gauge","shard","what"]}
  {"holdfast_disk_bytes":["gauge","what"]}
  {"holdfast_duty_faults_total":["counter","duty","what"]}
  {"holdfast_escalation_unreached":["gauge","policy"]}
  {"holdfast_incident_clocks":["gauge","state"]}
  {"holdfast_incidents":["gauge","severity","status"]}
  {"holdfast_ingest_repeated_events_total":["counter"]}
  {"holdfast_keyspace_bytes":["gauge","keyspace"]}
  {"holdfast_log_writes":["gauge","what"]}
  {"holdfast_pipeline_buffered_bytes":["gauge","component"]}
  {"holdfast_pipeline_buffered_events":["gauge","component"]}
  {"holdfast_pipeline_dead_letter_events_total":["counter","component"]}
  {"holdfast_pipeline_dead_letters":["gauge","what"]}
  {"holdfast_pipeline_dropped_events_total":["counter","component"]}
  {"holdfast_pipeline_left_out_events_total":["counter","component"]}
  {"holdfast_pipeline_received_events_total":["counter","component"]}
  {"holdfast_pipeline_restarts_total":["counter","component"]}
  {"holdfast_pipeline_retries_total":["counter","component"]}
  {"holdfast_pipeline_running":["gauge","component"]}
  {"holdfast_pipeline_sent_events_total":["counter","component"]}
  {"holdfast_pipeline_source_now":["gauge","component","what"]}
  {"holdfast_pipeline_source_total":["counter","component","what"]}
  {"holdfast_pipeline_unread_events_total":["counter","component"]}
  {"holdfast_pipeline_untimed_events_total":["counter","component"]}
  {"holdfast_pipeline_waiting_seconds_total":["counter","component"]}
  {"holdfast_raft_applied_index":["gauge","group"]}
  {"holdfast_raft_leader_changes_total":["counter","group"]}
  {"holdfast_raft_leading":["gauge","group"]}
  {"holdfast_raft_led":["gauge","group"]}
  {"holdfast_replication_exposure_seconds":["gauge","group","to"]}
  {"holdfast_replication_link_state":["gauge","from","group","state"]}
  {"holdfast_replication_remote_durable_seconds":["histogram","from","le"]}
  {"holdfast_resident_memory_bytes":["gauge"]}
  {"holdfast_rules_rollout":["gauge","phase","shard"]}
  {"holdfast_start_time_seconds":["gauge"]}
  {"holdfast_transport":["gauge","what"]}
  {"holdfast_turn_wait_seconds_total":["counter"]}

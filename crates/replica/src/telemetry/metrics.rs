//! The metrics of a node, in Prometheus format (`/metrics`).
//!
//! Names follow Prometheus' conventions: base units, `_total` for counters. Labels never contain values that clients
//! can choose freely.

use prometheus::{
    Counter, Encoder, Gauge, GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts,
    Registry, TextEncoder,
};

/// The upper bounds of the buckets of latencies.
pub const LATENCY_BUCKETS: [f64; 14] =
    [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];
/// Buckets for the reaction times of people, which range from minutes to weeks.
const REACTION_TIME_BUCKETS: [f64; 12] =
    [30.0, 60.0, 300.0, 900.0, 1_800.0, 3_600.0, 14_400.0, 43_200.0, 86_400.0, 259_200.0, 604_800.0, 2_592_000.0];

pub struct Metrics {
    registry: Registry,
    pub requests: IntCounterVec,
    pub request_seconds: HistogramVec,
    pub quota_wait_seconds: Counter,
    /// Commands that this node executed, by group and kind.
    pub commands: IntCounterVec,
    pub applied_index: IntGaugeVec,
    pub leading: IntGaugeVec,
    /// 1 if this node leads the group and reaches a majority of it.
    pub leading_with_quorum: IntGaugeVec,
    pub leader_changes: IntCounterVec,
    /// The worst level of each area and place in `holdfast status`; set on the leader of the home group.
    pub status: IntGaugeVec,
    pub status_checked: Gauge,
    pub held_groups: Gauge,
    pub topology_epoch: Gauge,
    pub change_running: Gauge,
    /// 1 on the leader of the control group while the running change of the topology makes no progress.
    pub change_stalled: Gauge,
    pub disk_bytes: GaugeVec,
    pub encrypted: Gauge,
    /// The size of this node's tables and archived events that are not encrypted yet, if new ones are.
    pub unencrypted_bytes: Gauge,
    pub keyspace_bytes: GaugeVec,
    /// The objects of the control plane; on the leader of the home group, also some of the platform's records.
    pub rows: IntGaugeVec,
    /// The start time of this process, in Unix seconds.
    pub start_time_seconds: Gauge,
    pub log_writes: GaugeVec,
    pub remote_durable_seconds: HistogramVec,
    /// The age of the oldest change of this region that another region has not made durable, by group and region.
    pub exposure_seconds: GaugeVec,
    pub link_state: IntGaugeVec,
    pub conflicts: IntCounterVec,
    /// Writes that were held back to keep a tenant's enforced recovery point, labelled by how they were held back.
    pub guarded_writes: IntCounterVec,
    /// Counters of the detector, by shard and kind.
    pub detection: IntCounterVec,
    /// The events that detection has read, counted by the first shard alone.
    pub detection_read: prometheus::IntCounter,
    /// The age of the oldest unread event of a shard, by stream; set on the node that runs the shard.
    pub detection_lag_seconds: GaugeVec,
    /// The time for which requests have waited, so that detection keeps up.
    pub backpressure_seconds: prometheus::Counter,
    /// The memory use of a shard: group keys, event ids for deduplication, time spans to evaluate again.
    pub detection_state: IntGaugeVec,
    /// The rollout of rules: 1 for the phase that a shard is in.
    pub rollout: IntGaugeVec,
    pub leased_task_failures: IntCounterVec,
    pub rule_reloads: IntCounterVec,
    pub notifications: IntCounterVec,
    /// Incidents, by status and severity; set on the node that runs escalations.
    pub incidents: IntGaugeVec,
    /// Open reporting deadlines, by whether they are overdue; set on the node that runs escalations.
    pub reporting_deadlines: IntGaugeVec,
    /// Notifications of people on call, by result.
    pub pages: IntCounterVec,
    pub checkpoints_refused: IntCounterVec,
    /// Recipients in the escalation policy that no sink of this node can notify; set on the node that runs escalations.
    pub unreachable_contacts: IntGaugeVec,
    /// The time by which this node's clock is ahead of the other nodes' clocks.
    pub clock_ahead_seconds: Gauge,
    /// The time from the first notification of people to an acknowledgement, by severity.
    pub acknowledge_seconds: HistogramVec,
    /// The time from opening to closing an incident, by severity.
    pub close_seconds: HistogramVec,
    /// The event archive: files, events, bytes and damaged files.
    pub archive: GaugeVec,
    /// Times of this region's backups: up to when they cover everything, and the interval; set on their node.
    pub backup_seconds: GaugeVec,
    /// The size of the files of the last backup, and of the last full one; set on the node that makes them.
    pub backup_bytes: GaugeVec,
    /// The files of recordings that backups name and lack; set on the node that makes them.
    pub backup_recordings: GaugeVec,
    pub backup_number: GaugeVec,
    pub backup_failures: IntCounter,
    pub archive_errors: IntCounter,
    /// The bytes of recordings that this node has written to its files, or read from them for a transfer.
    pub recording_io_bytes: IntCounterVec,
    pub damaged_reads: IntCounter,
    /// The files of recordings on this node, and those to be repaired of the tenants that it leads.
    pub recordings: GaugeVec,
    /// The age of the oldest recording of this region that no other region of its tenant has.
    pub recordings_exposure_seconds: Gauge,
    pub recording_repairs: IntCounterVec,
    pub audit_leaves: IntGaugeVec,
    /// The memory used by this process, in bytes.
    pub resident_bytes: Gauge,
    /// Events that were delivered again and therefore not stored.
    pub duplicate_events: IntCounter,
    /// Events on their way to detection, by source and by whether they were understood.
    pub source_events: IntCounterVec,
    /// The expiry time of each of this node's certificates, in Unix seconds; 0 if it cannot be read.
    pub certificate_expiry_seconds: IntGaugeVec,
    /// The transport between nodes: the number of other nodes, and of refused connections.
    pub transport: GaugeVec,
    /// The measures of the specification, by state; set on the node that assesses them.
    pub measures: IntGaugeVec,
    /// The satisfied measures that hold only in part.
    pub measures_in_part: IntGaugeVec,
}

impl Metrics {
    pub fn new() -> Self {
        let registry = Registry::new();
        let metrics = Self {
            requests: counter("holdfast_api_requests_total", "Requests answered.", &["method", "route", "status"]),
            request_seconds: histogram(
                "holdfast_api_request_duration_seconds",
                "Time to respond to a request.",
                &["method", "route"],
            ),
            quota_wait_seconds: Counter::with_opts(Opts::new(
                "holdfast_turn_wait_seconds_total",
                "How long requests waited until the quota of their tenant allowed them.",
            ))
            .expect("the name is well formed"),
            commands: counter("holdfast_commands_total", "Commands executed by this node, which usually leads their group.", &["group", "kind"]),
            applied_index: int_gauge("holdfast_raft_applied_index", "Applied log index.", &["group"]),
            leading: int_gauge("holdfast_raft_leading", "1 where this node leads the group.", &["group"]),
            leading_with_quorum: int_gauge(
                "holdfast_raft_led",
                "1 where this node leads the group and hears a majority of it; the control group is \"control\".",
                &["group"],
            ),
            leader_changes: counter(
                "holdfast_raft_leader_changes_total",
                "How often this node became the leader of the group.",
                &["group"],
            ),
            status: int_gauge(
                "holdfast_status",
                "The conditions of `holdfast status`: 0 ok, 1 warning, 2 unknown, 3 critical.",
                &["area", "place"],
            ),
            status_checked: unlabelled_gauge("holdfast_status_checked", "1 where holdfast_status is of a recent check."),
            held_groups: unlabelled_gauge("holdfast_held_groups", "Data groups of which this node has a replica."),
            topology_epoch: unlabelled_gauge("holdfast_topology_epoch", "Version of the topology; 0 until the adoption."),
            change_running: unlabelled_gauge("holdfast_topology_change_running", "1 while a change of the topology runs."),
            change_stalled: unlabelled_gauge("holdfast_topology_change_stalled", "1 on its coordinator if it has stalled."),
            disk_bytes: gauge(
                "holdfast_disk_bytes",
                "The disk of this node's data: its size, and what is free for the node.",
                &["what"],
            ),
            encrypted: unlabelled_gauge("holdfast_data_encrypted", "1 where this node encrypts its data."),
            keyspace_bytes: gauge("holdfast_keyspace_bytes", "Size of the tables of all groups.", &["keyspace"]),
            rows: int_gauge(
                "holdfast_rows",
                "Objects of the control plane; on the home group's leader also the platform's records, counted hourly.",
                &["kind"],
            ),
            unencrypted_bytes: unlabelled_gauge(
                "holdfast_data_not_encrypted_yet_bytes",
                "Unencrypted data that is being encrypted in the background.",
            ),
            start_time_seconds: Gauge::with_opts(Opts::new(
                "holdfast_start_time_seconds",
                "When this process started: a disk that is full or fails ends it, and it starts again.",
            ))
            .expect("the name is well formed"),
            log_writes: gauge("holdfast_log_writes", "Shared log since the start: syncs, entries, bytes.", &["what"]),
            remote_durable_seconds: histogram(
                "holdfast_replication_remote_durable_seconds",
                "From a change's commit in its region to its commit here.",
                &["from"],
            ),
            exposure_seconds: gauge(
                "holdfast_replication_exposure_seconds",
                "Age of the oldest change of this region that the other region has not made durable.",
                &["group", "to"],
            ),
            link_state: int_gauge(
                "holdfast_replication_link_state",
                "1 for the state the link is in.",
                &["group", "from", "state"],
            ),
            guarded_writes: counter(
                "holdfast_guarded_writes_total",
                "Writes that were held back to keep the recovery point of their tenant.",
                &["what"],
            ),
            conflicts: counter("holdfast_conflicts_total", "Concurrent writes that lost.", &["group"]),
            detection: counter(
                "holdfast_detection_events_total",
                "Events processed by each shard of detection, and their outcomes. Every shard reads every event.",
                &["shard", "what"],
            ),
            detection_read: prometheus::IntCounter::new(
                "holdfast_detection_read_events_total",
                "Events that detection has read, each counted once.",
            )
            .expect("the name is valid"),
            detection_lag_seconds: gauge(
                "holdfast_detection_lag_seconds",
                "Age of the next event that a shard reads.",
                &["shard", "stream"],
            ),
            backpressure_seconds: prometheus::Counter::new(
                "holdfast_detection_backpressure_seconds_total",
                "Time that requests waited for detection to catch up.",
            )
            .expect("the name is valid"),
            detection_state: int_gauge("holdfast_detection_state", "Size of a shard's state.", &["shard", "what"]),
            rollout: int_gauge("holdfast_rules_rollout", "1 for the rollout's current phase.", &["shard", "phase"]),
            source_events: counter("holdfast_source_events_total", "Events for detection.", &["source", "what"]),
            leased_task_failures: counter("holdfast_duty_faults_total", "Failures of leased tasks.", &["duty", "what"]),
            rule_reloads: counter("holdfast_rules_read_total", "Rule reloads by outcome.", &["what"]),
            notifications: counter("holdfast_notices_total", "Notifications by outcome.", &["sink", "what"]),
            incidents: int_gauge("holdfast_incidents", "Current number of incidents.", &["status", "severity"]),
            reporting_deadlines: int_gauge("holdfast_incident_clocks", "Open reporting deadlines.", &["state"]),
            pages: counter("holdfast_escalation_pages_total", "Pages by outcome.", &["what"]),
            checkpoints_refused: counter(
                "holdfast_reports_refused_total",
                "Rejected transactions in reports of leased tasks.",
                &["action"],
            ),
            unreachable_contacts: int_gauge(
                "holdfast_escalation_unreached",
                "Contacts of the escalation policy that no sink can page.",
                &["policy"],
            ),
            clock_ahead_seconds: Gauge::with_opts(Opts::new(
                "holdfast_clock_ahead_seconds",
                "How far this node's clock is ahead of the other nodes' (alone: of its log); negative where it is behind.",
            ))
            .expect("the name is well formed"),
            acknowledge_seconds: histogram_with_buckets(
                "holdfast_incident_acknowledge_seconds",
                "Time from a page to its acknowledgement.",
                &["severity"],
                &REACTION_TIME_BUCKETS,
            ),
            close_seconds: histogram_with_buckets(
                "holdfast_incident_close_seconds",
                "Time from the opening of an incident to its end.",
                &["severity"],
                &REACTION_TIME_BUCKETS,
            ),
            archive: gauge("holdfast_archive", "The event archive: files, rows, bytes, open, broken.", &["what"]),
            backup_seconds: gauge(
                "holdfast_backup_seconds",
                "Backups of the region: the Unix time up to which everything is in one (covered_until), the interval, \
                 and of the last successful test restore its Unix time (restored_at) and duration (restore).",
                &["what"],
            ),
            backup_bytes: gauge("holdfast_backup_bytes", "Size of the last backup, and of the last full one.", &["what"]),
            backup_recordings: gauge(
                "holdfast_backup_recordings",
                "Files of recordings that backups lack (missing, purged), and backups whose files wait (backups_behind).",
                &["what"],
            ),
            backup_number: gauge(
                "holdfast_backup_number",
                "Number of the last backup (last), and of the last one whose recordings are copied (copied).",
                &["what"],
            ),
            backup_failures: IntCounter::new("holdfast_backup_failures_total", "Backups that failed; each is tried again.")
                .expect("the name is well formed"),
            recording_io_bytes: counter(
                "holdfast_recording_io_bytes_total",
                "Bytes of recordings that this node has written to its disk, or read from it for a transfer.",
                &["what"],
            ),
            damaged_reads: IntCounter::new(
                "holdfast_recording_damaged_reads_total",
                "How often this node got a damaged copy of a recording, and did not use it.",
            )
            .expect("the name is well formed"),
            archive_errors: IntCounter::new(
                "holdfast_archive_errors_total",
                "How often files of the archive could not be written: events wait in the region's log.",
            )
            .expect("the name is well formed"),
            recordings: gauge(
                "holdfast_recordings",
                "Files of recordings: on this node (files, bytes, room_bytes, damaged), and of the tenants that it \
                 leads (incomplete, below_majority, absent, unreplicated); the age of the oldest that is below its \
                 majority (below_majority_seconds).",
                &["what"],
            ),
            recordings_exposure_seconds: unlabelled_gauge(
                "holdfast_recordings_exposure_seconds",
                "Age of the oldest recording of this region that no other region of its tenant has.",
            ),
            recording_repairs: counter(
                "holdfast_recording_repairs_total",
                "Copies of recordings that this node has fetched, found damaged, or replaced.",
                &["what"],
            ),
            audit_leaves: int_gauge("holdfast_audit_leaves", "Leaves of the audit log.", &["group"]),
            resident_bytes: Gauge::with_opts(Opts::new("holdfast_resident_memory_bytes", "Memory of this process."))
                .expect("the name is well formed"),
            duplicate_events: IntCounter::new(
                "holdfast_ingest_repeated_events_total",
                "Duplicate events that were not added to the region's log.",
            )
            .expect("the name is well formed"),
            certificate_expiry_seconds: int_gauge(
                "holdfast_certificate_expiry_timestamp_seconds",
                "When this node's certificates expire; 0 where one cannot be read.",
                &["certificate"],
            ),
            transport: gauge("holdfast_transport", "Links between nodes, by what is counted.", &["what"]),
            measures: int_gauge("holdfast_measures", "Measures of the specification, by state.", &["state"]),
            measures_in_part: int_gauge("holdfast_measures_in_part", "Satisfied measures that hold only in part.", &[]),
            registry,
        };
        metrics.register();
        metrics
    }

    fn register(&self) {
        let instruments: Vec<Box<dyn prometheus::core::Collector>> = vec![
            Box::new(self.requests.clone()),
            Box::new(self.request_seconds.clone()),
            Box::new(self.quota_wait_seconds.clone()),
            Box::new(self.commands.clone()),
            Box::new(self.applied_index.clone()),
            Box::new(self.leading.clone()),
            Box::new(self.leading_with_quorum.clone()),
            Box::new(self.leader_changes.clone()),
            Box::new(self.status.clone()),
            Box::new(self.status_checked.clone()),
            Box::new(self.held_groups.clone()),
            Box::new(self.topology_epoch.clone()),
            Box::new(self.change_running.clone()),
            Box::new(self.change_stalled.clone()),
            Box::new(self.disk_bytes.clone()),
            Box::new(self.encrypted.clone()),
            Box::new(self.unencrypted_bytes.clone()),
            Box::new(self.keyspace_bytes.clone()),
            Box::new(self.rows.clone()),
            Box::new(self.start_time_seconds.clone()),
            Box::new(self.log_writes.clone()),
            Box::new(self.remote_durable_seconds.clone()),
            Box::new(self.exposure_seconds.clone()),
            Box::new(self.link_state.clone()),
            Box::new(self.conflicts.clone()),
            Box::new(self.guarded_writes.clone()),
            Box::new(self.detection.clone()),
            Box::new(self.detection_read.clone()),
            Box::new(self.detection_lag_seconds.clone()),
            Box::new(self.backpressure_seconds.clone()),
            Box::new(self.detection_state.clone()),
            Box::new(self.rollout.clone()),
            Box::new(self.leased_task_failures.clone()),
            Box::new(self.source_events.clone()),
            Box::new(self.rule_reloads.clone()),
            Box::new(self.notifications.clone()),
            Box::new(self.incidents.clone()),
            Box::new(self.reporting_deadlines.clone()),
            Box::new(self.pages.clone()),
            Box::new(self.checkpoints_refused.clone()),
            Box::new(self.unreachable_contacts.clone()),
            Box::new(self.clock_ahead_seconds.clone()),
            Box::new(self.acknowledge_seconds.clone()),
            Box::new(self.close_seconds.clone()),
            Box::new(self.archive.clone()),
            Box::new(self.backup_seconds.clone()),
            Box::new(self.backup_bytes.clone()),
            Box::new(self.backup_recordings.clone()),
            Box::new(self.backup_number.clone()),
            Box::new(self.backup_failures.clone()),
            Box::new(self.archive_errors.clone()),
            Box::new(self.recording_io_bytes.clone()),
            Box::new(self.damaged_reads.clone()),
            Box::new(self.recordings.clone()),
            Box::new(self.recordings_exposure_seconds.clone()),
            Box::new(self.recording_repairs.clone()),
            Box::new(self.audit_leaves.clone()),
            Box::new(self.resident_bytes.clone()),
            Box::new(self.duplicate_events.clone()),
            Box::new(self.certificate_expiry_seconds.clone()),
            Box::new(self.transport.clone()),
            Box::new(self.measures.clone()),
            Box::new(self.measures_in_part.clone()),
        ];
        for instrument in instruments {
            self.registry.register(instrument).expect("every name is registered once");
        }
    }

    /// Returns the metrics in text format.
    pub fn render(&self) -> String {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text).expect("writing to memory cannot fail");
        String::from_utf8(text).expect("the encoder writes text")
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

fn counter(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    IntCounterVec::new(Opts::new(name, help), labels).expect("names and labels are well formed")
}

fn unlabelled_gauge(name: &str, help: &str) -> Gauge {
    Gauge::with_opts(Opts::new(name, help)).expect("the name is well formed")
}

fn gauge(name: &str, help: &str, labels: &[&str]) -> GaugeVec {
    GaugeVec::new(Opts::new(name, help), labels).expect("names and labels are well formed")
}

fn int_gauge(name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    IntGaugeVec::new(Opts::new(name, help), labels).expect("names and labels are well formed")
}

fn histogram(name: &str, help: &str, labels: &[&str]) -> HistogramVec {
    histogram_with_buckets(name, help, labels, &LATENCY_BUCKETS)
}

fn histogram_with_buckets(name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> HistogramVec {
    let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
    HistogramVec::new(options, labels).expect("names and labels are well formed")
}

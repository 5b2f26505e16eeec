//! Background tasks of a node on a real machine: recovery, notifications, metrics, file merges, fatal errors and
//! signals.

use controls::deadlines::reminders;
use iam::access::notifications;
use pipeline::switch::NotificationSinks;
use replica::Node;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::replication::links::ReplicationLinks;
use tokio::signal::unix::{self, Signal, SignalKind};

/// The interval at which the sizes of keyspaces and of the disk are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between two searches for small files of audit logs.
const MERGE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a merge, as a multiple of its duration. Other compactions catch up in it.
const MERGE_PAUSE_FACTOR: u32 = 3;
/// The time that a start waits until the state contains everything that the node's logs had.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a start waits for the control plane. On an old disk, revoked rights would be valid again.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(2);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);

/// Waits until this node's state contains everything that its logs had. After [`RECOVERY_TIMEOUT`] the node serves what it
/// has, because without a quorum the wait would not end.
pub async fn wait_recovered(node: &Node) {
    let groups: Vec<_> = node.held_groups().map(|data_group| &data_group.group).chain([&node.control.group]).collect();
    let recoveries = futures::future::join_all(groups.into_iter().map(consensus::RaftGroup::wait_recovered));
    if tokio::time::timeout(RECOVERY_TIMEOUT, recoveries).await.is_err() {
        tracing::warn!("not all groups have a quorum: serving the state from before the last stop");
    }
}

/// Waits until the rollback check has compared this node with the other regions, and its control plane is current. A
/// replica that lags and has no quorum cannot tell, so the wait is bounded; its group takes no writes until it can.
pub async fn wait_rollback_check(node: &Node) {
    let group = &node.control.group;
    let deadline = tokio::time::Instant::now() + CONTROL_TIMEOUT;
    let caught_up = async {
        while !node.control().session_keys.is_empty() && !replica::wait::wait_caught_up(group).await {
            tokio::time::sleep(CONTROL_TIMEOUT / 50).await;
        }
    };
    let control = async {
        let mut caught_up = std::pin::pin!(caught_up);
        // An election takes longer, and is worth the wait if this copy is known to be old.
        if tokio::time::timeout_at(deadline, &mut caught_up).await.is_err() && group.is_behind_voters() {
            let _ = tokio::time::timeout(ELECTION_TIMEOUT, caught_up).await;
        }
    };
    let _ = tokio::join!(biased; tokio::time::timeout(RECOVERY_TIMEOUT, node.rollback_check.wait_compared()), control);
}

/// Stores the notifications about access and deadlines that the current sinks want. Runs until the node stops.
pub(crate) async fn run_notifications(node: Arc<Node>, sinks: NotificationSinks) {
    let mut changes = sinks.changes();
    loop {
        let notifying = async {
            let access_notifications = notifications::run(Arc::clone(&node), sinks.current());
            futures::future::join(
                access_notifications,
                reminders::run_notifications(Arc::clone(&node), sinks.current()),
            )
            .await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = notifying => {}
        }
    }
}

/// Updates the metrics of the keyspaces' sizes. Runs until the node stops.
pub(crate) async fn measure_keyspaces(engine: Arc<storage::RocksEngine>, node: Arc<Node>) {
    loop {
        for (keyspace, size_bytes) in engine.keyspace_bytes() {
            node.metrics.keyspace_bytes.with_label_values(&[keyspace]).set(size_bytes as f64);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Updates the metrics of free disk space, which plans for the topology read. Runs until the node stops.
pub(crate) async fn measure_disk(node: Arc<Node>, data_dir: PathBuf) {
    loop {
        update_disk_metrics(&node, &data_dir);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(crate) fn update_disk_metrics(node: &Node, data_dir: &Path) {
    // Space that is reserved for root does not count, because the node cannot use it.
    if let Ok(disk) = rustix::fs::statvfs(data_dir) {
        let gauge = &node.metrics.disk_bytes;
        let bytes = |blocks: u64| blocks as f64 * disk.f_frsize as f64;
        gauge.with_label_values(&["free"]).set(bytes(disk.f_bavail));
        gauge.with_label_values(&["size"]).set(bytes(disk.f_blocks - disk.f_bfree + disk.f_bavail));
    }
}

/// Merges small files of the audit logs. Runs until the node stops.
pub(crate) async fn merge_audit_files(engine: Arc<storage::RocksEngine>, node: Arc<Node>) {
    let mut pause = MERGE_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let engine = Arc::clone(&engine);
        let started = node.world.clock.monotonic();
        pause = match tokio::task::spawn_blocking(move || engine.merge_tables()).await {
            Ok(Ok(true)) => {
                node.world.clock.monotonic().saturating_sub(started).max(Duration::from_secs(1)) * MERGE_PAUSE_FACTOR
            }
            Ok(Ok(false)) | Err(_) => MERGE_INTERVAL,
            Ok(Err(error)) => {
                tracing::warn!(%error, "small files of the audit logs were not merged");
                MERGE_INTERVAL
            }
        };
    }
}

/// Frees the disk space of large deletions, such as that of a partition that has moved. Runs until the node stops.
pub(crate) async fn reclaim_space(engine: Arc<storage::RocksEngine>, node: Arc<Node>) {
    loop {
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
        for (id, data_group) in node.data_groups.iter() {
            let engine = Arc::clone(&engine);
            let name = format!("data-{}", id.get());
            if tokio::task::spawn_blocking(move || engine.reclaim_deleted_range(&name)).await.unwrap_or(false) {
                // The last checkpoint has links to the old files.
                let _ = data_group.group.checkpoint().await;
            }
        }
    }
}

/// Waits until this node must stop, and returns the reason: a group has stopped because of a fault, or this region has
/// lost changes that another region has from it.
pub async fn wait_for_fatal_error(node: &Node, links: &ReplicationLinks) -> String {
    loop {
        let groups: Vec<_> =
            node.data_groups.values().map(|data_group| &data_group.group).chain([&node.control.group]).collect();
        if let Some(other) = links.loss_detected_by.get() {
            let region = &node.region.name;
            return format!(
                "region {other} has changes that region {region} wrote and has lost: its disks are new, or were put back \
                 as they were long ago. See 'Snapshots and clones' in the manual"
            );
        }
        if let Some(group) = groups.iter().find(|group| group.has_stopped()) {
            let reason = group.status().fatal_error.unwrap_or_else(|| "no reason is known".into());
            return format!("group {} has stopped: {reason}", group.id().name());
        }
        let mut changes: Vec<_> = groups.iter().map(|group| group.watch_leadership()).collect();
        let any_change = futures::future::select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed())));
        let _ = tokio::time::timeout(Duration::from_secs(1), any_change).await;
    }
}

/// Waits for SIGTERM or SIGINT.
pub async fn wait_for_signal() -> std::io::Result<()> {
    StopSignals::listen()?.next().await;
    Ok(())
}

/// The signals SIGTERM and SIGINT. A signal that arrives while nothing waits for it is not lost.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: unix::signal(SignalKind::terminate())?,
            interrupt: unix::signal(SignalKind::interrupt())?,
        })
    }

    pub async fn next(&mut self) {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

//! The requests by which a change of the topology learns which data it would delete for good. Other topics serve them.

use crate::call::Call;
use futures::future::join_all;
use model::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Asks a node for what it has beside its replicas and recordings. The flag asks for the content of its disk too.
#[derive(Serialize, Deserialize)]
pub struct HoldingsRequest(pub bool);

impl Call for HoldingsRequest {
    const NAME: &'static str = "holdings.list";
    const CROSSES_REGIONS: bool = true;
    /// The error says why the node cannot tell.
    type Response = Result<NodeHoldings, String>;
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeHoldings {
    pub has_backups: bool,
    /// Whether it has an archive of events of its own, which the region has not taken over.
    pub has_archive: bool,
    /// Whether its pipeline acknowledges events that only this node has.
    pub has_buffers: bool,
    pub events: PipelineEvents,
    /// The number of the region's notifications that wait for each sink.
    pub notifications: BTreeMap<String, u64>,
    /// The folders below its data folder that nothing accounts for.
    pub unknown_folders: Vec<String>,
}

/// The events in a node's pipeline.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PipelineEvents {
    /// Whether sources or replays may add to them.
    pub is_open: bool,
    /// The number of events that wait for each component.
    pub undelivered: BTreeMap<String, u64>,
    pub dead_letters: u64,
}

/// Asks for a backup that begins after this request was first received. Only the node that makes backups responds.
#[derive(Serialize, Deserialize)]
pub struct FinalBackupRequest {
    pub epoch: u64,
    /// The tenant whose recordings count.
    pub tenant: TenantId,
}

impl Call for FinalBackupRequest {
    const NAME: &'static str = "holdings.back-up";
    const CROSSES_REGIONS: bool = true;
    type Response = BackupState;
}

impl FinalBackupRequest {
    /// Asks the `members` of a region, and returns whether the backup is still to be waited for.
    pub async fn is_pending(&self, node: &crate::Node, members: &[model::NodeId]) -> bool {
        let calls: Vec<_> = members.iter().map(|member| node.call(*member, self)).collect();
        let states: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
        if !states.is_empty() {
            return states.iter().any(|state| matches!(state, BackupState::Running));
        }
        // Silence means either that the region has no backups, or that another node is taking them over.
        let calls: Vec<_> = members.iter().map(|member| node.call(*member, &HoldingsRequest(false))).collect();
        join_all(calls).await.into_iter().flatten().flatten().any(|holdings| holdings.has_backups)
    }
}

/// New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupState {
    Running,
    Failed(String),
    Done { missing_files: u64 },
}

/// Asks the leader of a tenant's group for the ids and paths of the files of which it finds no intact copy.
#[derive(Serialize, Deserialize)]
pub struct AbsentFilesRequest(pub TenantId);

impl Call for AbsentFilesRequest {
    const NAME: &'static str = "recordings.absent";
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<([u8; 16], String)>;
}

/// Asks a node for the size of its recordings.
#[derive(Serialize, Deserialize)]
pub struct RecordingUsageRequest;

#[derive(Serialize, Deserialize)]
pub struct RecordingUsage {
    /// An estimate, by tenant.
    pub bytes: BTreeMap<TenantId, u64>,
    pub free_bytes: u64,
}

impl Call for RecordingUsageRequest {
    const NAME: &'static str = "recordings.volume";
    const CROSSES_REGIONS: bool = true;
    type Response = RecordingUsage;
}

/// Asks the leader of a tenant's group to compare its copy with the copy in a region that the tenant leaves. The
/// comparison runs only while requests keep arriving.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareCopyRequest {
    pub tenant: TenantId,
    pub from: model::RegionId,
    /// The number of the move.
    pub move_id: u64,
}

impl Call for CompareCopyRequest {
    const NAME: &'static str = "holdings.prove";
    const CROSSES_REGIONS: bool = true;
    /// The error describes the progress, or why the comparison cannot finish.
    type Response = Result<(), String>;
}

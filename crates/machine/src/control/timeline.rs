//! Restores of the cluster. Each begins a timeline: a history that continues from a point in time of an earlier one.
//!
//! An adopted cluster gets the nodes and regions of the description that it is restored with.
//!
//! Invariant: a restore undoes none of the erasures, legal holds, revocations and strict modes in the last backup, and
//! reuses none of its ids of tenants, tables and users.

pub use super::state::{ClusterRestore, ControlPlaneSummary, Timeline};

use super::gaps::{self, TableSet};
use super::retention::{self, RetentionChange};
use super::state::{ControlState, DiscardedData, Erasure, ErasureScope, TableDetails, put_tenant};
use super::table::put_details;
use super::{bootstrap, destroy, erasure, strict, topology};
use crate::compat::FeatureVersion;
use crate::defects;
use crate::keys;
use crate::view::StateView;
use identity::SessionKey;
use model::cluster::Cluster;
use model::codec::encode;
use model::{PlantedDefect, RegionId, TableId, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::StateStore;

/// The number of ids that a restore skips, because backups of other regions may use ids that this one does not know.
const IDS_SKIPPED: u32 = 1_000;

const MOVED_HOLD_REASON: &str =
    "it has moved since the restore point: repeat later locks of its recordings, then lift this";

impl ControlPlaneSummary {
    /// Summarises `control`, the state at the restored point in time, and `latest`, the state in the last backup.
    pub fn new(control: &ControlState, latest: &ControlState, audit_size: u64) -> Self {
        let versions = |tenant| control.all_tables(tenant).map(|table| (table.id, table.version)).collect::<Vec<_>>();
        let tables: Vec<_> = control.tenants.keys().map(|tenant| (tenant, versions(*tenant))).collect();
        let erasures: Vec<_> = latest.erasures.iter().map(|(id, erasure)| (id, erasure.at_ms)).collect();
        let mut encoded = encode(&(tables, erasures, &latest.retention.holds, &latest.incarnations));
        if latest.topology.is_adopted() {
            let nodes = &latest.topology.members;
            let former = &latest.topology.former_nodes;
            let ids: BTreeSet<_> = nodes.keys().chain(former.keys()).collect();
            encoded.extend(encode(&(ids, &control.topology.residences)));
        }
        Self { progress: (latest.timeline.restores.len() as u64, audit_size), digest: blake3::hash(&encoded).into() }
    }

    /// Returns whether these backups contain something that the others lack.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        self.progress > other.progress && self.digest != other.digest
    }
}

impl Timeline {
    /// Returns the current timeline; 0 before the first restore.
    pub fn id(&self) -> u64 {
        self.restores.last().map_or(0, |restore| restore.id)
    }
}

/// The parameters of a new timeline.
pub struct TimelineParams<'a> {
    pub restore: ClusterRestore,
    /// The control plane in the last backup.
    pub latest: &'a ControlState,
    /// The region whose backups are restored, and the time of their full one.
    pub backups: (RegionId, u64),
    /// The tables that these backups have.
    pub tables: &'a TableSet,
    /// Whether the region runs as a copy that reaches no other.
    pub is_isolated: bool,
    /// The highest incarnation that any region is known to have had.
    pub incarnation: u16,
    /// The new session key. It is not known which of the earlier sessions were revoked.
    pub key: SessionKey,
    /// The current time, in Unix milliseconds.
    pub now_ms: u64,
    /// **For tests only.** A planted bug.
    pub defect: PlantedDefect,
}

/// Prepares a restored control plane for starting a cluster. The restored region gets the next incarnation.
///
/// # Errors
/// Has the kind `InvalidInput` if the description does not fit an adopted cluster.
pub fn start(
    state_store: &Arc<dyn StateStore>,
    cluster: &Cluster,
    params: &TimelineParams<'_>,
) -> io::Result<ControlState> {
    let latest = params.latest;
    let mut view = StateView::new(Arc::clone(state_store));
    let mut control = ControlState::load(&**state_store, cluster)?;
    let mut timeline = control.timeline.clone();
    timeline.restores.push(params.restore);
    timeline.ids_from = highest_id(latest).max(highest_id(&control)).saturating_add(IDS_SKIPPED);
    view.put(keys::DATA, b"n", encode(&timeline));
    for region in &cluster.regions {
        let next = u16::from(region.id == params.backups.0);
        bootstrap::put_incarnation(&mut control, &mut view, region.id, params.incarnation + next);
    }
    // Replace all session keys (rows `k`), which ends every session.
    for (key, _) in state_store.scan(keys::DATA, Bound::Included(b"k"), Bound::Excluded(b"l"), false, usize::MAX)? {
        view.delete(keys::DATA, key);
    }
    view.put(keys::DATA, [b"k".as_slice(), &0_u64.to_be_bytes()].concat(), encode(&params.key));
    // Earlier releases cannot load the timeline's row anyway, so the newest feature version is safe.
    view.put(keys::DATA, b"E", encode(&FeatureVersion::NEWEST));
    view.put(keys::META, keys::META_FEATURE_VERSION, encode(&FeatureVersion::NEWEST));
    abandon_copies(&mut control, &mut view);
    carry_over_holds(&mut control, &mut view, latest);
    strict::carry_over(&mut control, &mut view, latest);
    super::revocations::carry_over(&mut control, &mut view, latest);
    super::secrets::carry_over(&control, &mut view, latest);
    super::settings::carry_over(&mut control, &mut view, latest);
    super::dialect::carry_over(&mut view, latest);
    super::register::carry_over(&mut control, &mut view, latest);
    super::relabel::carry_over(&mut control, &mut view, latest, params.now_ms);
    carry_over_erasures(&mut control, &mut view, cluster, params);
    if control.topology.is_adopted() || latest.topology.is_adopted() {
        let advice = "correct that in cluster.toml; `holdfast backups describe` prints the nodes of the restore point";
        reseed_topology(&mut control, &mut view, cluster, params)
            .map_err(|reason| io::Error::new(io::ErrorKind::InvalidInput, format!("{reason}: {advice}")))?;
    }
    // The other regions report what their backups have when they rejoin.
    for region in cluster.regions.iter().map(|region| region.id) {
        let tables = if region == params.backups.0 { params.tables } else { &TableSet::new() };
        gaps::open(&mut control, &mut view, region, tables, !params.is_isolated);
    }
    state_store.write(view.take_batch())?;
    ControlState::load(&**state_store, cluster)
}

/// Replaces the topology by one with the described nodes, and removes the missing regions from all tenants.
fn reseed_topology(
    control: &mut ControlState,
    view: &mut StateView,
    cluster: &Cluster,
    params: &TimelineParams<'_>,
) -> Result<(), String> {
    let before = Arc::clone(&control.topology);
    let latest = params.latest;
    let mut next = before.reseed(&latest.topology, cluster, params.now_ms)?;
    if !params.is_isolated {
        next.inherit_revocations(&before, &latest.topology)?;
    }
    next.losses.clone_from(&before.losses);
    // The record of a fence from which a region had returned says nothing about its loss by this restore.
    next.losses.retain(|region, _| !before.is_serving(*region) || cluster.region(*region).is_some());
    for (id, tenant) in control.tenants.clone() {
        if id == TenantId::PLATFORM {
            continue;
        }
        let allowed_regions = next.restore_residence(&before, &tenant);
        let has_data = !tenant.allowed_regions.is_empty() && !latest.is_destroyed(DiscardedData::Tenant(id));
        if has_data && allowed_regions.is_empty() {
            let names: Vec<_> = tenant.allowed_regions.iter().map(|region| before.region_name(*region)).collect();
            return Err(format!("tenant {} was only in {}, which is not described", tenant.name, names.join(", ")));
        }
        if allowed_regions != tenant.allowed_regions {
            put_tenant(control, view, Tenant { allowed_regions, ..Tenant::clone(&tenant) });
        }
    }
    view.put(keys::DATA, topology::ROW_KEY, encode(&next));
    control.set_topology(next);
    Ok(())
}

fn highest_id(control: &ControlState) -> u32 {
    let tables =
        control.tenants.keys().flat_map(|tenant| control.all_tables(*tenant)).map(|table| table.id.get().into());
    let ids = control.tenants.keys().map(|id| id.get()).chain(control.users.keys().map(|id| id.get())).chain(tables);
    u32::try_from(ids.max().unwrap_or(0)).unwrap_or(u32::MAX).max(control.timeline.ids_from)
}

/// Abandons unfinished copies of tables, as tables dropped at time 0. The pre-images that they need are in no backup.
fn abandon_copies(control: &mut ControlState, view: &mut StateView) {
    for ((tenant, table), details) in control.table_details.clone() {
        if let Some((copy, _)) = details.copying.clone() {
            let details = TableDetails { copying: None, dropped: Some((copy, 0)), ..TableDetails::clone(&details) };
            put_details(control, view, tenant, table, details);
        }
    }
}

/// Adds the holds that were placed later. Those that were released later stay, unless their tenant was destroyed since.
fn carry_over_holds(control: &mut ControlState, view: &mut StateView, latest: &ControlState) {
    let is_destroyed = |tenant| latest.is_destroyed(DiscardedData::Tenant(tenant));
    let placed = latest.retention.holds.iter().filter(|(tenant, _)| control.tenants.contains_key(tenant));
    let placed = placed.map(|(tenant, reason)| RetentionChange::Hold(*tenant, Some(reason.clone())));
    let ended = control.retention.holds.keys().filter(|tenant| is_destroyed(**tenant));
    // If a tenant has moved since the restore point, later locks on its recordings are only in the backups of regions
    // that do not get the tenant back. A hold protects those recordings instead.
    let has_moved = |tenant_info: &&Arc<Tenant>| {
        let has_lock =
            |table: &model::Table| table.is_bucket() && latest.needs_latest_changes(tenant_info.id, table.id);
        let regions = latest.tenants.get(&tenant_info.id).map_or(&[][..], |newest| &newest.allowed_regions);
        tenant_info.tables.iter().any(has_lock)
            && !regions.is_empty()
            && !regions.iter().any(|id| tenant_info.allows_region(*id))
    };
    let is_unheld = |tenant_info: &&Arc<Tenant>| {
        !is_destroyed(tenant_info.id) && !control.retention.holds.contains_key(&tenant_info.id)
    };
    let moved = control.tenants.values().filter(has_moved).filter(is_unheld);
    let moved = moved.map(|tenant_info| RetentionChange::Hold(tenant_info.id, Some(MOVED_HOLD_REASON.into())));
    let changes = moved.chain(placed).chain(ended.map(|tenant| RetentionChange::Hold(*tenant, None))).collect();
    retention::apply_changes(control, view, changes);
}

/// Replaces the erasures by those of the last backup, and restarts those whose data the restore may have brought back.
fn carry_over_erasures(
    control: &mut ControlState,
    view: &mut StateView,
    cluster: &Cluster,
    params: &TimelineParams<'_>,
) {
    let latest = params.latest;
    let (region, full_ms) = params.backups;
    let regions: Vec<RegionId> = cluster.regions.iter().map(|region| region.id).collect();
    // The rows of fences, of erasures and of their progress before restores.
    for kind in [b'f', b'g', b'o'] {
        view.delete_range(keys::DATA, vec![kind], vec![kind + 1]);
    }
    control.erasure_fences = latest.erasure_fences.clone();
    control.pre_restore_progress = latest.pre_restore_progress.clone();
    for target in latest.destroyed.iter().filter(|target| matches!(target, DiscardedData::Tenant(_))) {
        destroy::mark_destroyed(control, view, *target);
    }
    for (id, carried) in &latest.erasures {
        let carried = Erasure { subject: map_erasure_scope(control, latest, carried), ..Erasure::clone(carried) };
        erasure::put(control, view, *id, carried.clone());
        erasure::restart(control, view, *id, &regions);
        // A region that was removed has not reported, and has the data again at an earlier point in time.
        let is_later = carried.ended_ms.zip(params.restore.at_ms).is_some_and(|(ended_ms, at_ms)| ended_ms >= at_ms);
        let has_moved = latest.topology.residences.contains_key(&carried.tenant);
        let is_data_restored = (carried.is_in_backups(region, full_ms) || is_later && has_moved)
            && !params.defect.has(defects::ERASURE_NOT_RESTARTED);
        // Store it as ended if there is nothing to erase: the tenant did not exist yet, or the erasure had ended and
        // the backups lack its data. It stays known for later restores.
        if !control.tenants.contains_key(&carried.tenant) || carried.ended_ms.is_some() && !is_data_restored {
            erasure::put(control, view, *id, Erasure { ended_ms: carried.ended_ms.or(Some(params.now_ms)), ..carried });
        }
    }
}

/// Maps an erasure's tables to a restored control plane: a table that was itself restored later maps to its source.
fn map_erasure_scope(control: &ControlState, latest: &ControlState, erasure: &Erasure) -> ErasureScope {
    let ErasureScope::Records(records) = &erasure.subject else { return ErasureScope::Tenant };
    let mut mapped: BTreeMap<TableId, BTreeSet<String>> = records.clone();
    for (table, keys) in records {
        let mut lineage = latest.restore_lineage(erasure.tenant, *table);
        let restored = lineage.find(|table| control.all_tables(erasure.tenant).any(|restored| restored.id == *table));
        mapped.entry(restored.unwrap_or(*table)).or_default().extend(keys.iter().cloned());
        let names = |state: &ControlState| -> BTreeSet<String> {
            let current = state
                .all_tables(erasure.tenant)
                .filter(|candidate| candidate.id == *table)
                .map(|candidate| &candidate.name);
            current.chain(state.former_names.get(&(erasure.tenant, *table)).into_iter().flatten()).cloned().collect()
        };
        for name in names(latest).difference(&names(control)) {
            mapped
                .entry(super::follow_up::UNDONE_TABLE)
                .or_default()
                .extend(keys.iter().map(|key| format!("{name}/{key}")));
        }
    }
    ErasureScope::Records(mapped)
}

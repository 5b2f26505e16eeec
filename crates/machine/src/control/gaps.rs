//! Gaps: the tables that a region lacks after it has lost its disks. It refuses requests for them, so that none appears
//! empty. Backups have the gaps too, so a restore knows what they lack.
//!
//! Invariant: a gap ends only when the region has caught up with one that has the table, or when somebody has restored
//! the table or accepted the loss.

pub use super::state::TableGap;
use super::state::{ControlOutcome, ControlState};
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::{RegionId, Table, TableId, Tenant, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type TableSet = BTreeSet<(TenantId, TableId)>;

/// A change of the gaps. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum GapChange {
    /// Gives a region a new incarnation, above the `configured` one. The region lacks all tables except those
    /// `restored` from its backups.
    StartIncarnation { region: RegionId, configured: u16, restored: TableSet },
    /// A region has caught up. Refused if the incarnations of the regions are no longer these.
    Filled { region: RegionId, tables: TableSet, incarnations: BTreeMap<RegionId, u16> },
    /// All regions serve these tables as they are, and stop looking for these files.
    Closed { tenant: TenantId, tables: BTreeSet<TableId>, files: BTreeSet<[u8; 16]>, effects: Vec<String> },
    /// A file whose loss was accepted is back.
    FileRecovered { tenant: TenantId, file: [u8; 16] },
}

impl ControlState {
    pub fn gap(&self, region: RegionId, tenant: TenantId, table: TableId) -> Option<TableGap> {
        self.gaps.get(&region)?.get(&(tenant, table)).copied()
    }

    /// Returns whether a region's gaps were ever recorded. Releases before the fourth recorded none for a new
    /// incarnation.
    pub fn has_recorded_gaps(&self, region: RegionId) -> bool {
        self.gaps.contains_key(&region)
    }

    /// Returns the gaps of a region by tenant, also those of dropped tables.
    pub fn gaps_in(&self, region: RegionId) -> BTreeMap<TenantId, Vec<TableId>> {
        let mut by_tenant = BTreeMap::<_, Vec<_>>::new();
        for (tenant, table) in self.gaps.get(&region).into_iter().flat_map(|gaps| gaps.keys()) {
            by_tenant.entry(*tenant).or_default().push(*table);
        }
        by_tenant
    }

    /// Returns the tenant's tables and buckets that one of these regions lacks, in whole or in part.
    pub fn incomplete_tables<'a>(
        &'a self,
        tenant: &'a Tenant,
        regions: &'a [RegionId],
    ) -> impl Iterator<Item = &'a Table> {
        tenant
            .tables
            .iter()
            .filter(|table| regions.iter().any(|region| self.gap(*region, tenant.id, table.id).is_some()))
    }

    /// Returns whether no region has a table, so that only a backup can bring it back.
    pub fn is_missing_everywhere(&self, tenant: &Tenant, table: TableId) -> bool {
        let has_full_gap = |region: &RegionId| self.gap(*region, tenant.id, table) == Some(TableGap::All);
        !tenant.allowed_regions.is_empty() && tenant.allowed_regions.iter().all(has_full_gap)
    }

    /// Returns whether a table's constraints hold only with the latest changes of all its regions.
    pub fn needs_latest_changes(&self, tenant: TenantId, table: TableId) -> bool {
        self.table_details.get(&(tenant, table)).is_some_and(|details| {
            let mut fields = self
                .all_tables(tenant)
                .filter(|candidate| candidate.id == table)
                .flat_map(|candidate| &candidate.fields);
            details.is_strong
                || details.indexes.iter().any(|index| index.unique)
                || fields.any(|field| details.rules.get(&field.id).is_some_and(|rule| rule.is_stock(field.merge)))
                || details.bucket.is_some_and(|bucket| bucket.has_lock)
        })
    }

    /// Returns the tables that a region has, which are also the tables in a backup that it takes with this state. A
    /// moving tenant counts once its barrier is raised, because the copy is complete by then.
    pub fn tables_in(&self, region: RegionId) -> TableSet {
        let is_filled = |id: TenantId| {
            let moving = self.topology.residences.get(&id).and_then(|residence| residence.moving.as_ref());
            moving.is_some_and(|moving| moving.barrier.is_some() && moving.to.contains(&region))
        };
        let tenants =
            self.tenants.values().filter(|tenant_info| tenant_info.allows_region(region) || is_filled(tenant_info.id));
        let tables =
            tenants.flat_map(|tenant_info| self.all_tables(tenant_info.id).map(|table| (tenant_info.id, table.id)));
        tables.filter(|(tenant, table)| self.gap(region, *tenant, *table) != Some(TableGap::All)).collect()
    }

    /// Returns the files of a tenant whose loss was accepted.
    pub fn accepted_lost_files(&self, tenant: TenantId) -> impl Iterator<Item = [u8; 16]> {
        self.lost_files.get(&tenant).into_iter().flat_map(|files| files.iter().copied())
    }

    /// Returns whether somebody has accepted the loss of a recording's file.
    pub fn is_file_loss_accepted(&self, tenant: TenantId, file: [u8; 16]) -> bool {
        self.lost_files.get(&tenant).is_some_and(|files| files.contains(&file))
    }
}

pub(super) fn apply_change(control: &mut ControlState, view: &mut StateView, change: GapChange) -> ControlOutcome {
    match change {
        GapChange::StartIncarnation { region, configured, restored } => {
            open(control, view, region, &restored, true);
            return super::bootstrap::start_incarnation(control, view, region, configured);
        }
        GapChange::Filled { incarnations, .. } if incarnations != control.incarnations => {
            return ControlOutcome::Exists;
        }
        GapChange::Filled { region, tables, .. } => close(control, view, region, &tables),
        GapChange::Closed { tenant, tables, files, .. } => {
            let tables = tables.into_iter().map(|table| (tenant, table)).collect();
            for region in control.gaps.keys().copied().collect::<Vec<_>>() {
                close(control, view, region, &tables);
            }
            update_lost_files(control, view, tenant, |lost_files| lost_files.extend(files));
        }
        GapChange::FileRecovered { tenant, file } => {
            update_lost_files(control, view, tenant, |lost_files| _ = lost_files.remove(&file))
        }
    }
    ControlOutcome::Done
}

/// Replaces the gaps of a region that has only the `restored` tables. Probes and drills recreate their own data.
pub(super) fn open(
    control: &mut ControlState,
    view: &mut StateView,
    region: RegionId,
    restored: &TableSet,
    can_catch_up: bool,
) {
    let exempt = [Some(TenantId::PLATFORM), control.probe_tenant, control.drill_tenant];
    let mut gaps = BTreeMap::new();
    let is_receiver = |tenant_info: &&Arc<Tenant>| {
        control.topology.replicates_to(tenant_info, region) && !exempt.contains(&Some(tenant_info.id))
    };
    for tenant_info in control.tenants.values().filter(is_receiver) {
        for table_key in control.all_tables(tenant_info.id).map(|table| (tenant_info.id, table.id)) {
            if !restored.contains(&table_key) {
                gaps.insert(table_key, TableGap::All);
            } else if can_catch_up && control.needs_latest_changes(table_key.0, table_key.1) {
                gaps.insert(table_key, TableGap::LatestChanges);
            }
        }
    }
    put(control, view, region, gaps);
}

fn close(control: &mut ControlState, view: &mut StateView, region: RegionId, tables: &TableSet) {
    let mut gaps = control.gaps.get(&region).map(|gaps| BTreeMap::clone(gaps)).unwrap_or_default();
    gaps.retain(|table_key, _| !tables.contains(table_key));
    put(control, view, region, gaps);
}

fn put(
    control: &mut ControlState,
    view: &mut StateView,
    region: RegionId,
    gaps: BTreeMap<(TenantId, TableId), TableGap>,
) {
    view.put(keys::DATA, [b"G".as_slice(), &region.get().to_be_bytes()].concat(), encode(&(region, &gaps)));
    control.gaps.insert(region, Arc::new(gaps));
}

fn update_lost_files(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    update: impl FnOnce(&mut BTreeSet<[u8; 16]>),
) {
    let files = Arc::make_mut(control.lost_files.entry(tenant).or_default());
    update(files);
    view.put(keys::DATA, [b"L".as_slice(), &tenant.get().to_be_bytes()].concat(), encode(&(tenant, &*files)));
}

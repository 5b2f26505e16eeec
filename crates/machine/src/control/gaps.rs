//! Gaps: the tables that a region lacks after it has lost its disks. It refuses requests for them, so that none appears
//! empty. Backups have the gaps too, so a restore knows what they lack.
//!
//! Invariant: a gap ends only when the region has caught up with one that has the table, or when somebody has restored
//! the table or accepted the loss.

pub use super::state::Gap;
use super::state::{Control, ControlOutcome};
use crate::keys;
use crate::view::View;
use model::codec::encode;
use model::{RegionId, Table, TableId, Tenant, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type Tables = BTreeSet<(TenantId, TableId)>;

/// A change of the gaps. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum GapChange {
    /// Gives a region a new incarnation, above the `described` one. It lacks all but the tables of its backups.
    BeginAnew { region: RegionId, described: u16, restored: Tables },
    /// A region has caught up. Refused if the incarnations of the regions are no longer these.
    Filled { region: RegionId, tables: Tables, incarnations: BTreeMap<RegionId, u16> },
    /// All regions serve these tables as they are, and stop looking for these files.
    Closed { tenant: TenantId, tables: BTreeSet<TableId>, files: BTreeSet<[u8; 16]>, effects: Vec<String> },
    /// A file whose loss was accepted is back.
    Found { tenant: TenantId, file: [u8; 16] },
}

impl Control {
    pub fn gap(&self, region: RegionId, tenant: TenantId, table: TableId) -> Option<Gap> {
        self.gaps.get(&region)?.get(&(tenant, table)).copied()
    }

    /// Returns whether a region's gaps were ever recorded. Releases before the fourth recorded none for a new
    /// incarnation.
    pub fn knows_gaps(&self, region: RegionId) -> bool {
        self.gaps.contains_key(&region)
    }

    /// Returns the gaps of a region by tenant, also those of dropped tables.
    pub fn gaps_in(&self, region: RegionId) -> BTreeMap<TenantId, Vec<TableId>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (tenant, table) in self.gaps.get(&region).into_iter().flat_map(|gaps| gaps.keys()) {
            all.entry(*tenant).or_default().push(*table);
        }
        all
    }

    /// Returns the tenant's tables and buckets that one of these regions lacks, in whole or in part.
    pub fn incomplete<'a>(&'a self, owner: &'a Tenant, regions: &'a [RegionId]) -> impl Iterator<Item = &'a Table> {
        owner.tables.iter().filter(|table| regions.iter().any(|region| self.gap(*region, owner.id, table.id).is_some()))
    }

    /// Returns whether no region has a table, so that only a backup can bring it back.
    pub fn is_missing(&self, owner: &Tenant, table: TableId) -> bool {
        let lacks = |region: &RegionId| self.gap(*region, owner.id, table) == Some(Gap::All);
        !owner.allowed_regions.is_empty() && owner.allowed_regions.iter().all(lacks)
    }

    /// Returns whether a table's constraints hold only with the latest changes of all its regions.
    pub fn needs_latest(&self, tenant: TenantId, table: TableId) -> bool {
        self.table_details.get(&(tenant, table)).is_some_and(|details| {
            let mut fields = self.all_tables(tenant).filter(|one| one.id == table).flat_map(|one| &one.fields);
            details.is_strong
                || details.indexes.iter().any(|index| index.unique)
                || fields.any(|field| details.rules.get(&field.id).is_some_and(|rule| rule.is_stock(field.merge)))
                || details.bucket.is_some_and(|bucket| bucket.has_lock)
        })
    }

    /// Returns the tables that a region has, and so its backup with this control plane. A move raises its barrier
    /// only once the copy is complete.
    pub fn tables_in(&self, region: RegionId) -> Tables {
        let is_filled = |id: TenantId| {
            let moving = self.topology.residences.get(&id).and_then(|residence| residence.moving.as_ref());
            moving.is_some_and(|moving| moving.barrier.is_some() && moving.to.contains(&region))
        };
        let tenants = self.tenants.values().filter(|owner| owner.allows_region(region) || is_filled(owner.id));
        let tables = tenants.flat_map(|owner| self.all_tables(owner.id).map(|table| (owner.id, table.id)));
        tables.filter(|(tenant, table)| self.gap(region, *tenant, *table) != Some(Gap::All)).collect()
    }

    /// Returns the files of a tenant whose loss was accepted.
    pub fn given_up(&self, tenant: TenantId) -> impl Iterator<Item = [u8; 16]> {
        self.lost_files.get(&tenant).into_iter().flat_map(|files| files.iter().copied())
    }

    /// Returns whether somebody has accepted the loss of a recording's file.
    pub fn is_given_up(&self, tenant: TenantId, file: [u8; 16]) -> bool {
        self.lost_files.get(&tenant).is_some_and(|files| files.contains(&file))
    }
}

pub(super) fn change(control: &mut Control, view: &mut View, change: GapChange) -> ControlOutcome {
    match change {
        GapChange::BeginAnew { region, described, restored } => {
            open(control, view, region, &restored, true);
            return super::begin::begin_anew(control, view, region, described);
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
            edit_files(control, view, tenant, |lost| lost.extend(files));
        }
        GapChange::Found { tenant, file } => edit_files(control, view, tenant, |lost| _ = lost.remove(&file)),
    }
    ControlOutcome::Noted
}

/// Replaces the gaps of a region that has only the `restored` tables. Probes and drills recreate their own data.
pub(super) fn open(control: &mut Control, view: &mut View, region: RegionId, restored: &Tables, can_catch_up: bool) {
    let exempt = [Some(TenantId::PLATFORM), control.probe_tenant, control.drill_tenant];
    let mut gaps = BTreeMap::new();
    let receives =
        |owner: &&Arc<Tenant>| control.topology.replicates_to(owner, region) && !exempt.contains(&Some(owner.id));
    for owner in control.tenants.values().filter(receives) {
        for of in control.all_tables(owner.id).map(|table| (owner.id, table.id)) {
            if !restored.contains(&of) {
                gaps.insert(of, Gap::All);
            } else if can_catch_up && control.needs_latest(of.0, of.1) {
                gaps.insert(of, Gap::Latest);
            }
        }
    }
    put(control, view, region, gaps);
}

fn close(control: &mut Control, view: &mut View, region: RegionId, tables: &Tables) {
    let mut gaps = control.gaps.get(&region).map(|gaps| BTreeMap::clone(gaps)).unwrap_or_default();
    gaps.retain(|of, _| !tables.contains(of));
    put(control, view, region, gaps);
}

fn put(control: &mut Control, view: &mut View, region: RegionId, gaps: BTreeMap<(TenantId, TableId), Gap>) {
    view.put(keys::DATA, [b"G".as_slice(), &region.get().to_be_bytes()].concat(), encode(&(region, &gaps)));
    control.gaps.insert(region, Arc::new(gaps));
}

fn edit_files(control: &mut Control, view: &mut View, tenant: TenantId, edit: impl FnOnce(&mut BTreeSet<[u8; 16]>)) {
    let files = Arc::make_mut(control.lost_files.entry(tenant).or_default());
    edit(files);
    view.put(keys::DATA, [b"L".as_slice(), &tenant.get().to_be_bytes()].concat(), encode(&(tenant, &*files)));
}

//! Swaps two tables, so that a restored table replaces the live one.

use super::Catalog;
use super::purge::TenantIn;
use crate::replication::fence;
use crate::types::{TableChanges, TableView};
use api::ApiResult;
use api::problem::Problem;
use identity::{Action, Capability};
use machine::command::RecordSelection;
use machine::control::erasure::{Erasure, ErasureScope};
use machine::control::instructions::UNCLASSIFIED;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::retention::fence::Fence;
use model::{Table, Tenant};
use replica::problems::{internal_problem, submit_problem};
use std::collections::BTreeSet;

impl Catalog {
    /// Exchanges the names of two tables, and returns the one that has the first name now.
    pub(super) async fn swap_tables(
        &self,
        capability: &Capability,
        owner: &Tenant,
        table: &Table,
        other: &str,
        changes: &TableChanges,
        draft: AuditDraft,
    ) -> ApiResult<TableView> {
        if *changes != (TableChanges { swap_with: Some(other.to_owned()), ..TableChanges::default() }) {
            return Err(Problem::invalid("swap_with", "send other changes in a separate request"));
        }
        let other = owner.table(other).filter(|other| other.id != table.id);
        let other = other.ok_or_else(|| Problem::invalid("swap_with", "there is no other table of this name"))?;
        for (from, to) in [(table, other), (other, table)] {
            self.refuse_unrestricted(owner, from, to)?;
            match capability.check_table(Action::RecordRead, to.id).is_ok_and(|mask| mask.allows_all()) {
                true => self.refuse_erased(owner, from, to)?,
                false => self.refuse_maybe_erased(owner, from, to)?,
            }
        }
        self.refuse_reclassified(owner, table, other)?;
        let command = ControlCommand::SwapTables { tenant: owner.id, tables: [table.id, other.id], draft };
        let ControlOutcome::Table(swapped) = self.node.submit_control(&command).await? else {
            return Err(Problem::not_found("table"));
        };
        // The fences stop nodes that have not applied the swap yet from writing to the table that had the name.
        let mut pending = BTreeSet::new();
        for former in [table, other] {
            pending.extend(fence::raise(&self.node, owner, Fence::Constraints(former.id, former.version + 1)).await);
        }
        let pending_regions = pending.into_iter().map(|region| self.node.region_name(region)).collect();
        Ok(TableView { pending_regions, ..self.table_view(owner.id, &swapped)? })
    }

    /// Refuses if a key that is restricted under the name of `from` would be free once `to` has that name.
    fn refuse_unrestricted(&self, owner: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let [before, after] = [from, to].map(|table| self.node.control().restrictions(owner.id, table.id));
        if before.keys().is_subset(&after.keys()) {
            return Ok(());
        }
        let from = &from.name;
        let to = &to.name;
        Err(Problem::conflict(format!(
            "{from} has restricted records, and {to} is no copy or restore of it: lift the restrictions first"
        )))
    }

    /// Refuses if `to` may have a record that was erased from `from`. Does not look at its records: a caller who may
    /// not read them could otherwise test for a key, by erasing it in another table.
    fn refuse_maybe_erased(&self, owner: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let control = self.node.control();
        let erasures = || control.erasures.iter().filter(|(_, erasure)| erasure.tenant == owner.id);
        let erased: BTreeSet<&String> = erasures().flat_map(|(_, erasure)| keys_in(erasure, to)).collect();
        let source = control.table_sources.get(&(owner.id, to.id));
        let is_open = |erasure: &Erasure| {
            source.is_none_or(|source| source.point_in_time_ms <= erasure.at_ms)
                && keys_in(erasure, from).into_iter().any(|key| !erased.contains(key))
        };
        let Some((id, _)) = erasures().find(|(_, erasure)| is_open(erasure)) else { return Ok(()) };
        let from = &from.name;
        let to = &to.name;
        Err(Problem::conflict(format!(
            "{to} may have records that erasure {id} removed from {from}: erase them there too, or swap with an \
             account that may read both tables"
        )))
    }

    /// Refuses if the tables disagree about a field: the swap would undo a correction that only one of them has got.
    fn refuse_reclassified(&self, owner: &Tenant, one: &Table, other: &Table) -> ApiResult<()> {
        let control = self.node.control();
        for field in &one.fields {
            let Some(same) = other.field(&field.name).filter(|same| same.kind == field.kind) else { continue };
            let here = control.category(owner.id, one.id, field.id);
            let there = control.category(owner.id, other.id, same.id);
            if here != there && ![here, there].contains(&UNCLASSIFIED) {
                return Err(Problem::conflict(format!(
                    "'{}' has the category {here} in {} and {there} in {}: correct one with `holdfast registers put \
                     categories`, or rename one of the fields",
                    field.name, one.name, other.name
                )));
            }
        }
        Ok(())
    }

    /// Refuses if `to` has a record that was erased from `from` and predates that erasure: a swap would bring it back.
    fn refuse_erased(&self, owner: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let data = self.node.tenant_group(owner.id);
        let place = TenantIn::new(&self.node, data, owner.id);
        for (id, erasure) in self.node.control().erasures.iter().filter(|(_, erasure)| erasure.tenant == owner.id) {
            for key in keys_in(erasure, from) {
                let found = data.machine.read_local(owner.id, to.id, &RecordSelection::Key(key.clone()));
                place.confirm().map_err(submit_problem)?;
                let found = found.map_err(|error| internal_problem("a record cannot be read", &error))?;
                if found
                    .records
                    .iter()
                    .any(|(_, record)| record.exists() && record.written_at().wall_ms() < erasure.at_ms)
                {
                    let from = &from.name;
                    let to = &to.name;
                    return Err(Problem::conflict(format!(
                        "{to} has records that erasure {id} removed from {from}: erase them there too"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Returns the keys that an erasure names in a table.
fn keys_in<'a>(erasure: &'a Erasure, table: &Table) -> Vec<&'a String> {
    let ErasureScope::Records(records) = &erasure.subject else { return Vec::new() };
    records.get(&table.id).into_iter().flatten().collect()
}

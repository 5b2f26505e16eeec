//! Swaps two tables, so that a restored table replaces the live one.

use super::Catalog;
use super::purge::TenantReplica;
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
        tenant: &Tenant,
        table: &Table,
        other: &str,
        changes: &TableChanges,
        draft: AuditDraft,
    ) -> ApiResult<TableView> {
        if *changes != (TableChanges { swap_with: Some(other.to_owned()), ..TableChanges::default() }) {
            return Err(Problem::invalid("swap_with", "send other changes in a separate request"));
        }
        let other = tenant.table(other).filter(|other| other.id != table.id);
        let other = other.ok_or_else(|| Problem::invalid("swap_with", "there is no other table of this name"))?;
        for (from, to) in [(table, other), (other, table)] {
            self.check_restrictions_preserved(tenant, from, to)?;
            match capability.check_table(Action::RecordRead, to.id).is_ok_and(|mask| mask.allows_all()) {
                true => self.check_erasures_by_records(tenant, from, to)?,
                false => self.check_erasures_by_metadata(tenant, from, to)?,
            }
        }
        self.check_categories_match(tenant, table, other)?;
        let command = ControlCommand::SwapTables { tenant: tenant.id, tables: [table.id, other.id], draft };
        let ControlOutcome::Table(swapped) = self.node.submit_control(&command).await? else {
            return Err(Problem::not_found("table"));
        };
        // The fences stop nodes that have not applied the swap yet from writing to the table that had the name.
        let mut pending = BTreeSet::new();
        for former in [table, other] {
            pending.extend(fence::raise(&self.node, tenant, Fence::Constraints(former.id, former.version + 1)).await);
        }
        let pending_regions = pending.into_iter().map(|region| self.node.region_name(region)).collect();
        Ok(TableView { pending_regions, ..self.table_view(tenant.id, &swapped)? })
    }

    /// Refuses if a key that is restricted under the name of `from` would be free once `to` has that name.
    fn check_restrictions_preserved(&self, tenant: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let [before, after] = [from, to].map(|table| self.node.control().restrictions(tenant.id, table.id));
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
    fn check_erasures_by_metadata(&self, tenant: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let control = self.node.control();
        let erasures = || control.erasures.iter().filter(|(_, erasure)| erasure.tenant == tenant.id);
        let erased: BTreeSet<&String> = erasures().flat_map(|(_, erasure)| erased_keys(erasure, to)).collect();
        let source = control.table_sources.get(&(tenant.id, to.id));
        let may_be_undone = |erasure: &Erasure| {
            source.is_none_or(|source| source.point_in_time_ms <= erasure.at_ms)
                && erased_keys(erasure, from).into_iter().any(|key| !erased.contains(key))
        };
        let Some((id, _)) = erasures().find(|(_, erasure)| may_be_undone(erasure)) else { return Ok(()) };
        let from = &from.name;
        let to = &to.name;
        Err(Problem::conflict(format!(
            "{to} may have records that erasure {id} removed from {from}: erase them there too, or swap with an \
             account that may read both tables"
        )))
    }

    /// Refuses if the tables disagree about a field: the swap would undo a correction that only one of them has got.
    fn check_categories_match(&self, tenant: &Tenant, table: &Table, other: &Table) -> ApiResult<()> {
        let control = self.node.control();
        for field in &table.fields {
            let Some(other_field) = other.field(&field.name).filter(|other_field| other_field.kind == field.kind)
            else {
                continue;
            };
            let category = control.category(tenant.id, table.id, field.id);
            let other_category = control.category(tenant.id, other.id, other_field.id);
            if category != other_category && ![category, other_category].contains(&UNCLASSIFIED) {
                return Err(Problem::conflict(format!(
                    "'{}' has the category {category} in {} and {other_category} in {}: correct one with `holdfast registers put \
                     categories`, or rename one of the fields",
                    field.name, table.name, other.name
                )));
            }
        }
        Ok(())
    }

    /// Refuses if `to` has a record that was erased from `from` and predates that erasure: a swap would bring it back.
    fn check_erasures_by_records(&self, tenant: &Tenant, from: &Table, to: &Table) -> ApiResult<()> {
        let data = self.node.tenant_group(tenant.id);
        let replica = TenantReplica::new(&self.node, data, tenant.id);
        for (id, erasure) in self.node.control().erasures.iter().filter(|(_, erasure)| erasure.tenant == tenant.id) {
            for key in erased_keys(erasure, from) {
                let page = data.machine.read_local(tenant.id, to.id, &RecordSelection::Key(key.clone()));
                replica.ensure_not_moved().map_err(submit_problem)?;
                let page = page.map_err(|error| internal_problem("a record cannot be read", &error))?;
                if page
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
fn erased_keys<'a>(erasure: &'a Erasure, table: &Table) -> Vec<&'a String> {
    let ErasureScope::Records(records) = &erasure.subject else { return Vec::new() };
    records.get(&table.id).into_iter().flatten().collect()
}

//! Creates the tenants, tables and accounts of a run.

use crate::random::{Random, SeededEntropy};
use crate::setup::{CALLS_TABLE, COMBINED_READS_TENANT, METERS_TABLE, TENANTS, new_account};
use crate::world::SimWorld;
use anyhow::{Context as _, bail};
use identity::Role;
use machine::control::retention::{RetentionChange, RetentionKind};
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{FieldKind, MergeRule, RegionId};
use std::time::Duration;

/// Sets short retention times for changes and tombstones. They differ between seeds, so that a region that was cut off
/// returns sometimes before the changes that it has missed are purged, and sometimes after.
pub(crate) async fn set_short_retention(node: &replica::Node, random: &mut Random) -> anyhow::Result<()> {
    let retentions = [
        (RetentionKind::Changes, random.between(1_000, 4_000)),
        (RetentionKind::MissingChanges, random.between(2_000, 12_000)),
        (RetentionKind::Tombstones, 1_000),
    ];
    let changes = retentions.map(|(kind, retention_ms)| RetentionChange::Period(kind, retention_ms)).to_vec();
    let draft = AuditDraft::new(audit::Action::RetentionUpdate);
    node.propose_control(&ControlCommand::ChangeRetention { changes, draft }).await?;
    Ok(())
}

/// Creates tenants, tables and users, and waits until every node has them.
pub async fn create_tenants(world: &SimWorld, seed: u64, kills_leaseholders: bool) -> anyhow::Result<()> {
    let node = world.any_node().context("no node is up")?;
    // A run that kills leaseholders lasts so long that scanning for expired data would take most of its time.
    if !kills_leaseholders {
        set_short_retention(&node, &mut Random::new(seed, 0x4e7a)).await?;
    }
    let entropy = SeededEntropy::new(Random::new(seed, 0xacc0));
    for plan in TENANTS {
        let allowed_regions = plan.regions.iter().map(|position| RegionId::new(*position as u16 + 1)).collect();
        let command = ControlCommand::CreateTenant {
            name: plan.name.into(),
            allowed_regions,
            continuity_class: 1,
            draft: AuditDraft::new(audit::Action::TenantCreate),
        };
        let ControlOutcome::Tenant(tenant) = node.propose_control(&command).await? else {
            bail!("cannot create tenant")
        };
        let text_field = |name: &str| (name.to_owned(), FieldKind::Text, MergeRule::Lww);
        let tables = [
            (CALLS_TABLE, vec![text_field("owner"), text_field("note")]),
            (METERS_TABLE, vec![("n".to_owned(), FieldKind::Int, MergeRule::Counter)]),
        ];
        for (name, fields) in tables {
            let draft = AuditDraft::new(audit::Action::TableCreate);
            let command = ControlCommand::CreateTable { tenant: tenant.id, name: name.into(), fields, draft };
            let ControlOutcome::Table(table) = node.propose_control(&command).await? else {
                bail!("cannot create table")
            };
            let command = ControlCommand::ChangeTable {
                tenant: tenant.id,
                table: table.id,
                version: table.version,
                changes: vec![
                    TableChange::AddIndex(table.fields.iter().map(|field| field.name.clone()).collect()),
                    TableChange::SetHistory(1),
                    TableChange::SetCombineReads(plan == TENANTS[COMBINED_READS_TENANT]),
                ],
                draft: AuditDraft::new(audit::Action::TableUpdate),
            };
            let ControlOutcome::Table(_) = node.propose_control(&command).await? else { bail!("cannot add index") };
        }
        let account = new_account(plan.login, tenant.id, &[Role::Agent], &entropy);
        let draft = AuditDraft::new(audit::Action::UserCreate);
        let ControlOutcome::User(_) = node.propose_control(&ControlCommand::CreateUser { account, draft }).await?
        else {
            bail!("cannot create user")
        };
    }
    for _ in 0..600 {
        let has_all_users = |node: &replica::Node| {
            let control = node.control();
            TENANTS.iter().all(|plan| control.user(plan.login).is_some())
        };
        if world.running_nodes().all(|node| has_all_users(&node)) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("not every node learned of the tenants")
}

//! Change control: the commands that a second person must approve before they run, and their descriptions for that
//! person.
//!
//! The approval covers the hash of the command itself, so a repeated request that differs opens a new proposal.

use super::command::ControlCommand;
use super::retention::RetentionChange;
use super::rotation::RotationChange;
use super::state::ControlState;
use super::table::TableChange;
use crate::draft::AuditDraft;
use identity::access::WorkflowStage;
use model::codec::encode;
use model::register::{EntryContent, RegisterChange, RegisterEntry, kind, safeguard};
use model::{TableId, TenantId, UserId};
use std::collections::BTreeSet;

/// The number of effects that a proposal lists. Its hash covers all.
const EFFECTS_MAX: usize = 100;

/// A change that needs a second person.
pub(super) struct ControlledChange {
    /// The tenant whose approvers decide.
    pub tenant: TenantId,
    pub effects: Vec<String>,
    /// The encoded command, without its author.
    pub payload: Vec<u8>,
    /// The group whose members decide instead of the approvers.
    pub signers: Option<String>,
}

impl ControlState {
    /// Returns whether a tenant's changes need a second person: it has turned that on, or is strict and set up.
    pub fn has_change_control(&self, tenant: TenantId) -> bool {
        self.safeguard(tenant, safeguard::CHANGES).is_some() || self.is_strict(tenant) && self.is_set_up(tenant)
    }

    /// Returns the enabled people who have an active grant of a group, and all attestations that the policy needs.
    pub fn group_members(&self, tenant: TenantId, group: &str, now_ms: u64) -> BTreeSet<UserId> {
        let required = &self.access.policy(tenant).required_attestations;
        let grants = self.access.grants.values().filter(|grant| grant.tenant == tenant && grant.request.group == group);
        let grants = grants.filter(|grant| grant.is_active(now_ms) && !grant.is_automatic() && !grant.is_emergency);
        let is_eligible = |user: &UserId| {
            self.account(*user).is_some_and(|account| !account.disabled)
                && required.iter().all(|name| self.profile(*user).is_attested(name, now_ms))
        };
        grants.map(|access| access.user).filter(is_eligible).collect()
    }

    /// Returns whether a release is signed off. A grant that has merely expired voids no sign-off; one that was revoked
    /// or suspended does.
    pub fn is_signed_off(&self, release: &RegisterEntry, now_ms: u64) -> bool {
        let group = self.safeguard(TenantId::PLATFORM, safeguard::RELEASES).map(|entry| entry.field("group"));
        let Some((signer, group)) = release.approved_by.zip(group) else { return false };
        let signed_ms = release.changed_ms;
        let mut grants = self
            .access
            .for_user(signer)
            .filter(|grant| grant.request.group == group && signed_ms < grant.request.until_ms);
        release.is_valid(now_ms)
            && grants.any(|grant| matches!(grant.stage, WorkflowStage::Granted(from_ms) if from_ms <= signed_ms))
    }
}

impl ControlledChange {
    /// Returns the change that a command of somebody in the tenant `actor_tenant` makes, if it needs a second person.
    pub fn from_command(control: &ControlState, actor_tenant: TenantId, command: &ControlCommand) -> Option<Self> {
        use ControlCommand as C;
        let name = |tenant: &TenantId, id: &TableId| table_name(control, *tenant, *id);
        let has_effect =
            |change: &&TableChange| !matches!(change, TableChange::RenameFields(names) if names.is_empty());
        let describe_all = |headline: String, changes: &[TableChange]| {
            std::iter::once(headline)
                .chain(changes.iter().filter(has_effect).map(describe_table_change))
                .collect::<Vec<_>>()
        };
        let (tenant, effects) = match command {
            C::CreateTable { tenant, name, fields, .. } => {
                let fields =
                    fields.iter().map(|(name, kind, merge)| TableChange::AddField(name.clone(), *kind, *merge));
                (*tenant, describe_all(format!("create the table {name}"), &fields.collect::<Vec<_>>()))
            }
            C::CreateTableFromChanges { tenant, name, changes, .. } => {
                (*tenant, describe_all(format!("create the table {name}"), changes))
            }
            C::ChangeTable { tenant, table, version, changes, .. } => (
                *tenant,
                describe_all(format!("change version {version} of the table {}", name(tenant, table)), changes),
            ),
            C::DropTable { tenant, table, .. } => (*tenant, vec![format!("drop the table {}", name(tenant, table))]),
            C::RestoreTable { tenant, name, .. } | C::RestoreDropped { tenant, name, .. } => {
                (*tenant, vec![format!("restore the dropped table {name}")])
            }
            C::CopyTable { tenant, from, name: to, .. } => {
                (*tenant, vec![format!("copy the table {} to {to}", name(tenant, from))])
            }
            C::CreateRestoredTable { tenant, name: to, source, .. } => {
                let from = name(tenant, &source.table);
                let timestamp = format_time(source.point_in_time_ms);
                (*tenant, vec![format!("restore the table {from} as it was at {timestamp} into {to}")])
            }
            C::RotateKeys { change: RotationChange::Start { destroys }, .. } => {
                let destroy = if *destroys { ", and destroy those that open deleted data" } else { "" };
                (TenantId::PLATFORM, vec![format!("replace the keys of all nodes{destroy}")])
            }
            C::ChangeRetention { changes, .. } => describe_retention(control, actor_tenant, changes),
            C::Register { tenant, changes, .. } => return register_change(control, *tenant, changes),
            C::Gaps { change: super::gaps::GapChange::Closed { effects, .. }, .. } => (actor_tenant, effects.clone()),
            C::Settings { version, .. } => {
                let headline = format!("store version {} of the settings", version.number);
                (TenantId::PLATFORM, [&[headline], &version.changes[..]].concat())
            }
            C::Secrets { secret_command, .. } => return change_from_effects(control, &secret_command.effects),
            C::CreateDrillTenant { .. } => {
                let effects = vec!["create a tenant with a service account in which drills write".to_owned()];
                let change = Self { tenant: TenantId::PLATFORM, effects, payload: Vec::new(), signers: None };
                return control.is_set_up(TenantId::PLATFORM).then_some(change);
            }
            C::CreateProbeTenant { .. } => {
                let effects = vec!["create a tenant with accounts in which probes try violations".to_owned()];
                let change = Self { tenant: TenantId::PLATFORM, effects, payload: Vec::new(), signers: None };
                return control.is_set_up(TenantId::PLATFORM).then_some(change);
            }
            // The epoch and the moves differ between repetitions, so the approval covers only the description.
            C::Topology { update, .. }
                if control.has_change_control(TenantId::PLATFORM) && !update.effects.is_empty() =>
            {
                let effects = truncate_effects(update.effects.clone());
                return Some(Self { tenant: TenantId::PLATFORM, effects, payload: Vec::new(), signers: None });
            }
            _ => return None,
        };
        let mut payload = command.clone();
        *draft_mut(&mut payload)? = AuditDraft::new(audit::Action::ConfigUpdate);
        let is_controlled = control.has_change_control(tenant) && !effects.is_empty();
        is_controlled.then(|| Self {
            tenant,
            effects: truncate_effects(effects),
            payload: encode(&payload),
            signers: None,
        })
    }
}

/// Returns a change of the cluster whose approval covers only its description, because the command differs in each
/// repetition.
fn change_from_effects(control: &ControlState, effects: &[String]) -> Option<ControlledChange> {
    let tenant = TenantId::PLATFORM;
    let effects = effects.to_vec();
    (control.has_change_control(tenant) && !effects.is_empty()).then(|| ControlledChange {
        tenant,
        effects,
        payload: Vec::new(),
        signers: None,
    })
}

/// Returns the audit draft of a command, if the command is of a kind that change control covers.
pub(super) const fn draft_mut(command: &mut ControlCommand) -> Option<&mut AuditDraft> {
    use ControlCommand as C;
    match command {
        C::CreateTable { draft, .. }
        | C::CreateTableFromChanges { draft, .. }
        | C::ChangeTable { draft, .. }
        | C::DropTable { draft, .. }
        | C::RestoreTable { draft, .. }
        | C::RestoreDropped { draft, .. }
        | C::Gaps { draft, .. }
        | C::CopyTable { draft, .. }
        | C::CreateRestoredTable { draft, .. }
        | C::RotateKeys { draft, .. }
        | C::ChangeRetention { draft, .. }
        | C::Register { draft, .. }
        | C::Topology { draft, .. }
        | C::Secrets { draft, .. }
        | C::Settings { draft, .. }
        | C::CreateDrillTenant { draft }
        | C::CreateProbeTenant { draft } => Some(draft),
        _ => None,
    }
}

/// Returns the tenants whose approvers decide on changes of retention. A tenant with change control decides on its own
/// tables. Placing a legal hold needs no approval.
pub(super) fn deciding_tenants(
    control: &ControlState,
    actor_tenant: TenantId,
    changes: &[RetentionChange],
) -> BTreeSet<TenantId> {
    let decider = |change: &RetentionChange| match change {
        RetentionChange::Table(tenant, ..) if control.has_change_control(*tenant) => Some(*tenant),
        RetentionChange::Hold(_, Some(_)) => None,
        _ => Some(actor_tenant),
    };
    changes.iter().filter_map(decider).collect()
}

/// Describes changes of retention on which one tenant decides.
fn describe_retention(
    control: &ControlState,
    actor_tenant: TenantId,
    changes: &[RetentionChange],
) -> (TenantId, Vec<String>) {
    let name = |tenant: &TenantId| control.tenants.get(tenant).map_or("", |tenant| &tenant.name);
    let describe = |change: &RetentionChange| match change {
        RetentionChange::Period(kind, period_ms) => {
            Some(format!("keep {} for {}", kind.name(), model::duration::format(*period_ms)))
        }
        RetentionChange::Table(tenant, table, period_ms) => {
            let period = period_ms.map_or("ever".to_owned(), model::duration::format);
            Some(format!("keep the records of {}/{} for {period}", name(tenant), table_name(control, *tenant, *table)))
        }
        RetentionChange::Hold(tenant, None) => Some(format!("end the legal hold of {}", name(tenant))),
        RetentionChange::Hold(_, Some(_)) => None,
    };
    let decider = deciding_tenants(control, actor_tenant, changes).pop_first().unwrap_or(actor_tenant);
    (decider, changes.iter().filter_map(describe).collect())
}

/// Returns the changes of a register that need a second person.
fn register_change(control: &ControlState, tenant: TenantId, changes: &[RegisterChange]) -> Option<ControlledChange> {
    let register = control.register(tenant);
    let is_controlled = control.has_change_control(tenant);
    let needs_approval = |change: &&RegisterChange| {
        let stored = register.get(change.key().0, change.key().1).filter(|entry| entry.is_open());
        let is_new = match change {
            RegisterChange::Put(content) => stored.is_none_or(|entry| entry.content != *content),
            RegisterChange::Close(_) => true,
            RegisterChange::Attest(..) | RegisterChange::Acknowledge(..) => return false,
        };
        let is_put = matches!(change, RegisterChange::Put(_));
        match change.key().0 {
            kind::RELEASE => is_put,
            kind::EXCEPTION | kind::PLAN => is_put && is_new,
            kind::AGREEMENT | kind::APPLICATION | kind::CATEGORIES | kind::BUDGET => is_controlled && is_new,
            kind::RECIPIENT | kind::TESTER => is_controlled && is_put && is_new,
            kind::POLICY => is_controlled && is_new && stored.is_some_and(|policy| policy.field("required") == "yes"),
            kind::RESTRICTION => is_controlled && stored.is_some() && is_new,
            // Enabling this safeguard deletes records.
            kind::SAFEGUARD if change.key().1 == safeguard::RETENTION && stored.is_none() => is_controlled,
            // Enabling a safeguard needs no approval; changing or ending one does, if the tenant has a second approver.
            kind::SAFEGUARD => stored.is_some() && is_new && (is_controlled || control.is_set_up(tenant)),
            _ => false,
        }
    };
    let controlled: Vec<&RegisterChange> = changes.iter().filter(needs_approval).collect();
    let has_release = controlled.iter().any(|change| change.key().0 == kind::RELEASE);
    let group = control.safeguard(tenant, safeguard::RELEASES).map_or("", |entry| entry.field("group"));
    let describe = |change: &&RegisterChange| match change {
        // The id has the key of a record, which approvers may have no right to see.
        RegisterChange::Put(content) if content.kind == kind::RESTRICTION => {
            let requests = content.fields.get("request").map_or("", String::as_str);
            format!("leave shared restrictions to the requests {requests}")
        }
        RegisterChange::Put(content) => describe_content(content),
        RegisterChange::Close((entry_kind, id)) if entry_kind == kind::RESTRICTION => {
            let request = register.get(entry_kind, id).map_or("", |entry| entry.field("request"));
            format!("lift the restrictions of the request {request}")
        }
        other => format!("close the {} {}", other.key().0, other.key().1),
    };
    let mut effects: Vec<String> = controlled.iter().map(describe).collect();
    effects.dedup();
    let effects = truncate_effects(effects);
    let signers = has_release.then(|| group.to_owned());
    (!controlled.is_empty()).then(|| ControlledChange { tenant, effects, payload: encode(&controlled), signers })
}

fn describe_content(content: &EntryContent) -> String {
    let mut parts = vec![format!("owner {}", content.owner)];
    parts.extend(content.fields.iter().map(|(name, value)| format!("{name} = {value:?}")));
    parts.extend(content.expires_ms.map(|time_ms| format!("until {}", format_time(time_ms))));
    format!("register the {} {} ({:?}): {}", content.kind, content.id, content.title, parts.join(", "))
}

fn describe_table_change(change: &TableChange) -> String {
    match change {
        TableChange::AddField(name, kind, merge) => format!("add the field {name} ({}, {})", kind.name(), merge.name()),
        TableChange::ChangeField(name, kind, merge) => format!("make {name} {} with {}", kind.name(), merge.name()),
        TableChange::RenameFields(names) => {
            let names: Vec<_> = names.iter().map(|(from, to)| format!("{from} to {to}")).collect();
            format!("rename {}", names.join(", "))
        }
        TableChange::RetireField(name) => format!("retire the field {name}"),
        TableChange::AddIndex(names) => format!("add an index on {}", names.join(", ")),
        TableChange::AddUniqueIndex(names) => format!("add a unique index on {}", names.join(", ")),
        TableChange::DropIndex(names) => format!("drop the index on {}", names.join(", ")),
        TableChange::SetRule(name, rule) => {
            format!("set the rules of {name} to {}", serde_json::to_string(rule).unwrap_or_default())
        }
        TableChange::SetStrong(is_strong) => format!("set strong to {is_strong}"),
        TableChange::SetHistory(days) => format!("keep versions for {days} days"),
        TableChange::SetCombineReads(combines) => format!("set combined reads to {combines}"),
        TableChange::SetExpiry(Some(name)) => format!("delete each record at the time in {name}"),
        TableChange::SetExpiry(None) => "delete no record at a time of its own".to_owned(),
        TableChange::SetBucketLimits(limits) => format!("set its limits to {}", serde_json::json!(limits)),
        TableChange::SetMoveOutDays(Some(days)) => format!("move its files to object storage after {days} days"),
        TableChange::SetMoveOutDays(None) => "keep its files on the disks".to_owned(),
        TableChange::SetBucket(settings) => {
            let retention =
                settings.default_retention.map(|period| format!("{} days ({:?})", period.days, period.mode));
            let text = format!(
                "as a bucket: versioning {:?}, object lock {}, default retention {}, {} copies in other regions",
                settings.versioning,
                settings.has_lock,
                retention.as_deref().unwrap_or("none"),
                settings.remote_copies
            );
            text.to_lowercase()
        }
    }
}

fn table_name(control: &ControlState, tenant: TenantId, id: TableId) -> String {
    control.all_tables(tenant).find(|table| table.id == id).map_or_else(|| id.to_string(), |table| table.name.clone())
}

fn format_time(time_ms: u64) -> String {
    model::Value::Time(i64::try_from(time_ms).unwrap_or(i64::MAX))
        .to_text_json()
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn truncate_effects(mut effects: Vec<String>) -> Vec<String> {
    if effects.len() > EFFECTS_MAX {
        let omitted = effects.split_off(EFFECTS_MAX).len();
        effects.push(format!("and {omitted} more"));
    }
    effects
}

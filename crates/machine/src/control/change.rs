//! Change control: the commands that a second person must approve before they run, and their descriptions for that
//! person.
//!
//! The approval covers the hash of the command itself, so a repeated request that differs opens a new proposal.

use super::command::ControlCommand;
use super::retention::RetentionChange;
use super::rotation::RotationChange;
use super::state::Control;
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
pub(super) struct Change {
    /// The tenant whose approvers decide.
    pub tenant: TenantId,
    pub effects: Vec<String>,
    /// The encoded command, without its author.
    pub plan: Vec<u8>,
    /// The group whose members decide instead of the approvers.
    pub signers: Option<String>,
}

impl Control {
    /// Returns whether a tenant's changes need a second person: it has turned that on, or is strict and set up.
    pub fn controls_changes(&self, tenant: TenantId) -> bool {
        self.safeguard(tenant, safeguard::CHANGES).is_some() || self.is_strict(tenant) && self.is_set_up(tenant)
    }

    /// Returns the enabled people who have an active grant of a group, and all attestations that the policy needs.
    pub fn members(&self, tenant: TenantId, group: &str, now_ms: u64) -> BTreeSet<UserId> {
        let needs = &self.access.concept(tenant).required_attestations;
        let grants = self.access.accesses.values().filter(|one| one.tenant == tenant && one.request.group == group);
        let grants = grants.filter(|one| one.is_active(now_ms) && !one.is_automatic() && !one.is_emergency);
        let is_eligible = |user: &UserId| {
            self.account(*user).is_some_and(|account| !account.disabled)
                && needs.iter().all(|name| self.profile(*user).is_attested(name, now_ms))
        };
        grants.map(|access| access.user).filter(is_eligible).collect()
    }

    /// Returns whether a release is signed off. A grant that has merely expired voids no sign-off; one that was revoked
    /// or suspended does.
    pub fn is_signed_off(&self, release: &RegisterEntry, now_ms: u64) -> bool {
        let group = self.safeguard(TenantId::PLATFORM, safeguard::RELEASES).map(|entry| entry.field("group"));
        let Some((signer, group)) = release.approved_by.zip(group) else { return false };
        let signed_ms = release.changed_ms;
        let mut grants =
            self.access.of(signer).filter(|one| one.request.group == group && signed_ms < one.request.until_ms);
        release.is_valid(now_ms)
            && grants.any(|one| matches!(one.stage, WorkflowStage::Granted(from_ms) if from_ms <= signed_ms))
    }
}

impl Change {
    /// Returns the change that a command of somebody in the tenant `own` makes, if it needs a second person.
    pub fn of(control: &Control, own: TenantId, command: &ControlCommand) -> Option<Self> {
        use ControlCommand as C;
        let name = |tenant: &TenantId, id: &TableId| table_name(control, *tenant, *id);
        let has_effect =
            |change: &&TableChange| !matches!(change, TableChange::RenameFields(names) if names.is_empty());
        let listed = |head: String, changes: &[TableChange]| {
            std::iter::once(head).chain(changes.iter().filter(has_effect).map(table_change)).collect::<Vec<_>>()
        };
        let (tenant, effects) = match command {
            C::CreateTable { tenant, name, fields, .. } => {
                let fields =
                    fields.iter().map(|(name, kind, merge)| TableChange::AddField(name.clone(), *kind, *merge));
                (*tenant, listed(format!("create the table {name}"), &fields.collect::<Vec<_>>()))
            }
            C::MakeTable { tenant, name, changes, .. } => {
                (*tenant, listed(format!("create the table {name}"), changes))
            }
            C::ChangeTable { tenant, table, version, changes, .. } => {
                (*tenant, listed(format!("change version {version} of the table {}", name(tenant, table)), changes))
            }
            C::DropTable { tenant, table, .. } => (*tenant, vec![format!("drop the table {}", name(tenant, table))]),
            C::RestoreTable { tenant, name, .. } | C::RestoreDropped { tenant, name, .. } => {
                (*tenant, vec![format!("restore the dropped table {name}")])
            }
            C::CopyTable { tenant, from, name: to, .. } => {
                (*tenant, vec![format!("copy the table {} to {to}", name(tenant, from))])
            }
            C::MakeRestored { tenant, name: to, source, .. } => {
                let from = name(tenant, &source.table);
                let at = time(source.moment_ms);
                (*tenant, vec![format!("restore the table {from} as it was at {at} into {to}")])
            }
            C::Rotate { change: RotationChange::Begin { destroys }, .. } => {
                let destroy = if *destroys { ", and destroy those that open deleted data" } else { "" };
                (TenantId::PLATFORM, vec![format!("replace the keys of all nodes{destroy}")])
            }
            C::Retain { changes, .. } => retention(control, own, changes),
            C::Register { tenant, changes, .. } => return register(control, *tenant, changes),
            C::Gaps { change: super::gaps::GapChange::Closed { effects, .. }, .. } => (own, effects.clone()),
            C::Settings { version, .. } => {
                let head = format!("store version {} of the settings", version.number);
                (TenantId::PLATFORM, [&[head], &version.changes[..]].concat())
            }
            C::Secrets { order, .. } => return in_words(control, &order.effects),
            C::CreateDrillTenant { .. } => {
                let effects = vec!["create a tenant with a service account in which drills write".to_owned()];
                let change = Self { tenant: TenantId::PLATFORM, effects, plan: Vec::new(), signers: None };
                return control.is_set_up(TenantId::PLATFORM).then_some(change);
            }
            C::CreateProbeTenant { .. } => {
                let effects = vec!["create a tenant with accounts in which probes try violations".to_owned()];
                let change = Self { tenant: TenantId::PLATFORM, effects, plan: Vec::new(), signers: None };
                return control.is_set_up(TenantId::PLATFORM).then_some(change);
            }
            // The epoch and the moves differ between repetitions, so the approval covers only the description.
            C::Topology { update, .. }
                if control.controls_changes(TenantId::PLATFORM) && !update.effects.is_empty() =>
            {
                let effects = bounded(update.effects.clone());
                return Some(Self { tenant: TenantId::PLATFORM, effects, plan: Vec::new(), signers: None });
            }
            _ => return None,
        };
        let mut plan = command.clone();
        *draft_of(&mut plan)? = AuditDraft::new(audit::Action::ConfigUpdate);
        let is_controlled = control.controls_changes(tenant) && !effects.is_empty();
        is_controlled.then(|| Self { tenant, effects: bounded(effects), plan: encode(&plan), signers: None })
    }
}

/// Returns a change of the cluster whose approval covers only its description, because the command differs in each
/// repetition.
fn in_words(control: &Control, effects: &[String]) -> Option<Change> {
    let tenant = TenantId::PLATFORM;
    let effects = effects.to_vec();
    (control.controls_changes(tenant) && !effects.is_empty()).then(|| Change {
        tenant,
        effects,
        plan: Vec::new(),
        signers: None,
    })
}

/// Returns the draft of a command that can be a change.
pub(super) const fn draft_of(command: &mut ControlCommand) -> Option<&mut AuditDraft> {
    use ControlCommand as C;
    match command {
        C::CreateTable { draft, .. }
        | C::MakeTable { draft, .. }
        | C::ChangeTable { draft, .. }
        | C::DropTable { draft, .. }
        | C::RestoreTable { draft, .. }
        | C::RestoreDropped { draft, .. }
        | C::Gaps { draft, .. }
        | C::CopyTable { draft, .. }
        | C::MakeRestored { draft, .. }
        | C::Rotate { draft, .. }
        | C::Retain { draft, .. }
        | C::Register { draft, .. }
        | C::Topology { draft, .. }
        | C::Secrets { draft, .. }
        | C::Settings { draft, .. }
        | C::CreateDrillTenant { draft }
        | C::CreateProbeTenant { draft } => Some(draft),
        _ => None,
    }
}

/// Returns the tenants that decide on changes of retention. One that controls its changes decides on its own data;
/// placing a hold never waits.
pub(super) fn deciding_tenants(control: &Control, own: TenantId, changes: &[RetentionChange]) -> BTreeSet<TenantId> {
    let decider = |change: &RetentionChange| match change {
        RetentionChange::Table(tenant, ..) if control.controls_changes(*tenant) => Some(*tenant),
        RetentionChange::Hold(_, Some(_)) => None,
        _ => Some(own),
    };
    changes.iter().filter_map(decider).collect()
}

/// Describes changes of retention on which one tenant decides.
fn retention(control: &Control, own: TenantId, changes: &[RetentionChange]) -> (TenantId, Vec<String>) {
    let name = |tenant: &TenantId| control.tenants.get(tenant).map_or("", |tenant| &tenant.name);
    let described = |change: &RetentionChange| match change {
        RetentionChange::Time(kept, ms) => Some(format!("keep {} for {}", kept.name(), model::duration::format(*ms))),
        RetentionChange::Table(tenant, table, ms) => {
            let period = ms.map_or("ever".to_owned(), model::duration::format);
            Some(format!("keep the records of {}/{} for {period}", name(tenant), table_name(control, *tenant, *table)))
        }
        RetentionChange::Hold(tenant, None) => Some(format!("end the legal hold of {}", name(tenant))),
        RetentionChange::Hold(_, Some(_)) => None,
    };
    let decider = deciding_tenants(control, own, changes).pop_first().unwrap_or(own);
    (decider, changes.iter().filter_map(described).collect())
}

/// Returns the changes of a register that need a second person.
fn register(control: &Control, tenant: TenantId, changes: &[RegisterChange]) -> Option<Change> {
    let register = control.register(tenant);
    let is_controlled = control.controls_changes(tenant);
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
    let guarded: Vec<&RegisterChange> = changes.iter().filter(needs_approval).collect();
    let has_release = guarded.iter().any(|change| change.key().0 == kind::RELEASE);
    let group = control.safeguard(tenant, safeguard::RELEASES).map_or("", |entry| entry.field("group"));
    let described = |change: &&RegisterChange| match change {
        // The id has the key of a record, which approvers may have no right to see.
        RegisterChange::Put(content) if content.kind == kind::RESTRICTION => {
            let requests = content.fields.get("request").map_or("", String::as_str);
            format!("leave shared restrictions to the requests {requests}")
        }
        RegisterChange::Put(content) => content_text(content),
        RegisterChange::Close((of, id)) if of == kind::RESTRICTION => {
            let request = register.get(of, id).map_or("", |entry| entry.field("request"));
            format!("lift the restrictions of the request {request}")
        }
        other => format!("close the {} {}", other.key().0, other.key().1),
    };
    let mut effects: Vec<String> = guarded.iter().map(described).collect();
    effects.dedup();
    let effects = bounded(effects);
    let signers = has_release.then(|| group.to_owned());
    (!guarded.is_empty()).then(|| Change { tenant, effects, plan: encode(&guarded), signers })
}

fn content_text(content: &EntryContent) -> String {
    let mut parts = vec![format!("owner {}", content.owner)];
    parts.extend(content.fields.iter().map(|(name, value)| format!("{name} = {value:?}")));
    parts.extend(content.expires_ms.map(|ms| format!("until {}", time(ms))));
    format!("register the {} {} ({:?}): {}", content.kind, content.id, content.title, parts.join(", "))
}

fn table_change(change: &TableChange) -> String {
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
        TableChange::LimitBucket(limits) => format!("set its limits to {}", serde_json::json!(limits)),
        TableChange::MoveOut(Some(days)) => format!("move its files to object storage after {days} days"),
        TableChange::MoveOut(None) => "keep its files on the disks".to_owned(),
        TableChange::SetBucket(settings) => {
            let retention = settings.default_retention.map(|one| format!("{} days ({:?})", one.days, one.mode));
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

fn table_name(control: &Control, tenant: TenantId, id: TableId) -> String {
    control.all_tables(tenant).find(|table| table.id == id).map_or_else(|| id.to_string(), |table| table.name.clone())
}

fn time(ms: u64) -> String {
    model::Value::Time(i64::try_from(ms).unwrap_or(i64::MAX)).to_text_json().as_str().unwrap_or_default().to_owned()
}

fn bounded(mut effects: Vec<String>) -> Vec<String> {
    if effects.len() > EFFECTS_MAX {
        let more = effects.split_off(EFFECTS_MAX).len();
        effects.push(format!("and {more} more"));
    }
    effects
}

//! A deadline, and the collector of one tenant's deadlines.

use crate::registers::dates;
use crate::registers::due::{WARNING_MS, warning_ms};
use crate::types::{InboxAction, InboxSignature, RegisterDueView};
use identity::{Account, Action, Grant, Role};
use machine::control::ControlState;
use model::duration::DAY_MS;
use model::{Tenant, TenantId, UserId};
use std::fmt::Display;

/// The time before a critical deadline from which it is urgent.
const URGENT_MS: u64 = 7 * DAY_MS;
/// The longest time for which something that has expired is listed. After it, the expiry counts as intended.
const LAPSED_MS: u64 = 14 * DAY_MS;

#[derive(Clone)]
pub(super) struct Deadline {
    /// The stable name of its kind, as in the API.
    pub kind: &'static str,
    pub tenant: TenantId,
    /// The task, in the imperative: `change the password of ann`.
    pub task: String,
    pub due_ms: u64,
    /// The time before `due_ms` from which people are reminded.
    pub warning_ms: u64,
    /// The command line that does the work. Words in capitals stand for what a person must supply.
    pub command: Option<String>,
    /// The people who may run the command.
    pub actors: Vec<UserId>,
    /// The other accounts that are notified, whatever their roles and their tenant.
    pub also_notified: Vec<UserId>,
    /// Whether missing it stops a service, or leaves a tenant without somebody whom it needs.
    pub is_critical: bool,
    pub audit_event: Option<DeadlineAuditEvent>,
    /// The inbox signature that meets the deadline, if a signature is all that is needed.
    pub signature: Option<InboxSignature>,
}

/// The dedicated audit action that reports a deadline. Rules and reports rely on each.
#[derive(Clone)]
pub(super) enum DeadlineAuditEvent {
    /// `program.expiring`, about this resource.
    Secret(String),
    /// `program.orphaned`, about this resource.
    Orphan(String),
    /// `access.overdue`, once the review has been due for `grace_ms`.
    Review { resource: String, grace_ms: u64 },
    /// `register.due`.
    Register(RegisterDueView),
}

impl Deadline {
    /// Derives the warning time from the item's lifetime, or from the interval at which it recurs.
    pub(super) fn with_period(self, period_ms: u64) -> Self {
        Self { warning_ms: warning_ms(period_ms), ..self }
    }

    pub(super) fn with_command(self, actors: &[UserId], command: impl Into<String>) -> Self {
        Self { actors: actors.to_vec(), command: Some(command.into()), ..self }
    }

    pub(super) fn with_signature(self, action: InboxAction, id: &dyn Display, region: Option<&str>) -> Self {
        Self {
            signature: Some(InboxSignature { act: action, id: id.to_string(), region: region.map(str::to_owned) }),
            ..self
        }
    }

    pub(super) fn warning_start_ms(&self) -> u64 {
        self.due_ms.saturating_sub(self.warning_ms)
    }

    /// Returns whether something is about to break, has broken, or is overdue.
    pub(super) fn is_urgent(&self, now_ms: u64) -> bool {
        let is_overdue = match &self.audit_event {
            Some(DeadlineAuditEvent::Review { grace_ms, .. }) => self.due_ms.saturating_add(*grace_ms) <= now_ms,
            Some(DeadlineAuditEvent::Register(_)) => self.due_ms <= now_ms,
            _ => false,
        };
        is_overdue || self.is_critical && self.due_ms <= now_ms.saturating_add(URGENT_MS.min(self.warning_ms / 2))
    }

    pub(super) fn text(&self, now_ms: u64) -> String {
        let when = if now_ms < self.due_ms { " by" } else { ", due since" };
        format!("{}{when} {}", self.task, dates::format_day(self.due_ms))
    }
}

/// The deadlines of one tenant, while they are collected.
pub(super) struct DeadlineCollector<'a> {
    pub control: &'a ControlState,
    pub tenant: &'a Tenant,
    pub now_ms: u64,
    /// The people who manage the tenant's accounts, and who read its audit log.
    pub administrators: Vec<UserId>,
    pub auditors: Vec<UserId>,
    /// Whether signatures that the measures need are due at once, although nothing depends on them yet.
    pub is_eager: bool,
    pub deadlines: Vec<Deadline>,
}

impl<'a> DeadlineCollector<'a> {
    pub fn new(control: &'a ControlState, tenant: &'a Tenant, now_ms: u64) -> Self {
        let is_auditor = |grant: &Grant| grant.role == Role::Auditor && !grant.omits(Action::AuditRead);
        let auditors = people_with_role(control, tenant.id, now_ms, is_auditor);
        let administrators = people_with_role(control, tenant.id, now_ms, can_manage_users);
        Self { control, tenant, now_ms, administrators, auditors, is_eager: false, deadlines: Vec::new() }
    }

    /// Returns a deadline of this tenant that concerns nobody yet.
    pub const fn new_deadline(&self, kind: &'static str, task: String, due_ms: u64) -> Deadline {
        Deadline {
            kind,
            tenant: self.tenant.id,
            task,
            due_ms,
            warning_ms: WARNING_MS,
            command: None,
            actors: Vec::new(),
            also_notified: Vec::new(),
            is_critical: false,
            audit_event: None,
            signature: None,
        }
    }

    /// Adds a task, which stays listed until it is done. One that recurs within [`WARNING_MS`] is thus always listed.
    pub fn add_task(&mut self, deadline: Deadline) {
        if deadline.due_ms <= self.now_ms.saturating_add(WARNING_MS.max(deadline.warning_ms)) {
            self.deadlines.push(deadline);
        }
    }

    /// Adds a task that was never done. An eager collector reminds of it at once.
    pub fn add_first_task(&mut self, deadline: Deadline) {
        self.add_task(if self.is_eager { Deadline { warning_ms: u64::MAX, ..deadline } } else { deadline });
    }

    /// Adds the expiry of something that people may also let lapse.
    pub fn add_expiry(&mut self, deadline: Deadline) {
        if self.now_ms < deadline.due_ms.saturating_add(LAPSED_MS.min(deadline.warning_ms)) {
            self.add_task(deadline);
        }
    }

    pub fn administrators_except(&self, user: UserId) -> Vec<UserId> {
        self.administrators.iter().copied().filter(|administrator| *administrator != user).collect()
    }

    pub fn platform_administrators(&self) -> Vec<UserId> {
        people_with_role(self.control, TenantId::PLATFORM, self.now_ms, |grant| grant.role == Role::PlatformAdmin)
    }
}

pub(super) fn can_manage_users(grant: &Grant) -> bool {
    grant.role.is_administrator() && !grant.omits(Action::UserManage)
}

pub(super) fn is_enabled_person(control: &ControlState, account: &Account) -> bool {
    !account.disabled && control.profile(account.id).service_account.is_none()
}

/// Returns whether an account has a matching role at a time that is not withheld.
pub(super) fn has_role(
    control: &ControlState,
    account: &Account,
    at_ms: u64,
    predicate: impl Fn(&Grant) -> bool,
) -> bool {
    control.roles(account, at_ms).iter().any(|role| role.withheld.is_none() && predicate(&role.grant))
}

pub(super) fn people_with_role(
    control: &ControlState,
    tenant: TenantId,
    at_ms: u64,
    predicate: fn(&Grant) -> bool,
) -> Vec<UserId> {
    let people = control.accounts_in(tenant).filter(|account| is_enabled_person(control, account));
    people.filter(|account| has_role(control, account, at_ms, predicate)).map(|account| account.id).collect()
}

/// Returns a text as one word of a POSIX shell.
pub(super) fn shell_quote(text: &str) -> String {
    let is_plain =
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn shell_quote_prevents_injection() {
        assert_eq!(super::shell_quote("support"), "support");
        assert_eq!(super::shell_quote("it's $(id); ok"), r"'it'\''s $(id); ok'");
    }
}

//! Processing on instructions: a tenant's agreement narrows each role to the fields that its purpose may use.
//!
//! It narrows the effective account, so every route that releases values obeys it, and a request pays nothing for it.

pub use super::categories::UNCLASSIFIED;

use super::categories::TableCategories;
use super::state::ControlState;
use identity::rights::{AssignedRole, WithheldReason};
use identity::{Account, Action, Grant, Role};
use model::register::{RegisterEntry, kind, safeguard, split_list};
use model::{FieldId, Table, TableId, TenantId};
use std::collections::{BTreeMap, BTreeSet};

/// The purpose for which the platform's staff see a tenant's events and audit values.
pub const SECURITY_PURPOSE: &str = "security";

impl ControlState {
    /// Returns whether a tenant's data is processed only as an agreement instructs: it has or had one, or the platform
    /// demands one of every tenant.
    pub fn needs_instructions(&self, tenant: TenantId) -> bool {
        tenant != TenantId::PLATFORM
            && (self.agreement(tenant).is_some() || self.safeguard(TenantId::PLATFORM, safeguard::AGREEMENTS).is_some())
    }

    /// Returns a tenant's agreement, even one that has ended.
    pub fn agreement(&self, tenant: TenantId) -> Option<&RegisterEntry> {
        self.register(tenant).get(kind::AGREEMENT, kind::AGREEMENT_ID).map(|entry| &**entry)
    }

    /// Returns the categories of data that a purpose may use, or the reason why it is not instructed.
    pub fn instructed_categories(
        &self,
        tenant: TenantId,
        purpose: &str,
        now_ms: u64,
    ) -> Result<BTreeSet<&str>, String> {
        let agreement = self.agreement(tenant).ok_or("the tenant has no processing agreement")?;
        if !agreement.is_valid(now_ms) {
            return Err("the tenant's processing agreement has ended".into());
        }
        if agreement.list("purposes").all(|listed| listed != purpose) {
            return Err(format!("the processing agreement does not name the purpose '{purpose}'"));
        }
        // The form is `billing: contact, payment; analytics: traffic`.
        let mut limits = agreement.field("limits").split(';').filter_map(|limit| limit.split_once(':'));
        let limit = limits.find(|(name, _)| name.trim() == purpose).map(|(_, categories)| categories);
        let is_within = |category: &&str| limit.is_none_or(|limit| split_list(limit).any(|listed| listed == *category));
        Ok(agreement.list("categories").filter(is_within).collect())
    }

    /// Returns the purpose of a role. It comes from the role's grant, or for a direct role from the account's
    /// application entry.
    pub fn purpose<'a>(&'a self, account: &Account, role: &AssignedRole<'a>, now_ms: u64) -> Option<&'a str> {
        let application = self.register(account.tenant).get(kind::APPLICATION, account.login.as_str());
        let direct = application.filter(|entry| entry.is_valid(now_ms)).map(|entry| entry.field("purpose"));
        role.access_grant.map(|access| access.request.purpose.as_str()).or(direct)
    }

    /// Returns two flags: whether a tenant's agreement lets the platform's staff see its events, and whether it lets
    /// them see all of its values.
    pub fn security_purpose_access(&self, tenant: TenantId, now_ms: u64) -> (bool, bool) {
        if !self.needs_instructions(tenant) {
            return (true, true);
        }
        let Ok(allowed) = self.instructed_categories(tenant, SECURITY_PURPOSE, now_ms) else { return (false, false) };
        let is_fully_allowed =
            |table| self.categories(tenant, table).all_fields().all(|(_, category)| allowed.contains(category));
        (true, self.all_tables(tenant).all(is_fully_allowed))
    }

    /// Returns the reason if the instructions keep an account from an action on a table that its roles would allow.
    pub fn instruction_refusal(&self, account: &Account, action: Action, table: &Table, now_ms: u64) -> Option<String> {
        let allows = |grant: &Grant| {
            let covers_table =
                action != Action::RecordDelete || grant.coverage(table.id) == identity::role::TableCoverage::Full;
            let role =
                if matches!(action, Action::RecordRead | Action::TableRead) { Role::Reader } else { Role::Agent };
            grant.role.includes(role)
                && !grant.omits(action)
                && covers_table
                && grant.coverage(table.id) != identity::role::TableCoverage::None
        };
        let roles = self.rights_context(account, now_ms).roles();
        let role = roles.into_iter().find(|role| role.withheld.is_none() && allows(&role.grant))?;
        if let Some(unmet) = self.unmet_obligation(account, now_ms) {
            return Some(unmet.to_string());
        }
        self.needs_instructions(account.tenant).then(|| match self.allowed_categories(account, &role, now_ms) {
            Ok(allowed) if self.is_blocked_by_unclassified(account.tenant, table, &allowed) => format!(
                "the table has fields without a category: an administrator runs `holdfast registers put categories {} \
                 FIELD=CATEGORY`",
                table.name
            ),
            Ok(_) => {
                format!("the table has fields of categories that the purpose of your role `{}` may not use", role.name)
            }
            Err(reason) => reason,
        })
    }

    /// Returns whether a role with which an account reads a table has a purpose that may use all these categories.
    pub fn may_use_categories(&self, account: &Account, table: TableId, categories: &[&str], now_ms: u64) -> bool {
        let is_suitable = |role: &AssignedRole<'_>| {
            let reads = role.grant.role.includes(Role::Reader) && !role.grant.omits(Action::RecordRead);
            let is_instructed = |allowed: BTreeSet<&str>| categories.iter().all(|category| allowed.contains(category));
            reads
                && role.withheld.is_none()
                && role.grant.coverage(table) != identity::role::TableCoverage::None
                && self.allowed_categories(account, role, now_ms).is_ok_and(is_instructed)
        };
        !self.needs_instructions(account.tenant) || self.roles(account, now_ms).iter().any(is_suitable)
    }

    /// Returns whether a table has fields beyond these categories, and all of those are unclassified.
    fn is_blocked_by_unclassified(&self, tenant: TenantId, table: &Table, allowed: &BTreeSet<&str>) -> bool {
        let categories = table.fields.iter().map(|field| self.category(tenant, table.id, field.id));
        let disallowed: BTreeSet<&str> = categories.filter(|category| !allowed.contains(*category)).collect();
        disallowed == BTreeSet::from([UNCLASSIFIED])
    }

    /// Narrows each role to the fields that its purpose may use, and withholds the role if there are none.
    pub(super) fn narrow_roles<'a>(
        &'a self,
        account: &Account,
        roles: Vec<AssignedRole<'a>>,
        now_ms: u64,
    ) -> Vec<AssignedRole<'a>> {
        if !self.needs_instructions(account.tenant) {
            return roles;
        }
        let mut instructed = Vec::with_capacity(roles.len());
        for role in roles {
            if role.withheld.is_some() || !role.grant.role.can_be_limited_to_tables() {
                instructed.push(role);
                continue;
            }
            let narrowed = self.allowed_categories(account, &role, now_ms).and_then(|allowed| {
                self.narrow_grant(account.tenant, &role.grant, &allowed)
                    .ok_or("its purpose may use none of its fields".into())
            });
            // An auditor checks the processing, and so keeps the entries of the log. Only their values are narrowed.
            if role.grant.role == Role::Auditor && narrowed.as_ref() != Ok(&role.grant) {
                let actions = Action::ALL
                    .iter()
                    .copied()
                    .filter(|action| *action != Action::AuditValues && !role.grant.omits(*action));
                let grant = Grant { actions: Some(actions.collect()), ..role.grant.clone() };
                instructed.push(AssignedRole { grant, ..role.clone() });
            }
            instructed.push(match narrowed {
                Ok(grant) => AssignedRole { grant, ..role },
                Err(reason) => AssignedRole { withheld: Some(WithheldReason::NotInstructed(reason)), ..role },
            });
        }
        instructed
    }

    fn allowed_categories<'a>(
        &'a self,
        account: &Account,
        role: &AssignedRole<'a>,
        now_ms: u64,
    ) -> Result<BTreeSet<&'a str>, String> {
        match self.purpose(account, role, now_ms) {
            None if self.agreement(account.tenant).is_some() => Err(format!(
                "the role has no purpose: an administrator runs `holdfast registers put application {} purpose=...`",
                account.login
            )),
            purpose => self.instructed_categories(account.tenant, purpose.unwrap_or_default(), now_ms),
        }
    }

    /// Returns a grant on the fields of these categories only; `None` if it has no such field.
    fn narrow_grant(&self, tenant: TenantId, grant: &Grant, allowed: &BTreeSet<&str>) -> Option<Grant> {
        let mut tables: BTreeMap<TableId, Option<BTreeSet<FieldId>>> = BTreeMap::new();
        let mut is_narrowed = false;
        for table in self.all_tables(tenant) {
            let categories = self.categories(tenant, table);
            let mut permitted: Vec<_> =
                categories.current_fields().filter(|(_, category)| allowed.contains(category)).collect();
            let mut is_partial = permitted.len() < table.fields.len();
            // The audit log also has the values of retired fields, and of other tables under this one's name.
            if grant.role == Role::Auditor {
                is_partial |= categories.all_fields().any(|(_, category)| !allowed.contains(category));
                for (predecessor, is_source) in self.predecessors(tenant, table) {
                    // A dropped table that was never classified must not hide those that follow it for good.
                    let is_disallowed = |name: &str| !allowed.contains(name) && (is_source || name != UNCLASSIFIED);
                    is_partial |= predecessor.all_fields().any(|(_, category)| is_disallowed(category));
                    permitted.retain(|(field, _)| !predecessor.by_any_name(&field.name).any(is_disallowed));
                }
            }
            let permitted: BTreeSet<FieldId> = permitted.into_iter().map(|(field, _)| field.id).collect();
            is_narrowed |= is_partial;
            if !permitted.is_empty() {
                tables.insert(table.id, is_partial.then_some(permitted));
            }
        }
        if !is_narrowed {
            return Some(grant.clone());
        }
        let mut narrowed = grant.intersection(&Grant { tables: Some(tables), ..Grant::unrestricted(grant.role) })?;
        let limits = narrowed.tables.as_mut()?;
        limits.retain(|_, fields| fields.as_ref().is_none_or(|fields| !fields.is_empty()));
        (!limits.is_empty()).then_some(narrowed)
    }

    /// Returns the tables whose audit log entries can be mistaken for entries of this table. The flag is true for the
    /// tables that it was restored from, and false for dropped tables with its name, to which a disconnected region may
    /// still write.
    fn predecessors(&self, tenant: TenantId, table: &Table) -> impl Iterator<Item = (TableCategories<'_>, bool)> {
        let sources = self.restore_lineage(tenant, table.id).skip(1);
        let sources = sources.filter_map(move |id| self.all_tables(tenant).find(|source| source.id == id));
        let dropped = self.dropped_tables(tenant).filter(|(other, _)| other.name == table.name);
        let tables = sources.map(|source| (source, true)).chain(dropped.map(|(other, _)| (other, false)));
        tables.map(move |(other, is_source)| (self.categories(tenant, other), is_source))
    }
}

//! Plans the requests that turn the current state into the one that a file describes.
//!
//! A second approver ends a tenant's set-up. So everything that would then need an approval comes before that step.

use super::current::{CurrentState, ESCALATION_PATH, PLATFORM_ADMIN, TENANT_ADMIN};
use super::file::{ApplyFile, PLATFORM, PersonSpec, Section, TenantSpec, items};
use super::tables::{self, changed_members};
use crate::access::policy::{self, without_null};
use crate::host::init::generate_password;
use crate::terminal::show;
use anyhow::{Context as _, Result, bail, ensure};
use controls::registers::kinds::RegisterKind;
use controls::registers::values::normalise_offline;
use holdfast_client::encode;
use iam::types::PlanStep;
use replica::world::SystemEntropy;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The early registers are applied before the access policy, and the late ones at the end of the plan. In both lists, a
/// register follows the registers that it refers to.
const EARLY_REGISTERS: [&str; 5] = ["nda", "recipient", "categories", "agreement", "application"];
const LATE_REGISTERS: [&str; 2] = ["safeguard", "plan"];

pub(super) struct ApplyStep {
    /// The path of the keys in the file that cause this step.
    pub keys: Vec<String>,
    /// The change in words.
    pub lines: Vec<String>,
    pub request: PlanStep,
    /// A header with a precondition.
    pub precondition: Option<(&'static str, String)>,
}

#[derive(Default)]
pub(super) struct ApplyPlan {
    pub steps: Vec<ApplyStep>,
    /// The differences that are not applied, and the sections that another role must apply.
    pub notes: Vec<String>,
    /// Whether it creates the tenant.
    pub creates_tenant: bool,
}

struct Planner<'a> {
    file: &'a ApplyFile,
    desired: &'a TenantSpec,
    current: &'a CurrentState,
    /// The path of the tenant.
    tenant_path: String,
    allows_delete: bool,
    plan: ApplyPlan,
    /// The steps that remove something. They come last, when nothing refers to the removed item any more.
    removals: Vec<ApplyStep>,
}

impl ApplyPlan {
    pub fn new(file: &ApplyFile, current: &CurrentState, allows_delete: bool) -> Result<Self> {
        let desired = &file.desired;
        let plan = Self { creates_tenant: !current.exists, ..Self::default() };
        let path = format!("/v1/tenants/{}", encode(&desired.tenant));
        let mut planner =
            Planner { file, desired, current, tenant_path: path, allows_delete, plan, removals: Vec::new() };
        super::check::check_references(file, current)?;
        planner.plan_tenant()?;
        planner.plan_people(false)?;
        planner.plan_buckets();
        planner.plan_tables()?;
        planner.plan_retention()?;
        planner.plan_escalation()?;
        planner.plan_registers(true)?;
        planner.plan_people(true)?;
        planner.plan_access();
        planner.plan_registers(false)?;
        let Planner { mut plan, removals, .. } = planner;
        plan.steps.extend(removals.into_iter().rev());
        for reader in BTreeSet::from_iter(current.unreadable.iter().map(|(_, reader)| reader)) {
            let sections = current.unreadable.iter().filter(|(_, other)| other == reader).map(|(section, _)| section);
            plan.notes.push(format!("Not compared, and left to {reader}: {}.", show::comma_list(sections)));
        }
        Ok(plan)
    }
}

fn new_step(sign: char, keys: &[&str], (method, path): (&str, &str), body: &Value) -> ApplyStep {
    let request = PlanStep { method: method.into(), path: path.into(), body: without_null(body) };
    let details = if method == "PATCH" { policy::differences(&Null, body) } else { Vec::new() };
    let lines = [format!("{sign} {}", keys.join("."))]
        .into_iter()
        .chain(details.iter().map(|line| format!("    {}", &line[2..])));
    ApplyStep {
        keys: keys.iter().map(ToString::to_string).collect(),
        lines: lines.collect(),
        request,
        precondition: None,
    }
}

impl Planner<'_> {
    fn create(&mut self, keys: &[&str], request: (&str, &str), body: &Value) {
        self.plan.steps.push(new_step('+', keys, request, body));
    }

    fn patch(&mut self, keys: &[&str], path: &str, members: serde_json::Map<String, Value>) {
        self.plan.steps.extend((!members.is_empty()).then(|| new_step('~', keys, ("PATCH", path), &members.into())));
    }

    /// Adds a request that replaces a whole object, if its two forms differ.
    fn replace(
        &mut self,
        keys: &[&str],
        request: (&str, &str),
        body: &Value,
        [old, new]: [&Value; 2],
    ) -> Option<&mut ApplyStep> {
        let mut step = new_step(if old.is_null() { '+' } else { '~' }, keys, request, body);
        let differences = policy::differences(old, new);
        (old.is_null() || !differences.is_empty()).then_some(())?;
        step.lines.truncate(1);
        step.lines.extend(differences.iter().filter(|_| !old.is_null()).map(|line| format!("    {line}")));
        self.plan.steps.push(step);
        self.plan.steps.last_mut()
    }

    /// Returns whether an item that is not in the file may be removed. If not, adds a note that it is kept.
    fn may_remove(&mut self, item: &str) -> bool {
        self.plan
            .notes
            .extend((!self.allows_delete).then(|| format!("Not in the file, and kept without --delete: {item}")));
        self.allows_delete
    }

    fn remove(&mut self, keys: &[&str], request: (&str, &str), body: &Value) {
        if self.may_remove(&keys.join(".")) {
            self.removals.push(new_step('-', keys, request, body));
        }
    }

    /// Refuses a change that deletes data, unless `--delete` allows that.
    fn require_delete(&self, keys: &[&str], loss: &str, command: &str) -> Result<()> {
        ensure!(self.allows_delete, "{}: {loss}: give --delete, or use `holdfast {command}`", self.file.locate(keys));
        Ok(())
    }

    fn plan_tenant(&mut self) -> Result<()> {
        let TenantSpec { tenant, regions, continuity_class, quota, .. } = self.desired;
        let existing = &self.current.spec;
        let forbidden_keys =
            if tenant == PLATFORM { &["tables", "buckets", "quota", "continuity_class"][..] } else { &["escalation"] };
        if let Some(key) = forbidden_keys.iter().find(|key| !json!(self.desired)[**key].is_null()) {
            bail!(
                "{}: this belongs into the file of {}",
                self.file.locate(&[key]),
                if tenant == PLATFORM { "a customer" } else { "the platform" }
            );
        }
        if self.plan.creates_tenant {
            self.create(
                &["tenant"],
                ("POST", "/v1/tenants"),
                &json!({"name": tenant, "allowed_regions": regions, "continuity_class": continuity_class}),
            );
        }
        // A move has a plan of its own, with losses to accept, and may take days.
        if let Some((new, old)) = regions
            .as_ref()
            .zip(existing.regions.as_ref())
            .filter(|(new, old)| BTreeSet::from_iter(*new) != BTreeSet::from_iter(*old))
        {
            let command = if tenant == PLATFORM {
                "cluster add-node".into()
            } else {
                format!("tenants move {tenant} --regions {}", new.join(","))
            };
            bail!(
                "{}: it is in {}: write that, or first run `holdfast {command}`",
                self.file.locate(&["regions"]),
                old.join(", ")
            );
        }
        if let Some((_, old)) = continuity_class.zip(existing.continuity_class).filter(|(new, old)| new != old) {
            bail!("{}: it is {old}, and cannot be changed", self.file.locate(&["continuity_class"]));
        }
        let home = |regions: &Option<Vec<String>>| regions.iter().flatten().next().cloned();
        if let Some((_, old)) =
            home(regions).zip(home(&existing.regions)).filter(|(new, old)| new != old && tenant != PLATFORM)
        {
            self.plan.notes.push(format!("The home region stays {old}, unless you run `holdfast tenants move`."));
        }
        // The API replaces the whole quota.
        let mut limits = json!(quota);
        for (name, limit) in json!(existing.quota).as_object().into_iter().flatten().filter(|_| quota.is_some()) {
            if limits[name].is_null() && !self.may_remove(&format!("quota.{name}")) {
                limits[name] = limit.clone();
            }
        }
        match changed_members(&json!({"quota": existing.quota}), &json!({"quota": limits})) {
            changes if self.current.is_operator || changes.is_empty() => {
                self.patch(&["quota"], &self.tenant_path.clone(), changes)
            }
            _ => self.plan.notes.push(format!("The quota differs, and is left to {PLATFORM_ADMIN}.")),
        }
        Ok(())
    }

    /// With `is_late`, plans the new administrators and their direct reports; without it, all other people.
    fn plan_people(&mut self, is_late: bool) -> Result<()> {
        let (Some(desired), Some(existing)) = (&self.desired.people, &self.current.spec.people) else { return Ok(()) };
        let is_admin = |person: &PersonSpec| {
            person.roles.iter().flatten().any(|role| role == "tenant-admin" || role == "platform-admin")
        };
        let is_new_admin =
            |login: &String| desired.get(login).is_some_and(is_admin) && !existing.get(login).is_some_and(is_admin);
        if !self.current.is_own_tenant {
            if is_late && self.current.users.is_empty() {
                let first = desired.iter().find(|(_, person)| is_admin(person));
                let (login, person) = first
                    .with_context(|| format!("{}: give one the role tenant-admin", self.file.locate(&["people"])))?;
                self.create_person(login, person);
            }
            self.plan
                .notes
                .extend(is_late.then(|| format!("All people but the first administrator are left to {TENANT_ADMIN}.")));
            return Ok(());
        }
        for (login, person) in desired.iter().filter(|(login, _)| is_new_admin(login) == is_late) {
            self.plan_person(login, person);
        }
        for (login, PersonSpec { superior, .. }) in desired {
            let is_disabled = self.current.users.iter().any(|user| user.login == *login && user.disabled);
            if superior.iter().chain([login]).any(is_new_admin) == is_late && !is_disabled {
                let changes = changed_members(&json!(existing.get(login)), &json!({"superior": superior}));
                self.patch(&["people", login], &format!("/v1/access/people/{}", encode(login)), changes);
            }
        }
        for login in
            existing.keys().filter(|login| is_late && !desired.contains_key(*login) && **login != self.current.login)
        {
            self.remove(
                &["people", login],
                ("PATCH", &format!("/v1/users/{}", encode(login))),
                &json!({"disabled": true}),
            );
        }
        Ok(())
    }

    fn create_person(&mut self, login: &str, person: &PersonSpec) {
        let grants = Vec::from_iter(person.roles.iter().flatten().map(|role| json!({"role": role})));
        let tenant = Some(&self.desired.tenant).filter(|name| *name != PLATFORM);
        let password = generate_password(login, &SystemEntropy);
        let body =
            json!({"login": login, "person": person.name, "tenant": tenant, "grants": grants, "password": password});
        self.create(&["people", login], ("POST", "/v1/users"), &body);
    }

    fn plan_person(&mut self, login: &str, person: &PersonSpec) {
        let keys = ["people", login];
        let path = format!("/v1/users/{}", encode(login));
        let Some(user) = self.current.users.iter().find(|user| user.login == login) else {
            self.create_person(login, person);
            return self.patch(&keys, &path, changed_members(&Null, &json!({"email": person.email})));
        };
        // An outdated file must not re-enable a person who has left.
        if user.disabled {
            return self
                .plan
                .notes
                .push(format!("{login} stays disabled, unless you run `holdfast users enable {login}`."));
        }
        let mut grants = user.grants.clone();
        // Omitted `roles` mean none, except for the caller, who must not lock themselves out by accident.
        if let Some(roles) = person.roles.clone().or((login != self.current.login).then(Vec::new)) {
            grants.retain(|grant| {
                grant.tables.is_some()
                    || roles.contains(&grant.role)
                    || !self.may_remove(&format!("the role {} of {login}", grant.role))
            });
            let missing = roles
                .iter()
                .filter(|role| !user.grants.iter().any(|grant| grant.role == **role && grant.tables.is_none()));
            // Skip roles that the user holds through a group: such a grant has replaced the first administrator's
            // direct role.
            let missing = missing.filter(|role| !user.group_roles.contains(role));
            grants.extend(missing.map(|role| iam::types::Grant { role: role.clone(), tables: None }));
        }
        self.patch(
            &keys,
            &path,
            changed_members(&json!(user), &json!({"person": person.name, "email": person.email, "grants": grants})),
        );
    }

    fn plan_buckets(&mut self) {
        let (Some(existing), path) = (&self.current.spec.buckets, format!("{}/buckets", self.tenant_path)) else {
            return;
        };
        for (name, bucket) in items(&self.desired.buckets) {
            match existing.get(name) {
                Some(old) => self.patch(
                    &["buckets", name],
                    &format!("{path}/{name}"),
                    changed_members(&json!(old), &json!(bucket)),
                ),
                None => self.create(&["buckets", name], ("POST", &path), &with_name(name, json!(bucket))),
            }
        }
        for name in undeclared(existing, &self.desired.buckets) {
            self.remove(&["buckets", name], ("DELETE", &format!("{path}/{name}")), &Null);
        }
    }

    fn plan_tables(&mut self) -> Result<()> {
        let (Some(desired), Some(existing), path) =
            (&self.desired.tables, &self.current.spec.tables, format!("{}/tables", self.tenant_path))
        else {
            return Ok(());
        };
        for (name, table) in tables::in_dependency_order(desired) {
            let Some(old) = existing.get(name) else {
                self.create(&["tables", name], ("POST", &path), &with_name(name, json!(table)));
                continue;
            };
            let table =
                &tables::with_existing_rules(old, table, |rule| self.may_remove(&format!("tables.{name}.{rule}")))?;
            let [mut changes, mut removals] = tables::changes(old, table, self.allows_delete);
            let keys = ["tables", name];
            let path = format!("{path}/{name}");
            if let Some(loss) = tables::data_loss(old, table) {
                self.require_delete(&keys, &loss, "tables change")?;
            }
            if let Some((old, new)) = tables::possible_rename(old, table).filter(|_| self.allows_delete) {
                bail!(
                    "{}: {old} would lose its values, and {new} begin empty: run `holdfast tables change {}/{name} \
                     --rename-field {old}={new}`, or if that is meant, first apply the file without --delete",
                    self.file.locate(&keys),
                    self.desired.tenant
                );
            }
            removals.retain(|member, list| {
                self.may_remove(&format!("the {} {list} of {name}", member.rsplit('_').next().unwrap_or(member)))
            });
            // Indexes are dropped in a separate request, because a dropped index may be added again with another
            // uniqueness.
            self.patch(&keys, &path, removals.remove_entry("drop_indexes").into_iter().collect());
            changes.extend(removals);
            let has_changed_fields = changes.contains_key("change_fields");
            self.patch(&keys, &path, changes);
            // With the old definitions in the plan, a colleague's change during the prompt is noticed too.
            if let Some(step) = self.plan.steps.last_mut().filter(|_| has_changed_fields) {
                step.lines.extend(tables::field_differences(old, table).iter().map(|line| format!("    {line}")));
            }
        }
        for (name, _) in
            tables::in_dependency_order(existing).into_iter().filter(|(name, _)| !desired.contains_key(*name))
        {
            self.remove(&["tables", name], ("DELETE", &format!("{path}/{name}")), &Null);
        }
        Ok(())
    }

    fn plan_retention(&mut self) -> Result<()> {
        let existing = &self.current.spec.retention;
        let tenant = &self.desired.tenant;
        let request = ("PATCH", "/v1/retention");
        for (name, period) in items(&self.desired.retention) {
            let ms = model::duration::parse(period).with_context(|| self.file.locate(&["retention", name]))?;
            let Some(old) = existing.as_ref().map(|existing| existing.get(name)) else { continue };
            if self.plan.creates_tenant {
                self.plan
                    .notes
                    .push(format!("The retention of {name} waits for its table: repeat this after {TENANT_ADMIN}."));
                continue;
            }
            if let Some(old) = old
                && ms < model::duration::parse(old)?
            {
                let loss = format!("it is {old}, and a shorter period deletes older data for good");
                self.require_delete(&["retention", name], &loss, "retention change")?;
            }
            let body = match tenant.as_str() {
                PLATFORM => json!({"logs": {name: ms / 1_000}}),
                _ => json!({"tables": [{"tenant": tenant, "table": name, "seconds": ms / 1_000}]}),
            };
            let versions = [json!({"deleted after": old}), json!({"deleted after": model::duration::format(ms)})];
            // The platform cannot see whether a table has records, and a first period is part of each set-up.
            if let Some(step) =
                self.replace(&["retention", name], request, &body, versions.each_ref()).filter(|_| old.is_none())
            {
                step.lines.push("    this also deletes what is older already".into());
            }
        }
        for name in existing
            .iter()
            .filter(|_| tenant != PLATFORM)
            .flat_map(|existing| undeclared(existing, &self.desired.retention))
        {
            self.remove(&["retention", name], request, &json!({"tables": [{"tenant": tenant, "table": name}]}));
        }
        Ok(())
    }

    fn plan_escalation(&mut self) -> Result<()> {
        let is_read = self.current.unreadable.iter().all(|(section, _)| *section != "escalation");
        let Some(desired) = self.desired.escalation.as_ref().filter(|_| is_read) else { return Ok(()) };
        let body = json!({"text": toml::to_string(desired)?});
        let versions = [json!(self.current.spec.escalation), json!(desired)];
        let condition =
            self.current.escalation_etag.clone().map_or(("if-none-match", "*".into()), |tag| ("if-match", tag));
        if let Some(step) = self.replace(&["escalation"], ("PUT", ESCALATION_PATH), &body, versions.each_ref()) {
            step.precondition = Some(condition);
        }
        Ok(())
    }

    fn plan_access(&mut self) {
        let (Some(desired), Some(existing)) = (&self.desired.access, &self.current.spec.access) else { return };
        let [mut old, mut new] = [existing, desired].map(|policy| without_null(&json!(policy)));
        old["version"] = self.current.policy_version.into();
        new["version"] = self.current.policy_version.into();
        let is_absent = |value: &Value| value.is_null() || *value == json!([]);
        for (part, value) in old.as_object().into_iter().flatten().filter(|(_, value)| !is_absent(value)) {
            if value.is_array() && is_absent(&new[part]) && !self.may_remove(&format!("access.{part}")) {
                new[part] = value.clone();
            }
            for (name, item) in value.as_object().into_iter().flatten() {
                if !is_absent(item) && is_absent(&new[part][name]) && !self.may_remove(&format!("access.{part}.{name}"))
                {
                    new[part][name] = item.clone();
                }
            }
        }
        self.replace(&["access"], ("PUT", policy::PATH), &new, [&old, &new]);
    }

    fn plan_registers(&mut self, is_early: bool) -> Result<()> {
        let (Some(registers), empty) = (&self.current.spec.registers, BTreeMap::new()) else { return Ok(()) };
        let mut kinds = Vec::from_iter(
            items(&self.desired.registers).filter(|(kind, _)| EARLY_REGISTERS.contains(&kind.as_str()) == is_early),
        );
        kinds.sort_by_key(|(kind, _)| {
            (EARLY_REGISTERS.iter().chain(&LATE_REGISTERS).position(|existing| existing == kind), *kind != "site")
        });
        for (kind, entries) in kinds {
            let names = || show::comma_list(self.current.register_kinds.iter().map(|other| &other.name));
            let schema = self.current.register_kinds.iter().find(|other| other.name == *kind);
            let schema = schema.with_context(|| {
                format!("{}: a file describes these registers: {}", self.file.locate(&["registers", kind]), names())
            })?;
            let existing = registers.get(kind).unwrap_or(&empty);
            let path = |id: &str| format!("/v1/registers/{kind}/{}", encode(id));
            for (id, entry) in entries {
                let keys = ["registers", kind, id];
                let old = existing.get(id).map(|old| entry_body(schema, old)).transpose()?.unwrap_or_default();
                let mut new = entry_body(schema, entry).with_context(|| self.file.locate(&keys))?;
                for member in ["title", "owner", "expires_ms"] {
                    new[member] = new.get(member).unwrap_or(&old[member]).clone();
                }
                for (name, value) in old["fields"].as_object().into_iter().flatten() {
                    if new["fields"][name].is_null() && !self.may_remove(&format!("{}.{name}", keys.join("."))) {
                        new["fields"][name] = value.clone();
                    }
                }
                let mut body = new.clone();
                body["sample"] = self.desired.sample.into();
                self.replace(&keys, ("PUT", &path(id)), &body, [&old, &new]);
            }
            for id in existing.keys().filter(|id| !entries.contains_key(*id)) {
                self.remove(&["registers", kind, id], ("DELETE", &path(id)), &Null);
            }
        }
        Ok(())
    }
}

fn with_name(name: &str, mut body: Value) -> Value {
    body["name"] = name.into();
    body
}

/// Returns the existing names that a section does not list; none if the file omits the section.
fn undeclared<'a, T>(existing: &'a BTreeMap<String, T>, desired: &'a Section<T>) -> impl Iterator<Item = &'a String> {
    existing.keys().filter(|name| desired.as_ref().is_some_and(|desired| !desired.contains_key(*name)))
}

/// Returns the normalised request body for an entry. A field with a reserved name, such as `title`, is under `fields`.
fn entry_body(kind: &RegisterKind, entry: &toml::Table) -> Result<Value> {
    fn text(value: &toml::Value) -> String {
        match value {
            toml::Value::String(text) => Vec::from_iter(text.split_whitespace()).join(" "),
            toml::Value::Boolean(flag) => if *flag { "yes" } else { "no" }.into(),
            toml::Value::Array(list) => Vec::from_iter(list.iter().map(text)).join(","),
            toml::Value::Datetime(time) => time.to_string(),
            other => other.to_string(),
        }
    }
    let mut body = json!({"fields": {}});
    for (name, value) in entry {
        let field = kind.field(name);
        match (name.as_str(), value.as_table(), field) {
            ("title" | "owner", ..) => body[name] = text(value).into(),
            ("expires", ..) => {
                body["expires_ms"] =
                    controls::registers::dates::parse(&text(value), None).map_err(anyhow::Error::msg)?.into()
            }
            ("fields", Some(inner), _) => {
                inner.iter().for_each(|(name, value)| body["fields"][name] = text(value).into())
            }
            (_, _, Some(field)) => body["fields"][name] = normalise_offline(field, &text(value)).into(),
            (_, _, None) if kind.name != "categories" => bail!(
                "there is no field {name}: see `holdfast registers kinds`; evidence is given with `holdfast registers attest`"
            ),
            _ => body["fields"][name] = text(value).into(),
        }
    }
    body["fields"].as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| value != ""));
    Ok(body)
}

//! Reads the current state of a tenant, as far as the caller's roles allow.

use super::file::{BucketSpec, PLATFORM, PersonSpec, TableSpec, TenantSpec, items};
use crate::access::policy;
use crate::connection::{Client, error_kind};
use crate::terminal::show;
use anyhow::{Result, ensure};
use controls::registers::kinds;
use controls::types::{RegisterEntryList, RegisterEntryView};
use holdfast_client::{Kind, encode};
use iam::types::{AccessPeople, UserList, UserView};
use recordings::types::{BucketList, BucketView};
use siem::types::PolicyView;
use std::collections::BTreeMap;
use store::types::{RetentionView, TableList, TableView, TenantView};

pub(super) const ESCALATION_PATH: &str = "/v1/escalation/policy";
pub(super) const TENANT_ADMIN: &str = "the tenant's administrator";
pub(super) const PLATFORM_ADMIN: &str = "the platform's administrator";
/// The registers that record what has happened, which no file describes.
const HISTORY_REGISTERS: [&str; 7] =
    ["release", "request", "restriction", "vulnerability", "known-error", "enquiry", "exception"];

#[derive(Default)]
pub(super) struct CurrentState {
    pub spec: TenantSpec,
    pub exists: bool,
    pub is_strict: bool,
    pub login: String,
    /// Whether the caller belongs to the tenant.
    pub is_own_tenant: bool,
    /// Whether the caller belongs to the platform.
    pub is_operator: bool,
    /// The sections that the caller may not read, each with a description of the role that may read it.
    pub unreadable: Vec<(&'static str, &'static str)>,
    pub users: Vec<UserView>,
    pub register_kinds: Vec<&'static kinds::RegisterKind>,
    pub policy_version: u64,
    pub escalation_etag: Option<String>,
}

impl CurrentState {
    /// Reads the sections that `desired` has, or all.
    pub async fn read(client: &Client, tenant: Option<&str>, desired: Option<&TenantSpec>) -> Result<Self> {
        let me = client.me().await?;
        let own_tenant = me.user.tenant.as_deref().unwrap_or(PLATFORM);
        let tenant = tenant.unwrap_or(own_tenant);
        let is_operator = own_tenant == PLATFORM;
        ensure!(tenant == own_tenant || is_operator, "this is about {tenant}, and you belong to {own_tenant}");
        let spec = TenantSpec { tenant: tenant.into(), ..TenantSpec::default() };
        let mut current = Self {
            spec,
            exists: true,
            login: me.user.login.clone(),
            is_own_tenant: tenant == own_tenant,
            is_operator,
            ..Self::default()
        };
        let path = format!("/v1/tenants/{}", encode(tenant));
        if let Some(TenantView { allowed_regions, continuity_class, quota, .. }) = client.find(&path).await? {
            current.spec.regions = Some(allowed_regions);
            if tenant != PLATFORM {
                current.spec.continuity_class = Some(continuity_class);
                current.spec.quota = Some(quota);
            }
        } else {
            current.exists = current.is_own_tenant;
        }
        // A refused request is audited and may raise an alert, so none is sent that the caller's roles rule out.
        let is_permitted = |action: &str| me.permissions.iter().any(|permission| permission == action);
        let is_tenant_admin = current.is_own_tenant && is_permitted("user.manage");
        let is_customer = tenant != PLATFORM;
        let sections = [
            ("people", true, is_permitted("user.manage"), TENANT_ADMIN),
            ("tables", is_customer, is_tenant_admin, TENANT_ADMIN),
            ("buckets", is_customer, is_tenant_admin, TENANT_ADMIN),
            ("retention", true, is_permitted("cluster.manage"), PLATFORM_ADMIN),
            ("access", true, is_tenant_admin, TENANT_ADMIN),
            ("registers", true, is_tenant_admin, TENANT_ADMIN),
            ("escalation", !is_customer, is_permitted("incident.manage"), "an analyst of the platform"),
        ];
        let document = desired.map(|desired| serde_json::json!(desired));
        for (section, applies, is_allowed, reader) in sections {
            // Other sections refer to these, so they are read even if the file omits them.
            let is_needed = is_tenant_admin && ["people", "tables", "buckets"].contains(&section);
            if applies && (is_needed || document.as_ref().is_none_or(|members| !members[section].is_null())) {
                if !is_allowed {
                    current.unreadable.push((section, reader));
                    continue;
                }
                match current.read_section(client, &path, section, desired).await {
                    Err(error) if error_kind(&error) == Some(Kind::Forbidden) => {
                        current.unreadable.push((section, reader))
                    }
                    result => result?,
                }
            }
        }
        Ok(current)
    }

    async fn read_section(
        &mut self,
        client: &Client,
        path: &str,
        section: &str,
        desired: Option<&TenantSpec>,
    ) -> Result<()> {
        match section {
            "people" => self.read_people(client).await?,
            "tables" => {
                self.spec.tables = Some(
                    client
                        .read::<TableList>(&format!("{path}/tables"))
                        .await?
                        .tables
                        .into_iter()
                        .map(table_spec)
                        .collect(),
                )
            }
            "buckets" => {
                self.spec.buckets = Some(
                    client
                        .read::<BucketList>(&format!("{path}/buckets"))
                        .await?
                        .buckets
                        .into_iter()
                        .map(bucket_spec)
                        .collect(),
                )
            }
            "retention" => {
                let RetentionView { logs, tables, .. } = client.read("/v1/retention").await?;
                let logs = logs.into_iter().filter(|_| self.spec.tenant == PLATFORM).map(|log| (log.name, log.seconds));
                let tables = tables.into_iter().filter(|table| table.tenant == self.spec.tenant && !table.agreed);
                let tables = tables
                    .filter_map(|table| Some((table.table, table.seconds.or(table.days.map(|days| days * 86_400))?)));
                self.spec.retention = Some(
                    logs.chain(tables)
                        .map(|(name, seconds)| (name, model::duration::format(seconds * 1_000)))
                        .collect(),
                );
            }
            "access" => {
                let policy = self.spec.access.insert(client.read(policy::PATH).await?);
                self.policy_version = std::mem::take(&mut policy.version).into();
            }
            "registers" => self.read_registers(client, desired).await?,
            _ => {
                if let Some(PolicyView { text, etag, .. }) = client.find(ESCALATION_PATH).await? {
                    self.spec.escalation = Some(toml::from_str(&text)?);
                    self.escalation_etag = Some(format!("\"{}\"", show::to_text(&etag)));
                }
            }
        }
        Ok(())
    }

    async fn read_people(&mut self, client: &Client) -> Result<()> {
        if self.exists {
            self.is_strict =
                client.get(&format!("/v1/tenants/{}/strict", encode(&self.spec.tenant))).await?.0["strict"] == true;
        }
        self.users = client.read::<UserList>("/v1/users").await?.users;
        self.users.retain(|user| user.tenant.as_deref().unwrap_or(PLATFORM) == self.spec.tenant);
        let people = if self.is_own_tenant {
            client.read::<AccessPeople>("/v1/access/people").await?.people
        } else {
            Vec::new()
        };
        let person = |user: &UserView| {
            let superior =
                people.iter().find(|other| other.login == user.login).and_then(|other| other.superior.clone());
            let roles: Vec<_> =
                user.grants.iter().filter(|grant| grant.tables.is_none()).map(|grant| grant.role.clone()).collect();
            (
                user.login.clone(),
                PersonSpec {
                    name: user.person.clone(),
                    email: user.email.clone(),
                    superior,
                    roles: (!roles.is_empty()).then_some(roles),
                },
            )
        };
        self.spec.people = Some(self.users.iter().filter(|user| !user.disabled).map(person).collect());
        Ok(())
    }

    async fn read_registers(&mut self, client: &Client, desired: Option<&TenantSpec>) -> Result<()> {
        self.register_kinds = kinds::all_kinds().iter().collect();
        // A file may ask for an exception. An export has none, because each is a decision about one cluster.
        let is_described = |name: &str| !HISTORY_REGISTERS.contains(&name) || name == "exception" && desired.is_some();
        self.register_kinds.retain(|kind| is_described(&kind.name) && (self.is_operator || !kind.is_platform_only));
        let mut registers = BTreeMap::<String, BTreeMap<_, _>>::new();
        for kind in self
            .register_kinds
            .iter()
            .filter(|kind| desired.is_none_or(|file| items(&file.registers).any(|(name, _)| *name == kind.name)))
        {
            for RegisterEntryView { id, title, owner, expires_ms, fields, sample, .. } in
                read_entries(client, &kind.name).await?
            {
                let common = [("title", Some(title)), ("owner", owner), ("expires", expires_ms.map(show::format_time))];
                let common = common.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
                let (reserved_fields, fields): (BTreeMap<_, _>, BTreeMap<_, _>) = fields
                    .into_iter()
                    .partition(|(name, _)| ["title", "owner", "expires", "fields"].contains(&name.as_str()));
                let mut entry: toml::Table = common.chain(fields).map(|(name, value)| (name, value.into())).collect();
                entry.extend((!reserved_fields.is_empty()).then(|| ("fields".to_owned(), reserved_fields.into())));
                registers.entry(kind.name.clone()).or_default().insert(id, entry);
                self.spec.sample = self.spec.sample.or(sample.then_some(true));
            }
        }
        self.spec.registers = Some(registers);
        Ok(())
    }
}

async fn read_entries(client: &Client, kind: &str) -> Result<Vec<RegisterEntryView>> {
    let response = client
        .get_pages(&format!("/v1/registers/{kind}"), usize::MAX, |page: RegisterEntryList| page.next_page_token)
        .await?;
    Ok(response.parse::<RegisterEntryList>()?.entries)
}

fn table_spec(view: TableView) -> (String, TableSpec) {
    // Without `..`, so that a new setting cannot be forgotten.
    let TableView {
        name,
        fields,
        indexes,
        strong,
        history_days,
        expires_at,
        combine_reads,
        id: _,
        version: _,
        etag: _,
        copied_from: _,
        restored_from: _,
        pending_regions: _,
        check: _,
    } = view;
    let [indexes, unique_indexes] = [false, true].map(|unique| {
        Some(indexes.iter().filter(|index| index.unique == unique).map(|index| index.fields.clone()).collect())
    });
    (
        name,
        TableSpec {
            fields,
            indexes,
            unique_indexes,
            strong: Some(strong),
            history_days: Some(history_days),
            expires_at,
            combine_reads: Some(combine_reads),
        },
    )
}

fn bucket_spec(
    BucketView {
        name,
        versioning,
        object_lock,
        default_retention,
        remote_copies,
        longest_lock_days,
        move_out_days,
        ..
    }: BucketView,
) -> (String, BucketSpec) {
    (
        name,
        BucketSpec {
            versioning: Some(versioning),
            object_lock: Some(object_lock),
            default_retention,
            remote_copies: Some(remote_copies),
            longest_lock_days,
            move_out_days,
        },
    )
}

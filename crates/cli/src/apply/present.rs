//! Reads the current state of a tenant, as far as the caller's roles allow.

use super::file::{Bucket, Description, PLATFORM, Person, Table, items};
use crate::access::policy;
use crate::connection::{Client, kind};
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

pub(super) const ESCALATION: &str = "/v1/escalation/policy";
pub(super) const OWN: &str = "the tenant's administrator";
pub(super) const OPERATOR: &str = "the platform's administrator";
/// The registers that record what has happened, which no file describes.
const RECORDS: [&str; 7] =
    ["release", "request", "restriction", "vulnerability", "known-error", "enquiry", "exception"];

#[derive(Default)]
pub(super) struct Present {
    pub is: Description,
    pub exists: bool,
    pub is_strict: bool,
    pub login: String,
    /// Whether the caller belongs to the tenant, and whether to the platform.
    pub is_own: bool,
    pub is_operator: bool,
    /// The sections that the caller may not read, each with somebody who may.
    pub unread: Vec<(&'static str, &'static str)>,
    pub users: Vec<UserView>,
    pub kinds: Vec<&'static kinds::RegisterKind>,
    pub policy_version: u64,
    pub escalation_tag: Option<String>,
}

impl Present {
    /// Reads the sections that `wanted` has, or all.
    pub async fn read(client: &Client, tenant: Option<&str>, wanted: Option<&Description>) -> Result<Self> {
        let me = client.me().await?;
        let own = me.user.tenant.as_deref().unwrap_or(PLATFORM);
        let tenant = tenant.unwrap_or(own);
        let is_operator = own == PLATFORM;
        ensure!(tenant == own || is_operator, "this is about {tenant}, and you belong to {own}");
        let is = Description { tenant: tenant.into(), ..Description::default() };
        let mut present = Self {
            is,
            exists: true,
            login: me.user.login.clone(),
            is_own: tenant == own,
            is_operator,
            ..Self::default()
        };
        let path = format!("/v1/tenants/{}", encode(tenant));
        if let Some(TenantView { allowed_regions, continuity_class, quota, .. }) = client.find(&path).await? {
            present.is.regions = Some(allowed_regions);
            if tenant != PLATFORM {
                present.is.continuity_class = Some(continuity_class);
                present.is.quota = Some(quota);
            }
        } else {
            present.exists = present.is_own;
        }
        // A refused request is audited and may raise an alert, so none is sent that the caller's roles rule out.
        let may = |action: &str| me.permissions.iter().any(|one| one == action);
        let manages = present.is_own && may("user.manage");
        let is_customer = tenant != PLATFORM;
        let sections = [
            ("people", true, may("user.manage"), OWN),
            ("tables", is_customer, manages, OWN),
            ("buckets", is_customer, manages, OWN),
            ("retention", true, may("cluster.manage"), OPERATOR),
            ("access", true, manages, OWN),
            ("registers", true, manages, OWN),
            ("escalation", !is_customer, may("incident.manage"), "an analyst of the platform"),
        ];
        let document = wanted.map(|wanted| serde_json::json!(wanted));
        for (section, applies, is_allowed, who) in sections {
            // Other sections refer to these, so they are read even if the file omits them.
            let is_needed = manages && ["people", "tables", "buckets"].contains(&section);
            if applies && (is_needed || document.as_ref().is_none_or(|all| !all[section].is_null())) {
                if !is_allowed {
                    present.unread.push((section, who));
                    continue;
                }
                match present.section(client, &path, section, wanted).await {
                    Err(error) if kind(&error) == Some(Kind::Forbidden) => present.unread.push((section, who)),
                    result => result?,
                }
            }
        }
        Ok(present)
    }

    async fn section(
        &mut self,
        client: &Client,
        path: &str,
        section: &str,
        wanted: Option<&Description>,
    ) -> Result<()> {
        match section {
            "people" => self.people(client).await?,
            "tables" => {
                self.is.tables = Some(
                    client.read::<TableList>(&format!("{path}/tables")).await?.tables.into_iter().map(table).collect(),
                )
            }
            "buckets" => {
                self.is.buckets = Some(
                    client
                        .read::<BucketList>(&format!("{path}/buckets"))
                        .await?
                        .buckets
                        .into_iter()
                        .map(bucket)
                        .collect(),
                )
            }
            "retention" => {
                let RetentionView { logs, tables, .. } = client.read("/v1/retention").await?;
                let logs = logs.into_iter().filter(|_| self.is.tenant == PLATFORM).map(|log| (log.name, log.seconds));
                let tables = tables.into_iter().filter(|one| one.tenant == self.is.tenant && !one.agreed);
                let tables =
                    tables.filter_map(|one| Some((one.table, one.seconds.or(one.days.map(|days| days * 86_400))?)));
                self.is.retention = Some(
                    logs.chain(tables)
                        .map(|(name, seconds)| (name, model::duration::format(seconds * 1_000)))
                        .collect(),
                );
            }
            "access" => {
                let policy = self.is.access.insert(client.read(policy::PATH).await?);
                self.policy_version = std::mem::take(&mut policy.version).into();
            }
            "registers" => self.registers(client, wanted).await?,
            _ => {
                if let Some(PolicyView { text, etag, .. }) = client.find(ESCALATION).await? {
                    self.is.escalation = Some(toml::from_str(&text)?);
                    self.escalation_tag = Some(format!("\"{}\"", show::text(&etag)));
                }
            }
        }
        Ok(())
    }

    async fn people(&mut self, client: &Client) -> Result<()> {
        if self.exists {
            self.is_strict =
                client.get(&format!("/v1/tenants/{}/strict", encode(&self.is.tenant))).await?.0["strict"] == true;
        }
        self.users = client.read::<UserList>("/v1/users").await?.users;
        self.users.retain(|user| user.tenant.as_deref().unwrap_or(PLATFORM) == self.is.tenant);
        let known =
            if self.is_own { client.read::<AccessPeople>("/v1/access/people").await?.people } else { Vec::new() };
        let person = |user: &UserView| {
            let superior = known.iter().find(|one| one.login == user.login).and_then(|one| one.superior.clone());
            let roles: Vec<_> =
                user.grants.iter().filter(|grant| grant.tables.is_none()).map(|grant| grant.role.clone()).collect();
            (
                user.login.clone(),
                Person {
                    name: user.person.clone(),
                    email: user.email.clone(),
                    superior,
                    roles: (!roles.is_empty()).then_some(roles),
                },
            )
        };
        self.is.people = Some(self.users.iter().filter(|user| !user.disabled).map(person).collect());
        Ok(())
    }

    async fn registers(&mut self, client: &Client, wanted: Option<&Description>) -> Result<()> {
        self.kinds = kinds::all_kinds().iter().collect();
        // A file may ask for an exception. An export has none, because each is a decision about one cluster.
        let is_described = |name: &str| !RECORDS.contains(&name) || name == "exception" && wanted.is_some();
        self.kinds.retain(|kind| is_described(&kind.name) && (self.is_operator || !kind.is_platform_only));
        let mut all = BTreeMap::<String, BTreeMap<_, _>>::new();
        for kind in self
            .kinds
            .iter()
            .filter(|kind| wanted.is_none_or(|file| items(&file.registers).any(|(name, _)| *name == kind.name)))
        {
            for RegisterEntryView { id, title, owner, expires_ms, fields, sample, .. } in
                entries(client, &kind.name).await?
            {
                let own = [("title", Some(title)), ("owner", owner), ("expires", expires_ms.map(show::time))];
                let own = own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
                let (others, fields): (BTreeMap<_, _>, BTreeMap<_, _>) = fields
                    .into_iter()
                    .partition(|(name, _)| ["title", "owner", "expires", "fields"].contains(&name.as_str()));
                let mut entry: toml::Table = own.chain(fields).map(|(name, value)| (name, value.into())).collect();
                entry.extend((!others.is_empty()).then(|| ("fields".to_owned(), others.into())));
                all.entry(kind.name.clone()).or_default().insert(id, entry);
                self.is.sample = self.is.sample.or(sample.then_some(true));
            }
        }
        self.is.registers = Some(all);
        Ok(())
    }
}

async fn entries(client: &Client, kind: &str) -> Result<Vec<RegisterEntryView>> {
    let all = client
        .pages(&format!("/v1/registers/{kind}"), usize::MAX, |page: RegisterEntryList| page.next_page_token)
        .await?;
    Ok(all.read::<RegisterEntryList>()?.entries)
}

fn table(view: TableView) -> (String, Table) {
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
    let [indexes, unique_indexes] = [false, true]
        .map(|unique| Some(indexes.iter().filter(|one| one.unique == unique).map(|one| one.fields.clone()).collect()));
    (
        name,
        Table {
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

fn bucket(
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
) -> (String, Bucket) {
    (
        name,
        Bucket {
            versioning: Some(versioning),
            object_lock: Some(object_lock),
            default_retention,
            remote_copies: Some(remote_copies),
            longest_lock_days,
            move_out_days,
        },
    )
}

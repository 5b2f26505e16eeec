//! Access to a bucket, and its creation, settings and deletion, which change the control plane.

use crate::Recordings;
use crate::encrypted::require_root_keys;
use crate::error::{Error, Result};
use crate::row::{Body, Kind, Row};
use crate::rows::Rows;
use api::Problem;
use api::types::Requester;
use identity::Action;
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::bucket::{self, BucketLimits, BucketSettings};
use model::{Table, TableId, Tenant};
use replica::audit_log::record::with_resource_and_values;
use replica::control::UPGRADE_REQUIRED;
use std::sync::Arc;

/// The highest number of buckets of a tenant. Every node keeps all of them in memory.
const BUCKETS_MAX: usize = 1_000;

/// A bucket on which a session may take an action.
#[derive(Clone)]
pub struct Bucket {
    pub tenant: Arc<Tenant>,
    pub id: TableId,
    pub name: String,
    pub settings: BucketSettings,
    pub limits: Arc<BucketLimits>,
    /// The version of the settings.
    version: u32,
    action: Action,
}

impl Recordings {
    /// Checks that a session may take an action on a bucket of its own tenant: `RecordRead`, `RecordWrite`,
    /// `RecordDelete`, or `TableRead` for its settings.
    pub async fn bucket(&self, who: &Requester, action: Action, name: &str) -> Result<Bucket> {
        let bucket = self.permitted_bucket(who, action, name).await?;
        self.node.require_data(action, &bucket.tenant, bucket.id)?;
        Ok(bucket)
    }

    /// Like [`Self::authorize_bucket`], but also succeeds if this region has lost the bucket's content.
    pub(super) async fn permitted_bucket(&self, who: &Requester, action: Action, name: &str) -> Result<Bucket> {
        let tenant = self.tenant_with(who, name).await?;
        let target = match self.node.authorize_table_with(Tenant::bucket, who, action, &tenant.name, name).await {
            Err(Problem::NotFound { .. }) => return Err(Error::NoSuchBucket),
            target => target?,
        };
        if !target.table.is_bucket() {
            let resource = target.record_resource("*");
            let problem = Problem::forbidden("the grant covers no field of the bucket");
            return Err(self.node.deny(who, resource, "no field", problem).await.into());
        }
        if action == Action::RecordRead {
            let category = target.control.category(tenant.id, target.table.id, bucket::FIELD);
            self.node.check_recording_export(who, &tenant, &[category]).await?;
        }
        self.describe(&target.tenant, &target.table, action).ok_or(Error::NoSuchBucket)
    }

    /// Checks the session and its rights again, for a request that has run for some time.
    pub(crate) async fn confirm(&self, who: &Requester, bucket: &Bucket) -> Result<Bucket> {
        let who = Requester { session: self.node.verify_session(&who.caller).await?, caller: who.caller.clone() };
        let now = self.permitted_bucket(&who, bucket.action, &bucket.name).await?;
        if now.id == bucket.id { Ok(now) } else { Err(Error::NoSuchBucket) }
    }

    /// Returns the rows of a bucket, if it was authorized for this action.
    pub(crate) fn rows(&self, bucket: &Bucket, action: Action) -> Result<Rows<'_>> {
        if bucket.action != action {
            return Err(replica::problems::internal_problem("bucket was authorized for another action", &action).into());
        }
        Ok(Rows::new(&self.node, Arc::clone(&bucket.tenant), bucket.id))
    }

    /// Returns the draft of an entry about a row, or with the key `*` about many.
    pub(crate) fn draft(&self, who: &Requester, action: audit::Action, rows: &Rows<'_>, key: &str) -> AuditDraft {
        let fields = vec![bucket::field().name];
        AuditDraft { resource: Some(rows.resource(key)), fields, ..self.node.caller_draft(who, action) }
    }

    /// Lists the buckets that a session may see, by name.
    pub async fn buckets(&self, who: &Requester) -> Result<Vec<Bucket>> {
        let tenant = self.own_tenant(who).await?;
        let capability = self.node.capability(&who.session);
        self.node.audit_view(who, &format!("tenants/{}/buckets", tenant.name)).await?;
        let visible = tenant.tables.iter().filter(|table| capability.check_table(Action::TableRead, table.id).is_ok());
        let mut all: Vec<_> = visible.filter_map(|table| self.describe(&tenant, table, Action::TableRead)).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Returns the names of the cluster's regions that may not have the data of a session's tenant.
    pub async fn excluded_regions(&self, who: &Requester) -> Result<Vec<String>> {
        let tenant = self.own_tenant(who).await?;
        let topology = self.node.topology();
        let excluded = topology.cluster.regions.iter().filter(|region| !tenant.allows_region(region.id));
        Ok(excluded.map(|region| region.name.clone()).collect())
    }

    /// Creates a bucket. A session that can see an existing one gets [`Error::BucketExists`] whatever its roles,
    /// because clients try to create a bucket before they upload.
    pub async fn create_bucket(
        &self,
        who: &Requester,
        name: &str,
        settings: BucketSettings,
        limits: BucketLimits,
    ) -> Result<Bucket> {
        bucket::check_name(name).map_err(Error::BucketName)?;
        let tenant = self.own_tenant(who).await?;
        let capability = self.node.capability(&who.session);
        if tenant.bucket(name).is_some_and(|table| capability.check_table(Action::TableRead, table.id).is_ok()) {
            return Err(Error::BucketExists);
        }
        let resource = format!("tenants/{}/tables/{name}", tenant.name);
        self.node.authorize(who, Action::BucketManage, tenant.id, &resource).await?;
        if tenant.tables.iter().filter(|table| table.is_bucket()).count() >= BUCKETS_MAX {
            return Err(Error::Invalid(format!("a tenant has at most {BUCKETS_MAX} buckets")));
        }
        check_copies(&tenant, &settings)?;
        require_root_keys(&self.node, &tenant).await?;
        let draft = with_resource_and_values(
            self.node.caller_draft(who, audit::Action::TableCreate),
            resource,
            &values(&settings, &limits),
        );
        let settings = BucketSettings { created_ms: self.node.world.clock.wall_ms(), ..settings };
        let changes = self.changes(settings, limits, &BucketLimits::default())?;
        match self
            .node
            .submit_control(&ControlCommand::CreateTableFromChanges {
                tenant: tenant.id,
                name: name.into(),
                changes,
                draft,
            })
            .await?
        {
            ControlOutcome::Exists if self.own_tenant(who).await?.bucket(name).is_some() => Err(Error::BucketExists),
            ControlOutcome::Exists => Err(Error::NameTaken),
            outcome => self.changed(&tenant, outcome),
        }
    }

    /// Changes the settings of a bucket.
    pub async fn configure(
        &self,
        who: &Requester,
        name: &str,
        change: impl FnOnce(&mut BucketSettings, &mut BucketLimits),
    ) -> Result<Bucket> {
        let (bucket, resource) = self.managed(who, name).await?;
        let mut settings = bucket.settings;
        let mut limits = BucketLimits::clone(&bucket.limits);
        change(&mut settings, &mut limits);
        if settings == bucket.settings && limits == *bucket.limits {
            return Ok(bucket);
        }
        let added: Vec<_> = limits.lifecycle.iter().filter(|rule| !bucket.limits.lifecycle.contains(rule)).collect();
        if !added.is_empty() {
            // A rule deletes on behalf of its author, who therefore needs the right to delete.
            self.permitted_bucket(who, Action::RecordDelete, name).await?;
            let most = self.node.control().imposed_retention_ms(bucket.tenant.id, bucket.id).unwrap_or(u64::MAX)
                / model::duration::DAY_MS;
            if added
                .iter()
                .any(|rule| rule.expire_days.max(rule.noncurrent_days).is_some_and(|days| u64::from(days) > most))
            {
                return Err(Error::Invalid(format!(
                    "the bucket's retention period is {most} days, and a rule can only shorten it"
                )));
            }
        }
        if settings.remote_copies > bucket.settings.remote_copies {
            check_copies(&bucket.tenant, &settings)?;
        }
        let draft = with_resource_and_values(
            self.node.caller_draft(who, audit::Action::TableUpdate),
            resource,
            &values(&settings, &limits),
        );
        let tenant = bucket.tenant.id;
        let changes = self.changes(settings, limits, &bucket.limits)?;
        let command = ControlCommand::ChangeTable { tenant, table: bucket.id, version: bucket.version, changes, draft };
        self.changed(&bucket.tenant, self.node.submit_control(&command).await?)
    }

    fn changes(&self, settings: BucketSettings, limits: BucketLimits, old: &BucketLimits) -> Result<Vec<TableChange>> {
        limits.check(&settings).map_err(|reason| Error::Invalid(reason.into()))?;
        let moves_out =
            (limits.move_out_days != old.move_out_days).then_some(TableChange::SetMoveOutDays(limits.move_out_days));
        if moves_out.is_some() && self.node.control().feature_version < machine::compat::since::OBJECT_STORAGE {
            return Err(Error::BucketState(UPGRADE_REQUIRED.into()));
        }
        let limits = BucketLimits { move_out_days: old.move_out_days, ..limits };
        let limits = (limits != *old).then_some(TableChange::SetBucketLimits(limits));
        Ok([TableChange::SetBucket(settings)].into_iter().chain(limits).chain(moves_out).collect())
    }

    /// Drops an empty bucket. It can be restored like a table, with any upload that raced the deletion.
    pub async fn delete_bucket(&self, who: &Requester, name: &str) -> Result<()> {
        let (bucket, resource) = self.managed(who, name).await?;
        self.node.check_residency(&bucket.tenant)?;
        self.node.require_data(Action::RecordDelete, &bucket.tenant, bucket.id)?;
        let rows = self.rows(&bucket, Action::TableRead)?;
        require_empty(&rows).await?;
        if bucket.tenant.allowed_regions.len() > 1 {
            rows.converge().await?;
            require_empty(&rows).await?;
        }
        let draft = AuditDraft { resource: Some(resource), ..self.node.caller_draft(who, audit::Action::TableDelete) };
        match self
            .node
            .submit_control(&ControlCommand::DropTable { tenant: bucket.tenant.id, table: bucket.id, draft })
            .await?
        {
            ControlOutcome::Table(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Error::BucketState(reason)),
            _ => Err(Error::NoSuchBucket),
        }
    }

    pub(crate) async fn own_tenant(&self, who: &Requester) -> Result<Arc<Tenant>> {
        let name = self.node.tenant_name(who.session.tenant()).unwrap_or_default();
        Ok(self.node.authorize_tenant(who, &name).await?)
    }

    /// Returns the session's tenant. If the bucket is unknown, first makes sure that this node's control plane is
    /// current.
    async fn tenant_with(&self, who: &Requester, bucket: &str) -> Result<Arc<Tenant>> {
        let tenant = self.own_tenant(who).await?;
        if tenant.bucket(bucket).is_some() || !self.node.control.group.has_live_leader() {
            return Ok(tenant);
        }
        self.node.confirmed_now_ms().await;
        self.own_tenant(who).await
    }

    /// Returns a bucket that a session may manage, with its name in the audit log.
    pub(super) async fn managed(&self, who: &Requester, name: &str) -> Result<(Bucket, String)> {
        let tenant = self.tenant_with(who, name).await?;
        let shown: String = name.chars().take(model::limit::NAME_BYTES_MAX).collect();
        let resource = format!("tenants/{}/tables/{shown}", tenant.name);
        self.node.authorize(who, Action::BucketManage, tenant.id, &resource).await?;
        let bucket = tenant.bucket(name).and_then(|table| self.describe(&tenant, table, Action::TableRead));
        Ok((bucket.ok_or(Error::NoSuchBucket)?, resource))
    }

    fn describe(&self, tenant: &Arc<Tenant>, table: &Table, action: Action) -> Option<Bucket> {
        let details = self.node.control().details(tenant.id, table.id)?;
        let tenant = Arc::clone(tenant);
        let settings = details.bucket?;
        let limits = Arc::clone(&details.limits);
        Some(Bucket {
            tenant,
            id: table.id,
            name: table.name.clone(),
            limits,
            settings,
            version: table.version,
            action,
        })
    }

    fn changed(&self, tenant: &Arc<Tenant>, outcome: ControlOutcome) -> Result<Bucket> {
        match outcome {
            ControlOutcome::Table(table) => self
                .describe(tenant, &table, Action::TableRead)
                .ok_or_else(|| Error::unavailable("the bucket was created, and this node does not know it yet")),
            ControlOutcome::Exists => Err(Error::unavailable("the bucket was changed concurrently; nothing was done")),
            ControlOutcome::Invalid(reason) => Err(Error::BucketState(reason)),
            _ => Err(Error::NoSuchBucket),
        }
    }
}

fn values(settings: &BucketSettings, limits: &BucketLimits) -> serde_json::Value {
    let mut values = serde_json::json!({"bucket": settings, "limits": limits});
    if let Some(days) = limits.move_out_days {
        values["limits"]["move_out_days"] = days.into();
    }
    values
}

fn check_copies(tenant: &Tenant, settings: &BucketSettings) -> Result<()> {
    let others = tenant.allowed_regions.len().saturating_sub(1);
    if usize::from(settings.remote_copies) > others {
        return Err(Error::Invalid(format!("this tenant's data may be in {others} other regions only")));
    }
    Ok(())
}

/// Fails if a list of the bucket's versions would show any.
async fn require_empty(rows: &Rows<'_>) -> Result<()> {
    let mut scan = rows.scan(Kind::Version.with_prefix(""));
    let mut deleted = None;
    while let Some(stored) = scan.next().await? {
        let Row::Version(version) = stored.row else { continue };
        let is_replaced = version.is_null && deleted.as_ref() == Some(&version.name);
        if version.body != Body::Deletion && !is_replaced {
            return Err(Error::BucketNotEmpty);
        }
        deleted = Some(version.name);
    }
    Ok(())
}

//! Access to a bucket, and its creation, settings and deletion, which change the control plane.

use crate::Recordings;
use crate::error::{Error, Result};
use crate::root_key::require_root_keys;
use crate::row::{Row, RowKind, VersionBody};
use crate::rows::BucketRows;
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
    authorized_action: Action,
}

impl Recordings {
    /// Checks that a session may take an action on a bucket of its own tenant: `RecordRead`, `RecordWrite`,
    /// `RecordDelete`, or `TableRead` for its settings.
    pub async fn authorize_bucket(&self, requester: &Requester, action: Action, name: &str) -> Result<Bucket> {
        let bucket = self.authorize_bucket_ignoring_gap(requester, action, name).await?;
        self.node.require_data(action, &bucket.tenant, bucket.id)?;
        Ok(bucket)
    }

    /// Like [`Self::authorize_bucket`], but also succeeds if this region has lost the bucket's content.
    pub(super) async fn authorize_bucket_ignoring_gap(
        &self,
        requester: &Requester,
        action: Action,
        name: &str,
    ) -> Result<Bucket> {
        let tenant = self.tenant_for_bucket(requester, name).await?;
        let target = match self.node.authorize_table_with(Tenant::bucket, requester, action, &tenant.name, name).await {
            Err(Problem::NotFound { .. }) => return Err(Error::NoSuchBucket),
            target => target?,
        };
        if !target.table.is_bucket() {
            let resource = target.record_resource("*");
            let problem = Problem::forbidden("the grant covers no field of the bucket");
            return Err(self.node.deny(requester, resource, "no field", problem).await.into());
        }
        if action == Action::RecordRead {
            let category = target.control.category(tenant.id, target.table.id, bucket::FIELD);
            self.node.check_recording_export(requester, &tenant, &[category]).await?;
        }
        self.to_bucket(&target.tenant, &target.table, action).ok_or(Error::NoSuchBucket)
    }

    /// Checks the session and its rights again, for a request that has run for some time.
    pub(crate) async fn reauthorize(&self, requester: &Requester, bucket: &Bucket) -> Result<Bucket> {
        let requester =
            Requester { session: self.node.verify_session(&requester.caller).await?, caller: requester.caller.clone() };
        let current = self.authorize_bucket_ignoring_gap(&requester, bucket.authorized_action, &bucket.name).await?;
        if current.id == bucket.id { Ok(current) } else { Err(Error::NoSuchBucket) }
    }

    /// Returns the rows of a bucket, if it was authorized for this action.
    pub(crate) fn bucket_rows(&self, bucket: &Bucket, action: Action) -> Result<BucketRows<'_>> {
        if bucket.authorized_action != action {
            return Err(replica::problems::internal_problem("bucket was authorized for another action", &action).into());
        }
        Ok(BucketRows::new(&self.node, Arc::clone(&bucket.tenant), bucket.id))
    }

    /// Returns the draft of an entry about a row, or with the key `*` about many.
    pub(crate) fn audit_draft(
        &self,
        requester: &Requester,
        action: audit::Action,
        rows: &BucketRows<'_>,
        key: &str,
    ) -> AuditDraft {
        let fields = vec![bucket::field().name];
        AuditDraft { resource: Some(rows.audit_resource(key)), fields, ..self.node.caller_draft(requester, action) }
    }

    /// Lists the buckets that a session may see, by name.
    pub async fn list_buckets(&self, requester: &Requester) -> Result<Vec<Bucket>> {
        let tenant = self.session_tenant(requester).await?;
        let capability = self.node.capability(&requester.session);
        self.node.audit_view(requester, &format!("tenants/{}/buckets", tenant.name)).await?;
        let visible = tenant.tables.iter().filter(|table| capability.check_table(Action::TableRead, table.id).is_ok());
        let mut buckets: Vec<_> =
            visible.filter_map(|table| self.to_bucket(&tenant, table, Action::TableRead)).collect();
        buckets.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(buckets)
    }

    /// Returns the names of the cluster's regions that may not have the data of a session's tenant.
    pub async fn excluded_regions(&self, requester: &Requester) -> Result<Vec<String>> {
        let tenant = self.session_tenant(requester).await?;
        let topology = self.node.topology();
        let excluded = topology.cluster.regions.iter().filter(|region| !tenant.allows_region(region.id));
        Ok(excluded.map(|region| region.name.clone()).collect())
    }

    /// Creates a bucket. A session that can see an existing one gets [`Error::BucketExists`] whatever its roles,
    /// because clients try to create a bucket before they upload.
    pub async fn create_bucket(
        &self,
        requester: &Requester,
        name: &str,
        settings: BucketSettings,
        limits: BucketLimits,
    ) -> Result<Bucket> {
        bucket::check_name(name).map_err(Error::InvalidBucketName)?;
        let tenant = self.session_tenant(requester).await?;
        let capability = self.node.capability(&requester.session);
        if tenant.bucket(name).is_some_and(|table| capability.check_table(Action::TableRead, table.id).is_ok()) {
            return Err(Error::BucketExists);
        }
        let resource = format!("tenants/{}/tables/{name}", tenant.name);
        self.node.authorize(requester, Action::BucketManage, tenant.id, &resource).await?;
        if tenant.tables.iter().filter(|table| table.is_bucket()).count() >= BUCKETS_MAX {
            return Err(Error::Invalid(format!("a tenant has at most {BUCKETS_MAX} buckets")));
        }
        check_remote_copies(&tenant, &settings)?;
        require_root_keys(&self.node, &tenant).await?;
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, audit::Action::TableCreate),
            resource,
            &audit_values(&settings, &limits),
        );
        let settings = BucketSettings { created_ms: self.node.world.clock.wall_ms(), ..settings };
        let changes = self.table_changes(settings, limits, &BucketLimits::default())?;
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
            ControlOutcome::Exists if self.session_tenant(requester).await?.bucket(name).is_some() => {
                Err(Error::BucketExists)
            }
            ControlOutcome::Exists => Err(Error::NameTaken),
            outcome => self.bucket_from_outcome(&tenant, outcome),
        }
    }

    /// Changes the settings of a bucket.
    pub async fn configure_bucket(
        &self,
        requester: &Requester,
        name: &str,
        change: impl FnOnce(&mut BucketSettings, &mut BucketLimits),
    ) -> Result<Bucket> {
        let (bucket, resource) = self.authorize_management(requester, name).await?;
        let mut settings = bucket.settings;
        let mut limits = BucketLimits::clone(&bucket.limits);
        change(&mut settings, &mut limits);
        if settings == bucket.settings && limits == *bucket.limits {
            return Ok(bucket);
        }
        let added: Vec<_> = limits.lifecycle.iter().filter(|rule| !bucket.limits.lifecycle.contains(rule)).collect();
        if !added.is_empty() {
            // A rule deletes on behalf of its author, who therefore needs the right to delete.
            self.authorize_bucket_ignoring_gap(requester, Action::RecordDelete, name).await?;
            let days_max = self.node.control().imposed_retention_ms(bucket.tenant.id, bucket.id).unwrap_or(u64::MAX)
                / model::duration::DAY_MS;
            if added
                .iter()
                .any(|rule| rule.expire_days.max(rule.noncurrent_days).is_some_and(|days| u64::from(days) > days_max))
            {
                return Err(Error::Invalid(format!(
                    "the bucket's retention period is {days_max} days, and a rule can only shorten it"
                )));
            }
        }
        if settings.remote_copies > bucket.settings.remote_copies {
            check_remote_copies(&bucket.tenant, &settings)?;
        }
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, audit::Action::TableUpdate),
            resource,
            &audit_values(&settings, &limits),
        );
        let tenant = bucket.tenant.id;
        let changes = self.table_changes(settings, limits, &bucket.limits)?;
        let command = ControlCommand::ChangeTable { tenant, table: bucket.id, version: bucket.version, changes, draft };
        self.bucket_from_outcome(&bucket.tenant, self.node.submit_control(&command).await?)
    }

    fn table_changes(
        &self,
        settings: BucketSettings,
        limits: BucketLimits,
        old: &BucketLimits,
    ) -> Result<Vec<TableChange>> {
        limits.check(&settings).map_err(|reason| Error::Invalid(reason.into()))?;
        let offload_change =
            (limits.move_out_days != old.move_out_days).then_some(TableChange::SetMoveOutDays(limits.move_out_days));
        if offload_change.is_some() && self.node.control().feature_version < machine::compat::since::OBJECT_STORAGE {
            return Err(Error::InvalidBucketState(UPGRADE_REQUIRED.into()));
        }
        let limits = BucketLimits { move_out_days: old.move_out_days, ..limits };
        let limits = (limits != *old).then_some(TableChange::SetBucketLimits(limits));
        Ok([TableChange::SetBucket(settings)].into_iter().chain(limits).chain(offload_change).collect())
    }

    /// Drops an empty bucket. It can be restored like a table, with any upload that raced the deletion.
    pub async fn delete_bucket(&self, requester: &Requester, name: &str) -> Result<()> {
        let (bucket, resource) = self.authorize_management(requester, name).await?;
        self.node.check_residency(&bucket.tenant)?;
        self.node.require_data(Action::RecordDelete, &bucket.tenant, bucket.id)?;
        let rows = self.bucket_rows(&bucket, Action::TableRead)?;
        require_empty(&rows).await?;
        if bucket.tenant.allowed_regions.len() > 1 {
            rows.converge().await?;
            require_empty(&rows).await?;
        }
        let draft =
            AuditDraft { resource: Some(resource), ..self.node.caller_draft(requester, audit::Action::TableDelete) };
        match self
            .node
            .submit_control(&ControlCommand::DropTable { tenant: bucket.tenant.id, table: bucket.id, draft })
            .await?
        {
            ControlOutcome::Table(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Error::InvalidBucketState(reason)),
            _ => Err(Error::NoSuchBucket),
        }
    }

    pub(crate) async fn session_tenant(&self, requester: &Requester) -> Result<Arc<Tenant>> {
        let name = self.node.tenant_name(requester.session.tenant()).unwrap_or_default();
        Ok(self.node.authorize_tenant(requester, &name).await?)
    }

    /// Returns the session's tenant. If the bucket is unknown, first makes sure that this node's control plane is
    /// current.
    async fn tenant_for_bucket(&self, requester: &Requester, bucket: &str) -> Result<Arc<Tenant>> {
        let tenant = self.session_tenant(requester).await?;
        if tenant.bucket(bucket).is_some() || !self.node.control.group.has_live_leader() {
            return Ok(tenant);
        }
        self.node.confirmed_now_ms().await;
        self.session_tenant(requester).await
    }

    /// Returns a bucket that a session may manage, with its name in the audit log.
    pub(super) async fn authorize_management(&self, requester: &Requester, name: &str) -> Result<(Bucket, String)> {
        let tenant = self.tenant_for_bucket(requester, name).await?;
        let truncated_name: String = name.chars().take(model::limit::NAME_BYTES_MAX).collect();
        let resource = format!("tenants/{}/tables/{truncated_name}", tenant.name);
        self.node.authorize(requester, Action::BucketManage, tenant.id, &resource).await?;
        let bucket = tenant.bucket(name).and_then(|table| self.to_bucket(&tenant, table, Action::TableRead));
        Ok((bucket.ok_or(Error::NoSuchBucket)?, resource))
    }

    fn to_bucket(&self, tenant: &Arc<Tenant>, table: &Table, action: Action) -> Option<Bucket> {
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
            authorized_action: action,
        })
    }

    fn bucket_from_outcome(&self, tenant: &Arc<Tenant>, outcome: ControlOutcome) -> Result<Bucket> {
        match outcome {
            ControlOutcome::Table(table) => self
                .to_bucket(tenant, &table, Action::TableRead)
                .ok_or_else(|| Error::unavailable("the bucket was created, and this node does not know it yet")),
            ControlOutcome::Exists => Err(Error::unavailable("the bucket was changed concurrently; nothing was done")),
            ControlOutcome::Invalid(reason) => Err(Error::InvalidBucketState(reason)),
            _ => Err(Error::NoSuchBucket),
        }
    }
}

fn audit_values(settings: &BucketSettings, limits: &BucketLimits) -> serde_json::Value {
    let mut values = serde_json::json!({"bucket": settings, "limits": limits});
    if let Some(days) = limits.move_out_days {
        values["limits"]["move_out_days"] = days.into();
    }
    values
}

fn check_remote_copies(tenant: &Tenant, settings: &BucketSettings) -> Result<()> {
    let other_regions = tenant.allowed_regions.len().saturating_sub(1);
    if usize::from(settings.remote_copies) > other_regions {
        return Err(Error::Invalid(format!("this tenant's data may be in {other_regions} other regions only")));
    }
    Ok(())
}

/// Fails if a list of the bucket's versions would show any.
async fn require_empty(rows: &BucketRows<'_>) -> Result<()> {
    let mut scan = rows.scan(RowKind::Version.prefix_span(""));
    let mut deleted_name = None;
    while let Some(stored) = scan.next().await? {
        let Row::Version(version) = stored.row else { continue };
        let is_replaced = version.is_null && deleted_name.as_ref() == Some(&version.name);
        if version.body != VersionBody::Deletion && !is_replaced {
            return Err(Error::BucketNotEmpty);
        }
        deleted_name = Some(version.name);
    }
    Ok(())
}

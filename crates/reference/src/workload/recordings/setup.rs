//! Creates a tenant's buckets and the service accounts that work with them.

use crate::model::recording::Bucket;
use crate::workload::client::Client;
use crate::workload::run::{ServiceAccounts, items};
use crate::{Feature, Route};
use serde_json::{Value, json};

const PLAIN: Bucket = Bucket { name: "voicemail", is_versioned: false, has_lock: false, is_remote: false };
const VERSIONED: Bucket = Bucket { name: "calls", is_versioned: true, ..PLAIN };
const LOCKED: Bucket = Bucket { name: "evidence", has_lock: true, ..VERSIONED };
const REMOTE: Bucket = Bucket { name: "mirrored", is_remote: true, ..VERSIONED };

impl Client {
    /// Creates the buckets, and waits until every node of the tenant lists them.
    pub async fn create_buckets(&self) -> Result<(), String> {
        let run = &self.run;
        let tenant = self.tenant();
        let first_node = run.first_node(tenant.home());
        let mut buckets = vec![PLAIN, VERSIONED];
        // A lock would keep a deleted tenant from being erased.
        buckets.extend((!self.is_deletable_tenant() || !self.has_feature(Feature::TenantDeletion)).then_some(LOCKED));
        buckets.extend((self.has_feature(Feature::Durability) && tenant.regions().len() > 1).then_some(REMOTE));
        let create = |body: Value| self.as_admin(Route::CreateBucket.call(&[tenant.name])).json(body);
        let bucket_call = |route: Route, name: &str| self.as_admin(route.call(&[tenant.name, name]));
        for bucket in &buckets {
            let copies = u8::from(bucket.is_remote);
            let body = json!({"name": bucket.name, "object_lock": bucket.has_lock, "remote_copies": copies});
            run.must_send(first_node, &create(body)).await?;
            if bucket.is_versioned {
                let body = json!({"versioning": "enabled", "longest_lock_days": 30});
                run.must_send(first_node, &bucket_call(Route::ChangeBucket, bucket.name).json(body)).await?;
            }
            if crate::uses_object_store(run.swarm.seed) {
                run.must_send(
                    first_node,
                    &bucket_call(Route::ChangeBucket, bucket.name).json(json!({"move_out_days": 0})),
                )
                .await?;
            }
            let view = run.must_send(first_node, &bucket_call(Route::Bucket, bucket.name)).await?.body;
            if view["object_lock"] != bucket.has_lock || (view["versioning"] == "enabled") != bucket.is_versioned {
                return Err(format!("{bucket:?} is shown as {view}"));
            }
        }
        run.must_send(first_node, &create(json!({"name": "unused"}))).await?;
        let quota = json!({"quota": {"stored_bytes": self.is_deletable_tenant().then_some(1 << 30)}});
        run.must_send(first_node, &Route::ChangeTenant.call(&[tenant.name]).bearer(&run.admin_token).json(quota))
            .await?;
        let tables: Value = buckets.iter().map(|bucket| (bucket.name, Value::Null)).collect();
        let grants = json!([{"role": "agent", "tables": tables}, {"role": "custodian"}, {"role": "bucket-admin"}]);
        let custodian = self.create_service_account("custodian", grants).await?;
        // No run reaches these times, so the rules must purge nothing.
        let rules =
            json!([{"expire_days": 30, "noncurrent_days": 1, "prefix": "x"}, {"id": "all", "noncurrent_days": 30}]);
        let call = Route::ChangeBucket.call(&[tenant.name, VERSIONED.name]).bearer(&custodian);
        run.must_send(first_node, &call.json(json!({"lifecycle": rules}))).await?;
        let unauthorised =
            self.create_service_account("stranger", json!([{"role": "agent", "tables": {"marks": ["n"]}}])).await?;
        tenant.service_accounts.get_or_init(|| ServiceAccounts { custodian, unauthorised });
        run.must_send(first_node, &bucket_call(Route::DeleteBucket, "unused")).await?;
        // All changes are in one log, so a node that lists these buckets and no other has their last settings.
        let list = self.as_admin(Route::Buckets.call(&[tenant.name]));
        let versioned_count = buckets.iter().filter(|bucket| bucket.is_versioned).count();
        for node in run.nodes(tenant.regions()) {
            let check_listed = async || {
                let list = run.try_send(node, &list).await?;
                let listed = items(&list, "buckets");
                let enabled_count = listed.iter().filter(|entry| entry["versioning"] == "enabled").count();
                match (listed.len(), enabled_count) == (buckets.len(), versioned_count) {
                    true => Ok(()),
                    false => Err(format!("{} lists {}", run.node_name(node), list.body)),
                }
            };
            run.retry(&check_listed).await?;
        }
        self.model().recordings.buckets = buckets;
        Ok(())
    }

    /// Creates a service account, and returns its secret.
    async fn create_service_account(&self, name: &str, grants: Value) -> Result<String, String> {
        let tenant = self.tenant();
        let body = json!({"name": format!("{}-{name}", tenant.name), "tenant": tenant.name, "grants": grants});
        let call = self.as_admin(Route::CreateServiceAccount.call(&[])).json(body);
        let created = self.run.must_send(self.run.first_node(tenant.home()), &call).await?;
        Ok(created.body["secret"].as_str().unwrap_or_default().to_owned())
    }
}

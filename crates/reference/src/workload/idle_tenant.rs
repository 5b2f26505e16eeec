//! Writes and checks the [idle tenant](super::run::IdleTenant) of a mixed seed. No client writes it, so the workload
//! knows its exact content.

use super::run::{IDLE_TENANT, RunState, items};
use super::setup;
use super::verify::{CheckResult, service_violation};
use crate::Check;
use crate::route::{ApiCall, Route};
use serde_json::json;

/// Returns the bytes of a recording in base64.
fn recording_base64(name: &str) -> String {
    name.repeat(400)
}

impl RunState {
    /// Creates the idle tenant in the first region, unless it exists.
    pub(super) async fn create_idle_tenant(&self) -> Result<(), String> {
        if !self.idle_tenant.lock().agent_token.is_empty() {
            return Ok(());
        }
        let node = self.first_node(0);
        let regions = [self.region_name(0)];
        // In this class, a region with no other tenant makes backups only on request.
        let tenant = json!({"name": IDLE_TENANT, "allowed_regions": regions, "continuity_class": 3});
        self.must_send(node, &Route::CreateTenant.call(&[]).bearer(&self.admin_token).json(tenant)).await?;
        let admin = setup::create_user(self, &self.admin_token, IDLE_TENANT, "tenant-admin").await?;
        let send = async |route: Route, body| {
            self.must_send(node, &route.call(&[IDLE_TENANT]).bearer(&admin).json(body)).await
        };
        send(Route::CreateTable, json!({"name": "files", "fields": [{"name": "text", "kind": "text"}]})).await?;
        send(Route::CreateBucket, json!({"name": "calls", "object_lock": true})).await?;
        let grants = json!([{"role": "agent", "tables": {"files": null, "calls": null}}]);
        let service_account =
            send(Route::CreateServiceAccount, json!({"name": "archivist", "tenant": IDLE_TENANT, "grants": grants}))
                .await?;
        let mut idle_tenant = self.idle_tenant.lock();
        idle_tenant.admin_token = admin;
        idle_tenant.agent_token = service_account.body["secret"].as_str().unwrap_or_default().to_owned();
        Ok(())
    }

    pub(super) fn idle_tenant_call(&self, route: Route, table: &str, key: &str) -> ApiCall {
        route.call(&[IDLE_TENANT, table, key]).bearer(&self.idle_tenant.lock().agent_token)
    }

    pub(super) fn idle_tenant_node(&self) -> crate::Node {
        let region = self.idle_tenant.lock().region;
        self.first_node(region)
    }

    pub(super) async fn put_idle_tenant_record(&self, node: crate::Node, key: &str, text: &str) -> CheckResult {
        let put = json!({"op": "put", "table": "files", "key": key, "fields": {"text": text}, "overwrite": true});
        let call = self.idle_tenant_call(Route::Transact, "", "").json(json!({"operations": [put]}));
        self.must_send(node, &call).await.map(drop).map_err(service_violation)
    }

    /// Adds records and recordings, and has them backed up.
    pub(super) async fn grow_idle_tenant(&self) -> CheckResult {
        let node = self.idle_tenant_node();
        for number in 0..3 {
            let name = format!("c{}x{number}", self.now().as_millis());
            self.put_idle_tenant_record(node, &name, &name).await?;
            let upload = self
                .idle_tenant_call(Route::Upload, "calls", "")
                .json(json!({"name": name, "content": recording_base64(&name)}));
            let uploaded = self.must_send(node, &upload).await.map_err(service_violation)?;
            self.idle_tenant.lock().files.insert(name, uploaded.body["id"].as_str().unwrap_or_default().to_owned());
        }
        self.back_up(node.region).await.map_err(|error| (Check::Backups, error))
    }

    /// Places a legal hold, which must outlast a restore to an earlier time.
    pub(super) async fn hold_idle_tenant_recording(&self) -> CheckResult {
        let Some(name) = self.idle_tenant.lock().files.keys().last().cloned() else { return Ok(()) };
        let hold = self.idle_tenant_call(Route::Lock, "calls", "").query("name", &name).json(json!({"hold": true}));
        self.must_send(self.idle_tenant_node(), &hold).await.map_err(service_violation)?;
        self.idle_tenant.lock().held_recordings.insert(name);
        Ok(())
    }

    pub(super) async fn verify_idle_tenant(&self) -> CheckResult {
        let node = self.idle_tenant_node();
        let idle_tenant = self.idle_tenant.lock().clone();
        let read = async |call: ApiCall| {
            self.must_send(node, &call).await.map(|response| response.body).map_err(|error| (Check::Losses, error))
        };
        for name in idle_tenant.files.keys() {
            let record = read(self.idle_tenant_call(Route::Get, "files", name)).await?;
            let bytes = read(self.idle_tenant_call(Route::Content, "calls", "").query("name", name)).await?;
            let view = read(self.idle_tenant_call(Route::Recording, "calls", "").query("name", name)).await?;
            let is_held = view["lock"]["hold"] == true;
            if record["fields"]["text"] != *name
                || bytes["content"] != recording_base64(name)
                || is_held != idle_tenant.held_recordings.contains(name)
            {
                return Err((Check::Losses, format!("{IDLE_TENANT}/{name} differs from its write: {record}, {view}")));
            }
        }
        Ok(())
    }

    /// Waits until a majority of the nodes has each file again.
    pub(super) async fn wait_for_idle_tenant_files(&self, node: crate::Node) -> CheckResult {
        self.must_send(node, &Route::CheckFiles.call(&[]).bearer(&self.admin_token))
            .await
            .map_err(service_violation)?;
        let check_complete = async || {
            let convergence = self.try_send(node, &Route::Convergence.call(&[]).bearer(&self.admin_token)).await?;
            let missing =
                items(&convergence, "lacking").iter().map(ToString::to_string).find(|line| line.contains(IDLE_TENANT));
            missing.map_or(Ok(()), Err)
        };
        self.retry(&check_complete).await.map_err(|error| (Check::Losses, error))
    }
}

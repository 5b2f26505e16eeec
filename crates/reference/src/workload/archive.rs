//! Writes and checks the [idle tenant](super::run::Archive) of a mixed seed. No client writes it, so the workload knows
//! its exact content.

use super::run::{ARCHIVE, Run, items};
use super::setup;
use super::verify::{Verdict, no_service};
use crate::Check;
use crate::route::{Call, Route};
use serde_json::json;

/// Returns the bytes of a recording in base64.
fn content(name: &str) -> String {
    name.repeat(400)
}

impl Run {
    /// Creates the idle tenant in the first region, unless it exists.
    pub(super) async fn create_archive(&self) -> Result<(), String> {
        if !self.archive.lock().agent.is_empty() {
            return Ok(());
        }
        let node = self.first_node(0);
        let regions = [self.region_name(0)];
        // In this class, a region with no other tenant makes backups only on request.
        let tenant = json!({"name": ARCHIVE, "allowed_regions": regions, "continuity_class": 3});
        self.must_send(node, &Route::CreateTenant.call(&[]).bearer(&self.admin).json(tenant)).await?;
        let admin = setup::person(self, &self.admin, ARCHIVE, "tenant-admin").await?;
        let send =
            async |route: Route, body| self.must_send(node, &route.call(&[ARCHIVE]).bearer(&admin).json(body)).await;
        send(Route::CreateTable, json!({"name": "files", "fields": [{"name": "text", "kind": "text"}]})).await?;
        send(Route::CreateBucket, json!({"name": "calls", "object_lock": true})).await?;
        let grants = json!([{"role": "agent", "tables": {"files": null, "calls": null}}]);
        let program =
            send(Route::CreateServiceAccount, json!({"name": "archivist", "tenant": ARCHIVE, "grants": grants}))
                .await?;
        let mut archive = self.archive.lock();
        archive.admin = admin;
        archive.agent = program.body["secret"].as_str().unwrap_or_default().to_owned();
        Ok(())
    }

    pub(super) fn archive_call(&self, route: Route, table: &str, key: &str) -> Call {
        route.call(&[ARCHIVE, table, key]).bearer(&self.archive.lock().agent)
    }

    pub(super) fn archive_node(&self) -> crate::Node {
        let region = self.archive.lock().region;
        self.first_node(region)
    }

    pub(super) async fn put_in_archive(&self, node: crate::Node, key: &str, text: &str) -> Verdict {
        let put = json!({"op": "put", "table": "files", "key": key, "fields": {"text": text}, "overwrite": true});
        let call = self.archive_call(Route::Transact, "", "").json(json!({"operations": [put]}));
        self.must_send(node, &call).await.map(drop).map_err(no_service)
    }

    /// Adds records and recordings, and has them backed up.
    pub(super) async fn add_to_archive(&self) -> Verdict {
        let node = self.archive_node();
        for number in 0..3 {
            let name = format!("c{}x{number}", self.now().as_millis());
            self.put_in_archive(node, &name, &name).await?;
            let upload =
                self.archive_call(Route::Upload, "calls", "").json(json!({"name": name, "content": content(&name)}));
            let stored = self.must_send(node, &upload).await.map_err(no_service)?;
            self.archive.lock().files.insert(name, stored.body["id"].as_str().unwrap_or_default().to_owned());
        }
        self.back_up(node.region).await.map_err(|why| (Check::Backups, why))
    }

    /// Places a legal hold, which must outlast a restore to an earlier time.
    pub(super) async fn hold_in_archive(&self) -> Verdict {
        let Some(name) = self.archive.lock().files.keys().last().cloned() else { return Ok(()) };
        let hold = self.archive_call(Route::Lock, "calls", "").query("name", &name).json(json!({"hold": true}));
        self.must_send(self.archive_node(), &hold).await.map_err(no_service)?;
        self.archive.lock().held.insert(name);
        Ok(())
    }

    pub(super) async fn verify_archive(&self) -> Verdict {
        let node = self.archive_node();
        let archive = self.archive.lock().clone();
        let read = async |call: Call| {
            self.must_send(node, &call).await.map(|one| one.body).map_err(|why| (Check::Losses, why))
        };
        for name in archive.files.keys() {
            let record = read(self.archive_call(Route::Get, "files", name)).await?;
            let bytes = read(self.archive_call(Route::Content, "calls", "").query("name", name)).await?;
            let view = read(self.archive_call(Route::Recording, "calls", "").query("name", name)).await?;
            let is_held = view["lock"]["hold"] == true;
            if record["fields"]["text"] != *name
                || bytes["content"] != content(name)
                || is_held != archive.held.contains(name)
            {
                return Err((Check::Losses, format!("{ARCHIVE}/{name} differs from its write: {record}, {view}")));
            }
        }
        Ok(())
    }

    /// Waits until a majority of the nodes has each file again.
    pub(super) async fn await_archive_files(&self, node: crate::Node) -> Verdict {
        self.must_send(node, &Route::CheckFiles.call(&[]).bearer(&self.admin)).await.map_err(no_service)?;
        let has_all = async || {
            let found = self.attempt(node, &Route::Convergence.call(&[]).bearer(&self.admin)).await?;
            let lack = items(&found, "lacking").iter().map(ToString::to_string).find(|line| line.contains(ARCHIVE));
            lack.map_or(Ok(()), Err)
        };
        self.retry(&has_all).await.map_err(|why| (Check::Losses, why))
    }
}

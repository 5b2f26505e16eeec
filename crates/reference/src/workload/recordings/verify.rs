//! The end of a run: every region lists what must stay and nothing that is gone, and its audit log has every listen.

use crate::model::recording::RecordingVersion;
use crate::workload::client::Client;
use crate::workload::run::{items, next_page_token};
use crate::{Check, Route};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The number of versions that are purged in the healthy cluster, and whose files must then go.
const FINAL_PURGE_COUNT: usize = 3;

impl Client {
    /// All regions must have caught up, and all erasures must have ended.
    pub async fn verify_recordings(&mut self) -> Result<(), (Check, String)> {
        let regions = self.tenant().regions();
        let buckets = self.model().recordings.buckets.clone();
        self.model().recordings.mark_replicated(&regions, self.run.now());
        for (region, bucket) in regions.iter().flat_map(|region| buckets.iter().map(move |bucket| (*region, *bucket))) {
            self.region = region;
            let context = self.request_context();
            let list = async || {
                let listed = self.list_versions(context, bucket, self.tenant().name, 500).await;
                listed.ok_or_else(|| format!("{} does not list {}", self.run.node_name(context.node), bucket.name))
            };
            self.run.retry(&list).await.map_err(|error| (Check::Service, error))?;
        }
        let versions = self.model().recordings.versions.clone();
        let required = || versions.iter().enumerate().filter(|(_, version)| version.must_exist());
        for (number, _) in required() {
            self.region = regions[self.random.index(regions.len())];
            self.wait_for_bytes(number).await?;
        }
        self.check_listens_audited().await.map_err(|error| (Check::Listens, error))?;
        for (number, version) in required()
            .filter(|(_, version)| version.bucket.is_versioned && !version.is_locked())
            .take(FINAL_PURGE_COUNT)
        {
            if self.purge(number, false, false).await {
                self.run.report.lock().purged_recording_ids.extend(version.id.clone());
            }
        }
        // The caller searches the nodes' storage for these tags.
        let erased = (0..versions.len()).filter(|number| versions[*number].is_erased);
        self.run.report.lock().erased_texts.extend(erased.map(|number| self.upload_tag(number)));
        Ok(())
    }

    /// Reads all bytes of a version that must stay.
    // Invariant (recordings): An acknowledged recording keeps all its bytes.
    async fn wait_for_bytes(&mut self, number: usize) -> Result<(), (Check, String)> {
        let deadline = Instant::now() + self.run.settings.timeout;
        while let Err(error) = self.read_content(number, true, None).await {
            if Instant::now() >= deadline || self.run.has_failed() {
                return Err((Check::Bytes, error));
            }
            self.pause(1_000, 1_000).await;
        }
        Ok(())
    }

    /// Checks that each region has an entry for every response with bytes, and that a version's listens show them.
    // Invariant (recordings): Every response with bytes of a recording has its entry in the audit log.
    async fn check_listens_audited(&self) -> Result<(), String> {
        let regions = self.tenant().regions();
        let mut listens = self.model().recordings.listens.clone();
        // A region that the tenant has left may have erased its history.
        listens.retain(|(region, _), _| regions.contains(region) && !self.model().left_regions.contains(region));
        for region in &regions {
            // An entry is found at a node once that has applied it.
            let check_entries = async || {
                let counts = self.count_listen_entries(*region).await?;
                let count = |id: &String| counts.get(id).copied().unwrap_or(0);
                match listens
                    .iter()
                    .find(|((listen_region, id), served)| listen_region == region && count(id) < **served)
                {
                    None => Ok(()),
                    Some(((_, id), served)) => {
                        let name = self.run.region_name(*region);
                        Err(format!("{name} has served bytes of {id} {served} times, and has {} entries", count(id)))
                    }
                }
            };
            self.run.retry(&check_entries).await?;
        }
        let served = |version: &RecordingVersion| {
            listens.iter().filter(|((_, id), _)| version.id.as_ref() == Some(id)).map(|(_, count)| count).sum::<u64>()
        };
        let versions = self.model().recordings.versions.clone();
        let candidates = versions.iter().filter(|version| version.bucket.is_versioned && served(version) > 0);
        let Some(version) = candidates.max_by_key(|version| served(version)) else { return Ok(()) };
        let Some(call) = self.call_by_id(Route::Listens, version) else { return Ok(()) };
        let call = call.bearer(&self.tenant().auditor_token);
        let expected = served(version);
        let check_listens = async || {
            let list = self.run.try_send(self.run.first_node(regions[0]), &call).await?;
            let shown: u64 = items(&list, "listens").iter().filter_map(|listen| listen["requests"].as_u64()).sum();
            (shown >= expected).then_some(()).ok_or_else(|| format!("{expected} listens are shown as {}", list.body))
        };
        self.run.retry(&check_listens).await
    }

    /// Counts the entries of listens in a region, by the id of the version.
    async fn count_listen_entries(&self, region: usize) -> Result<BTreeMap<String, u64>, String> {
        let call = Route::AuditEntries.call(&[]).bearer(&self.tenant().auditor_token);
        let call = call.query("action", "recording.listen").query("limit", 500);
        let node = self.run.first_node(region);
        let mut token = None;
        let mut counts = BTreeMap::new();
        loop {
            let page = self.run.try_send(node, &call.clone().page(token.as_deref())).await?;
            for entry in items(&page, "entries") {
                let id = entry["event"]["resource"].as_str().and_then(|resource| resource.rsplit('/').next());
                *counts.entry(id.unwrap_or_default().to_owned()).or_default() += 1;
            }
            token = next_page_token(&page);
            if token.is_none() {
                return Ok(counts);
            }
        }
    }
}

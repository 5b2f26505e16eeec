//! Uploads, locks, deletions, purges and erasures. Each is entered in the model before it is sent.

use crate::Route;
use crate::model::recording::{Bucket, Lock, RecordingVersion, recording_content};
use crate::workload::client::Client;
use crate::workload::run::RequestOutcome;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The size of the pieces in which recordings are encrypted.
const CHUNK_BYTES: usize = 64 << 10;
/// The length of a retention. No run reaches its end, even by a clock that is hours ahead.
const RETENTION_MS: u64 = 86_400_000;
const LOCKS: [Lock; 4] = [Lock::Hold, Lock::Hold, Lock::Governance, Lock::Compliance];

impl Client {
    fn lock_body(&self, lock: Lock) -> Value {
        let until_ms = self.run.cluster.unix_ms() + RETENTION_MS;
        match lock {
            Lock::Hold => json!({"hold": true}),
            Lock::Governance => json!({"retention": {"mode": "governance", "until_ms": until_ms}}),
            Lock::Compliance => json!({"retention": {"mode": "compliance", "until_ms": until_ms}}),
        }
    }

    fn random_size(&mut self) -> usize {
        match self.random.below(50) {
            0..3 => 0,
            3 => CHUNK_BYTES - 1 + self.random.index(3),
            4 => 2 * CHUNK_BYTES + self.random.index(CHUNK_BYTES),
            _ => 1 + self.random.index(600),
        }
    }

    /// Uploads under a new name, or under the name of an earlier upload.
    pub(super) async fn upload_random(&mut self) {
        let buckets = self.model().recordings.buckets.clone();
        let earlier = self.random_version().filter(|_| self.random.chance(30)).map(|number| self.version(number));
        let (bucket, name) = match earlier.filter(|earlier| !earlier.is_name_retired) {
            Some(earlier) => (earlier.bucket, Some(earlier.name_number)),
            None => (buckets[self.random.index(buckets.len())], None),
        };
        let lock = (bucket.has_lock && self.random.chance(25)).then(|| LOCKS[self.random.index(LOCKS.len())]);
        self.upload(bucket, name, lock).await;
    }

    /// Returns the number of the upload if it is acknowledged.
    pub(super) async fn upload(&mut self, bucket: Bucket, name: Option<usize>, lock: Option<Lock>) -> Option<usize> {
        let size = self.random_size();
        let context = self.request_context();
        let region = context.node.region;
        let sent_at = context.sent_at;
        let locks = lock.map(|lock| (lock, None)).into_iter().collect();
        let (name, number) = {
            let mut model = self.model();
            let recordings = &mut model.recordings;
            // Another thread may have retired the name since it was chosen.
            let name =
                name.filter(|name| !recordings.versions[*name].is_name_retired).unwrap_or(recordings.versions.len());
            (
                name,
                recordings.add_upload(RecordingVersion {
                    bucket,
                    name_number: name,
                    size,
                    region,
                    sent_at,
                    locks,
                    ..RecordingVersion::default()
                }),
            )
        };
        let body = json!({
            "name": self.recording_name(name),
            "content": STANDARD.encode(recording_content(self.tenant().name, number, size)),
            "content_type": "audio/wav",
            "metadata": {"subject": self.subject_name(name), "tag": self.upload_tag(number)},
            "lock": lock.map_or(json!({}), |lock| self.lock_body(lock)),
        });
        let call = Route::Upload.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent_token).json(body);
        let response = self.send_for_success(context, &call).await?;
        self.check_recording_view(context, &response.body)?;
        let mut model = self.model();
        let now = self.run.now();
        let replaces = !bucket.is_versioned && context.is_certain(&model);
        let versions = &mut model.recordings.versions;
        versions[number].is_remote = bucket.is_remote;
        for earlier in versions[number].predecessors.clone().into_iter().filter(|_| replaces) {
            versions[earlier].removed_at.get_or_insert(now);
            versions[earlier].absent_since.entry(region).or_insert(now);
        }
        Some(number)
    }

    /// Deletes the current version of an upload's name.
    pub(super) async fn delete_name(&mut self, number: usize) {
        let version = self.version(number);
        let context = self.request_context();
        self.model().recordings.retire_name(version.name_number, !version.bucket.is_versioned);
        let call = self.call_by_name(Route::DeleteRecording, &version).bearer(&self.tenant().agent_token);
        self.send_valid(context, &call).await;
    }

    pub(super) async fn purge_as_random_role(&mut self, number: usize) {
        let is_custodian = self.random.chance(30);
        let bypasses = self.random.chance(50);
        self.purge(number, is_custodian, bypasses).await;
    }

    /// Returns whether the response proves that the version is gone.
    pub(super) async fn purge(&mut self, number: usize, is_custodian: bool, bypasses: bool) -> bool {
        let Some(call) = self.call_by_id(Route::DeleteRecording, &self.version(number)) else { return false };
        let context = self.request_context();
        {
            let mut model = self.model();
            let version = &mut model.recordings.versions[number];
            version.removal_attempts += 1;
            version.released_locks.extend((is_custodian && bypasses).then_some(Lock::Governance));
        }
        let token = if is_custodian { &self.service_accounts().custodian } else { &self.tenant().agent_token };
        let call = call.query("bypass", bypasses).bearer(token);
        self.send_for_success(context, &call).await.is_some()
            && self.check_removal(context, number, context.node.region)
    }

    /// Adds a lock to a version, or tries to release its hold.
    pub(super) async fn change_lock(&mut self, number: usize) {
        if self.random.chance(70) {
            let lock = LOCKS[self.random.index(LOCKS.len())];
            return self.place_lock(number, lock).await;
        }
        let version = self.version(number);
        let Some(call) = self.call_by_id(Route::Lock, &version).filter(|_| version.bucket.has_lock) else { return };
        // An agent's attempt must change nothing.
        let is_custodian = self.random.chance(70);
        let context = self.request_context();
        self.model().recordings.versions[number].released_locks.extend(is_custodian.then_some(Lock::Hold));
        let token = if is_custodian { &self.service_accounts().custodian } else { &self.tenant().agent_token };
        self.send_valid(context, &call.bearer(token).json(json!({"hold": false}))).await;
    }

    async fn place_lock(&mut self, number: usize, lock: Lock) {
        let version = self.version(number);
        let Some(call) = self.call_by_id(Route::Lock, &version).filter(|_| version.bucket.has_lock) else { return };
        let context = self.request_context();
        let call = call.bearer(&self.tenant().agent_token).json(self.lock_body(lock));
        if self.send_for_success(context, &call).await.is_some() {
            self.check_lock(context, number, lock);
        }
    }

    /// Requests a retention beyond the bucket's longest lock, which must be refused.
    pub(super) async fn request_excessive_lock(&mut self, number: usize) {
        let body =
            json!({"retention": {"mode": "compliance", "until_ms": self.run.cluster.unix_ms() + 400 * RETENTION_MS}});
        let node = self.random_node();
        let call = self.call_by_name(Route::Lock, &self.version(number)).bearer(&self.tenant().agent_token).json(body);
        if let RequestOutcome::Done(response) = self.run.send(node, &call).await {
            self.run.report_unexpected(node, &call, &response);
        }
    }

    pub(super) async fn change_tags(&mut self, number: usize) {
        let (Some(call), context) = (self.call_by_id(Route::Tag, &self.version(number)), self.request_context()) else {
            return;
        };
        let index = {
            let tag_changes = &mut self.model().recordings.versions[number].tag_changes;
            tag_changes.push((context.sent_at, None));
            tag_changes.len() - 1
        };
        let call = call
            .bearer(&self.tenant().agent_token)
            .json(json!({"tags": {"note": format!("{}{index}", self.upload_tag(number))}}));
        if self.send_for_success(context, &call).await.is_some() {
            let mut model = self.model();
            model.recordings.versions[number].tag_changes[index].1 = context.is_certain(&model).then(|| self.run.now());
        }
    }

    /// Adds the upload's tag as a second subject, so that the search for erased tags covers it.
    pub(super) async fn add_subject(&mut self, number: usize) {
        let (Some(call), context) =
            (self.call_by_id(Route::AddSubjects, &self.version(number)), self.request_context())
        else {
            return;
        };
        let call = call.bearer(&self.tenant().agent_token).json(json!({"subjects": [self.upload_tag(number)]}));
        if self.send_for_success(context, &call).await.is_some() {
            let mut model = self.model();
            model.recordings.versions[number].subject_added_at = context.is_certain(&model).then(|| self.run.now());
        }
    }

    /// Rotates the tenant's key, as far as it gets. That changes nothing which a client sees.
    pub(super) async fn rotate_key(&mut self) {
        let call = self.as_admin(Route::RotateRecordingKey.call(&[self.tenant().name]));
        let context = self.request_context();
        let mut position = json!({});
        while let Some(next) = self.send_for_success(context, &call.clone().json(position)).await
            && next.body["resume"].is_string()
        {
            position = next.body;
        }
    }

    /// Purges a new version in this region while it gets a hold in the home region. At most one of both may succeed.
    pub(super) async fn race_purge_and_hold(&mut self) {
        let bucket = self.model().recordings.buckets.iter().copied().find(|bucket| bucket.has_lock);
        let Some(bucket) = bucket else { return };
        let Some(number) = self.upload(bucket, None, None).await else { return };
        let mut concurrent_client = self.new_peer();
        concurrent_client.region = concurrent_client.tenant().home();
        // The home region gets the version meanwhile.
        self.pause(100, 250).await;
        let hold = async {
            concurrent_client.pause(0, 120).await;
            concurrent_client.place_lock(number, Lock::Hold).await;
        };
        tokio::join!(hold, self.purge(number, false, false));
    }

    /// Erases the versions of an upload's name, by that name or by their subject.
    pub(super) async fn erase_name(&mut self, number: usize) {
        let RecordingVersion { bucket, name_number: name, .. } = self.version(number);
        let context = self.request_context();
        let body = match self.random.chance(70) {
            true => json!({"subjects": [self.subject_name(name)]}),
            false => json!({"records": {bucket.name: [self.recording_name(name)]}}),
        };
        self.model().recordings.retire_name(name, true);
        let call = self.as_admin(Route::Erase.call(&[self.tenant().name])).json(body);
        let RequestOutcome::Done(response) = self.run.send(context.node, &call).await else { return };
        let Some(retained) = response.body["recordings"]["retained_versions"].as_array() else {
            return self.run.report_unexpected(context.node, &call, &response);
        };
        let numbers = self.model().recordings.versions_with_name(name);
        for number in numbers {
            let version = self.version(number);
            let is_this_version = |entry: &Value| entry["id"].as_str() == version.id.as_deref();
            if !retained.iter().any(is_this_version) && self.check_removal(context, number, context.home) {
                // A version that was purged before is in no erasure, and a restore may bring it back.
                self.model().recordings.versions[number].is_erased |=
                    version.removal_attempts == 1 && !version.may_be_lost;
            }
        }
    }
}

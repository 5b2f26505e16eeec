//! Uploads, locks, deletions, purges and erasures. Each is entered in the model before it is sent.

use crate::Route;
use crate::model::recording::{Bucket, Lock, Version, content};
use crate::workload::client::Client;
use crate::workload::run::Outcome;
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

    fn size(&mut self) -> usize {
        match self.random.below(50) {
            0..3 => 0,
            3 => CHUNK_BYTES - 1 + self.random.index(3),
            4 => 2 * CHUNK_BYTES + self.random.index(CHUNK_BYTES),
            _ => 1 + self.random.index(600),
        }
    }

    /// Uploads under a new name, or under that of an earlier upload.
    pub(super) async fn upload_any(&mut self) {
        let buckets = self.model().recordings.buckets.clone();
        let earlier = self.any_version().filter(|_| self.random.percent(30)).map(|number| self.version(number));
        let (bucket, name) = match earlier.filter(|earlier| !earlier.is_closed) {
            Some(earlier) => (earlier.bucket, Some(earlier.name)),
            None => (buckets[self.random.index(buckets.len())], None),
        };
        let lock = (bucket.has_lock && self.random.percent(25)).then(|| LOCKS[self.random.index(LOCKS.len())]);
        self.upload(bucket, name, lock).await;
    }

    /// Returns the number of the upload if it is acknowledged.
    pub(super) async fn upload(&mut self, bucket: Bucket, name: Option<usize>, lock: Option<Lock>) -> Option<usize> {
        let size = self.size();
        let asked = self.ask();
        let region = asked.node.region;
        let sent = asked.sent;
        let locks = lock.map(|lock| (lock, None)).into_iter().collect();
        let (name, number) = {
            let mut model = self.model();
            let all = &mut model.recordings;
            // Another thread may have retired the name since it was chosen.
            let name = name.filter(|name| !all.versions[*name].is_closed).unwrap_or(all.versions.len());
            (name, all.add(Version { bucket, name, size, region, sent, locks, ..Version::default() }))
        };
        let body = json!({
            "name": self.name_of(name),
            "content": STANDARD.encode(content(self.tenant().name, number, size)),
            "content_type": "audio/wav",
            "metadata": {"subject": self.subject_of(name), "tag": self.tag_of(number)},
            "lock": lock.map_or(json!({}), |lock| self.lock_body(lock)),
        });
        let call = Route::Upload.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent).json(body);
        let response = self.succeed(asked, &call).await?;
        self.judge_view(asked, &response.body)?;
        let mut model = self.model();
        let now = self.run.now();
        let replaces = !bucket.is_versioned && asked.is_certain(&model);
        let versions = &mut model.recordings.versions;
        versions[number].is_remote = bucket.is_remote;
        for earlier in versions[number].follows.clone().into_iter().filter(|_| replaces) {
            versions[earlier].removed.get_or_insert(now);
            versions[earlier].gone_in.entry(region).or_insert(now);
        }
        Some(number)
    }

    /// Deletes the current version of an upload's name.
    pub(super) async fn delete_name(&mut self, number: usize) {
        let version = self.version(number);
        let asked = self.ask();
        self.model().recordings.close(version.name, !version.bucket.is_versioned);
        let call = self.by_name(Route::DeleteRecording, &version).bearer(&self.tenant().agent);
        self.exchange(asked, &call).await;
    }

    pub(super) async fn purge_any(&mut self, number: usize) {
        let is_custodian = self.random.percent(30);
        let bypasses = self.random.percent(50);
        self.purge(number, is_custodian, bypasses).await;
    }

    /// Returns whether the response proves that the version is gone.
    pub(super) async fn purge(&mut self, number: usize, is_custodian: bool, bypasses: bool) -> bool {
        let Some(call) = self.by_id(Route::DeleteRecording, &self.version(number)) else { return false };
        let asked = self.ask();
        {
            let mut model = self.model();
            let version = &mut model.recordings.versions[number];
            version.removals += 1;
            version.lifted.extend((is_custodian && bypasses).then_some(Lock::Governance));
        }
        let token = if is_custodian { &self.programs().custodian } else { &self.tenant().agent };
        let call = call.query("bypass", bypasses).bearer(token);
        self.succeed(asked, &call).await.is_some() && self.judge_removed(asked, number, asked.node.region)
    }

    /// Adds a lock to a version, or tries to release its hold.
    pub(super) async fn change_lock(&mut self, number: usize) {
        if self.random.percent(70) {
            let lock = LOCKS[self.random.index(LOCKS.len())];
            return self.place_lock(number, lock).await;
        }
        let version = self.version(number);
        let Some(call) = self.by_id(Route::Lock, &version).filter(|_| version.bucket.has_lock) else { return };
        // An agent's attempt must change nothing.
        let is_custodian = self.random.percent(70);
        let asked = self.ask();
        self.model().recordings.versions[number].lifted.extend(is_custodian.then_some(Lock::Hold));
        let token = if is_custodian { &self.programs().custodian } else { &self.tenant().agent };
        self.exchange(asked, &call.bearer(token).json(json!({"hold": false}))).await;
    }

    async fn place_lock(&mut self, number: usize, lock: Lock) {
        let version = self.version(number);
        let Some(call) = self.by_id(Route::Lock, &version).filter(|_| version.bucket.has_lock) else { return };
        let asked = self.ask();
        let call = call.bearer(&self.tenant().agent).json(self.lock_body(lock));
        if self.succeed(asked, &call).await.is_some() {
            self.judge_locked(asked, number, lock);
        }
    }

    /// Requests a retention beyond the bucket's longest lock, which must be refused.
    pub(super) async fn exceed_lock(&mut self, number: usize) {
        let body =
            json!({"retention": {"mode": "compliance", "until_ms": self.run.cluster.unix_ms() + 400 * RETENTION_MS}});
        let node = self.node();
        let call = self.by_name(Route::Lock, &self.version(number)).bearer(&self.tenant().agent).json(body);
        if let Outcome::Done(response) = self.run.send(node, &call).await {
            self.run.unexpected(node, &call, &response);
        }
    }

    pub(super) async fn change_tags(&mut self, number: usize) {
        let (Some(call), asked) = (self.by_id(Route::Tag, &self.version(number)), self.ask()) else { return };
        let at = {
            let all = &mut self.model().recordings.versions[number].taggings;
            all.push((asked.sent, None));
            all.len() - 1
        };
        let call =
            call.bearer(&self.tenant().agent).json(json!({"tags": {"note": format!("{}{at}", self.tag_of(number))}}));
        if self.succeed(asked, &call).await.is_some() {
            let mut model = self.model();
            model.recordings.versions[number].taggings[at].1 = asked.is_certain(&model).then(|| self.run.now());
        }
    }

    /// Adds the upload's tag as a second subject, so that the search for erased tags covers it.
    pub(super) async fn add_subject(&mut self, number: usize) {
        let (Some(call), asked) = (self.by_id(Route::AddSubjects, &self.version(number)), self.ask()) else { return };
        let call = call.bearer(&self.tenant().agent).json(json!({"subjects": [self.tag_of(number)]}));
        if self.succeed(asked, &call).await.is_some() {
            let mut model = self.model();
            model.recordings.versions[number].subject_added = asked.is_certain(&model).then(|| self.run.now());
        }
    }

    /// Rotates the tenant's key, as far as it gets. That changes nothing which a client sees.
    pub(super) async fn rotate_key(&mut self) {
        let call = self.as_admin(Route::RotateRecordingKey.call(&[self.tenant().name]));
        let asked = self.ask();
        let mut position = json!({});
        while let Some(next) = self.succeed(asked, &call.clone().json(position)).await
            && next.body["resume"].is_string()
        {
            position = next.body;
        }
    }

    /// Purges a new version in this region while it gets a hold in the home region. At most one of both may succeed.
    pub(super) async fn contest(&mut self) {
        let bucket = self.model().recordings.buckets.iter().copied().find(|bucket| bucket.has_lock);
        let Some(bucket) = bucket else { return };
        let Some(number) = self.upload(bucket, None, None).await else { return };
        let mut rival = self.companion();
        rival.region = rival.tenant().home();
        // The home region gets the version meanwhile.
        self.pause(100, 250).await;
        let hold = async {
            rival.pause(0, 120).await;
            rival.place_lock(number, Lock::Hold).await;
        };
        tokio::join!(hold, self.purge(number, false, false));
    }

    /// Erases the versions of an upload's name, by that name or by their subject.
    pub(super) async fn erase_name(&mut self, number: usize) {
        let Version { bucket, name, .. } = self.version(number);
        let asked = self.ask();
        let body = match self.random.percent(70) {
            true => json!({"subjects": [self.subject_of(name)]}),
            false => json!({"records": {bucket.name: [self.name_of(name)]}}),
        };
        self.model().recordings.close(name, true);
        let call = self.as_admin(Route::Erase.call(&[self.tenant().name])).json(body);
        let Outcome::Done(response) = self.run.send(asked.node, &call).await else { return };
        let Some(retained) = response.body["recordings"]["retained_versions"].as_array() else {
            return self.run.unexpected(asked.node, &call, &response);
        };
        let all = self.model().recordings.named(name);
        for number in all {
            let version = self.version(number);
            let is_it = |kept: &Value| kept["id"].as_str() == version.id.as_deref();
            if !retained.iter().any(is_it) && self.judge_removed(asked, number, asked.home) {
                // A version that was purged before is in no erasure, and a restore may bring it back.
                self.model().recordings.versions[number].is_erased |= version.removals == 1 && !version.may_be_lost;
            }
        }
    }
}

//! A consumer of a bucket's feed, which moves between regions. It starts again after a loss, a restore or a move.

use super::request::Asked;
use crate::model::recording::{Bucket, Version};
use crate::workload::client::Client;
use crate::workload::run::{Outcome, items};
use crate::{Check, Response, Route};
use std::collections::BTreeSet;
use std::time::Duration;

struct Followed {
    token: String,
    first: Asked,
    /// The time of the first response. Later uploads are after its position.
    since: Duration,
    /// The ids of the versions whose uploads have arrived.
    uploads: BTreeSet<String>,
}

impl Client {
    /// Follows the bucket with this number until the run is over.
    pub async fn follow_bucket(mut self, bucket: usize) {
        let bucket = self.model().recordings.buckets[bucket];
        let mut followed = None::<Followed>;
        while self.pause(100, 1_500).await {
            if self.random.percent(20) {
                self.switch_region();
            }
            let asked = self.ask();
            let wait = self.random.below(2);
            followed.take_if(|followed| !followed.first.is_certain(&self.model()));
            let call = Route::BucketChanges.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent);
            let call = call.query("wait", wait).query("limit", self.random.between(2, 20));
            let call = followed.iter().fold(call, |call, followed| call.header("holdfast-session", &followed.token));
            match (self.run.send(asked.node, &call).await, &mut followed) {
                (Outcome::Done(response), None) => {
                    let since = self.run.now();
                    let uploads = BTreeSet::new();
                    followed = response.session.map(|token| Followed { token, first: asked, since, uploads });
                }
                (Outcome::Done(response), Some(followed)) => {
                    let is_whole = wait == 0 && response.body["more"] == false;
                    if let Err(why) = self.take_changes(followed, bucket, &response, is_whole.then_some(asked)) {
                        let node = self.run.name(asked.node);
                        return self.run.violation(Check::Feed, &format!("{node}, bucket {}: {why}", bucket.name));
                    }
                }
                (Outcome::Refused(response), _) if matches!(response.status, 401 | 404 | 409 | 410) => followed = None,
                (Outcome::Refused(response), _) => self.run.unexpected(asked.node, &call, &response),
                (Outcome::Unavailable | Outcome::Unknown, _) => {}
            }
        }
    }

    /// Checks a page of the feed, and advances the cursor. `whole` is the request's context, if the page reaches
    /// all that the region had acknowledged before the request.
    // Invariant (recordings): The feed of a bucket has every upload once, and before its removal.
    fn take_changes(
        &self,
        followed: &mut Followed,
        bucket: Bucket,
        response: &Response,
        whole: Option<Asked>,
    ) -> Result<(), String> {
        let model = self.model();
        if !followed.first.is_certain(&model) {
            return Ok(());
        }
        let since = followed.since;
        let later = || model.recordings.versions.iter().filter(|one| one.bucket == bucket && one.sent > since);
        for change in items(response, "changes") {
            let id = change["version"].as_str().unwrap_or_default();
            let known = later().find(|one| one.id.as_deref() == Some(id));
            match change["kind"].as_str() {
                Some("upload") if !followed.uploads.insert(id.to_owned()) => return Err(format!("{id} came twice")),
                Some("purge" | "erasure") if known.is_some() && !followed.uploads.contains(id) => {
                    return Err(format!("{change} came before its upload"));
                }
                Some("purge" | "erasure") if known.is_some_and(Version::must_stay) => {
                    return Err(format!("{change} is about a version that stays"));
                }
                _ => {}
            }
        }
        followed.token = response.session.clone().unwrap_or_default();
        let is_due = |one: &&Version| whole.is_some_and(|asked| one.was_shown(asked.node.region, asked.sent));
        match later().filter(is_due).filter_map(|one| one.id.as_ref()).find(|id| !followed.uploads.contains(*id)) {
            Some(id) => Err(format!("the upload of {id} is missing")),
            None => Ok(()),
        }
    }
}

//! A consumer of a bucket's feed, which moves between regions. It starts again after a loss, a restore or a move.

use super::request::RequestContext;
use crate::model::recording::{Bucket, RecordingVersion};
use crate::workload::client::Client;
use crate::workload::run::{RequestOutcome, items};
use crate::{Check, Response, Route};
use std::collections::BTreeSet;
use std::time::Duration;

struct BucketCursor {
    token: String,
    start_context: RequestContext,
    /// The time of the first response. Later uploads are after its position.
    started_at: Duration,
    /// The ids of the versions whose uploads have arrived.
    uploads: BTreeSet<String>,
}

impl Client {
    /// Follows the bucket with this number until the run is over.
    pub async fn follow_bucket(mut self, bucket: usize) {
        let bucket = self.model().recordings.buckets[bucket];
        let mut cursor = None::<BucketCursor>;
        while self.pause(100, 1_500).await {
            if self.random.chance(20) {
                self.switch_region();
            }
            let context = self.request_context();
            let wait = self.random.below(2);
            cursor.take_if(|cursor| !cursor.start_context.is_certain(&self.model()));
            let call = Route::BucketChanges.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent_token);
            let call = call.query("wait", wait).query("limit", self.random.between(2, 20));
            let call = cursor.iter().fold(call, |call, cursor| call.header("holdfast-session", &cursor.token));
            match (self.run.send(context.node, &call).await, &mut cursor) {
                (RequestOutcome::Done(response), None) => {
                    let started_at = self.run.now();
                    let uploads = BTreeSet::new();
                    cursor = response.session.map(|token| BucketCursor {
                        token,
                        start_context: context,
                        started_at,
                        uploads,
                    });
                }
                (RequestOutcome::Done(response), Some(cursor)) => {
                    let is_caught_up = wait == 0 && response.body["more"] == false;
                    if let Err(error) =
                        self.check_bucket_changes(cursor, bucket, &response, is_caught_up.then_some(context))
                    {
                        let node = self.run.node_name(context.node);
                        return self
                            .run
                            .report_violation(Check::Feed, &format!("{node}, bucket {}: {error}", bucket.name));
                    }
                }
                (RequestOutcome::Refused(response), _) if matches!(response.status, 401 | 404 | 409 | 410) => {
                    cursor = None
                }
                (RequestOutcome::Refused(response), _) => self.run.report_unexpected(context.node, &call, &response),
                (RequestOutcome::Unavailable | RequestOutcome::Unknown, _) => {}
            }
        }
    }

    /// Checks a page of the feed, and advances the cursor. `caught_up` is the request's context, if the page reaches
    /// all that the region had acknowledged before the request.
    // Invariant (recordings): The feed of a bucket has every upload once, and before its removal.
    fn check_bucket_changes(
        &self,
        cursor: &mut BucketCursor,
        bucket: Bucket,
        response: &Response,
        caught_up: Option<RequestContext>,
    ) -> Result<(), String> {
        let model = self.model();
        if !cursor.start_context.is_certain(&model) {
            return Ok(());
        }
        let started_at = cursor.started_at;
        let later_uploads = || {
            model.recordings.versions.iter().filter(|version| version.bucket == bucket && version.sent_at > started_at)
        };
        for change in items(response, "changes") {
            let id = change["version"].as_str().unwrap_or_default();
            let known_version = later_uploads().find(|version| version.id.as_deref() == Some(id));
            match change["kind"].as_str() {
                Some("upload") if !cursor.uploads.insert(id.to_owned()) => return Err(format!("{id} came twice")),
                Some("purge" | "erasure") if known_version.is_some() && !cursor.uploads.contains(id) => {
                    return Err(format!("{change} came before its upload"));
                }
                Some("purge" | "erasure") if known_version.is_some_and(RecordingVersion::must_exist) => {
                    return Err(format!("{change} is about a version that stays"));
                }
                _ => {}
            }
        }
        cursor.token = response.session.clone().unwrap_or_default();
        let is_expected = |version: &&RecordingVersion| {
            caught_up.is_some_and(|context| version.was_present(context.node.region, context.sent_at))
        };
        match later_uploads()
            .filter(is_expected)
            .filter_map(|version| version.id.as_ref())
            .find(|id| !cursor.uploads.contains(*id))
        {
            Some(id) => Err(format!("the upload of {id} is missing")),
            None => Ok(()),
        }
    }
}

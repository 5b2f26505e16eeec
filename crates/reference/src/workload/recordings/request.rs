//! The names of recordings, and the sending of requests about them.

use crate::model::TenantModel;
use crate::model::recording::RecordingVersion;
use crate::route::ApiCall;
use crate::workload::client::Client;
use crate::workload::run::{RequestOutcome, ServiceAccounts};
use crate::{Node, Response, Route};
use std::time::Duration;

/// The number of folders over which the names are spread, so that a list can have a few of them.
const FOLDER_COUNT: usize = 6;
/// The number of latest uploads that get half of all requests, so that requests collide.
const RECENT_UPLOAD_COUNT: usize = 6;

/// The target of a request about recordings, and the model's state when it was sent.
#[derive(Clone, Copy)]
pub(super) struct RequestContext {
    pub(super) node: Node,
    pub(super) sent_at: Duration,
    pub(super) home: usize,
    pub(super) loss_count: u64,
    epoch: u64,
}

impl RequestContext {
    /// Returns whether the response says something about its region: the tenant has stayed in place and lost nothing.
    pub(super) fn is_certain(&self, model: &TenantModel) -> bool {
        model.recordings.epoch == self.epoch && !model.is_moving() && !model.discard_state.may_be_discarded
    }
}

/// Returns whether a response says that the recording does not exist.
pub(super) fn is_recording_missing(response: &Response) -> bool {
    response.status == 404 && response.body["object"] == "recording"
}

impl Client {
    pub(super) fn service_accounts(&self) -> &ServiceAccounts {
        self.tenant().service_accounts.get().expect("the accounts are created with the buckets")
    }

    pub(super) fn version(&self, number: usize) -> RecordingVersion {
        self.model().recordings.versions[number].clone()
    }

    /// Picks an upload, whatever has become of it.
    pub(super) fn random_version(&mut self) -> Option<usize> {
        let count = self.model().recordings.versions.len();
        let candidate_count = if self.random.chance(50) { count.min(RECENT_UPLOAD_COUNT) } else { count };
        count.checked_sub(1 + self.random.index(candidate_count))
    }

    /// Returns the prefix of the names in a folder. Like all values of a tenant, it starts with `TENANT~`.
    pub(super) fn folder_prefix(&self, name: usize) -> String {
        format!("{}~calls/{}/", self.tenant().name, name % FOLDER_COUNT)
    }

    pub(super) fn recording_name(&self, name: usize) -> String {
        format!("{}+49 30 {name}.wav", self.folder_prefix(name))
    }

    pub(super) fn subject_name(&self, name: usize) -> String {
        format!("{}~person{name}", self.tenant().name)
    }

    /// Returns the text that only the metadata of this upload has.
    pub(super) fn upload_tag(&self, number: usize) -> String {
        format!("{}~upload{number}~", self.tenant().name)
    }

    /// Returns a request about the current version of an upload's name.
    pub(super) fn call_by_name(&self, route: Route, version: &RecordingVersion) -> ApiCall {
        route.call(&[self.tenant().name, version.bucket.name]).query("name", self.recording_name(version.name_number))
    }

    /// Returns a request about exactly this version, if it has a known id and no later upload replaces it.
    pub(super) fn call_by_id(&self, route: Route, version: &RecordingVersion) -> Option<ApiCall> {
        let id = version.id.as_ref().filter(|_| version.bucket.is_versioned)?;
        Some(self.call_by_name(route, version).query("version", id))
    }

    /// Picks a node of the client's region, and captures the state before a request to it.
    pub(super) fn request_context(&mut self) -> RequestContext {
        let node = self.random_node();
        let home = self.tenant().home();
        let model = self.model();
        RequestContext {
            node,
            sent_at: self.run.now(),
            home,
            loss_count: model.loss_count,
            epoch: model.recordings.epoch,
        }
    }

    /// Sends a valid request. Returns the response if it is a success, or a refusal that the cluster's state may
    /// explain.
    pub(super) async fn send_valid(&self, context: RequestContext, call: &ApiCall) -> Option<Response> {
        match self.run.send(context.node, call).await {
            RequestOutcome::Done(response) => Some(response),
            RequestOutcome::Refused(response) if matches!(response.status, 401 | 404 | 409) => Some(response),
            RequestOutcome::Refused(response) => {
                self.run.report_unexpected(context.node, call, &response);
                None
            }
            RequestOutcome::Unavailable | RequestOutcome::Unknown => None,
        }
    }

    /// Sends a request that is well formed, and returns its response if that is a success.
    pub(super) async fn send_for_success(&self, context: RequestContext, call: &ApiCall) -> Option<Response> {
        self.send_valid(context, call).await.filter(|response| response.status < 300)
    }
}

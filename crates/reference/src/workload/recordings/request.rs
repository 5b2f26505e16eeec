//! The names of recordings, and the sending of requests about them.

use crate::model::Model;
use crate::model::recording::Version;
use crate::route::Call;
use crate::workload::client::Client;
use crate::workload::run::{Outcome, Programs};
use crate::{Node, Response, Route};
use std::time::Duration;

/// The number of folders over which the names are spread, so that a list can have a few of them.
const FOLDERS: usize = 6;
/// The number of latest uploads that get half of all requests, so that requests collide.
const RECENT: usize = 6;

/// The target of a request about recordings, and the model's state when it was sent.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub(super) node: Node,
    pub(super) sent: Duration,
    pub(super) home: usize,
    pub(super) losses: u64,
    epoch: u64,
}

impl Asked {
    /// Returns whether the response says something about its region: the tenant has stayed in place and lost nothing.
    pub(super) fn is_certain(&self, model: &Model) -> bool {
        model.recordings.epoch == self.epoch && !model.is_moving() && !model.presence.is_in_doubt
    }
}

/// Returns whether a response says that the recording does not exist.
pub(super) fn is_absent(response: &Response) -> bool {
    response.status == 404 && response.body["object"] == "recording"
}

impl Client {
    pub(super) fn programs(&self) -> &Programs {
        self.tenant().programs.get().expect("the accounts are created with the buckets")
    }

    pub(super) fn version(&self, number: usize) -> Version {
        self.model().recordings.versions[number].clone()
    }

    /// Picks an upload, whatever has become of it.
    pub(super) fn any_version(&mut self) -> Option<usize> {
        let count = self.model().recordings.versions.len();
        let among = if self.random.percent(50) { count.min(RECENT) } else { count };
        count.checked_sub(1 + self.random.index(among))
    }

    /// Returns the prefix of the names in a folder. Like all values of a tenant, it starts with `TENANT~`.
    pub(super) fn folder(&self, name: usize) -> String {
        format!("{}~calls/{}/", self.tenant().name, name % FOLDERS)
    }

    pub(super) fn name_of(&self, name: usize) -> String {
        format!("{}+49 30 {name}.wav", self.folder(name))
    }

    pub(super) fn subject_of(&self, name: usize) -> String {
        format!("{}~person{name}", self.tenant().name)
    }

    /// Returns the text that only the metadata of this upload has.
    pub(super) fn tag_of(&self, number: usize) -> String {
        format!("{}~upload{number}~", self.tenant().name)
    }

    /// Returns a request about the current version of an upload's name.
    pub(super) fn by_name(&self, route: Route, version: &Version) -> Call {
        route.call(&[self.tenant().name, version.bucket.name]).query("name", self.name_of(version.name))
    }

    /// Returns a request about exactly this version, if it has a known id and no later upload replaces it.
    pub(super) fn by_id(&self, route: Route, version: &Version) -> Option<Call> {
        let id = version.id.as_ref().filter(|_| version.bucket.is_versioned)?;
        Some(self.by_name(route, version).query("version", id))
    }

    /// Picks a node of the client's region, and captures the state before a request to it.
    pub(super) fn ask(&mut self) -> Asked {
        let node = self.node();
        let home = self.tenant().home();
        let model = self.model();
        Asked { node, sent: self.run.now(), home, losses: model.losses, epoch: model.recordings.epoch }
    }

    /// Sends a valid request. Returns the response if it is a success, or a refusal that the cluster's state may
    /// explain.
    pub(super) async fn exchange(&self, asked: Asked, call: &Call) -> Option<Response> {
        match self.run.send(asked.node, call).await {
            Outcome::Done(response) => Some(response),
            Outcome::Refused(response) if matches!(response.status, 401 | 404 | 409) => Some(response),
            Outcome::Refused(response) => {
                self.run.unexpected(asked.node, call, &response);
                None
            }
            Outcome::Unavailable | Outcome::Unknown => None,
        }
    }

    /// Sends a request that is well formed, and returns its response if that is a success.
    pub(super) async fn succeed(&self, asked: Asked, call: &Call) -> Option<Response> {
        self.exchange(asked, call).await.filter(|response| response.status < 300)
    }
}

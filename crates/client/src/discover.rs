//! Learns the present nodes from the cluster, and the authorities of their certificates.

use crate::answer::Answer;
use crate::connect::connections;
use crate::nodes::{NodeList, Nodes};
use crate::request::Request;
use http::Method;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const LIST_WITHIN: Duration = Duration::from_secs(2);

/// The connections of a client, which are replaced when the cluster names other authorities.
#[derive(Debug)]
pub(crate) struct Connections {
    /// The file of authorities, or `Some(None)` for those of the system; `None` if the user has made the connections.
    ca: Option<Option<PathBuf>>,
    current: Mutex<(reqwest::Client, Vec<String>)>,
}

impl Connections {
    pub(crate) const fn new(http: reqwest::Client, ca: Option<Option<PathBuf>>) -> Self {
        Self { ca, current: Mutex::new((http, Vec::new())) }
    }

    fn current(&self) -> MutexGuard<'_, (reqwest::Client, Vec<String>)> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn http(&self) -> reqwest::Client {
        self.current().0.clone()
    }

    fn trust(&self, authorities: &[String]) {
        let mut current = self.current();
        if let Some(ca) = self.ca.as_ref().filter(|_| current.1 != authorities)
            && let Ok(http) = connections(ca.as_deref(), authorities)
        {
            *current = (http, authorities.to_vec());
        }
    }

    /// Asks a node for the list if its answer shows a later topology. After a failure, the next answer does so again.
    pub(crate) async fn follow(&self, nodes: &Nodes, (place, node): (usize, &str), token: &str, answer: &Answer) {
        let epoch = answer.header("holdfast-topology").and_then(|epoch| epoch.parse::<u64>().ok());
        if epoch.is_none_or(|epoch| epoch <= nodes.epoch()) || answer.status == http::StatusCode::UNAUTHORIZED {
            return;
        }
        let request = Request::new(Method::GET, "/v1/nodes").bearer(token);
        let listed = request.attempt_within(&self.http(), node, LIST_WITHIN).await.ok();
        if let Some(list) = listed.and_then(|listed| listed.accepted().ok()?.json::<NodeList>().ok()) {
            self.trust(&list.authorities);
            nodes.learn(place, &list);
        }
    }
}

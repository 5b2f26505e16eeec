//! Discovers the current nodes of the cluster, and the authorities of their certificates.

use crate::answer::Answer;
use crate::connect::build_http_client;
use crate::error::{Kind, Problem};
use crate::nodes::{NodeList, NodePool};
use crate::request::Request;
use http::StatusCode;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The time limit of a request for the list. After a failure, the next answer leads to another one.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The connections of a client, which are replaced when the cluster names other authorities.
#[derive(Debug)]
pub(crate) struct Connections {
    /// The file of certificate authorities. `Some(None)` means the system's authorities, and `None` that the user has
    /// supplied the HTTP client.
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

    fn set_authorities(&self, listed: &[String], keeps_others: bool) {
        let mut current = self.current();
        let others = current.1.iter().filter(|known| keeps_others && !listed.contains(known));
        let authorities: Vec<String> = listed.iter().chain(others).cloned().collect();
        if let Some(ca) = self.ca.as_ref().filter(|_| current.1 != authorities)
            && let Ok(http) = build_http_client(ca.as_deref(), &authorities)
        {
            *current = (http, authorities);
        }
    }

    /// Fetches the list of nodes from a node whose answer shows another topology, or may mean that the tenant is not in
    /// the node's region. Returns whether the tenant is indeed in another region.
    pub(crate) async fn refresh_nodes(
        &self,
        nodes: &NodePool,
        (region, node): (usize, &str),
        token: &str,
        answer: &Answer,
    ) -> bool {
        let Some(epoch) = answer.header("holdfast-topology").and_then(|epoch| epoch.parse::<u64>().ok()) else {
            return false;
        };
        // The known list may have been fetched with another tenant's session, and the header may be older than the
        // refusal.
        let is_forbidden =
            answer.status == StatusCode::FORBIDDEN && Problem::from_answer(answer).kind == Kind::Forbidden;
        if !is_forbidden && (epoch == nodes.epoch() || answer.status == StatusCode::UNAUTHORIZED) {
            return false;
        }
        let request = Request::get("/v1/nodes").bearer(token);
        let http = self.http();
        let listed = request.attempt_within(&http, node, LIST_TIMEOUT).await.ok();
        let Some(list) = listed.and_then(|listed| listed.error_for_status().ok()?.json::<NodeList>().ok()) else {
            return false;
        };
        if nodes.apply_list(region, &list) {
            self.set_authorities(&list.authorities, nodes.has_epoch_regressed());
        }
        is_forbidden && list.is_tenant_in_other_region()
    }
}

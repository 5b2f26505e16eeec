//! Service accounts that may read two fields, and are then disabled. A node that has refused the secret of a disabled
//! account must never accept it again.

use super::client::Client;
use super::run::{RequestOutcome, items};
use crate::{Check, Feature, Node, Route};
use serde_json::json;
use std::collections::BTreeSet;

/// The fields that a service account may read.
const READABLE_FIELDS: [&str; 2] = ["tag", "group"];
/// The number of times that a secret is tried after it was revoked.
const ATTEMPTS_AFTER_REVOCATION: u64 = 150;

impl Client {
    /// Creates, uses and revokes secrets until the run is over.
    pub async fn run_revocations(mut self) {
        for number in 1.. {
            if !self.has_feature(Feature::Secrets) || !self.pause(50, 300).await {
                return;
            }
            self.switch_region();
            let node = self.random_node();
            let tenant = self.tenant().name;
            let name = format!("{tenant}-reader{number}");
            let body = json!({"name": name, "tenant": tenant, "grants": [{"role": "reader", "tables": {"notes": READABLE_FIELDS}}]});
            let call = self.as_admin(Route::CreateServiceAccount.call(&[])).json(body);
            let RequestOutcome::Done(created) = self.run.send(node, &call).await else { continue };
            let secret = created.body["secret"].as_str().unwrap_or_default();
            // Watch only nodes that have accepted the secret: others may refuse it because they are behind.
            let mut accepting = Vec::new();
            for node in self.run.nodes(self.tenant().regions()) {
                accepting.extend((self.try_secret(node, secret).await == Some(true)).then_some(node));
            }
            let call = self.as_admin(Route::ChangeServiceAccount.call(&[&name])).json(json!({"disabled": true}));
            if let RequestOutcome::Done(_) = self.run.send(node, &call).await {
                self.check_stays_revoked(&accepting, secret).await;
            }
        }
    }

    // Invariant (sessions): A node that has refused a secret never accepts it again.
    async fn check_stays_revoked(&mut self, nodes: &[Node], secret: &str) {
        let mut refusing = BTreeSet::new();
        for _ in 0..ATTEMPTS_AFTER_REVOCATION {
            let Some(node) = self.random.pick(nodes).copied() else { return };
            match self.try_secret(node, secret).await {
                Some(false) => refusing.extend([node]),
                Some(true) if refusing.contains(&node) => {
                    let node = self.run.node_name(node);
                    return self
                        .run
                        .report_violation(Check::Control, &format!("{node} takes a secret that it had refused"));
                }
                _ => {}
            }
            if !self.pause(0, 40).await {
                return;
            }
        }
    }

    /// Reads with a secret. Returns whether the node accepts it.
    async fn try_secret(&self, node: Node, secret: &str) -> Option<bool> {
        let call =
            Route::List.call(&[self.tenant().name, "notes"]).query("limit", 2).query("level", "local").bearer(secret);
        match self.run.send(node, &call).await {
            RequestOutcome::Done(page) => {
                let fields = items(&page, "records").iter().filter_map(|record| record["fields"].as_object());
                if let Some((name, _)) = fields.flatten().find(|(name, _)| !READABLE_FIELDS.contains(&name.as_str())) {
                    self.run.report_violation(
                        Check::Access,
                        &format!("{} shows the hidden field '{name}'", self.run.node_name(node)),
                    );
                }
                Some(true)
            }
            RequestOutcome::Refused(response) => Some(response.status != 401),
            RequestOutcome::Unavailable | RequestOutcome::Unknown => None,
        }
    }
}

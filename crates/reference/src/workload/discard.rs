//! An administrator who drops tables, deletes a tenant and places legal holds, and then undoes that, in time or too
//! late.
//!
//! A request with an unknown outcome may take effect at any later time: the table or tenant is then no longer checked.

use super::client::Client;
use super::run::RequestOutcome;
use super::setup;
use crate::model::table::{TableModel, TableRole};
use crate::model::{DiscardState, TenantModel};
use crate::route::ApiCall;
use crate::{Check, Feature, Route};
use serde_json::json;

/// The highest number of requests to restore, while nodes are unavailable or have not learned of the deletion.
const RESTORE_ATTEMPTS_MAX: usize = 60;

/// Data that can be discarded: a table, or else the tenant.
type DiscardTarget = Option<usize>;

fn discard_state(model: &mut TenantModel, target: DiscardTarget) -> &mut DiscardState {
    match target {
        Some(table) => &mut model.tables[table].discard_state,
        None => &mut model.discard_state,
    }
}

impl Client {
    /// Discards and restores until the run is over, or the tenant may be deleted.
    pub async fn run_discards(mut self) {
        let mut may_toggle_hold = self.has_feature(Feature::LegalHolds);
        while self.pause(200, 2_500).await && !self.model().discard_state.may_be_discarded {
            self.switch_region();
            if self.has_feature(Feature::LegalHolds) && self.model().is_moving() {
                self.request_hold_release().await;
            }
            match self.random.below(5) {
                0 if may_toggle_hold => may_toggle_hold = self.toggle_hold().await,
                1 | 2 if self.has_feature(Feature::TenantDeletion) && self.is_deletable_tenant() => {
                    self.discard_and_restore(None, &mut false).await
                }
                _ if self.has_feature(Feature::TableDrops) => {
                    let table = self
                        .random_table(TableRole::Notes)
                        .filter(|table| !self.model().tables[*table].discard_state.may_be_discarded);
                    match table {
                        Some(_) => self.discard_and_restore(table, &mut may_toggle_hold).await,
                        None => self.create_table().await,
                    }
                }
                _ => {}
            }
        }
    }

    /// Raises the retention of missing changes once a region is lost or the run is over, as an operator would.
    pub async fn extend_retention_after_loss(mut self) {
        while self.pause(1_000, 1_000).await && self.model().loss_count == 0 {}
        self.extend_change_retention().await;
    }

    pub async fn extend_change_retention(&self) {
        let call = Route::Retain
            .call(&[])
            .bearer(&self.run.admin_token)
            .json(json!({"logs": {"missing-changes": setup::LONG_RETENTION_S}}));
        let nodes = self.run.nodes(self.run.serving_regions());
        let mut attempts = 0;
        let send = || {
            attempts += 1;
            self.run.try_send(nodes[attempts % nodes.len()], &call)
        };
        if let Err(error) = self.run.retry(send).await {
            self.run.report_violation(Check::Service, &error);
        }
    }

    /// Returns the request that places a legal hold on the tenant, or without a reason ends it.
    pub fn legal_hold_call(&self, reason: Option<&str>) -> ApiCall {
        let body = json!({"holds": [{"tenant": self.tenant().name, "reason": reason}]});
        Route::Retain.call(&[]).bearer(&self.run.admin_token).json(body)
    }

    /// Requests the release of any hold once, because a tenant under a hold may not leave a region.
    async fn request_hold_release(&mut self) {
        let node = self.random_node();
        let now = self.run.now();
        self.model().legal_holds.iter_mut().for_each(|(_, ended)| *ended = ended.or(Some(now)));
        self.run.send(node, &self.legal_hold_call(None)).await;
    }

    /// Places a hold, or ends the one in force. Returns false after an unknown outcome, when no hold is certain any
    /// more.
    async fn toggle_hold(&mut self) -> bool {
        if self.model().is_moving() {
            return true;
        }
        let node = self.random_node();
        let now = self.run.now();
        // `Some` if a hold is in force: it stops being certain before the request to end it is sent.
        let releases = self
            .model()
            .legal_holds
            .last_mut()
            .filter(|(_, ended)| ended.is_none())
            .map(|(_, ended)| *ended = Some(now));
        let outcome = self.run.send(node, &self.legal_hold_call(releases.is_none().then_some("file 7"))).await;
        let mut model = self.model();
        match (outcome, releases) {
            (RequestOutcome::Unknown, _) => model.has_uncertain_hold = true,
            (RequestOutcome::Done(_), None) => model.legal_holds.push((self.run.now(), None)),
            (RequestOutcome::Refused(_) | RequestOutcome::Unavailable, Some(())) => {
                model.legal_holds.last_mut().into_iter().for_each(|hold| hold.1 = None)
            }
            _ => {}
        }
        !model.has_uncertain_hold
    }

    /// Discards data, and restores it at a random time before or after its retention ends.
    async fn discard_and_restore(&mut self, target: DiscardTarget, may_toggle_hold: &mut bool) {
        let tenant = self.tenant().name;
        let [discard, restore] = match target {
            Some(table) => {
                [Route::DropTable, Route::RestoreTable].map(|route| self.as_admin(self.table_call(route, table, "")))
            }
            None => [Route::DeleteTenant, Route::RestoreTenant]
                .map(|route| route.call(&[tenant]).bearer(&self.run.admin_token)),
        };
        let node = self.random_node();
        let sent_at = self.run.now();
        let discard_count = discard_state(&mut self.model(), target).discard_count + 1;
        *discard_state(&mut self.model(), target) =
            DiscardState { may_be_discarded: true, discard_count, restored_at: None };
        match self.run.send(node, &discard).await {
            RequestOutcome::Done(_)
                if target.is_none() && self.model().is_under_legal_hold(sent_at, self.run.now()) =>
            {
                return self.run.report_violation(Check::Control, &format!("{tenant} was deleted under a legal hold"));
            }
            RequestOutcome::Done(_) => self.run.cluster.log(&format!("{} is discarded", discard.request.path)),
            RequestOutcome::Refused(_) | RequestOutcome::Unavailable => {
                return discard_state(&mut self.model(), target).may_be_discarded = false;
            }
            RequestOutcome::Unknown => return,
        }
        if *may_toggle_hold && self.random.chance(30) {
            *may_toggle_hold = self.toggle_hold().await;
        }
        let retention_ms = u64::try_from(self.run.swarm.discard_retention.as_millis()).unwrap_or(0);
        let delay_ms_max = if self.random.chance(15) { retention_ms * 2 } else { retention_ms * 3 / 4 };
        self.pause(0, delay_ms_max).await;
        for _ in 0..RESTORE_ATTEMPTS_MAX {
            self.switch_region();
            let node = self.random_node();
            let restore_sent_at = self.run.now();
            match self.run.send(node, &restore).await {
                RequestOutcome::Done(_) => {
                    self.run.cluster.log(&format!("{} is restored", discard.request.path));
                    discard_state(&mut self.model(), target).restored_at = Some(self.run.now());
                    return discard_state(&mut self.model(), target).may_be_discarded = false;
                }
                // The data is gone for good: a violation within its retention, or for a tenant under a legal hold.
                RequestOutcome::Refused(response)
                    if target.map_or(response.status == 409, |_| response.body["object"] == "table") =>
                {
                    let mut model = self.model();
                    let now = self.run.now();
                    let expires_at = (sent_at + self.run.swarm.discard_retention).saturating_sub(model.clock_skew);
                    if now < expires_at || target.is_none() && model.is_under_legal_hold(restore_sent_at, now) {
                        let message =
                            format!("{} was refused within the retention or under a hold", restore.request.path);
                        self.run.report_violation(Check::Control, &message);
                    }
                    model.is_destroyed = target.is_none();
                    return;
                }
                RequestOutcome::Unknown => return,
                // The node has not learned of the deletion.
                RequestOutcome::Refused(_) | RequestOutcome::Unavailable => drop(self.pause(20, 200).await),
            }
        }
    }

    /// Creates a table in the place of one that is gone.
    async fn create_table(&mut self) {
        let node = self.random_node();
        let name = format!("notes{}", self.random.next_u64());
        let description = setup::notes_table(&self.run.swarm, &name, false);
        let call = self.as_admin(Route::CreateTable.call(&[self.tenant().name])).json(description);
        if let RequestOutcome::Done(response) = self.run.send(node, &call).await {
            // Nodes that have not learned of it do not show it.
            let state = DiscardState { may_be_discarded: false, discard_count: 1, restored_at: None };
            self.model().tables.push(TableModel {
                name,
                view: response.body,
                discard_state: state,
                is_created_during_run: true,
                ..TableModel::default()
            });
        }
    }
}

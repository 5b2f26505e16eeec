//! An administrator who drops tables, deletes a tenant and places legal holds, and then undoes that, in time or too
//! late.
//!
//! A request with an unknown outcome may take effect at any later time: the table or tenant is then no longer checked.

use super::client::Client;
use super::run::Outcome;
use super::setup;
use crate::model::table::{Role, Table};
use crate::model::{Model, Presence};
use crate::route::Call;
use crate::{Check, Feature, Route};
use serde_json::json;

/// The highest number of requests to restore, while nodes are unavailable or have not learned of the deletion.
const RESTORES_MAX: usize = 60;

/// Data that can be discarded: a table, or else the tenant.
type Subject = Option<usize>;

fn presence(model: &mut Model, subject: Subject) -> &mut Presence {
    match subject {
        Some(table) => &mut model.tables[table].presence,
        None => &mut model.presence,
    }
}

impl Client {
    /// Discards and restores until the run is over, or the tenant may be deleted.
    pub async fn discard(mut self) {
        let mut may_hold = self.has(Feature::Holds);
        while self.pause(200, 2_500).await && !self.model().presence.is_in_doubt {
            self.switch_region();
            if self.has(Feature::Holds) && self.model().is_moving() {
                self.lift_hold().await;
            }
            match self.random.below(5) {
                0 if may_hold => may_hold = self.toggle_hold().await,
                1 | 2 if self.has(Feature::Leavers) && self.may_leave() => self.discard_restore(None, &mut false).await,
                _ if self.has(Feature::Drops) => {
                    let table =
                        self.table(Role::Notes).filter(|table| !self.model().tables[*table].presence.is_in_doubt);
                    match table {
                        Some(_) => self.discard_restore(table, &mut may_hold).await,
                        None => self.create_table().await,
                    }
                }
                _ => {}
            }
        }
    }

    /// Raises the retention of missing changes once a region is lost or the run is over, as an operator would.
    pub async fn keep_changes(mut self) {
        while self.pause(1_000, 1_000).await && self.model().losses == 0 {}
        self.keep_changes_long().await;
    }

    pub async fn keep_changes_long(&self) {
        let call = Route::Retain
            .call(&[])
            .bearer(&self.run.admin)
            .json(json!({"logs": {"missing-changes": setup::KEPT_LONG_S}}));
        let nodes = self.run.nodes(self.run.serving());
        let mut attempts = 0;
        let send = || {
            attempts += 1;
            self.run.attempt(nodes[attempts % nodes.len()], &call)
        };
        if let Err(why) = self.run.retry(send).await {
            self.run.violation(Check::Service, &why);
        }
    }

    /// Returns the request that places a legal hold on the tenant, or without a reason ends it.
    pub fn hold(&self, reason: Option<&str>) -> Call {
        let body = json!({"holds": [{"tenant": self.tenant().name, "reason": reason}]});
        Route::Retain.call(&[]).bearer(&self.run.admin).json(body)
    }

    /// Requests the release of any hold once, because a tenant under a hold may not leave a region.
    async fn lift_hold(&mut self) {
        let node = self.node();
        let now = self.run.now();
        self.model().holds.iter_mut().for_each(|(_, ended)| *ended = ended.or(Some(now)));
        self.run.send(node, &self.hold(None)).await;
    }

    /// Places a hold, or ends the one in force. Returns false after an unknown outcome, when no hold is certain any
    /// more.
    async fn toggle_hold(&mut self) -> bool {
        if self.model().is_moving() {
            return true;
        }
        let node = self.node();
        let now = self.run.now();
        // `Some` if a hold is in force: it stops being certain before the request to end it is sent.
        let ends =
            self.model().holds.last_mut().filter(|(_, ended)| ended.is_none()).map(|(_, ended)| *ended = Some(now));
        let outcome = self.run.send(node, &self.hold(ends.is_none().then_some("file 7"))).await;
        let mut model = self.model();
        match (outcome, ends) {
            (Outcome::Unknown, _) => model.may_be_held = true,
            (Outcome::Done(_), None) => model.holds.push((self.run.now(), None)),
            (Outcome::Refused(_) | Outcome::Unavailable, Some(())) => {
                model.holds.last_mut().into_iter().for_each(|hold| hold.1 = None)
            }
            _ => {}
        }
        !model.may_be_held
    }

    /// Discards data, and restores it at a random time before or after its retention ends.
    async fn discard_restore(&mut self, subject: Subject, may_hold: &mut bool) {
        let tenant = self.tenant().name;
        let [discard, restore] = match subject {
            Some(table) => {
                [Route::DropTable, Route::RestoreTable].map(|route| self.as_admin(self.call(route, table, "")))
            }
            None => {
                [Route::DeleteTenant, Route::RestoreTenant].map(|route| route.call(&[tenant]).bearer(&self.run.admin))
            }
        };
        let node = self.node();
        let sent = self.run.now();
        let discards = presence(&mut self.model(), subject).discards + 1;
        *presence(&mut self.model(), subject) = Presence { is_in_doubt: true, discards, restored: None };
        match self.run.send(node, &discard).await {
            Outcome::Done(_) if subject.is_none() && self.model().is_held(sent, self.run.now()) => {
                return self.run.violation(Check::Control, &format!("{tenant} was deleted under a legal hold"));
            }
            Outcome::Done(_) => self.run.cluster.note(&format!("{} is discarded", discard.request.path)),
            Outcome::Refused(_) | Outcome::Unavailable => {
                return presence(&mut self.model(), subject).is_in_doubt = false;
            }
            Outcome::Unknown => return,
        }
        if *may_hold && self.random.percent(30) {
            *may_hold = self.toggle_hold().await;
        }
        let kept_ms = u64::try_from(self.run.swarm.discarded.as_millis()).unwrap_or(0);
        let latest_ms = if self.random.percent(15) { kept_ms * 2 } else { kept_ms * 3 / 4 };
        self.pause(0, latest_ms).await;
        for _ in 0..RESTORES_MAX {
            self.switch_region();
            let node = self.node();
            let restore_sent = self.run.now();
            match self.run.send(node, &restore).await {
                Outcome::Done(_) => {
                    self.run.cluster.note(&format!("{} is restored", discard.request.path));
                    presence(&mut self.model(), subject).restored = Some(self.run.now());
                    return presence(&mut self.model(), subject).is_in_doubt = false;
                }
                // The data is gone for good: a violation within its retention, or for a tenant under a legal hold.
                Outcome::Refused(response)
                    if subject.map_or(response.status == 409, |_| response.body["object"] == "table") =>
                {
                    let mut model = self.model();
                    let now = self.run.now();
                    let expires = (sent + self.run.swarm.discarded).saturating_sub(model.skew);
                    if now < expires || subject.is_none() && model.is_held(restore_sent, now) {
                        let why = format!("{} was refused within the retention or under a hold", restore.request.path);
                        self.run.violation(Check::Control, &why);
                    }
                    model.is_destroyed = subject.is_none();
                    return;
                }
                Outcome::Unknown => return,
                // The node has not learned of the deletion.
                Outcome::Refused(_) | Outcome::Unavailable => drop(self.pause(20, 200).await),
            }
        }
    }

    /// Creates a table in the place of one that is gone.
    async fn create_table(&mut self) {
        let node = self.node();
        let name = format!("notes{}", self.random.next_u64());
        let description = setup::notes(&self.run.swarm, &name, false);
        let call = self.as_admin(Route::CreateTable.call(&[self.tenant().name])).json(description);
        if let Outcome::Done(response) = self.run.send(node, &call).await {
            // Nodes that have not learned of it do not show it.
            let presence = Presence { is_in_doubt: false, discards: 1, restored: None };
            self.model().tables.push(Table { name, view: response.body, presence, is_late: true, ..Table::default() });
        }
    }
}

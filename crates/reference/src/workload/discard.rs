//! An administrator who drops tables, deletes a tenant and places legal holds, and takes all of it back, in time or too late.
//!
//! A request whose outcome is unknown may take effect at any later time. The model then gives the table or tenant up.

use super::client::Client;
use super::run::Answer;
use super::setup;
use crate::model::table::{Role, Table};
use crate::model::{Model, Presence};
use crate::route::Call;
use crate::{Check, Feature, Route};
use serde_json::json;

/// The number of times that a restore is asked for while no node can say whether it is possible.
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
    /// Discards and restores until the run is over.
    pub async fn discard(mut self) {
        let mut may_hold = self.has(Feature::Holds);
        while self.pause(200, 2_500).await && !self.model().presence.is_in_doubt {
            self.roam();
            match self.random.below(5) {
                0 if may_hold => may_hold = self.toggle_hold().await,
                1 | 2 if self.has(Feature::Leavers) && self.may_leave() => self.take_back(None, &mut false).await,
                _ if self.has(Feature::Drops) => {
                    let table =
                        self.table(Role::Notes).filter(|table| !self.model().tables[*table].presence.is_in_doubt);
                    match table {
                        Some(_) => self.take_back(table, &mut may_hold).await,
                        None => self.create_table().await,
                    }
                }
                _ => {}
            }
        }
    }

    /// Keeps changes longer once a region is lost or the run is over, as an operator would. Under load, a snapshot that
    /// takes longer than they are kept begins again.
    pub async fn keep_changes(mut self) {
        while self.pause(1_000, 1_000).await && self.model().losses == 0 {}
        self.keep_changes_long().await;
    }

    pub async fn keep_changes_long(&self) {
        let call = Route::Retain
            .call(&[])
            .bearer(&self.run.admin)
            .json(json!({"logs": {"missing-changes": setup::KEPT_LONG_S}}));
        let (nodes, mut attempts) = (self.run.nodes(0..self.run.regions.len()), 0);
        let ask = || {
            attempts += 1;
            self.run.attempt(nodes[attempts % nodes.len()], &call)
        };
        if let Err(why) = self.run.until(ask).await {
            self.run.violation(Check::Service, &why);
        }
    }

    pub fn hold(&self, reason: Option<&str>) -> Call {
        let body = json!({"holds": [{"tenant": self.tenant().name, "reason": reason}]});
        Route::Retain.call(&[]).bearer(&self.run.admin).json(body)
    }

    /// Places a hold, or ends the one in force. Returns whether a later hold can still be certain.
    async fn toggle_hold(&mut self) -> bool {
        let (node, now) = (self.node(), self.run.now());
        let ends =
            self.model().holds.last_mut().filter(|(_, ended)| ended.is_none()).map(|(_, ended)| *ended = Some(now));
        let answer = self.run.ask(node, &self.hold(ends.is_none().then_some("file 7"))).await;
        let mut model = self.model();
        match (answer, ends) {
            (Answer::Unknown, _) => model.may_be_held = true,
            (Answer::Done(_), None) => model.holds.push((self.run.now(), None)),
            (Answer::Refused(_) | Answer::Unavailable, Some(())) => {
                model.holds.last_mut().into_iter().for_each(|hold| hold.1 = None)
            }
            _ => {}
        }
        !model.may_be_held
    }

    /// Discards data, and asks for it again about when its time is over.
    async fn take_back(&mut self, subject: Subject, may_hold: &mut bool) {
        let tenant = self.tenant().name;
        let [discard, restore] = match subject {
            Some(table) => {
                [Route::DropTable, Route::RestoreTable].map(|route| self.as_admin(self.call(route, table, "")))
            }
            None => {
                [Route::DeleteTenant, Route::RestoreTenant].map(|route| route.call(&[tenant]).bearer(&self.run.admin))
            }
        };
        let (node, sent) = (self.node(), self.run.now());
        let discards = presence(&mut self.model(), subject).discards + 1;
        *presence(&mut self.model(), subject) = Presence { is_in_doubt: true, discards };
        match self.run.ask(node, &discard).await {
            Answer::Done(_) if subject.is_none() && self.model().is_held(sent, self.run.now()) => {
                return self.run.violation(Check::Control, &format!("{tenant} was deleted under a legal hold"));
            }
            Answer::Done(_) => self.run.cluster.note(&format!("{} is discarded", discard.request.path)),
            Answer::Refused(_) | Answer::Unavailable => {
                return presence(&mut self.model(), subject).is_in_doubt = false;
            }
            Answer::Unknown => return,
        }
        if *may_hold && self.random.percent(30) {
            *may_hold = self.toggle_hold().await;
        }
        let kept_ms = u64::try_from(self.run.swarm.discarded.as_millis()).unwrap_or(0);
        let latest_ms = if self.random.percent(15) { kept_ms * 2 } else { kept_ms * 3 / 4 };
        self.pause(0, latest_ms).await;
        for _ in 0..RESTORES_MAX {
            self.roam();
            let (node, asked) = (self.node(), self.run.now());
            match self.run.ask(node, &restore).await {
                Answer::Done(_) => {
                    self.run.cluster.note(&format!("{} is restored", discard.request.path));
                    return presence(&mut self.model(), subject).is_in_doubt = false;
                }
                Answer::Refused(response)
                    if subject.map_or(response.status == 409, |_| response.body["object"] == "table") =>
                {
                    let (mut model, now) = (self.model(), self.run.now());
                    let over = (sent + self.run.swarm.discarded).saturating_sub(model.skew);
                    if now < over || subject.is_none() && model.is_held(asked, now) {
                        self.run.violation(Check::Control, &format!("{} failed in time", restore.request.path));
                    }
                    model.is_destroyed = subject.is_none();
                    return;
                }
                Answer::Unknown => return,
                // The node has not heard of the deletion.
                Answer::Refused(_) | Answer::Unavailable => drop(self.pause(20, 200).await),
            }
        }
    }

    /// Creates a table in the place of one that is gone.
    async fn create_table(&mut self) {
        let (node, name) = (self.node(), format!("notes{}", self.random.draw()));
        let call = self.as_admin(Route::CreateTable.call(&[self.tenant().name])).json(setup::notes(&name, false));
        if let Answer::Done(response) = self.run.ask(node, &call).await {
            // Nodes that have not heard of it do not show it.
            let presence = Presence { is_in_doubt: false, discards: 1 };
            self.model().tables.push(Table { name, view: response.body, presence, is_late: true, ..Table::default() });
        }
    }
}

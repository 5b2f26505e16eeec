//! A consumer of the change feed with a filter and images, which keeps the set of matching records as a wallboard does.
//!
//! It fills the set from a list, applies `matches` of each change, and compares the set with the model whenever it has
//! read all changes. It starts again after a restore or the loss of a region, and when its changes are purged.

use super::client::{Baseline, Client, Level};
use super::pages::key_of;
use super::run::{Outcome, items, next_page};
use crate::model::filter::Filter;
use crate::model::record::is_same;
use crate::model::seen::Seen;
use crate::model::table::{Rule, rule, stem};
use crate::{Check, Node, Route};
use serde_json::Value;
use std::collections::BTreeSet;

/// The table that is followed.
const TABLE: usize = 0;

struct Board {
    filter: Filter,
    token: String,
    losses: u64,
    keys: BTreeSet<String>,
}

impl Client {
    /// Keeps a board until the run is over.
    pub async fn show_wallboard(mut self) {
        let mut board: Option<Board> = None;
        while self.pause(50, 600).await {
            if self.random.percent(10) {
                self.switch_region();
            }
            let node = self.node();
            let losses = self.model().losses;
            board = match board.filter(|board| board.losses == losses && !self.random.percent(5)) {
                Some(board) => self.update_board(node, board).await,
                None => self.fill_board(node, losses).await,
            };
        }
    }

    async fn fill_board(&mut self, node: Node, losses: u64) -> Option<Board> {
        let filter = self.filter();
        let call = self.call(Route::List, TABLE, "").query("filter", filter).query("limit", 500);
        let (_, page) = self.read(node, TABLE, Some(Level::Linearizable), call).await?;
        let token = page.session.clone().filter(|_| page.status == 200 && next_page(&page).is_none())?;
        let keys = items(&page, "records").iter().map(|record| key_of(record).to_owned()).collect();
        Some(Board { filter, token, losses, keys })
    }

    /// Applies all changes that a node has. Returns `None` if the board has to be filled again.
    async fn update_board(&mut self, node: Node, mut board: Board) -> Option<Board> {
        // A read with the position waits for the region: the `record` of one that is behind may undo a later change.
        self.session = Some((board.token.clone(), Seen::default()));
        let call = self.call(Route::Get, TABLE, "none");
        let Some((baseline, read)) = self.read(node, TABLE, Some(Level::Linearizable), call).await else {
            return Some(board);
        };
        (read.status == 404).then_some(())?;
        let baseline = baseline.applied_only();
        loop {
            let call = self.call(Route::Changes, TABLE, "").query("filter", board.filter).query("images", true);
            let call = call.query("wait", 0).query("limit", self.random.between(5, 40));
            let call = call.bearer(&self.tenant().agent).header("holdfast-session", &board.token);
            let response = match self.run.send(node, &call).await {
                Outcome::Done(response) => response,
                Outcome::Refused(response) if response.status == 410 => return None,
                Outcome::Refused(response) if !self.is_hidden(&baseline, &call, &response) => {
                    self.run.unexpected(node, &call, &response);
                    return None;
                }
                _ => return Some(board),
            };
            board.token = response.session.clone()?;
            for change in items(&response, "changes") {
                self.judge_images(&baseline, board.filter, change);
                board.keys.remove(key_of(change));
                board.keys.extend((change["matches"] == true).then(|| key_of(change).to_owned()));
            }
            if response.body["more"] == false {
                break;
            }
        }
        // The effects of a snapshot show before their changes are delivered.
        if !self.may_be_partial(&self.model()) {
            let keys: Vec<&str> = board.keys.iter().map(String::as_str).collect();
            self.judge_keys(Check::Feed, &baseline, board.filter, &keys, "a wallboard");
        }
        Some(board)
    }

    /// Checks that the images of a change show that change, and are missing only with a cause.
    fn judge_images(&self, baseline: &Baseline, filter: Filter, change: &Value) {
        let model = self.model();
        let key = key_of(change);
        let old = &change["old"]["fields"];
        let new = &change["new"]["fields"];
        let changed = change["changed"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let changed: Vec<&str> = changed.collect();
        // A region keeps the versions of all changes unless data was erased, discarded, moved, lost or joined.
        let is_erased = model.erasures.iter().any(|one| one.table == TABLE && one.keys.iter().any(|of| of == key));
        let discards = model.presence.discards + model.tables[TABLE].presence.discards;
        let is_kept = !is_erased && discards == 0 && model.moves == 0 && !self.may_be_partial(&model);
        // A write never loses in its own region, so the image after it has all its values.
        let is_own =
            is_kept && change["region"] == self.run.region_name(baseline.node.region) && changed.contains(&"tag");
        let write = model.writer_of(TABLE, key, &new["tag"]);
        let is_wrong = |(name, found): &(&String, &Value)| match changed.contains(&name.as_str()) {
            true => model
                .writers(TABLE, key, stem(name))
                .any(|(by, value)| is_own && Some(by) == write && !is_same(Some(value), Some(*found))),
            false => !changed.is_empty() && old.is_object() && old.get(name.as_str()) != Some(*found),
        };
        let mut values = new.as_object().into_iter().flatten().filter(|(name, _)| rule(stem(name)) == Rule::Lww);
        let wrong = values.find(is_wrong).map(|(name, _)| format!("its images have a wrong '{name}'"));
        let is_matched = |image: &Value| change["matches"] == (image.is_object() && filter.holds(image));
        let why = match () {
            () if change["images_missing"] == true => is_kept.then(|| "its images are missing".to_owned()),
            () if is_own && (write.is_none() || old["tag"] == new["tag"]) => Some("its images lack it".to_owned()),
            () if !is_matched(new) && !is_matched(&change["record"]["fields"]) => {
                Some(format!("it has a wrong 'matches' for {filter}"))
            }
            () => wrong,
        };
        drop(model);
        if let Some(why) = why {
            self.violation(Check::Feed, baseline, key, &format!("change {}: {why}", change["id"]));
        }
    }
}

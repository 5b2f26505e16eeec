//! A consumer of the change feed with a filter and images, which keeps the set of matching records as a wallboard does.
//!
//! It fills the set from a list, applies `matches` of each change, and compares the set with the model whenever it has
//! read all changes. It starts again after a restore or the loss of a region, and when its changes are purged.

use super::client::{Baseline, Client, ReadLevel};
use super::pages::record_key;
use super::run::{RequestOutcome, items, next_page_token};
use crate::model::filter::Filter;
use crate::model::record::is_same_value;
use crate::model::table::{MergeRule, field_stem, merge_rule};
use crate::model::write_set::WriteSet;
use crate::{Check, Node, Route};
use serde_json::Value;
use std::collections::BTreeSet;

/// The table that is followed.
const TABLE: usize = 0;

struct Wallboard {
    filter: Filter,
    token: String,
    loss_count: u64,
    keys: BTreeSet<String>,
}

impl Client {
    /// Keeps a board until the run is over.
    pub async fn run_wallboard(mut self) {
        let mut board: Option<Wallboard> = None;
        while self.pause(50, 600).await {
            if self.random.chance(10) {
                self.switch_region();
            }
            let node = self.random_node();
            let loss_count = self.model().loss_count;
            board = match board.filter(|board| board.loss_count == loss_count && !self.random.chance(5)) {
                Some(board) => self.update_board(node, board).await,
                None => self.fill_board(node, loss_count).await,
            };
        }
    }

    async fn fill_board(&mut self, node: Node, loss_count: u64) -> Option<Wallboard> {
        let filter = self.random_filter();
        let call = self.table_call(Route::List, TABLE, "").query("filter", filter).query("limit", 500);
        let (_, page) = self.read(node, TABLE, Some(ReadLevel::Linearizable), call).await?;
        let token = page.session.clone().filter(|_| page.status == 200 && next_page_token(&page).is_none())?;
        let keys = items(&page, "records").iter().map(|record| record_key(record).to_owned()).collect();
        Some(Wallboard { filter, token, loss_count, keys })
    }

    /// Applies all changes that a node has. Returns `None` if the board has to be filled again.
    async fn update_board(&mut self, node: Node, mut board: Wallboard) -> Option<Wallboard> {
        // A read with the position waits for the region: the `record` of one that is behind may undo a later change.
        self.session = Some((board.token.clone(), WriteSet::default()));
        let call = self.table_call(Route::Get, TABLE, "none");
        let Some((baseline, read)) = self.read(node, TABLE, Some(ReadLevel::Linearizable), call).await else {
            return Some(board);
        };
        (read.status == 404).then_some(())?;
        let baseline = baseline.applied_only();
        loop {
            let call = self.table_call(Route::Changes, TABLE, "").query("filter", board.filter).query("images", true);
            let call = call.query("wait", 0).query("limit", self.random.between(5, 40));
            let call = call.bearer(&self.tenant().agent_token).header("holdfast-session", &board.token);
            let response = match self.run.send(node, &call).await {
                RequestOutcome::Done(response) => response,
                RequestOutcome::Refused(response) if response.status == 410 => return None,
                RequestOutcome::Refused(response) if !self.check_discard_refusal(&baseline, &call, &response) => {
                    self.run.report_unexpected(node, &call, &response);
                    return None;
                }
                _ => return Some(board),
            };
            board.token = response.session.clone()?;
            for change in items(&response, "changes") {
                self.check_images(&baseline, board.filter, change);
                board.keys.remove(record_key(change));
                board.keys.extend((change["matches"] == true).then(|| record_key(change).to_owned()));
            }
            if response.body["more"] == false {
                break;
            }
        }
        // The effects of a snapshot show before their changes are delivered.
        if !self.may_be_partial(&self.model()) {
            let keys: Vec<&str> = board.keys.iter().map(String::as_str).collect();
            self.check_matching_keys(Check::Feed, &baseline, board.filter, &keys, "a wallboard");
        }
        Some(board)
    }

    /// Checks that the images of a change show that change, and are missing only with a cause.
    fn check_images(&self, baseline: &Baseline, filter: Filter, change: &Value) {
        let model = self.model();
        let key = record_key(change);
        let old = &change["old"]["fields"];
        let new = &change["new"]["fields"];
        let changed = change["changed"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let changed: Vec<&str> = changed.collect();
        // A region keeps the versions of all changes unless data was erased, discarded, moved, lost or joined.
        let is_erased = model
            .erasures
            .iter()
            .any(|erasure| erasure.table == TABLE && erasure.keys.iter().any(|erased_key| erased_key == key));
        let discards = model.discard_state.discard_count + model.tables[TABLE].discard_state.discard_count;
        let must_have_images = !is_erased && discards == 0 && model.move_epoch == 0 && !self.may_be_partial(&model);
        // A write never loses in its own region, so the image after it has all its values.
        let is_local_write = must_have_images
            && change["region"] == self.run.region_name(baseline.node.region)
            && changed.contains(&"tag");
        let write = model.find_write_by_tag(TABLE, key, &new["tag"]);
        let is_wrong = |(name, actual): &(&String, &Value)| match changed.contains(&name.as_str()) {
            true => model.field_writes(TABLE, key, field_stem(name)).any(|(writer, value)| {
                is_local_write && Some(writer) == write && !is_same_value(Some(value), Some(*actual))
            }),
            false => !changed.is_empty() && old.is_object() && old.get(name.as_str()) != Some(*actual),
        };
        let mut values =
            new.as_object().into_iter().flatten().filter(|(name, _)| merge_rule(field_stem(name)) == MergeRule::Lww);
        let value_error = values.find(is_wrong).map(|(name, _)| format!("its images have a wrong '{name}'"));
        let is_matched = |image: &Value| change["matches"] == (image.is_object() && filter.matches(image));
        let message = match () {
            () if change["images_missing"] == true => must_have_images.then(|| "its images are missing".to_owned()),
            () if is_local_write && (write.is_none() || old["tag"] == new["tag"]) => {
                Some("its images lack it".to_owned())
            }
            () if !is_matched(new) && !is_matched(&change["record"]["fields"]) => {
                Some(format!("it has a wrong 'matches' for {filter}"))
            }
            () => value_error,
        };
        drop(model);
        if let Some(message) = message {
            self.report_record_violation(Check::Feed, baseline, key, &format!("change {}: {message}", change["id"]));
        }
    }
}

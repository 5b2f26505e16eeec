//! Reads of bytes, descriptions and lists, also by callers that must get none.

use super::request::{Asked, is_absent};
use crate::model::recording::Bucket;
use crate::workload::client::Client;
use crate::workload::run::{Outcome, items, next_page};
use crate::{Check, Route};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;

impl Client {
    /// Picks a range that is not empty, unless the recording is.
    fn range(&mut self, size: usize) -> Option<Range<usize>> {
        let start = self.random.index(size);
        (size > 0).then(|| start..start + 1 + self.random.index(size - start))
    }

    /// Reads a version or a range of it, or the current version of its name.
    pub(super) async fn listen(&mut self, number: usize) {
        let size = self.version(number).size;
        let is_by_id = self.random.percent(75);
        let range = self.range(size).filter(|_| self.random.percent(70));
        let _ = self.read_content(number, is_by_id, range).await;
    }

    /// Reads and checks bytes. Only a read by id has the range. The error says why there was nothing to check.
    pub(super) async fn read_content(
        &mut self,
        number: usize,
        is_by_id: bool,
        range: Option<Range<usize>>,
    ) -> Result<(), String> {
        let version = self.version(number);
        let asked = self.ask();
        let exact = self.by_id(Route::Content, &version).filter(|_| is_by_id);
        let is_by_id = exact.is_some();
        let range = range.filter(|_| exact.is_some());
        let call = exact.unwrap_or_else(|| self.by_name(Route::Content, &version)).bearer(&self.tenant().agent);
        let call =
            range.iter().fold(call, |call, range| call.query("offset", range.start).query("length", range.len()));
        match self.exchange(asked, &call).await {
            Some(response) if response.status < 300 => {
                let bytes = STANDARD.decode(response.body["content"].as_str().unwrap_or_default()).unwrap_or_default();
                let id = response.body["id"].as_str().unwrap_or_default();
                let shown = self.judge_bytes(asked, (version.name, id), range, &bytes);
                if is_by_id && shown != Some(number) {
                    self.run.violation(Check::Bytes, &format!("{} got the version {id}", call.request.path));
                } else if !is_by_id && shown.is_some() {
                    self.judge_current(asked, version.name, shown);
                }
            }
            Some(response) if is_absent(&response) && is_by_id => self.judge_missing(asked, number),
            Some(response) if is_absent(&response) => self.judge_current(asked, version.name, None),
            other => {
                let node = self.run.name(asked.node);
                let status = other.map(|response| response.status);
                return Err(format!("{node} does not serve {} ({status:?})", self.tag_of(number)));
            }
        }
        Ok(())
    }

    /// Reads a range of a version through a link, as a media player does.
    pub(super) async fn play(&mut self, number: usize) {
        let version = self.version(number);
        let asked = self.ask();
        let Some((call, id)) = self.by_id(Route::Link, &version).zip(version.id.as_deref()) else { return };
        let Some(link) = self.succeed(asked, &call.bearer(&self.tenant().agent)).await else { return };
        let ticket = link.body["url"].as_str().and_then(|url| url.rsplit('/').next()).unwrap_or_default();
        let range = self.range(version.size);
        let asked = self.ask();
        let call = range.iter().fold(Route::Play.call(&[ticket]), |call, range| {
            call.header("range", format!("bytes={}-{}", range.start, range.end - 1))
        });
        // A node whose clock is ahead refuses the link.
        if let Outcome::Done(response) = self.run.send(asked.node, &call).await {
            self.judge_bytes(asked, (version.name, id), range, &response.bytes);
        }
    }

    /// Reads the description of the current version of an upload's name.
    pub(super) async fn show(&mut self, number: usize) {
        let version = self.version(number);
        let asked = self.ask();
        let call = self.by_name(Route::Recording, &version).bearer(&self.tenant().agent);
        match self.exchange(asked, &call).await {
            Some(response) if response.status < 300 => {
                self.judge_current(asked, version.name, self.judge_view(asked, &response.body));
            }
            Some(response) if is_absent(&response) => self.judge_current(asked, version.name, None),
            _ => {}
        }
    }

    /// Lists the versions in an upload's folder, in short pages.
    pub(super) async fn list_some(&mut self, number: usize) {
        let version = self.version(number);
        let asked = self.ask();
        let limit = self.random.between(2, 12);
        self.list_versions(asked, version.bucket, &self.folder(version.name), limit).await;
    }

    /// Lists and checks the versions whose names have a prefix. Returns `None` unless it got all pages.
    pub(super) async fn list_versions(&self, asked: Asked, bucket: Bucket, prefix: &str, limit: u64) -> Option<()> {
        let call = Route::Recordings.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent);
        let call = call.query("prefix", prefix).query("versions", true).query("limit", limit);
        let mut token = None;
        let mut listed = BTreeSet::new();
        loop {
            let page = self.succeed(asked, &call.clone().page(token.as_deref())).await?;
            listed.extend(items(&page, "recordings").iter().filter_map(|view| self.judge_view(asked, view)));
            token = next_page(&page);
            if token.is_none() {
                break;
            }
        }
        let names: Vec<(Bucket, usize)> =
            self.model().recordings.versions.iter().map(|version| (version.bucket, version.name)).collect();
        for (number, (of, name)) in names.into_iter().enumerate() {
            if of == bucket && self.name_of(name).starts_with(prefix) && !listed.contains(&number) {
                self.judge_missing(asked, number);
            }
        }
        Some(())
    }

    /// Sends a request as an account without a grant for the bucket, or as one of the other tenant. That must fail.
    pub(super) async fn trespass(&mut self, number: usize) {
        let version = self.version(number);
        let node = self.node();
        let kind = self.random.below(5);
        let is_of_tenant = self.random.percent(50);
        let tenant = self.tenant();
        let path = [self.tenant().name, version.bucket.name];
        let call = match kind {
            0 => Route::Recordings.call(&path),
            1 => Route::Upload.call(&path).json(json!({"name": "intruder", "content": ""})),
            2 => self.by_name(Route::DeleteRecording, &version),
            3 => self.by_name(Route::Link, &version),
            _ => self.by_name(Route::Content, &version),
        };
        let other = &self.run.tenants[usize::from(!self.may_leave())];
        let (token, by) =
            if is_of_tenant { (&self.programs().stranger, tenant.name) } else { (&other.agent, other.name) };
        let call = call.bearer(token);
        if let Outcome::Done(_) = self.run.send(node, &call).await {
            let node = self.run.name(node);
            let request = &call.request;
            let why = format!("{node} grants {} {} to a stranger from {by}", request.method, request.path);
            self.run.violation(Check::Access, &why);
        }
    }
}

//! Reads of bytes, descriptions and lists, also by callers that must get none.

use super::request::{RequestContext, is_recording_missing};
use crate::model::recording::Bucket;
use crate::workload::client::Client;
use crate::workload::run::{RequestOutcome, items, next_page_token};
use crate::{Check, Route};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;

impl Client {
    /// Picks a range that is not empty, unless the recording is.
    fn random_range(&mut self, size: usize) -> Option<Range<usize>> {
        let start = self.random.index(size);
        (size > 0).then(|| start..start + 1 + self.random.index(size - start))
    }

    /// Reads a version or a range of it, or the current version of its name.
    pub(super) async fn listen(&mut self, number: usize) {
        let size = self.version(number).size;
        let is_by_id = self.random.chance(75);
        let range = self.random_range(size).filter(|_| self.random.chance(70));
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
        let context = self.request_context();
        let id_call = self.call_by_id(Route::Content, &version).filter(|_| is_by_id);
        let is_by_id = id_call.is_some();
        let range = range.filter(|_| id_call.is_some());
        let call =
            id_call.unwrap_or_else(|| self.call_by_name(Route::Content, &version)).bearer(&self.tenant().agent_token);
        let call =
            range.iter().fold(call, |call, range| call.query("offset", range.start).query("length", range.len()));
        match self.send_valid(context, &call).await {
            Some(response) if response.status < 300 => {
                let bytes = STANDARD.decode(response.body["content"].as_str().unwrap_or_default()).unwrap_or_default();
                let id = response.body["id"].as_str().unwrap_or_default();
                let shown = self.check_bytes(context, (version.name_number, id), range, &bytes);
                if is_by_id && shown != Some(number) {
                    self.run.report_violation(Check::Bytes, &format!("{} got the version {id}", call.request.path));
                } else if !is_by_id && shown.is_some() {
                    self.check_current_version(context, version.name_number, shown);
                }
            }
            Some(response) if is_recording_missing(&response) && is_by_id => self.check_missing(context, number),
            Some(response) if is_recording_missing(&response) => {
                self.check_current_version(context, version.name_number, None)
            }
            other => {
                let node = self.run.node_name(context.node);
                let status = other.map(|response| response.status);
                return Err(format!("{node} does not serve {} ({status:?})", self.upload_tag(number)));
            }
        }
        Ok(())
    }

    /// Reads a range of a version through a link, as a media player does.
    pub(super) async fn play(&mut self, number: usize) {
        let version = self.version(number);
        let context = self.request_context();
        let Some((call, id)) = self.call_by_id(Route::Link, &version).zip(version.id.as_deref()) else { return };
        let Some(link) = self.send_for_success(context, &call.bearer(&self.tenant().agent_token)).await else { return };
        let ticket = link.body["url"].as_str().and_then(|url| url.rsplit('/').next()).unwrap_or_default();
        let range = self.random_range(version.size);
        let context = self.request_context();
        let call = range.iter().fold(Route::Play.call(&[ticket]), |call, range| {
            call.header("range", format!("bytes={}-{}", range.start, range.end - 1))
        });
        // A node whose clock is ahead refuses the link.
        if let RequestOutcome::Done(response) = self.run.send(context.node, &call).await {
            self.check_bytes(context, (version.name_number, id), range, &response.bytes);
        }
    }

    /// Reads the description of the current version of an upload's name.
    pub(super) async fn describe_recording(&mut self, number: usize) {
        let version = self.version(number);
        let context = self.request_context();
        let call = self.call_by_name(Route::Recording, &version).bearer(&self.tenant().agent_token);
        match self.send_valid(context, &call).await {
            Some(response) if response.status < 300 => {
                self.check_current_version(
                    context,
                    version.name_number,
                    self.check_recording_view(context, &response.body),
                );
            }
            Some(response) if is_recording_missing(&response) => {
                self.check_current_version(context, version.name_number, None)
            }
            _ => {}
        }
    }

    /// Lists the versions in an upload's folder, in short pages.
    pub(super) async fn list_folder(&mut self, number: usize) {
        let version = self.version(number);
        let context = self.request_context();
        let limit = self.random.between(2, 12);
        self.list_versions(context, version.bucket, &self.folder_prefix(version.name_number), limit).await;
    }

    /// Lists and checks the versions whose names have a prefix. Returns `None` unless it got all pages.
    pub(super) async fn list_versions(
        &self,
        context: RequestContext,
        bucket: Bucket,
        prefix: &str,
        limit: u64,
    ) -> Option<()> {
        let call = Route::Recordings.call(&[self.tenant().name, bucket.name]).bearer(&self.tenant().agent_token);
        let call = call.query("prefix", prefix).query("versions", true).query("limit", limit);
        let mut token = None;
        let mut listed = BTreeSet::new();
        loop {
            let page = self.send_for_success(context, &call.clone().page(token.as_deref())).await?;
            listed
                .extend(items(&page, "recordings").iter().filter_map(|view| self.check_recording_view(context, view)));
            token = next_page_token(&page);
            if token.is_none() {
                break;
            }
        }
        let names: Vec<(Bucket, usize)> =
            self.model().recordings.versions.iter().map(|version| (version.bucket, version.name_number)).collect();
        for (number, (version_bucket, name)) in names.into_iter().enumerate() {
            if version_bucket == bucket && self.recording_name(name).starts_with(prefix) && !listed.contains(&number) {
                self.check_missing(context, number);
            }
        }
        Some(())
    }

    /// Sends a request as an account without a grant for the bucket, or as one of the other tenant. That must fail.
    pub(super) async fn probe_bucket_access(&mut self, number: usize) {
        let version = self.version(number);
        let node = self.random_node();
        let kind = self.random.below(5);
        let is_same_tenant = self.random.chance(50);
        let tenant = self.tenant();
        let path = [self.tenant().name, version.bucket.name];
        let call = match kind {
            0 => Route::Recordings.call(&path),
            1 => Route::Upload.call(&path).json(json!({"name": "intruder", "content": ""})),
            2 => self.call_by_name(Route::DeleteRecording, &version),
            3 => self.call_by_name(Route::Link, &version),
            _ => self.call_by_name(Route::Content, &version),
        };
        let other = &self.run.tenants[usize::from(!self.is_deletable_tenant())];
        let (token, requester) = if is_same_tenant {
            (&self.service_accounts().unauthorised, tenant.name)
        } else {
            (&other.agent_token, other.name)
        };
        let call = call.bearer(token);
        if let RequestOutcome::Done(_) = self.run.send(node, &call).await {
            let node = self.run.node_name(node);
            let request = &call.request;
            let message = format!("{node} grants {} {} to a stranger from {requester}", request.method, request.path);
            self.run.report_violation(Check::Access, &message);
        }
    }
}

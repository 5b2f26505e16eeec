//! Requests on notifications that a sink permanently rejected: list, replay, delete. Each operation is audited.

use super::rejected::{RejectedNotification, load_rejected};
use super::task;
use crate::incidents::Incidents;
use crate::list::paginate;
use crate::permission::{authorise_manage, authorise_read};
use crate::types::{
    NotificationSelection, NotificationsAffected, RejectedFilter, RejectedList, RejectedNotificationView,
    WaitingNotification,
};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use machine::command::RecordOperation;
use replica::problems::internal_problem;
use std::collections::{BTreeMap, BTreeSet};

/// The highest number of waiting notifications in a response.
const WAITING_LISTED_MAX: usize = 100;
/// The number of notifications changed in one transaction.
const BATCH_MAX: usize = 64;

impl Incidents {
    /// Lists notifications that a sink has permanently rejected.
    pub async fn list_rejected_notifications(
        &self,
        requester: &Requester,
        filter: &RejectedFilter,
    ) -> ApiResult<RejectedList> {
        authorise_read(&self.node, requester, "notices/refused").await?;
        let mut rejections = load_rejected(&self.node, filter.sink.as_deref())?;
        rejections.sort_by(|left, right| (right.refused_ms, &right.key).cmp(&(left.refused_ms, &left.key)));
        let total = rejections.len() as u64;
        let (page, next) = paginate(rejections, &filter.page)?;
        let notices = page.into_iter().map(|rejected| self.rejected_view(rejected)).collect();
        let is_sink = |name: &str| self.sinks.current().iter().any(|sink| sink.name() == name);
        let note = api::list::unknown_name_note("sink", filter.sink.as_deref().filter(|_| total == 0), is_sink);
        Ok(RejectedList { notices, total, waiting: self.waiting_notifications(filter.sink.as_deref())?, next, note })
    }

    /// Returns the sinks whose rejected notifications wait for a decision.
    pub fn rejecting_sinks(&self) -> ApiResult<std::collections::BTreeSet<String>> {
        Ok(load_rejected(&self.node, None)?.into_iter().map(|rejected| rejected.sink.to_string()).collect())
    }

    pub(crate) fn has_rejected_pages(&self) -> ApiResult<bool> {
        Ok(load_rejected(&self.node, None)?.iter().any(|rejected| rejected.topic == pipeline::sink::Topic::Page))
    }

    /// Marks rejected notifications, so that the outbox sends them again.
    pub async fn replay_notifications(
        &self,
        requester: &Requester,
        selection: NotificationSelection,
    ) -> ApiResult<NotificationsAffected> {
        self.change_rejected(requester, selection, |rejected| rejected.for_replay().put()).await
    }

    pub async fn drop_notifications(
        &self,
        requester: &Requester,
        selection: NotificationSelection,
    ) -> ApiResult<NotificationsAffected> {
        self.change_rejected(requester, selection, |rejected| {
            Ok(RejectedNotification::delete(&rejected.sink, &rejected.key))
        })
        .await
    }

    /// Returns the number of notifications that wait in this region, for each sink that has any.
    pub fn undelivered_counts(&self) -> std::io::Result<BTreeMap<String, u64>> {
        let mut counts = BTreeMap::new();
        for sink in self.sinks.current().iter() {
            let count = task::load_postponed(&self.node, sink.name())?.len() as u64;
            counts.extend((count > 0).then(|| (sink.name().to_owned(), count)));
        }
        Ok(counts)
    }

    /// Lists notifications that wait for their sink in this region.
    pub fn waiting_notifications(&self, sink: Option<&str>) -> ApiResult<Vec<WaitingNotification>> {
        let mut waiting = Vec::new();
        for candidate in
            self.sinks.current().iter().filter(|candidate| sink.is_none_or(|sink| sink == candidate.name()))
        {
            let postponed = task::load_postponed(&self.node, candidate.name());
            let postponed = postponed.map_err(|error| internal_problem("a sink's backlog cannot be read", &error))?;
            let view = |(key, since_ms): (String, u64)| WaitingNotification {
                sink: candidate.name().to_owned(),
                key,
                since_ms,
            };
            waiting.extend(postponed.into_iter().map(view));
        }
        waiting.sort_by(|left, right| (left.since_ms, &left.key).cmp(&(right.since_ms, &right.key)));
        waiting.truncate(WAITING_LISTED_MAX);
        Ok(waiting)
    }

    fn rejected_view(&self, rejected: RejectedNotification) -> RejectedNotificationView {
        RejectedNotificationView {
            region: self.node.region_name(rejected.region),
            topic: rejected.topic.name().to_owned(),
            severity: crate::incidents::api_enums::to_api_severity(rejected.severity),
            sink: rejected.sink,
            key: rejected.key,
            tenant: rejected.tenant,
            subject: rejected.subject,
            at_ms: rejected.at_ms,
            refused_ms: rejected.refused_ms,
            reason: rejected.reason,
            is_asked_for: rejected.is_replay_requested,
        }
    }

    /// Applies an operation to the chosen notifications, or to all of the sink if no keys are given.
    async fn change_rejected(
        &self,
        requester: &Requester,
        selection: NotificationSelection,
        operation: impl Fn(&RejectedNotification) -> ApiResult<RecordOperation>,
    ) -> ApiResult<NotificationsAffected> {
        let NotificationSelection { sink, keys } = selection;
        authorise_manage(&self.node, requester, &crate::list::resource("sinks", &sink)).await?;
        let stored = load_rejected(&self.node, Some(&sink))?;
        let selected_keys: Option<BTreeSet<String>> = keys.map(|keys| keys.into_iter().collect());
        if let Some(selected_keys) = &selected_keys
            && !selected_keys.iter().all(|key| stored.iter().any(|rejected| rejected.key == *key))
        {
            return Err(Problem::not_found("notice"));
        }
        let is_selected = |rejected: &&RejectedNotification| {
            selected_keys.as_ref().is_none_or(|selected_keys| selected_keys.contains(&rejected.key))
        };
        let operations =
            stored.iter().filter(is_selected).map(operation).collect::<ApiResult<Vec<RecordOperation>>>()?;
        for chunk in operations.chunks(BATCH_MAX) {
            self.node
                .store_records(chunk.to_vec(), self.node.caller_draft(requester, audit::Action::NotificationUpdate))
                .await?;
        }
        Ok(NotificationsAffected { count: operations.len() as u64 })
    }
}

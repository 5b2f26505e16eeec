//! Requests on notifications that a sink permanently rejected: list, replay, delete. Each operation is audited.

use super::rejected::{RejectedNotification, letters};
use super::task;
use crate::incidents::Incidents;
use crate::list::paged;
use crate::permission::{may_manage, may_see};
use crate::types::{ChosenNotices, NoticesDone, RefusedFilter, RefusedList, RefusedNotice, WaitingNotice};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use machine::command::RecordOperation;
use replica::problems::internal_problem;
use std::collections::{BTreeMap, BTreeSet};

/// The highest number of waiting notifications in a response.
const WAITING_SHOWN: usize = 100;
/// The number of notifications changed in one transaction.
const AT_ONCE: usize = 64;

impl Incidents {
    /// Lists notifications that a sink has permanently rejected.
    pub async fn refused_notices(&self, who: &Requester, filter: &RefusedFilter) -> ApiResult<RefusedList> {
        may_see(&self.node, who, "notices/refused").await?;
        let mut all = letters(&self.node, filter.sink.as_deref())?;
        all.sort_by(|one, other| (other.refused_ms, &other.key).cmp(&(one.refused_ms, &one.key)));
        let total = all.len() as u64;
        let (page, next) = paged(all, &filter.page)?;
        let notices = page.into_iter().map(|rejected| self.refused_view(rejected)).collect();
        let is_sink = |name: &str| self.sinks.current().iter().any(|sink| sink.name() == name);
        let note = api::list::unknown_name_note("sink", filter.sink.as_deref().filter(|_| total == 0), is_sink);
        Ok(RefusedList { notices, total, waiting: self.waiting_notices(filter.sink.as_deref())?, next, note })
    }

    /// Returns the sinks whose rejected notifications wait for a decision.
    pub fn rejecting_sinks(&self) -> ApiResult<std::collections::BTreeSet<String>> {
        Ok(letters(&self.node, None)?.into_iter().map(|one| one.sink.to_string()).collect())
    }

    pub(crate) fn has_rejected_pages(&self) -> ApiResult<bool> {
        Ok(letters(&self.node, None)?.iter().any(|one| one.topic == pipeline::sink::Topic::Page))
    }

    /// Marks rejected notifications, so that the outbox sends them again.
    pub async fn replay_notices(&self, who: &Requester, chosen: ChosenNotices) -> ApiResult<NoticesDone> {
        self.change_rejected(who, chosen, |rejected| rejected.for_replay().put()).await
    }

    pub async fn drop_notices(&self, who: &Requester, chosen: ChosenNotices) -> ApiResult<NoticesDone> {
        self.change_rejected(who, chosen, |one| Ok(RejectedNotification::delete(&one.sink, &one.key))).await
    }

    /// Returns the number of notifications that wait in this region, for each sink that has any.
    pub fn undelivered(&self) -> std::io::Result<BTreeMap<String, u64>> {
        let mut counts = BTreeMap::new();
        for sink in self.sinks.current().iter() {
            let count = task::waiting(&self.node, sink.name())?.len() as u64;
            counts.extend((count > 0).then(|| (sink.name().to_owned(), count)));
        }
        Ok(counts)
    }

    /// Lists notifications that wait for their sink in this region.
    pub fn waiting_notices(&self, sink: Option<&str>) -> ApiResult<Vec<WaitingNotice>> {
        let mut waiting = Vec::new();
        for one in self.sinks.current().iter().filter(|one| sink.is_none_or(|sink| sink == one.name())) {
            let found = task::waiting(&self.node, one.name());
            let found = found.map_err(|error| internal_problem("a sink's backlog cannot be read", &error))?;
            let view = |(key, since_ms): (String, u64)| WaitingNotice { sink: one.name().to_owned(), key, since_ms };
            waiting.extend(found.into_iter().map(view));
        }
        waiting.sort_by(|left, right| (left.since_ms, &left.key).cmp(&(right.since_ms, &right.key)));
        waiting.truncate(WAITING_SHOWN);
        Ok(waiting)
    }

    fn refused_view(&self, rejected: RejectedNotification) -> RefusedNotice {
        RefusedNotice {
            region: self.node.region_name(rejected.region),
            topic: rejected.topic.name().to_owned(),
            severity: crate::incidents::kinds::severity(rejected.severity),
            sink: rejected.sink,
            key: rejected.key,
            tenant: rejected.tenant,
            subject: rejected.subject,
            at_ms: rejected.at_ms,
            refused_ms: rejected.refused_ms,
            reason: rejected.reason,
            is_asked_for: rejected.is_asked_for,
        }
    }

    /// Applies an operation to the chosen notifications, or to all of the sink if no keys are given.
    async fn change_rejected(
        &self,
        who: &Requester,
        chosen: ChosenNotices,
        operation: impl Fn(&RejectedNotification) -> ApiResult<RecordOperation>,
    ) -> ApiResult<NoticesDone> {
        let ChosenNotices { sink, keys } = chosen;
        may_manage(&self.node, who, &crate::list::resource("sinks", &sink)).await?;
        let stored = letters(&self.node, Some(&sink))?;
        let wanted: Option<BTreeSet<String>> = keys.map(|keys| keys.into_iter().collect());
        if let Some(wanted) = &wanted
            && !wanted.iter().all(|key| stored.iter().any(|rejected| rejected.key == *key))
        {
            return Err(Problem::not_found("notice"));
        }
        let is_wanted =
            |rejected: &&RejectedNotification| wanted.as_ref().is_none_or(|wanted| wanted.contains(&rejected.key));
        let operations = stored.iter().filter(is_wanted).map(operation).collect::<ApiResult<Vec<RecordOperation>>>()?;
        for some in operations.chunks(AT_ONCE) {
            self.node
                .store_records(some.to_vec(), self.node.caller_draft(who, audit::Action::NotificationUpdate))
                .await?;
        }
        Ok(NoticesDone { count: operations.len() as u64 })
    }
}

//! Requests on notifications that a sink permanently rejected: list, replay, delete. Each operation is audited.

use super::rejected::{RejectedNotification, letters};
use super::task;
use crate::incidents::Incidents;
use crate::list::paged;
use crate::permission::{may_manage, may_see};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Caller, ChosenNotices, NoticesDone, RefusedFilter, RefusedList, RefusedNotice, WaitingNotice};
use identity::Session;
use machine::command::RecordOperation;
use replica::problems::internal;
use std::collections::BTreeSet;

/// The highest number of waiting notifications in a response.
const WAITING_SHOWN: usize = 100;
/// The number of notifications changed in one transaction.
const AT_ONCE: usize = 64;

impl Incidents {
    /// Lists notifications that a sink has permanently rejected.
    pub async fn refused_notices(
        &self,
        caller: &Caller,
        session: &Session,
        filter: &RefusedFilter,
    ) -> ApiResult<RefusedList> {
        may_see(&self.node, caller, session, "notices/refused").await?;
        let mut letters = letters(&self.node, filter.sink.as_deref())?;
        letters.sort_by(|one, other| (other.refused_ms, &other.key).cmp(&(one.refused_ms, &one.key)));
        let total = letters.len() as u64;
        let (letters, next) = paged(letters, &filter.page)?;
        let notices = letters.into_iter().map(|letter| self.refused_view(letter)).collect();
        Ok(RefusedList { notices, total, waiting: self.waiting_notices(filter.sink.as_deref())?, next })
    }

    /// Sends rejected notifications again.
    pub async fn replay_notices(
        &self,
        caller: &Caller,
        session: &Session,
        chosen: ChosenNotices,
    ) -> ApiResult<NoticesDone> {
        self.to_letters(caller, session, chosen, |letter| letter.asked_for().put()).await
    }

    /// Deletes rejected notifications.
    pub async fn drop_notices(
        &self,
        caller: &Caller,
        session: &Session,
        chosen: ChosenNotices,
    ) -> ApiResult<NoticesDone> {
        self.to_letters(caller, session, chosen, |letter| Ok(RejectedNotification::delete(&letter.sink, &letter.key)))
            .await
    }

    /// Lists notifications that wait for their sink in this region.
    fn waiting_notices(&self, sink: Option<&str>) -> ApiResult<Vec<WaitingNotice>> {
        let mut waiting = Vec::new();
        for one in self.sinks.iter().filter(|one| sink.is_none_or(|sink| sink == one.name())) {
            let found = task::waiting(&self.node, one.name());
            let found = found.map_err(|error| internal("a sink's backlog cannot be read", &error))?;
            let view = |(key, since_ms): (String, u64)| WaitingNotice { sink: one.name().to_owned(), key, since_ms };
            waiting.extend(found.into_iter().map(view));
        }
        waiting.sort_by(|one, other| (one.since_ms, &one.key).cmp(&(other.since_ms, &other.key)));
        waiting.truncate(WAITING_SHOWN);
        Ok(waiting)
    }

    fn refused_view(&self, letter: RejectedNotification) -> RefusedNotice {
        RefusedNotice {
            region: self.node.region_name(letter.region),
            topic: letter.topic.name().to_owned(),
            severity: crate::incidents::kinds::severity(letter.severity),
            sink: letter.sink,
            key: letter.key,
            tenant: letter.tenant,
            subject: letter.subject,
            at_ms: letter.at_ms,
            refused_ms: letter.refused_ms,
            reason: letter.reason,
            is_asked_for: letter.is_asked_for,
        }
    }

    async fn to_letters(
        &self,
        caller: &Caller,
        session: &Session,
        chosen: ChosenNotices,
        operation: impl Fn(&RejectedNotification) -> ApiResult<RecordOperation>,
    ) -> ApiResult<NoticesDone> {
        let ChosenNotices { sink, keys } = chosen;
        may_manage(&self.node, caller, session, &crate::list::resource("sinks", &sink)).await?;
        let known = letters(&self.node, Some(&sink))?;
        let wanted: Option<BTreeSet<String>> = keys.map(|keys| keys.into_iter().collect());
        if let Some(wanted) = &wanted
            && !wanted.iter().all(|key| known.iter().any(|letter| letter.key == *key))
        {
            return Err(Problem::not_found("notice"));
        }
        let is_wanted =
            |letter: &&RejectedNotification| wanted.as_ref().is_none_or(|wanted| wanted.contains(&letter.key));
        let operations = known.iter().filter(is_wanted).map(operation).collect::<ApiResult<Vec<RecordOperation>>>()?;
        for some in operations.chunks(AT_ONCE) {
            self.node.keep_all(some.to_vec(), self.node.draft(caller, session, audit::Action::NoticeUpdate)).await?;
        }
        Ok(NoticesDone { count: operations.len() as u64 })
    }
}

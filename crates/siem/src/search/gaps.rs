//! Finds out whether this node's archive has all events that a search should see.

use super::Search;
use crate::ingest::streams;
use api::ApiResult;
use archive::{Archive, Span};
use futures::future::join_all;
use replica::audit_log::holder::{Freshness, GroupLog, catch_up};
use std::time::Duration;

/// The time for which a search waits for the archive to catch up with the region's logs.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);

impl Search {
    /// Waits for the events that the region has committed by now. Returns notes on those that may be missing.
    pub(super) async fn gaps_in(&self, span: Span) -> ApiResult<Vec<String>> {
        let archive = &self.worker()?.archive;
        if self.is_awaited() {
            return Ok(vec!["events are missing: this node is still copying its archive; use another node".into()]);
        }
        let all = join_all(streams::names(&self.node).into_iter().map(|stream| self.archived(archive, stream)));
        let is_current = tokio::time::timeout(CATCH_UP_WAIT, all).await.is_ok_and(|all| !all.contains(&None));
        let since_ms = archive.complete_since_ms();
        let time = jiff::Timestamp::from_millisecond(since_ms.cast_signed()).unwrap_or(jiff::Timestamp::MAX);
        let early = (span.from_ms < since_ms)
            .then(|| format!("events that were received before {time:.3} may be missing on this node"));
        let late = (!is_current).then(|| "this node may not have archived the latest events yet: search again".into());
        Ok(early.into_iter().chain(late).collect())
    }

    /// Waits until the archive has reached the present end of a stream. Returns `None` if that end is unknown.
    async fn archived(&self, archive: &Archive, stream: String) -> Option<()> {
        let node = &self.node;
        let end = if let Some(group) = streams::group_of(&stream) {
            let head = GroupLog::open(node, group, Freshness::Committed).await.ok()?.head;
            if head.first < head.size { head.size } else { 0 }
        } else {
            catch_up(if streams::is_audit(&stream) { &node.control.group } else { &node.home().group })
                .await
                .then_some(())?;
            // The archive never reaches the end of a log whose last entries are purged.
            let end = streams::head(node, &stream);
            streams::try_turn(node, None, &stream, end.saturating_sub(1)).ok()?.last.map_or(0, |_| end)
        };
        while archive.next(&stream) < end {
            tokio::time::sleep(POLL).await;
        }
        Some(())
    }
}

//! Tells retention which events and changes their consumers have yet to read, and searches the SIEM's data for an
//! erasure.
//!
//! Invariant: the positions reported here are the minimum over all consumers, so retention purges nothing unread.

use crate::detection::shard;
use crate::incidents::Incidents;
use crate::incidents::change_log::POSITION_KEY;
use crate::ingest::event_log::LoggedEvent;
use crate::ingest::streams;
use crate::mentions;
use crate::search::Search;
use machine::control::follow_up::{Fingerprints, ResidualData};
use machine::draft::AuditDraft;
use model::codec::decode;
use model::{Origin, Tenant};
use replica::Node;
use std::io;
use std::sync::Arc;
use store::retention::RetentionConsumers;
use store::retention::search::PersonSearchResult;

/// The leased task that reconciles the events of sites, and the row with its position in the event log.
pub const SITES_TASK: &str = "sites";
pub const SITES_POSITION_KEY: &[u8] = b"position";

/// Returns the first event that the task of sites has not read; `None` until a site is registered.
pub fn sites_position(node: &Node) -> io::Result<Option<u64>> {
    let rows = node.home_group().machine.task_rows(SITES_TASK, SITES_POSITION_KEY)?;
    Ok(rows.first().and_then(|(_, row)| decode(row).ok()))
}

/// The consumers of the region's logs. Retention purges nothing that one of them has not read.
pub struct SiemConsumers {
    pub node: Arc<Node>,
    /// The archive reads events.
    pub search: Arc<Search>,
    /// Grouping and notifications read the platform's changes.
    pub incidents: Arc<Incidents>,
}

impl SiemConsumers {
    fn event_stream(&self) -> String {
        format!("events/{}", self.node.region.name)
    }
}

#[async_trait::async_trait]
impl RetentionConsumers for SiemConsumers {
    // Lowers `last`, the last change of `origin` that may be purged, to what all consumers have read. Changes contain
    // the match records that detection reads, and this region's own also feed grouping and the outbox.
    fn last_unneeded_change(&self, origin: Origin, mut last: u64) -> io::Result<u64> {
        let node = &*self.node;
        for stream in
            streams::detection_names(node).iter().filter(|stream| streams::match_origin(node, stream) == Some(origin))
        {
            last = last.min(shard::min_position(node, stream)?.saturating_sub(1));
        }
        if origin == node.region.origin() {
            for consumer in self.incidents.consumers() {
                let rows = node.home_group().machine.task_rows(&consumer.name(), POSITION_KEY)?;
                let position =
                    rows.into_iter().find(|(key, _)| key == POSITION_KEY).and_then(|(_, row)| decode(&row).ok());
                last = last.min(position.unwrap_or(0));
            }
        }
        Ok(last)
    }

    fn first_event_for_node(&self) -> u64 {
        self.search.archive_worker().map_or(u64::MAX, |worker| worker.first_unwritten(&self.event_stream()))
    }

    fn first_event_for_region(&self) -> io::Result<u64> {
        let detected = shard::min_position(&self.node, &self.event_stream())?;
        Ok(sites_position(&self.node)?.map_or(detected, |reconciled| reconciled.min(detected)))
    }

    fn received_ms(&self, event: &[u8]) -> Option<u64> {
        LoggedEvent::decode(event).ok().map(|event| event.raw.received_ms)
    }

    async fn archive_node(&self) -> Option<model::NodeId> {
        if self.search.is_takeover_pending() { self.search.relay_target().await } else { None }
    }

    async fn search_events(
        &self,
        owner: &Tenant,
        person: &Fingerprints,
        from: u64,
    ) -> Option<(PersonSearchResult, Option<u64>)> {
        mentions::search_events(&self.node, &self.search, owner, person, from).await
    }

    fn search_alerts(&self, owner: &Tenant, person: &Fingerprints) -> api::ApiResult<Vec<ResidualData>> {
        mentions::search_alerts(&self.node, owner, person)
    }

    async fn erase_searches(
        &self,
        owner: &Tenant,
        person: &Fingerprints,
        before_ms: u64,
        draft: AuditDraft,
    ) -> api::ApiResult<()> {
        mentions::erase_searches(&self.node, owner, person, before_ms, draft).await
    }
}

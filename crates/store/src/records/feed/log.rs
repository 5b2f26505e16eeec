//! Reads the raw change log of a table, with the same positions as the feed. The feed of a bucket is built on it.

use super::{POLL_INTERVAL, SCAN_TIMEOUT};
use crate::records::Records;
use crate::records::cursor::FeedPosition;
use crate::records::visibility::Visibility;
use crate::types::ReadResponse;
use api::ApiResult;
use api::types::Requester;
use replica::auth::authorize::AuthorizedTable;
use replication::{ChangeHeader, Op};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The changes after a position.
pub struct FeedPage<T> {
    pub changes: Vec<T>,
    /// The keys whose restrictions have begun or ended, each with the time. They come in a response of their own.
    pub restrictions: Vec<(u64, String)>,
    /// Whether the node has further changes.
    pub has_more: bool,
}

impl Records {
    /// Waits for changes after the position in `token`, and returns at most `limit`. `select` maps the operations of a
    /// change on the table to an item, or skips the change. The caller must check the session afterwards, and audit the
    /// read.
    pub async fn poll_change_log<T: Send>(
        &self,
        (requester, target): (&Requester, &AuthorizedTable),
        token: Option<&str>,
        (wait, limit): (Duration, usize),
        select: impl Fn(&ChangeHeader, &[&Op]) -> Option<T> + Send,
    ) -> ApiResult<ReadResponse<FeedPage<T>>> {
        let tenant = target.tenant.id;
        let started = Instant::now();
        let machine = &self.node.tenant_group(tenant).machine;
        let partition = self.node.tenant_partition(tenant);
        let visibility = Visibility::capture(&self.node, requester, target);
        let respond = |changes, restrictions, has_more, position| {
            Ok(ReadResponse {
                value: FeedPage { changes, restrictions, has_more },
                token: self.sign_position(target, position)?,
            })
        };
        let Some(token) = token else {
            return respond(Vec::new(), Vec::new(), false, FeedPosition::new(machine.vector(partition), visibility));
        };
        let mut position = self.parse_feed_position(target, token)?;
        Box::pin(self.reject_rolled_back_position(target, &position)).await?;
        let seen_restrictions_ms = position.visibility.get_or_insert(visibility).restrictions_ms;
        Box::pin(self.require_restrictions(seen_restrictions_ms > visibility.restrictions_ms)).await?;
        // A region that is behind the consumer may lack a record that the consumer has.
        if seen_restrictions_ms < visibility.restrictions_ms && machine.vector(partition).covers(&position.seen) {
            let new_restrictions = target.restricted.changes().filter(|(time_ms, _)| *time_ms > seen_restrictions_ms);
            let new_restrictions: BTreeSet<_> =
                new_restrictions.map(|(time_ms, key)| (time_ms, key.to_owned())).collect();
            // Restrictions with the same timestamp are sent together, because no position lies between them.
            let last_ms =
                new_restrictions.iter().take(limit).next_back().map_or(seen_restrictions_ms, |(time_ms, _)| *time_ms);
            position.visibility = Some(visibility.with_restrictions_ms(last_ms));
            return respond(
                Vec::new(),
                new_restrictions.into_iter().filter(|(time_ms, _)| *time_ms <= last_ms).collect(),
                true,
                position,
            );
        }
        if wait.is_zero() {
            self.wait_for_read_index(tenant).await?;
        }
        let initial_vector = machine.vector(partition);
        let mut applied = machine.subscribe();
        let mut selected = Vec::new();
        loop {
            applied.mark_unchanged();
            let changes = self.changes_after(&self.reader(tenant)?, tenant, &position, limit)?;
            for change in &changes {
                if selected.len() == limit {
                    break;
                }
                let header = &change.header;
                let ops = change.body().filter(|_| header.tenant == tenant).map_or(&[][..], |body| &body.ops);
                selected.extend(select(header, &Vec::from_iter(ops.iter().filter(|op| op.table == target.table.id))));
                position.seen.raise(header.origin, header.sequence);
            }
            self.verify_anchor(target, &mut position)?;
            let has_more = !changes.is_empty() && !position.seen.covers(&machine.vector(partition));
            let is_scanned = !has_more || position.seen.covers(&initial_vector) || started.elapsed() >= SCAN_TIMEOUT;
            let is_done = started.elapsed() >= wait && is_scanned || self.node.stopping.load(Ordering::Relaxed);
            if is_done || !selected.is_empty() {
                return respond(selected, Vec::new(), has_more, position);
            }
            match has_more {
                true => tokio::task::yield_now().await,
                false => _ = timeout_at((started + wait).min(Instant::now() + POLL_INTERVAL), applied.changed()).await,
            }
        }
    }
}

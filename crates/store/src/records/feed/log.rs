//! Reads the raw change log of a table, with the same positions as the feed. The feed of a bucket is built on it.

use super::{POLL_INTERVAL, SCAN_WAIT};
use crate::records::Records;
use crate::records::cursor::Position;
use crate::records::visibility::Visibility;
use crate::types::Read;
use api::ApiResult;
use api::types::Requester;
use replica::auth::authorize::AuthorizedTable;
use replication::{ChangeHeader, Op};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The changes after a position.
pub struct News<T> {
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
    pub async fn follow_log<T: Send>(
        &self,
        (who, target): (&Requester, &AuthorizedTable),
        token: Option<&str>,
        (wait, limit): (Duration, usize),
        select: impl Fn(&ChangeHeader, &[&Op]) -> Option<T> + Send,
    ) -> ApiResult<Read<News<T>>> {
        let tenant = target.tenant.id;
        let began = Instant::now();
        let machine = &self.node.tenant_group(tenant).machine;
        let partition = self.node.tenant_partition(tenant);
        let visibility = Visibility::of(&self.node, who, target);
        let respond = |changes, restrictions, has_more, at| {
            Ok(Read { value: News { changes, restrictions, has_more }, token: self.sign_position(target, at)? })
        };
        let Some(token) = token else {
            return respond(Vec::new(), Vec::new(), false, Position::new(machine.vector(partition), visibility));
        };
        let mut at = self.position_in(target, token)?;
        Box::pin(self.refuse_undone(target, &at)).await?;
        let known_ms = at.visibility.get_or_insert(visibility).restrictions_ms;
        Box::pin(self.require_restrictions(known_ms > visibility.restrictions_ms)).await?;
        // A region that is behind the consumer may lack a record that the consumer has.
        if known_ms < visibility.restrictions_ms && machine.vector(partition).covers(&at.seen) {
            let later = target.restricted.changes().filter(|(at_ms, _)| *at_ms > known_ms);
            let later: BTreeSet<_> = later.map(|(at_ms, key)| (at_ms, key.to_owned())).collect();
            // Restrictions with the same timestamp are sent together, because no position lies between them.
            let last_ms = later.iter().take(limit).next_back().map_or(known_ms, |(at_ms, _)| *at_ms);
            at.visibility = Some(visibility.knowing(last_ms));
            return respond(Vec::new(), later.into_iter().filter(|(at_ms, _)| *at_ms <= last_ms).collect(), true, at);
        }
        if wait.is_zero() {
            self.require_latest(tenant).await?;
        }
        let at_start = machine.vector(partition);
        let mut applied = machine.subscribe();
        let mut found = Vec::new();
        loop {
            applied.mark_unchanged();
            let changes = self.changes_after(&self.reader(tenant)?, tenant, &at, limit)?;
            for change in &changes {
                if found.len() == limit {
                    break;
                }
                let header = &change.header;
                let ops = change.body().filter(|_| header.tenant == tenant).map_or(&[][..], |body| &body.ops);
                found.extend(select(header, &Vec::from_iter(ops.iter().filter(|op| op.table == target.table.id))));
                at.seen.raise(header.origin, header.sequence);
            }
            self.check_proof(target, &mut at)?;
            let has_more = !changes.is_empty() && !at.seen.covers(&machine.vector(partition));
            let is_scanned = !has_more || at.seen.covers(&at_start) || began.elapsed() >= SCAN_WAIT;
            let is_over = began.elapsed() >= wait && is_scanned || self.node.stopping.load(Ordering::Relaxed);
            if is_over || !found.is_empty() {
                return respond(found, Vec::new(), has_more, at);
            }
            match has_more {
                true => tokio::task::yield_now().await,
                false => _ = timeout_at((began + wait).min(Instant::now() + POLL_INTERVAL), applied.changed()).await,
            }
        }
    }
}

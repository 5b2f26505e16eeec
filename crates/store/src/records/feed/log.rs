//! The change log of a table as it is written, with the positions of the feed. The feed of a bucket is built on it.

use super::{POLL_INTERVAL, SCAN_WAIT};
use crate::records::Records;
use crate::records::cursor::Position;
use crate::records::visibility::Visibility;
use crate::types::Read;
use api::ApiResult;
use api::types::Who;
use replica::auth::authorize::Target;
use replication::{Header, Op};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

impl Records {
    /// Waits for changes after the position `token` of which `select` makes something, and returns at most `limit` of
    /// those, with whether the node has further ones. The caller checks the session afterwards, and audits.
    pub async fn follow_log<T: Send>(
        &self,
        (who, target): (&Who, &Target),
        token: Option<&str>,
        (wait, limit): (Duration, usize),
        select: impl Fn(&Header, &[Op]) -> Option<T> + Send,
    ) -> ApiResult<Read<(Vec<T>, bool)>> {
        let (tenant, began) = (target.tenant.id, Instant::now());
        let (machine, partition) = (&self.node.data_of(tenant).machine, self.node.partition_of(tenant));
        let visibility = Visibility::of(&self.node, who, target);
        let Some(token) = token else {
            let now = Position::new(machine.vector(partition), visibility);
            return Ok(Read { value: (Vec::new(), false), token: self.sign_position(target, now)? });
        };
        let mut at = self.position_in(target, token)?;
        at.visibility = Some(visibility);
        Box::pin(self.refuse_undone(target, &at)).await?;
        if wait.is_zero() {
            self.require_latest(tenant).await?;
        }
        let (at_start, mut applied, mut found) = (machine.vector(partition), machine.changes(), Vec::new());
        loop {
            applied.mark_unchanged();
            let changes = self.changes_after(&self.reader(tenant)?, tenant, &at, limit)?;
            for change in &changes {
                if found.len() == limit {
                    break;
                }
                let header = &change.header;
                let ops = change.body().filter(|_| header.tenant == tenant).map_or(&[][..], |body| &body.ops);
                if ops.first().is_some_and(|op| op.table == target.table.id) {
                    found.extend(select(header, ops));
                }
                at.seen.raise(header.origin, header.sequence);
            }
            self.check_proof(target, &mut at)?;
            let has_more = !changes.is_empty() && !at.seen.covers(&machine.vector(partition));
            let is_scanned = !has_more || at.seen.covers(&at_start) || began.elapsed() >= SCAN_WAIT;
            let is_over = began.elapsed() >= wait && is_scanned || self.node.stopping.load(Ordering::Relaxed);
            if is_over || !found.is_empty() {
                return Ok(Read { value: (found, has_more), token: self.sign_position(target, at)? });
            }
            match has_more {
                true => tokio::task::yield_now().await,
                false => _ = timeout_at((began + wait).min(Instant::now() + POLL_INTERVAL), applied.changed()).await,
            }
        }
    }
}

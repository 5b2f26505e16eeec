//! Waits until a cluster has healed.

use crate::check::recordings;
use crate::world::SimWorld;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a healthy cluster has to put all files of recordings in their places.
/// A lost object that nobody reads is found only by the next listing of its store, up to two minutes later.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until every node reports that its repair is done, and the files of recordings pass all checks.
pub(super) async fn await_repair(world: &SimWorld, purged: &[String]) -> Result<(), String> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    let mut backoff = Duration::from_millis(250);
    loop {
        let violation = match recordings::find_violation(world, purged) {
            None => recordings::find_pending_repair(world).await,
            violation => violation,
        };
        let Some(violation) = violation else { return Ok(()) };
        world.fatal_error().map_or(Ok(()), Err)?;
        if Instant::now() >= deadline {
            return Err(violation);
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(Duration::from_secs(8));
    }
}

/// Polls until the check finds no violation, and returns the last one at the deadline.
pub(super) async fn await_settled(
    world: &SimWorld,
    deadline: Instant,
    find_violation: impl Fn() -> Option<String>,
) -> Result<(), String> {
    // Back off, because the checks are slow, and with a planted bug they never pass.
    let mut backoff = Duration::from_millis(100);
    while let Some(violation) = find_violation() {
        world.fatal_error().map_or(Ok(()), Err)?;
        if Instant::now() >= deadline {
            return Err(violation);
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(Duration::from_secs(4));
    }
    Ok(())
}

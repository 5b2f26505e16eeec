//! Waits until a cluster has healed.

use crate::check::recordings;
use crate::world::World;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a healthy cluster has to put all files of recordings in their places.
/// A lost object that nobody reads is found only by the next listing of its store, up to two minutes later.
const REPAIR_WITHIN: Duration = Duration::from_secs(180);

/// Waits until every node reports that its repair is done, and the files of recordings pass all checks.
pub(super) async fn await_repair(world: &World, purged: &[String]) -> Result<(), String> {
    let until = Instant::now() + REPAIR_WITHIN;
    let mut pause = Duration::from_millis(250);
    loop {
        let why = match recordings::stored(world, purged) {
            None => recordings::unsettled(world).await,
            finding => finding,
        };
        let Some(why) = why else { return Ok(()) };
        world.fault().map_or(Ok(()), Err)?;
        if Instant::now() >= until {
            return Err(why);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(8));
    }
}

/// Polls until the check finds no violation, and returns the last one at the deadline.
pub(super) async fn settle(
    world: &World,
    until: Instant,
    unsettled: impl Fn() -> Option<String>,
) -> Result<(), String> {
    // Back off, because the checks are slow, and with a planted bug they never pass.
    let mut pause = Duration::from_millis(100);
    while let Some(why) = unsettled() {
        world.fault().map_or(Ok(()), Err)?;
        if Instant::now() >= until {
            return Err(why);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(4));
    }
    Ok(())
}

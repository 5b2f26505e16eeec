//! Waits until a cluster has healed.

use crate::world::World;
use std::time::Duration;
use tokio::time::Instant;

/// Waits until `unsettled` finds nothing, and returns its last finding if that takes too long.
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

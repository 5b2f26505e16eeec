//! Stores the time at which the control group last confirmed this node's accounts, so that a restart does not renew the
//! hour for which a node that is cut off may serve.

use encryption::key_file;
use replica::Node;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const FILE: &str = "confirmed";
const STORE_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the time since the stored confirmation, or zero without one.
pub(super) fn elapsed(data_dir: &Path, now_ms: u64) -> Duration {
    let confirmed_ms = std::fs::read_to_string(data_dir.join(FILE)).ok().and_then(|text| text.trim().parse().ok());
    Duration::from_millis(now_ms.saturating_sub(confirmed_ms.unwrap_or(now_ms)))
}

/// Runs until the node stops.
pub(super) async fn run(node: Arc<Node>, data_dir: PathBuf) {
    loop {
        tokio::time::sleep(STORE_INTERVAL).await;
        let clock = &node.world.clock;
        let path = data_dir.join(FILE);
        let age = node.auth.confirmation.get().map(|confirmation| confirmation.age(clock.monotonic()));
        if let Some(age) = age.filter(|age| *age < STORE_INTERVAL && node.control().has_baseline()) {
            let text = clock.wall_ms().saturating_sub(age.as_millis() as u64).to_string();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || key_file::write_secret_file(&path, text)).await
            {
                tracing::warn!(%error, "the time of the last confirmation cannot be stored");
            }
        }
    }
}

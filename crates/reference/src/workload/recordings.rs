//! Clients of buckets, through the routes of the Core API.
//!
//! `change` uploads, locks and removes, `read` reads and lists, `follow` consumes a feed, `check` compares their
//! responses with the model, and `verify` checks all recordings and listens at the end.

mod change;
mod check;
mod follow;
mod read;
mod request;
mod setup;
mod verify;

use super::client::Client;
use crate::Feature;

impl Client {
    /// Sends requests for recordings until the run is over.
    pub async fn run_recording_requests(mut self) {
        let pause_ms = u64::try_from(self.run.settings.mean_pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.chance(25) {
                self.switch_region();
            }
            let roll = self.random.below(100);
            let Some(number) = self.random_version().filter(|_| roll >= 25) else {
                self.upload_random().await;
                continue;
            };
            match roll {
                ..29 => self.change_tags(number).await,
                29 => self.add_subject(number).await,
                30 => self.rotate_key().await,
                31 => self.request_excessive_lock(number).await,
                32..50 => self.listen(number).await,
                50..56 => self.play(number).await,
                56..62 => self.describe_recording(number).await,
                62..67 => self.list_folder(number).await,
                67..70 => self.delete_name(number).await,
                70..79 => self.purge_as_random_role(number).await,
                79..86 => self.change_lock(number).await,
                86..92 => self.race_purge_and_hold().await,
                92..95 if self.has_feature(Feature::Erasures) && !self.should_skip_during_move() => {
                    self.erase_name(number).await
                }
                95.. => self.probe_bucket_access(number).await,
                _ => {}
            }
        }
    }
}

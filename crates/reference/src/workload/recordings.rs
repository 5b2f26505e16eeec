//! Clients of buckets, through the routes of the Core API.
//!
//! `change` uploads, locks and removes, `read` reads and lists, `follow` consumes a feed, `check` compares their
//! responses with the model, and `verify` checks all recordings and listens at the end.

mod change;
mod follow;
mod judge;
mod read;
mod request;
mod setup;
mod verify;

use super::client::Client;
use crate::Feature;

impl Client {
    /// Sends requests for recordings until the run is over.
    pub async fn record(mut self) {
        let pause_ms = u64::try_from(self.run.settings.pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.percent(25) {
                self.switch_region();
            }
            let roll = self.random.below(100);
            let Some(number) = self.any_version().filter(|_| roll >= 25) else {
                self.upload_any().await;
                continue;
            };
            match roll {
                ..29 => self.change_tags(number).await,
                29 => self.add_subject(number).await,
                30 => self.rotate_key().await,
                31 => self.exceed_lock(number).await,
                32..50 => self.listen(number).await,
                50..56 => self.play(number).await,
                56..62 => self.show(number).await,
                62..67 => self.list_some(number).await,
                67..70 => self.delete_name(number).await,
                70..79 => self.purge_any(number).await,
                79..86 => self.change_lock(number).await,
                86..92 => self.contest().await,
                92..95 if self.has(Feature::Erasures) && !self.yields_to_move() => self.erase_name(number).await,
                95.. => self.trespass(number).await,
                _ => {}
            }
        }
    }
}

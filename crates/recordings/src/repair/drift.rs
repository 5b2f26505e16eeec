//! Notices within seconds that files of this node have vanished, or were put back, at a cost that does not grow with
//! their number.

use blobs::files::{CountingFiles, Drift};
use parking_lot::Mutex;
use replica::wait::run_blocking;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which the result of a check stays valid.
const CHECK_TTL: Duration = Duration::from_secs(60);
/// The time for which a loss is reported, even if it is repaired.
const LOSS_REPORT_DURATION: Duration = Duration::from_secs(3_600);

/// The state of this node's own files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalFilesReport {
    /// The reason why there is no recent successful check.
    pub unchecked_reason: Option<String>,
    /// The total size of the files that have vanished recently.
    pub lost_bytes: u64,
    /// The number of damaged files that are not replaced yet.
    pub damaged: u64,
}

pub(super) struct DriftMonitor {
    /// `None` on a node that keeps no files.
    files: Option<CountingFiles>,
    state: Mutex<DriftState>,
}

#[derive(Default)]
struct DriftState {
    /// The end of the last check, or its error.
    last_check: Option<Result<Instant, String>>,
    /// The time of the last loss, and the total bytes of that loss and of the earlier losses that are still reported.
    last_loss: Option<(Instant, u64)>,
}

impl DriftState {
    fn lost_bytes(&self) -> u64 {
        self.last_loss.filter(|(time, _)| time.elapsed() < LOSS_REPORT_DURATION).map_or(0, |(_, bytes)| bytes)
    }
}

impl DriftMonitor {
    pub(super) fn new(files: Option<CountingFiles>) -> Self {
        Self { files, state: Mutex::default() }
    }

    /// Returns whether something else has changed the files since the last check.
    pub(super) async fn check(&self) -> bool {
        let files = self.files.clone();
        let read_drift =
            move || files.map_or(Ok(Drift::default()), |files| files.take_drift().map_err(|error| error.to_string()));
        let result = run_blocking(read_drift).await.unwrap_or_else(|cause| Err(cause.to_string()));
        let drift = result.clone().unwrap_or_default();
        let mut state = self.state.lock();
        state.last_check = Some(result.map(|_| Instant::now()));
        if drift.lost_bytes > 0 {
            tracing::error!(bytes = drift.lost_bytes, "files of recordings have vanished from this node's disk");
            state.last_loss = Some((Instant::now(), state.lost_bytes() + drift.lost_bytes));
        }
        drift != Drift::default()
    }

    pub(super) fn report(&self, damaged: u64) -> LocalFilesReport {
        let state = self.state.lock();
        let unchecked_reason = match &state.last_check {
            Some(Ok(time)) if time.elapsed() < CHECK_TTL => None,
            Some(Err(error)) => Some(format!("cannot be listed: {error}")),
            _ => Some("are not checked yet".to_owned()),
        };
        LocalFilesReport { unchecked_reason, lost_bytes: state.lost_bytes(), damaged }
    }
}

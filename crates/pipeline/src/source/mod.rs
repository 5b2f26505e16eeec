//! Sources of raw events.
//!
//! Start at [`Source`]; [`SourceConfig`] lists the implementations. A source only splits its input into events and
//! assigns positions. Parsing is pure and happens later (`events::source`, `events::normalise`). When the channel is
//! full, a source waits, and so does its peer.

pub mod badge;
mod batcher;
pub mod config;
mod counters;
pub mod file;
#[cfg(fuzzing)]
pub mod fuzz;
pub mod http;
mod net;
pub mod otlp;
mod shutdown;
pub mod syslog;
mod web;

pub(crate) use batcher::sender_address;
pub use config::SourceConfig;
pub use counters::{GAUGES, SourceCounters};
pub use net::{CONNECTIONS_MAX, HANDSHAKE_TIMEOUT, PEER_CONNECTIONS_MAX};
pub(crate) use shutdown::ParkedSockets;
pub use shutdown::SourceShutdown;
pub use web::{BODY_SIZE_BYTES_DEFAULT, BODY_SIZE_BYTES_MAX};

use bytes::Bytes;
use encryption::FileCipher;
use events::source::ndjson;
use events::source::syslog::count_repeats;
use events::{RawEvent, RejectedEvent, SourceKind};
use futures::future::BoxFuture;
use model::time::Clock;
use std::iter::{RepeatN, repeat_n};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of batches in the channel behind a source.
pub const CHANNEL_BATCHES_MAX: usize = 64;
/// The maximum number of events in a batch.
pub const BATCH_EVENTS_MAX: usize = 512;
/// The maximum size of a batch's events, in bytes.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Remembers the last line of a sender, to expand messages such as "last message repeated 3 times".
#[derive(Debug, Default)]
pub struct RepeatExpander(Bytes);

/// The maximum length of a remembered line, in bytes.
const LAST_LINE_BYTES_MAX: usize = 1024;

impl RepeatExpander {
    /// Expands a syslog line into the lines that it stands for: itself, or copies of itself or of the previous line.
    pub fn expand(&mut self, line: Bytes) -> RepeatN<Bytes> {
        match count_repeats(&line, &self.0, REPEATS_MAX.min(line.len())) {
            // `true`: the line reports repetitions of the previous one.
            (times, true) => repeat_n(self.0.clone(), times),
            (times, false) => {
                // A copy, because the slice would keep the whole input buffer in memory.
                self.0 = if line.len() > LAST_LINE_BYTES_MAX { Bytes::new() } else { Bytes::copy_from_slice(&line) };
                repeat_n(line, times)
            }
        }
    }

    /// Passes each event in a line or other record to `emit`. There is nearly always one, and never more than the
    /// record has bytes.
    pub(crate) fn for_each_event(&mut self, kind: SourceKind, record: Bytes, mut emit: impl FnMut(Bytes)) {
        match kind {
            SourceKind::Syslog => self.expand(record).for_each(emit),
            SourceKind::Ndjson => ndjson::for_each_event(record, emit),
            _ => emit(record),
        }
    }
}

/// A batch of events, in the order of their positions.
#[derive(Debug, Default)]
pub struct SourceBatch {
    pub events: Vec<RawEvent>,
    /// Inputs that could not be split into events.
    pub rejects: Vec<RejectedEvent>,
    /// The acknowledgement, sent when the whole batch is durable. It is dropped if the batch will never be durable; the
    /// source must then read the events again if it can.
    pub done: Option<oneshot::Sender<()>>,
}

/// Creates the bounded channel behind a source.
pub fn channel() -> (mpsc::Sender<SourceBatch>, mpsc::Receiver<SourceBatch>) {
    mpsc::channel(CHANNEL_BATCHES_MAX)
}

/// The interface for sources of events.
pub trait Source: Send + 'static {
    /// Returns the counters, which stay valid while the source runs.
    fn counters(&self) -> Arc<SourceCounters>;
    /// Returns the addresses that the source listens on, with the actual ports.
    fn addresses(&self) -> Vec<SocketAddr> {
        Vec::new()
    }
    /// Returns the source that takes over if this one fails. Only built-in ones need it: others are opened again.
    fn successor(&self) -> Option<Box<dyn Source>> {
        None
    }
    /// Sends events until the input ends or the receiver is dropped. Dropping the future stops the source immediately.
    fn run(self: Box<Self>, out: mpsc::Sender<SourceBatch>) -> BoxFuture<'static, std::io::Result<()>>;
}

/// The environment of a source.
#[derive(Clone)]
pub struct SourceContext {
    /// The clock for times of receipt.
    pub clock: Arc<dyn Clock>,
    /// The folder for checkpoints, one file per source.
    pub folder: PathBuf,
    /// The encryption of those files.
    pub cipher: FileCipher,
    /// The counters of the source, which continue when it is reopened.
    pub counters: Arc<SourceCounters>,
    pub shutdown: SourceShutdown,
}

impl SourceContext {
    /// Returns the path of a source's checkpoint file.
    pub fn checkpoint_path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.checkpoint.json"))
    }
}

/// The maximum number of events that a message such as "repeated 3 times" can stand for.
pub const REPEATS_MAX: usize = 100;

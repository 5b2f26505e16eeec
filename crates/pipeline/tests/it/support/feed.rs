//! Topologies whose events come from the test. The audit stream replaces any source, because it needs no socket.

use super::{NOW_MS, SOON, clock};
use encryption::FileCipher;
use events::{Position, RawEvent, SourceKind};
use futures::future::BoxFuture;
use pipeline::dead;
use pipeline::gate::{Gate, Passage};
use pipeline::runtime::{Host, Sinks};
use pipeline::source::{Batch, Counters, Source};
use pipeline::topology::Topology;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A source that receives its batches from a test.
struct Fed(mpsc::Receiver<Batch>);

impl Source for Fed {
    fn counters(&self) -> Arc<Counters> {
        Arc::default()
    }
    fn run(mut self: Box<Self>, out: mpsc::Sender<Batch>) -> BoxFuture<'static, std::io::Result<()>> {
        Box::pin(async move {
            while let Some(batch) = self.0.recv().await {
                if out.send(batch).await.is_err() {
                    break;
                }
            }
            Ok(())
        })
    }
}

/// The sending end of the source.
pub struct Feed(mpsc::Sender<Batch>);

impl Feed {
    /// Sends lines as one batch, with positions from `first` on. The returned receiver is notified when they are
    /// durable.
    pub async fn give(&self, source: SourceKind, first: u64, lines: &[impl AsRef<str>]) -> oneshot::Receiver<()> {
        let (done, told) = oneshot::channel();
        let events = (first..).zip(lines).map(|(sequence, line)| RawEvent {
            source,
            received_ms: NOW_MS,
            position: Some(Position { stream: "test".into(), sequence }),
            bytes: line.as_ref().to_owned().into(),
        });
        let batch = Batch { events: events.collect(), rejects: Vec::new(), done: Some(done) };
        tokio::time::timeout(SOON, self.0.send(batch)).await.expect("there is room").unwrap();
        told
    }
}

/// Waits for the acknowledgement of a batch.
pub async fn soon<T>(told: oneshot::Receiver<T>) -> Result<T, oneshot::error::RecvError> {
    tokio::time::timeout(SOON, told).await.expect("the batch is acknowledged or lost in time")
}

/// Reads a topology that must be valid.
pub fn topology(folder: &Path, text: &str) -> Topology {
    let (topology, findings) = Topology::read("t.toml", text, folder.to_owned());
    assert!(findings.is_empty(), "{findings:#?}");
    topology
}

/// Creates a host with these sinks, whose audit stream comes from the test.
pub fn host(folder: &Path, sinks: Sinks) -> (Host, Feed) {
    let (feed, fed) = mpsc::channel(1);
    let host = Host {
        clock: clock(),
        folder: folder.to_owned(),
        node: "eu-1".into(),
        tenant: "platform".into(),
        files: FileCipher::plain(),
        dead_letters_bytes_max: dead::BYTES_MAX,
        inlets: BTreeMap::new(),
        own_sources: BTreeMap::from([("audit".into(), Box::new(Fed(fed)) as Box<dyn Source>)]),
        sinks,
        witness: None,
        gate: Gate::new(Passage::Open),
    };
    (host, Feed(feed))
}

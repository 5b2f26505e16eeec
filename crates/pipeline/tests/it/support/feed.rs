//! Topologies whose events come from the test. The audit stream replaces any source, because it needs no socket.

use super::{NOW_MS, TEST_TIMEOUT, clock};
use encryption::FileCipher;
use events::{Position, RawEvent, SourceKind};
use futures::future::BoxFuture;
use pipeline::dead_letter;
use pipeline::gate::{ExposureGateState, Gate};
use pipeline::runtime::{PipelineHost, Sinks};
use pipeline::source::{Source, SourceBatch, SourceCounters};
use pipeline::topology::Topology;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A source that receives its batches from a test.
struct ChannelSource(mpsc::Receiver<SourceBatch>);

impl Source for ChannelSource {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::default()
    }
    fn run(mut self: Box<Self>, out: mpsc::Sender<SourceBatch>) -> BoxFuture<'static, std::io::Result<()>> {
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
pub struct Feed(mpsc::Sender<SourceBatch>);

impl Feed {
    /// Sends lines as one batch, with positions from `first` on. The returned receiver is notified when they are
    /// durable.
    pub async fn send(&self, source: SourceKind, first: u64, lines: &[impl AsRef<str>]) -> oneshot::Receiver<()> {
        let (done, ack) = oneshot::channel();
        let events = (first..).zip(lines).map(|(sequence, line)| RawEvent {
            source,
            received_ms: NOW_MS,
            position: Some(Position { stream: "test".into(), sequence }),
            bytes: line.as_ref().to_owned().into(),
        });
        let batch = SourceBatch { events: events.collect(), rejects: Vec::new(), done: Some(done) };
        tokio::time::timeout(TEST_TIMEOUT, self.0.send(batch)).await.expect("there is room").unwrap();
        ack
    }
}

/// Waits for the acknowledgement of a batch.
pub async fn wait_for_ack<T>(ack: oneshot::Receiver<T>) -> Result<T, oneshot::error::RecvError> {
    tokio::time::timeout(TEST_TIMEOUT, ack).await.expect("the batch is acknowledged or lost in time")
}

/// Reads a topology that must be valid.
pub fn valid_topology(folder: &Path, text: &str) -> Topology {
    let (topology, findings) = Topology::read("t.toml", text, folder.to_owned());
    assert!(findings.is_empty(), "{findings:#?}");
    topology
}

/// Creates a host with these sinks, whose audit stream comes from the test.
pub fn test_host(folder: &Path, sinks: Sinks) -> (PipelineHost, Feed) {
    let (sender, receiver) = mpsc::channel(1);
    let host = PipelineHost {
        clock: clock(),
        folder: folder.to_owned(),
        node: "eu-1".into(),
        default_tenant: "platform".into(),
        cipher: FileCipher::plain(),
        dead_letters_bytes_max: dead_letter::BYTES_MAX,
        builtin_sinks: BTreeMap::new(),
        builtin_sources: BTreeMap::from([("audit".into(), Box::new(ChannelSource(receiver)) as Box<dyn Source>)]),
        sinks,
        dead_letter_hooks: None,
        gate: Gate::new(ExposureGateState::Open),
    };
    (host, Feed(sender))
}

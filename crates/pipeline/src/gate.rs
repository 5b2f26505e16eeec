//! The gate in front of exposed sources and sinks (see [`crate::exposure`]), which strict mode closes.
//!
//! A closed gate loses nothing that was acknowledged: a source stops listening, and a sink returns temporary errors.

use crate::sink::{Notification, Sink, SinkError};
use crate::source::{Source, SourceBatch, SourceConfig, SourceContext, SourceCounters};
use async_trait::async_trait;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Whether exposed listeners and sinks may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExposureGateState {
    /// The node does not know yet whether its cluster is in strict mode. Exposed sources and sinks wait.
    Undecided,
    Open,
    Closed,
}

/// An [`ExposureGateState`] that all clones share.
#[derive(Clone, Debug)]
pub struct Gate(watch::Sender<ExposureGateState>);

impl Gate {
    pub fn new(state: ExposureGateState) -> Self {
        Self(watch::Sender::new(state))
    }

    pub fn state(&self) -> ExposureGateState {
        *self.0.borrow()
    }

    pub fn set(&self, state: ExposureGateState) {
        self.0.send_replace(state);
    }

    /// Waits until the gate is in this state.
    pub async fn wait_for(&self, state: ExposureGateState) {
        let _ = self.0.subscribe().wait_for(|current| *current == state).await;
    }

    /// Waits for the decision, and returns whether the gate is open.
    async fn is_open_once_decided(&self) -> bool {
        let _ = self.0.subscribe().wait_for(|current| *current != ExposureGateState::Undecided).await;
        self.state() == ExposureGateState::Open
    }

    /// Returns a sink that delivers only while the gate is open.
    pub fn wrap_sink(&self, sink: Arc<dyn Sink>) -> Arc<dyn Sink> {
        Arc::new(GatedSink { sink, gate: self.clone() })
    }
}

/// A sink behind a gate. It does not implement [`Sink::as_bulk`], because bulk sinks are never exposed.
struct GatedSink {
    sink: Arc<dyn Sink>,
    gate: Gate,
}

#[async_trait]
impl Sink for GatedSink {
    fn name(&self) -> &str {
        self.sink.name()
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.sink.accepts(notification)
    }
    fn can_page(&self) -> bool {
        self.sink.can_page()
    }
    fn check_tenant(&self, tenant: &str) -> Result<(), String> {
        self.sink.check_tenant(tenant)
    }
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        if self.gate.is_open_once_decided().await {
            self.sink.send_test_page(page).await
        } else {
            Err(SinkError::Temporary("strict mode refuses this sink".into()))
        }
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        self.deliver_with_owners(&[], notifications).await
    }
    async fn deliver_with_owners(
        &self,
        owners: &[String],
        notifications: &[Notification],
    ) -> (usize, Result<(), SinkError>) {
        if self.gate.is_open_once_decided().await {
            return self.sink.deliver_with_owners(owners, notifications).await;
        }
        let reason = "strict mode refuses this sink without TLS and authentication: see `holdfast check-config`";
        (0, Err(SinkError::Temporary(reason.into())))
    }
}

/// A source behind a gate. It does not end while the gate is closed, so that the node stays ready for clients.
pub(crate) struct GatedSource {
    pub(crate) source: Box<dyn Source>,
    pub(crate) gate: Gate,
    /// The name, the settings and the environment with which the source is opened again.
    pub(crate) name: Arc<str>,
    pub(crate) config: SourceConfig,
    pub(crate) ctx: SourceContext,
}

impl Source for GatedSource {
    fn counters(&self) -> Arc<SourceCounters> {
        self.source.counters()
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        self.source.addresses()
    }
    fn run(self: Box<Self>, out: mpsc::Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        let Self { mut source, gate, name, config, ctx } = *self;
        Box::pin(async move {
            loop {
                // Dropping the source, or its future, closes its sockets and connections.
                if gate.is_open_once_decided().await {
                    let running = source.run(out.clone());
                    tokio::select! {
                        biased;
                        () = gate.wait_for(ExposureGateState::Closed) => {}
                        result = running => return result,
                    }
                } else {
                    drop(source);
                }
                tokio::select! {
                    biased;
                    () = out.closed() => return Ok(()),
                    () = gate.wait_for(ExposureGateState::Open) => {}
                }
                source = config.open(&name, &ctx).await.map_err(io::Error::other)?;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    struct FrozenClock;

    impl model::time::Clock for FrozenClock {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> std::time::Duration {
            std::time::Duration::ZERO
        }
    }

    struct AcceptingSink;

    #[async_trait]
    impl Sink for AcceptingSink {
        fn name(&self) -> &str {
            "takes"
        }
        fn accepts(&self, _: &Notification) -> bool {
            true
        }
        async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
            (notifications.len(), Ok(()))
        }
    }

    #[tokio::test]
    async fn sink_delivers_only_while_strict_mode_gate_is_open() {
        let gate = Gate::new(ExposureGateState::Undecided);
        let sink = gate.wrap_sink(Arc::new(AcceptingSink));
        assert_eq!(sink.deliver(&[]).now_or_never(), None);
        gate.set(ExposureGateState::Closed);
        assert!(matches!(sink.deliver(&[]).await, (0, Err(SinkError::Temporary(_)))));
        gate.set(ExposureGateState::Open);
        assert_eq!(sink.deliver(&[]).await, (0, Ok(())));
    }

    #[tokio::test]
    async fn source_listens_only_while_strict_mode_gate_is_open() {
        let config_at = |address: &str| -> SourceConfig {
            toml::from_str(&format!("type = 'syslog'\nmode = 'tcp'\naddress = '{address}'")).unwrap()
        };
        let files = encryption::FileCipher::plain();
        let ctx = SourceContext {
            clock: Arc::new(FrozenClock),
            folder: ".".into(),
            cipher: files,
            counters: Arc::default(),
            shutdown: Default::default(),
        };
        let source = config_at("127.0.0.1:0").open("lines", &ctx).await.unwrap();
        let address = source.addresses()[0];
        let gate = Gate::new(ExposureGateState::Open);
        let config = config_at(&address.to_string());
        let gated = Box::new(GatedSource { source, gate: gate.clone(), name: "lines".into(), config, ctx });
        let (out, mut batches) = crate::source::channel();
        let task = tokio::spawn(gated.run(out));
        for _ in 0..2 {
            gate.set(ExposureGateState::Open);
            // Lets the source open its socket.
            tokio::task::yield_now().await;
            let mut sender = TcpStream::connect(address).await.unwrap();
            sender.write_all(b"a line\n").await.unwrap();
            assert_eq!(&batches.recv().await.unwrap().events[0].bytes[..], b"a line");
            gate.set(ExposureGateState::Closed);
            assert!(matches!(sender.read(&mut [0]).await, Ok(0) | Err(_)));
            assert!(std::net::TcpListener::bind(address).is_ok(), "the source has released its port");
            assert!(!task.is_finished());
        }
    }
}

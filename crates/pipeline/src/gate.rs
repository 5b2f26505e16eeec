//! The gate in front of exposed sources and sinks (see [`crate::exposure`]), which strict mode closes.
//!
//! A closed gate loses nothing that was acknowledged: a source stops listening, and a sink returns temporary errors.

use crate::sink::{Notification, Refused, Sink};
use crate::source::{Batch, Context, Counters, Source, SourceConfig};
use async_trait::async_trait;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Whether exposed listeners and sinks may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// The node does not know yet whether its cluster is in strict mode. Exposed sources and sinks wait.
    Undecided,
    Open,
    Closed,
}

/// A [`Passage`] that all clones share.
#[derive(Clone, Debug)]
pub struct Gate(watch::Sender<Passage>);

impl Gate {
    pub fn new(passage: Passage) -> Self {
        Self(watch::Sender::new(passage))
    }

    pub fn passage(&self) -> Passage {
        *self.0.borrow()
    }

    pub fn set(&self, passage: Passage) {
        self.0.send_replace(passage);
    }

    /// Waits until the gate is in this state.
    pub async fn until(&self, passage: Passage) {
        let _ = self.0.subscribe().wait_for(|now| *now == passage).await;
    }

    /// Waits for the decision, and returns whether the gate is open.
    async fn admits(&self) -> bool {
        let _ = self.0.subscribe().wait_for(|now| *now != Passage::Undecided).await;
        self.passage() == Passage::Open
    }

    /// Returns a sink that delivers only while the gate is open.
    pub fn guard(&self, sink: Arc<dyn Sink>) -> Arc<dyn Sink> {
        Arc::new(GatedSink { sink, gate: self.clone() })
    }
}

/// A sink behind a gate. It offers no [`Sink::bulk`], because no sink that has it can be exposed.
struct GatedSink {
    sink: Arc<dyn Sink>,
    gate: Gate,
}

#[async_trait]
impl Sink for GatedSink {
    fn name(&self) -> &str {
        self.sink.name()
    }
    fn wants(&self, notification: &Notification) -> bool {
        self.sink.wants(notification)
    }
    fn can_page(&self) -> bool {
        self.sink.can_page()
    }
    fn admit(&self, tenant: &str) -> Result<(), String> {
        self.sink.admit(tenant)
    }
    async fn test(&self, page: &Notification) -> Result<(), Refused> {
        if self.gate.admits().await {
            self.sink.test(page).await
        } else {
            Err(Refused::Later("strict mode refuses this sink".into()))
        }
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        self.deliver_for(&[], notifications).await
    }
    async fn deliver_for(&self, owners: &[String], notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        if self.gate.admits().await {
            return self.sink.deliver_for(owners, notifications).await;
        }
        let why = "strict mode refuses this sink without TLS and authentication: see `holdfast check-config`";
        (0, Err(Refused::Later(why.into())))
    }
}

/// A source behind a gate. It does not end while the gate is closed, so that the node stays ready for clients.
pub(crate) struct GatedSource {
    pub(crate) source: Box<dyn Source>,
    pub(crate) gate: Gate,
    /// The name, the settings and the environment with which the source is opened again.
    pub(crate) name: Arc<str>,
    pub(crate) config: SourceConfig,
    pub(crate) ctx: Context,
}

impl Source for GatedSource {
    fn counters(&self) -> Arc<Counters> {
        self.source.counters()
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        self.source.addresses()
    }
    fn run(self: Box<Self>, out: mpsc::Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        let Self { mut source, gate, name, config, ctx } = *self;
        Box::pin(async move {
            loop {
                // Dropping the source, or its future, closes its sockets and connections.
                if gate.admits().await {
                    let running = source.run(out.clone());
                    tokio::select! {
                        biased;
                        () = gate.until(Passage::Closed) => {}
                        ended = running => return ended,
                    }
                } else {
                    drop(source);
                }
                tokio::select! {
                    biased;
                    () = out.closed() => return Ok(()),
                    () = gate.until(Passage::Open) => {}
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

    struct Stopped;

    impl model::time::Clock for Stopped {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> std::time::Duration {
            std::time::Duration::ZERO
        }
    }

    struct Takes;

    #[async_trait]
    impl Sink for Takes {
        fn name(&self) -> &str {
            "takes"
        }
        fn wants(&self, _: &Notification) -> bool {
            true
        }
        async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), Refused>) {
            (notifications.len(), Ok(()))
        }
    }

    #[tokio::test]
    async fn a_sink_waits_for_the_decision_and_refuses_only_for_now() {
        let gate = Gate::new(Passage::Undecided);
        let sink = gate.guard(Arc::new(Takes));
        assert_eq!(sink.deliver(&[]).now_or_never(), None);
        gate.set(Passage::Closed);
        assert!(matches!(sink.deliver(&[]).await, (0, Err(Refused::Later(_)))));
        gate.set(Passage::Open);
        assert_eq!(sink.deliver(&[]).await, (0, Ok(())));
    }

    #[tokio::test]
    async fn a_source_closes_its_connections_with_the_gate_and_listens_again_when_it_opens() {
        let at = |address: &str| -> SourceConfig {
            toml::from_str(&format!("type = 'syslog'\nmode = 'tcp'\naddress = '{address}'")).unwrap()
        };
        let files = encryption::FileCipher::plain();
        let ctx = Context {
            clock: Arc::new(Stopped),
            folder: ".".into(),
            files,
            counters: Arc::default(),
            closing: Default::default(),
        };
        let source = at("127.0.0.1:0").open("lines", &ctx).await.unwrap();
        let address = source.addresses()[0];
        let gate = Gate::new(Passage::Open);
        let config = at(&address.to_string());
        let gated = Box::new(GatedSource { source, gate: gate.clone(), name: "lines".into(), config, ctx });
        let (out, mut batches) = crate::source::channel();
        let task = tokio::spawn(gated.run(out));
        for _ in 0..2 {
            gate.set(Passage::Open);
            // Lets the source open its socket.
            tokio::task::yield_now().await;
            let mut sender = TcpStream::connect(address).await.unwrap();
            sender.write_all(b"a line\n").await.unwrap();
            assert_eq!(&batches.recv().await.unwrap().events[0].bytes[..], b"a line");
            gate.set(Passage::Closed);
            assert!(matches!(sender.read(&mut [0]).await, Ok(0) | Err(_)));
            assert!(std::net::TcpListener::bind(address).is_ok(), "the source has released its port");
            assert!(!task.is_finished());
        }
    }
}

//! Sinks that are replaced while tasks deliver to them. A delivery that has begun ends at the old sink, and its retry
//! goes to the new one, so nothing is interrupted.

use crate::sink::{BatchLimits, BulkSink, Notification, Sink, SinkError};
use archive::export::ExportRow;
use async_trait::async_trait;
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;

/// The current sink of one name.
pub(crate) struct SwappableSink {
    name: String,
    sink: RwLock<Arc<dyn Sink>>,
}

impl SwappableSink {
    pub(crate) fn new(sink: Arc<dyn Sink>) -> Arc<Self> {
        Arc::new(Self { name: sink.name().to_owned(), sink: RwLock::new(sink) })
    }

    pub(crate) fn current(&self) -> Arc<dyn Sink> {
        Arc::clone(&self.sink.read())
    }

    pub(crate) fn set(&self, sink: Arc<dyn Sink>) {
        *self.sink.write() = sink;
    }
}

#[async_trait]
impl Sink for SwappableSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.current().accepts(notification)
    }
    fn can_page(&self) -> bool {
        self.current().can_page()
    }
    fn check_tenant(&self, tenant: &str) -> Result<(), String> {
        self.current().check_tenant(tenant)
    }
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        self.current().send_test_page(page).await
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        self.deliver_with_owners(&[], notifications).await
    }
    async fn deliver_with_owners(
        &self,
        owners: &[String],
        notifications: &[Notification],
    ) -> (usize, Result<(), SinkError>) {
        let sink = self.current();
        sink.deliver_with_owners(owners, notifications).await
    }
    fn as_bulk(&self) -> Option<&dyn BulkSink> {
        self.current().as_bulk().map(|_| self as &dyn BulkSink)
    }
}

#[async_trait]
impl BulkSink for SwappableSink {
    fn limits(&self) -> BatchLimits {
        self.current().as_bulk().map(|bulk| bulk.limits()).unwrap_or_default()
    }
    async fn put(&self, owners: &[String], rows: Arc<Vec<ExportRow>>) -> Result<(), SinkError> {
        let sink = self.current();
        sink.as_bulk()
            .ok_or_else(|| SinkError::Temporary("the sink's type has changed".into()))?
            .put(owners, rows)
            .await
    }
}

/// The sinks for alerts and incidents, which all clones share.
#[derive(Clone)]
pub struct NotificationSinks {
    sinks: Arc<RwLock<Vec<Arc<SwappableSink>>>>,
    replaced: watch::Sender<()>,
}

impl NotificationSinks {
    pub fn new(sinks: Vec<Arc<dyn Sink>>) -> Self {
        let current = Arc::new(RwLock::new(sinks.into_iter().map(SwappableSink::new).collect()));
        Self { sinks: current, replaced: watch::Sender::new(()) }
    }

    /// Returns the sinks. Each follows later replacements under its name.
    pub fn current(&self) -> Vec<Arc<dyn Sink>> {
        self.sinks.read().iter().map(|swappable| Arc::clone(swappable) as Arc<dyn Sink>).collect()
    }

    pub fn replace(&self, sinks: Vec<Arc<dyn Sink>>) {
        let mut current = self.sinks.write();
        let previous = std::mem::take(&mut *current);
        for sink in sinks {
            match previous.iter().find(|swappable| swappable.name == sink.name()) {
                Some(swappable) => {
                    swappable.set(sink);
                    current.push(Arc::clone(swappable));
                }
                None => current.push(SwappableSink::new(sink)),
            }
        }
        drop(current);
        self.replaced.send_replace(());
    }

    /// Returns a channel that reports each replacement.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.replaced.subscribe()
    }
}

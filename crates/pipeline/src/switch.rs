//! Sinks that are replaced while tasks deliver to them. A delivery that has begun ends at the old sink, and its retry
//! goes to the new one, so nothing is interrupted.

use crate::sink::{Bulk, Notification, Refused, Roll, Sink};
use archive::export::ExportRow;
use async_trait::async_trait;
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;

/// The current sink of one name.
pub(crate) struct Switch {
    name: String,
    sink: RwLock<Arc<dyn Sink>>,
}

impl Switch {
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
impl Sink for Switch {
    fn name(&self) -> &str {
        &self.name
    }
    fn wants(&self, notification: &Notification) -> bool {
        self.current().wants(notification)
    }
    fn can_page(&self) -> bool {
        self.current().can_page()
    }
    fn admit(&self, tenant: &str) -> Result<(), String> {
        self.current().admit(tenant)
    }
    async fn test(&self, page: &Notification) -> Result<(), Refused> {
        self.current().test(page).await
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        self.deliver_for(&[], notifications).await
    }
    async fn deliver_for(&self, owners: &[String], notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        let sink = self.current();
        sink.deliver_for(owners, notifications).await
    }
    fn bulk(&self) -> Option<&dyn Bulk> {
        self.current().bulk().map(|_| self as &dyn Bulk)
    }
}

#[async_trait]
impl Bulk for Switch {
    fn roll(&self) -> Roll {
        self.current().bulk().map(|bulk| bulk.roll()).unwrap_or_default()
    }
    async fn put(&self, owners: &[String], rows: Arc<Vec<ExportRow>>) -> Result<(), Refused> {
        let sink = self.current();
        sink.bulk().ok_or_else(|| Refused::Later("the sink's type has changed".into()))?.put(owners, rows).await
    }
}

/// The sinks for alerts and incidents, which all clones share.
#[derive(Clone)]
pub struct Outlets {
    switches: Arc<RwLock<Vec<Arc<Switch>>>>,
    replaced: watch::Sender<()>,
}

impl Outlets {
    pub fn new(sinks: Vec<Arc<dyn Sink>>) -> Self {
        let switches = Arc::new(RwLock::new(sinks.into_iter().map(Switch::new).collect()));
        Self { switches, replaced: watch::Sender::new(()) }
    }

    /// Returns the sinks. Each follows later replacements under its name.
    pub fn current(&self) -> Vec<Arc<dyn Sink>> {
        self.switches.read().iter().map(|switch| Arc::clone(switch) as Arc<dyn Sink>).collect()
    }

    pub fn replace(&self, sinks: Vec<Arc<dyn Sink>>) {
        let mut switches = self.switches.write();
        let before = std::mem::take(&mut *switches);
        for sink in sinks {
            match before.iter().find(|switch| switch.name == sink.name()) {
                Some(switch) => {
                    switch.set(sink);
                    switches.push(Arc::clone(switch));
                }
                None => switches.push(Switch::new(sink)),
            }
        }
        drop(switches);
        self.replaced.send_replace(());
    }

    /// Returns a channel that reports each replacement.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.replaced.subscribe()
    }
}

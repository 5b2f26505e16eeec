//! The last step before every sink: checks its recipient for each tenant, inspects the data, and counts it.
//!
//! Refused events become dead letters, and refused notifications are kept as rejected, so other tenants do not wait. A
//! page always goes out, because it may be about this very refusal: without the recipient's right, it has no content.

use archive::export::ExportRow;
use async_trait::async_trait;
use machine::control::ControlState;
use machine::control::transfer::SECURITY_EVENTS;
use model::TenantId;
use model::sensitive::Masker;
use pipeline::sink::{BatchLimits, BulkSink, Notification, Sink, SinkError, Topic, inspect};
use replica::Node;
use replica::ledger::{DeliveryAmount, SINK_CHANNEL_PREFIX};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The members of a page's body that say who is paged for which incident, and nothing about the tenant.
const CONTENT_FREE_MEMBERS: [&str; 11] = [
    "incident",
    "key",
    "severity",
    "target",
    "person",
    "receiver",
    "cause",
    "round",
    "step",
    "due_ms",
    "acknowledge_by_ms",
];
const NOT_RUNNING: &str = "the node is not running";

/// The checks in front of a node's sinks. Sinks are opened before the node exists, and wait for [`Egress::open`].
#[derive(Clone)]
pub struct Egress {
    /// The node owns the tasks that own the sinks, so this is weak.
    node: watch::Sender<Option<Weak<Node>>>,
}

impl Default for Egress {
    fn default() -> Self {
        Self { node: watch::Sender::new(None) }
    }
}

impl Egress {
    /// Returns a sink that delivers only what its recipient may get.
    pub fn wrap(&self, sink: Arc<dyn Sink>, recipient: Option<String>) -> Arc<dyn Sink> {
        Arc::new(CheckedSink {
            ledger_name: format!("{SINK_CHANNEL_PREFIX}{}", sink.name()),
            sink,
            recipient,
            node: self.node.subscribe(),
        })
    }

    pub fn open(&self, node: &Arc<Node>) {
        self.node.send_replace(Some(Arc::downgrade(node)));
    }
}

struct CheckedSink {
    sink: Arc<dyn Sink>,
    recipient: Option<String>,
    /// Its name in the log of deliveries.
    ledger_name: String,
    node: watch::Receiver<Option<Weak<Node>>>,
}

/// One record on its way to the sink.
struct OutgoingRecord {
    tenant: TenantId,
    bytes: usize,
    /// The kinds of numbers that were masked; empty if none was.
    masked: String,
}

#[async_trait]
impl Sink for CheckedSink {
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
        // Without a node, the delivery itself waits or fails.
        let Some(node) = self.try_node() else { return Ok(()) };
        let Some(reason) = self.refusal_reason(&node, tenant) else { return Ok(()) };
        self.record_refusal(&node, tenant, &reason);
        Err(reason)
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        self.deliver_with_owners(&[], notifications).await
    }
    async fn deliver_with_owners(
        &self,
        owners: &[String],
        notifications: &[Notification],
    ) -> (usize, Result<(), SinkError>) {
        let Some(node) = self.wait_for_node().await else { return (0, Err(SinkError::Temporary(NOT_RUNNING.into()))) };
        let mut ready = Vec::new();
        let mut outgoing = Vec::new();
        let mut refusal = None;
        for (index, notification) in notifications.iter().enumerate() {
            let owner = owners.get(index);
            let is_page = notification.topic == Topic::Page && self.sink.can_page();
            let mut tenants = combined_tenants(notification);
            tenants.insert(owner.unwrap_or(&notification.tenant).clone());
            let mut prepared =
                match tenants.iter().find_map(|tenant| Some((tenant, self.refusal_reason(&node, tenant)?))) {
                    None => notification.clone(),
                    Some((tenant, reason)) if is_page => {
                        self.record_unsent(&node, tenant, &reason);
                        without_content(notification)
                    }
                    Some((tenant, reason)) => {
                        refusal = Some((tenant.clone(), reason));
                        break;
                    }
                };
            let (tenant, mut masker) = self.masker_for_tenant(&node.control(), owner.unwrap_or(&prepared.tenant));
            inspect::mask_notification(&mut prepared, &mut masker);
            outgoing.push(OutgoingRecord {
                tenant,
                bytes: prepared.subject.len() + prepared.body.len(),
                masked: masker.summary(),
            });
            ready.push(prepared);
        }
        let (accepted, outcome) = if ready.is_empty() { (0, Ok(())) } else { self.sink.deliver(&ready).await };
        outgoing.truncate(accepted);
        self.record_deliveries(&node, outgoing);
        match refusal {
            Some((tenant, reason)) if outcome.is_ok() && accepted == ready.len() => {
                self.record_unsent(&node, &tenant, &reason);
                (accepted, Err(SinkError::Permanent(reason)))
            }
            _ => (accepted, outcome),
        }
    }
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        self.sink.send_test_page(page).await
    }

    fn as_bulk(&self) -> Option<&dyn BulkSink> {
        self.sink.as_bulk().map(|_| self as &dyn BulkSink)
    }
}

/// The pipeline has called [`Sink::check_tenant`] for each row just before.
#[async_trait]
impl BulkSink for CheckedSink {
    fn limits(&self) -> BatchLimits {
        self.sink.as_bulk().map(|bulk| bulk.limits()).unwrap_or_default()
    }
    async fn put(&self, owners: &[String], mut rows: Arc<Vec<ExportRow>>) -> Result<(), SinkError> {
        let node = self.wait_for_node().await;
        let (Some(node), Some(bulk)) = (node, self.sink.as_bulk()) else {
            return Err(SinkError::Temporary(NOT_RUNNING.into()));
        };
        let control = node.control();
        let mut outgoing = Vec::with_capacity(rows.len());
        for (index, owner) in owners.iter().enumerate() {
            let (tenant, mut masker) = self.masker_for_tenant(&control, owner);
            // The caller keeps its rows for a retry, so they are copied, but only if something may be masked.
            if !masker.is_disabled() {
                inspect::mask_row(&mut Arc::make_mut(&mut rows)[index], &mut masker);
            }
            outgoing.push(OutgoingRecord {
                tenant,
                bytes: rows[index].entry.event.raw.len(),
                masked: masker.summary(),
            });
        }
        bulk.put(owners, rows).await?;
        self.record_deliveries(&node, outgoing);
        Ok(())
    }
}

impl CheckedSink {
    fn try_node(&self) -> Option<Arc<Node>> {
        self.node.borrow().as_ref().and_then(Weak::upgrade)
    }

    async fn wait_for_node(&self) -> Option<Arc<Node>> {
        let _ = self.node.clone().wait_for(Option::is_some).await;
        self.try_node()
    }

    /// Returns the reason why a tenant's events may not go to this sink, if there is one.
    fn refusal_reason(&self, node: &Node, tenant: &str) -> Option<String> {
        let control = node.control();
        let tenant = governing_tenant(&control, tenant);
        match &self.recipient {
            Some(id) => control.check_delivery(tenant, id, &[SECURITY_EVENTS], node.world.clock.wall_ms()).err(),
            None => {
                control.needs_recipient(tenant).then(|| "the sink names no recipient: set its key `recipient`".into())
            }
        }
    }

    /// Records a refused notification, unless its tenant is being set up: it cannot have an agreement yet.
    fn record_unsent(&self, node: &Node, tenant: &str, reason: &str) {
        let control = node.control();
        if control.tenant(tenant).is_none_or(|tenant| !node.is_being_set_up(&control, tenant)) {
            self.record_refusal(node, tenant, reason);
        }
    }

    fn record_refusal(&self, node: &Node, tenant: &str, reason: &str) {
        let amount = DeliveryAmount { refused: 1, ..DeliveryAmount::default() };
        node.count_delivery(
            governing_tenant(&node.control(), tenant),
            &self.ledger_name,
            self.recipient.as_deref(),
            amount,
        );
        node.warn_of_transfer(audit::Action::TransferRefuse, self.resource(), format!("tenant {tenant}: {reason}"));
    }

    fn masker_for_tenant(&self, control: &ControlState, tenant: &str) -> (TenantId, Masker) {
        let tenant = governing_tenant(control, tenant);
        let Some(id) = &self.recipient else { return (tenant, Masker::disabled()) };
        let recipient = control.configured_recipient(tenant, id);
        let categories = recipient.into_iter().flat_map(|recipient| recipient.entry.list("categories"));
        (tenant, Masker::except(categories))
    }

    fn record_deliveries(&self, node: &Node, delivered: Vec<OutgoingRecord>) {
        let mut amounts = BTreeMap::<TenantId, DeliveryAmount>::new();
        for OutgoingRecord { tenant, bytes, masked } in delivered {
            let record_amount = DeliveryAmount {
                records: 1,
                bytes: bytes as u64,
                masked: u64::from(!masked.is_empty()),
                ..DeliveryAmount::default()
            };
            amounts.entry(tenant).or_default().add(record_amount);
            if !masked.is_empty() {
                let reason = format!("tenant {}: masked: {masked}", node.tenant_name(tenant).unwrap_or_default());
                node.warn_of_transfer(audit::Action::TransferMask, self.resource(), reason);
            }
        }
        for (tenant, amount) in amounts {
            let categories = BTreeSet::from([SECURITY_EVENTS.to_owned()]);
            node.count_delivery(
                tenant,
                &self.ledger_name,
                self.recipient.as_deref(),
                DeliveryAmount { categories, ..amount },
            );
        }
    }

    fn resource(&self) -> String {
        format!("sinks/{}", self.sink.name())
    }
}

/// Returns the tenant whose rules apply. Events of the probes, and about names that no tenant has, are the platform's.
fn governing_tenant(control: &ControlState, tenant: &str) -> TenantId {
    let id = control.tenant_ids.get(tenant).copied();
    id.filter(|id| Some(*id) != control.probe_tenant).unwrap_or(TenantId::PLATFORM)
}

/// Returns the tenants of the further incidents in a combined page.
fn combined_tenants(notification: &Notification) -> BTreeSet<String> {
    if notification.topic != Topic::Page {
        return BTreeSet::new();
    }
    let body: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    let others = body["also"].as_array().into_iter().flatten();
    others.filter_map(|other| other["tenant"].as_str().map(str::to_owned)).collect()
}

/// Returns a page that only names its incidents, as one of the platform.
fn without_content(page: &Notification) -> Notification {
    let strip = |body: &Value| -> Value {
        CONTENT_FREE_MEMBERS.into_iter().filter_map(|name| Some((name, body.get(name)?.clone()))).collect()
    };
    let original: Value = serde_json::from_str(&page.body).unwrap_or_default();
    let mut body = strip(&original);
    if let Some(others) = original["also"].as_array() {
        body["also"] = others.iter().map(strip).collect();
    }
    let incident = original["incident"].as_str().unwrap_or_default();
    let subject = format!("[{}] See `holdfast incidents show {incident}`", page.severity.name());
    Notification { tenant: "platform".into(), subject, body: body.to_string(), ..page.clone() }
}

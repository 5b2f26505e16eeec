//! The streams that detection reads: the audit logs of this region (`audit/…`), the events it received (`events/…`),
//! and the match records of all regions (`tuples/…`). Every event has a position in its stream. Readers take one
//! [`StreamBatch`] from each stream in rotation.
//!
//! The audit log of a group that this node does not hold is read with `fetch_batch`, or through a follower. The
//! synchronous functions fail for it.

use super::event_log::LoggedEvent;
use super::user_type;
use bytes::Bytes;
use detection::{Position, RawEvent, SourceKind};
use machine::control::platform::{self, JSON_FIELD};
use machine::keys;
use machine::state::log_writer::first_audit_entry;
use model::{GroupId, Origin, PartitionId, RegionId, TenantId, Topology, Value};
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::audit_log::holder::unreachable_error;
use replica::audit_log::scan::{AuditRowKind, LogScan, ScanPage};
use replication::{Change, ChangeContent, FieldWrite, OpKind};
use serde_json::Value as Json;
use std::borrow::Cow;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Keyspace, StateStore};

/// The maximum number of events in a batch.
pub const BATCH_EVENTS_MAX: usize = 512;
const CONTROL_STREAM: &str = "audit/control";
/// The name prefix of streams of match records. The region's name follows.
const MATCH_PREFIX: &str = "tuples/";

/// A batch of events from one stream.
#[derive(Default)]
pub struct StreamBatch {
    /// The events with their positions. An event is `None` if its row cannot be decoded.
    pub events: Vec<(u64, Option<LoggedEvent>)>,
    /// The last position that was read, whether or not it contains an event, or `None` if there was nothing more.
    pub last: Option<u64>,
    /// The time of receipt of that position, for streams whose positions need not contain events.
    pub last_ms: Option<u64>,
    /// Whether the stream may contain more.
    pub is_full: bool,
}

impl StreamBatch {
    /// Returns the time of receipt of the first event.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.events.iter().find_map(|(_, event)| Some(event.as_ref()?.raw.received_ms))
    }

    /// Returns the time of receipt of the last event.
    pub(crate) fn newest_ms(&self) -> Option<u64> {
        self.events.iter().rev().find_map(|(_, event)| Some(event.as_ref()?.raw.received_ms))
    }
}

/// Returns the streams of this region: the audit logs of its groups and of the control plane, and the received events.
pub fn names(node: &Node) -> Vec<String> {
    let region = &node.region.name;
    let groups = node.data_groups.keys().map(|group| format!("audit/{region}-{}", group.get()));
    groups.chain([CONTROL_STREAM.to_owned(), format!("events/{region}")]).collect()
}

/// Returns whether a stream is an audit log. Its positions start at 0 and have no gaps.
pub fn is_audit(stream: &str) -> bool {
    stream.starts_with("audit/")
}

/// Returns whether this node has a stream itself.
pub fn is_local(node: &Node, stream: &str) -> bool {
    audit_group(stream).is_none_or(|group| node.holds(group))
}

/// Returns all streams that detection reads: [`names`], and the streams of match records if this region correlates
/// across regions. The match records of former regions are included, because some may be unread.
pub fn detection_names(node: &Node) -> Vec<String> {
    let mut streams = names(node);
    if correlates_across_regions(node) {
        let cluster = node.cluster();
        let topology = node.topology();
        let current = cluster.regions.iter().map(|region| (&region.name, region.origin()));
        let former = topology.former_regions.iter().map(|(id, region)| (&region.name, former_origin(&topology, *id)));
        streams.extend(current.chain(former).flat_map(|(name, origin)| match_streams(node, name, origin)));
    }
    streams
}

/// Returns the streams of a region's match records: one for each incarnation, since each incarnation numbers its
/// changes from 1. A region that starts over gets a new incarnation. The stream of the configured incarnation is named
/// after the region; the others append the incarnation number.
fn match_streams(node: &Node, name: &str, configured: Origin) -> Vec<String> {
    let vector = node.home_group().machine.vector(platform_partition(node));
    let later = vector.iter().map(|(origin, _)| origin).filter(|origin| origin.region == configured.region);
    let later = later.filter(|origin| *origin != configured);
    let later = later.map(|origin| format!("{MATCH_PREFIX}{name}.{}", origin.incarnation));
    [format!("{MATCH_PREFIX}{name}")].into_iter().chain(later).collect()
}

/// Returns the origin that a former region was configured with.
fn former_origin(topology: &Topology, region: RegionId) -> Origin {
    Origin::new(region, topology.founding.region(region).map_or(0, |founded| founded.incarnation))
}

/// Returns whether the cluster has several regions, so that correlations across regions use match records.
pub(crate) fn has_match_records(node: &Node) -> bool {
    node.known_topology.with(|topology| topology.cluster.regions.len() > 1)
}

/// Returns whether this region evaluates correlations across regions, which is the job of the first serving region. A
/// region that takes over reads all match records that it still has, which rebuilds the windows. Repeated alerts are
/// stored only once.
fn correlates_across_regions(node: &Node) -> bool {
    has_match_records(node) && node.serving_regions().first() == Some(&node.region.id)
}

/// Returns the next position to be written, as far as this node knows; 0 for a log that it does not hold.
pub fn head(node: &Node, stream: &str) -> u64 {
    if let Some(origin) = match_origin(node, stream) {
        let vectors = node.home_group().machine.vectors();
        return vectors.get(&platform_partition(node)).map_or(0, |vector| vector.get(origin)) + 1;
    }
    if stream.starts_with("events/") {
        return node.home_group().machine.next_event();
    }
    if stream == CONTROL_STREAM {
        return node.control.machine.audit_head().0;
    }
    audit_group(stream).and_then(|group| node.read_held(group, |data| data.machine.audit_head().0)).unwrap_or(0)
}

/// Reads one batch, from a position on. `addresses` adds the country to logins. The batch is empty after a disk error.
pub fn read_batch_or_empty(node: &Node, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> StreamBatch {
    read_batch(node, addresses, stream, from).unwrap_or_else(|error| {
        tracing::error!(%error, stream, "a stream cannot be read");
        StreamBatch::default()
    })
}

/// Like [`read_batch_or_empty`], but returns disk errors, for callers that must not confuse them with an empty stream.
pub fn read_batch(node: &Node, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> io::Result<StreamBatch> {
    read_local(node, addresses, stream, Bound::Included(from), false)
}

/// Reads one batch backwards, from before a position.
pub fn read_batch_backwards(
    node: &Node,
    addresses: Option<&CountryLookup>,
    stream: &str,
    before: u64,
) -> io::Result<StreamBatch> {
    read_local(node, addresses, stream, Bound::Excluded(before), true)
}

/// Reads one batch of any stream, also from another node: from a position on, or backwards from before it. The replica
/// that is read has reached `min_position`.
pub(crate) async fn fetch_batch(
    node: &Node,
    addresses: Option<&CountryLookup>,
    stream: &str,
    (start, backwards): (u64, bool),
    min_position: u64,
) -> io::Result<StreamBatch> {
    let Some(group) = audit_group(stream) else {
        return if backwards {
            read_batch_backwards(node, addresses, stream, start)
        } else {
            read_batch(node, addresses, stream, start)
        };
    };
    let indexes = if backwards { 0..start } else { start..u64::MAX };
    let scan = LogScan { kind: AuditRowKind::Leaves, indexes, is_backwards: backwards, limit: BATCH_EVENTS_MAX };
    Ok(audit_batch(node, addresses, stream, node.scan_log(group, scan, min_position).await?))
}

/// Returns the first position that retention has left of an audit log, or 0 for other streams.
pub fn first_position(node: &Node, stream: &str) -> io::Result<u64> {
    if is_audit(stream) { with_state(node, stream, first_audit_entry) } else { Ok(0) }
}

fn read_local(
    node: &Node,
    addresses: Option<&CountryLookup>,
    stream: &str,
    start: Bound<u64>,
    backwards: bool,
) -> io::Result<StreamBatch> {
    if let Some(origin) = match_origin(node, stream) {
        return read_matches(node, (stream, origin), start, backwards);
    }
    if is_audit(stream) {
        let leaves = with_state(node, stream, |store| scan_rows(store, keys::AUDIT_LEAF, start, backwards))?;
        return Ok(audit_batch(node, addresses, stream, leaves));
    }
    if !stream.starts_with("events/") {
        return Ok(StreamBatch::default());
    }
    let events = scan_rows(&*node.home_group().machine.read_store(), keys::EVENT, start, backwards)?;
    Ok(to_batch(stream, events, |position, value| {
        let sequence = position.sequence;
        LoggedEvent::decode(&value)
            .inspect_err(|error| tracing::error!(%error, stream, sequence, "an event cannot be read"))
            .ok()
            .map(|event| LoggedEvent { raw: RawEvent { position: Some(position), ..event.raw }, ..event })
    }))
}

/// Converts entries of an audit log to events.
pub(super) fn audit_batch(
    node: &Node,
    addresses: Option<&CountryLookup>,
    stream: &str,
    leaves: ScanPage,
) -> StreamBatch {
    let now_ms = node.world.clock.wall_ms();
    let control = node.control();
    to_batch(stream, leaves, |position, leaf| {
        // An audit log entry is received when it happens, and names its own tenant.
        let (happened_ms, bytes) = parse_audit_entry(addresses, user_type::add_user_type(&control, leaf));
        let received_ms = happened_ms.unwrap_or(now_ms);
        let raw = RawEvent { source: SourceKind::Audit, received_ms, position: Some(position), bytes };
        Some(LoggedEvent { raw, tenant: None })
    })
}

fn to_batch(stream: &str, scanned: ScanPage, event: impl Fn(Position, Vec<u8>) -> Option<LoggedEvent>) -> StreamBatch {
    let ScanPage { rows, may_have_more: is_full } = scanned;
    let name = Arc::<str>::from(stream);
    let last = rows.last().map(|(sequence, _)| *sequence);
    let position = |sequence| Position { stream: Arc::clone(&name), sequence };
    let events = rows.into_iter().map(|(sequence, value)| (sequence, event(position(sequence), value))).collect();
    StreamBatch { events, last, last_ms: None, is_full }
}

/// Reads match records. These are records of the platform, so those of a region are in its changes, in order.
fn read_matches(
    node: &Node,
    (stream, origin): (&str, Origin),
    start: Bound<u64>,
    backwards: bool,
) -> io::Result<StreamBatch> {
    let (changes, is_full) =
        node.home_group().machine.changes_from(platform_partition(node), origin, start, backwards, BATCH_EVENTS_MAX)?;
    let to_event = |change: &Change| {
        let sequence = change.header.sequence;
        let bytes = Bytes::from(written_match_record(change)?.to_owned());
        let position = Some(Position { stream: stream.into(), sequence });
        let received_ms = change.header.hlc.wall_ms();
        let raw = RawEvent { source: SourceKind::MatchRecord, received_ms, position, bytes };
        Some((sequence, Some(LoggedEvent { raw, tenant: None })))
    };
    Ok(StreamBatch {
        events: changes.iter().filter_map(to_event).collect(),
        last: changes.last().map(|change| change.header.sequence),
        last_ms: changes.last().map(|change| change.header.hlc.wall_ms()),
        is_full,
    })
}

/// Returns the origin whose match records a stream contains, or `None` for other streams.
pub(crate) fn match_origin(node: &Node, stream: &str) -> Option<Origin> {
    let name = stream.strip_prefix(MATCH_PREFIX)?;
    // The names of regions contain no dots.
    let (name, incarnation) = name.split_once('.').map_or((name, None), |(name, number)| (name, number.parse().ok()));
    let cluster = node.cluster();
    let topology = node.topology();
    let configured = match cluster.region_by_name(name) {
        Some(region) => region.origin(),
        None => former_origin(&topology, *topology.former_regions.iter().find(|(_, former)| former.name == name)?.0),
    };
    Some(Origin::new(configured.region, incarnation.unwrap_or(configured.incarnation)))
}

fn platform_partition(node: &Node) -> PartitionId {
    node.tenant_partition(TenantId::PLATFORM)
}

/// Returns the match record that a change wrote, if any.
fn written_match_record(change: &Change) -> Option<&str> {
    let ChangeContent::Body(body) = &change.content else { return None };
    let op = body.ops.iter().find(|op| op.table == platform::MATCH_RECORDS)?;
    let OpKind::Upsert { fields } = &op.kind else { return None };
    fields.iter().find_map(|(field, write)| match write {
        FieldWrite::Set { value: Value::Text(text), .. } if *field == JSON_FIELD => Some(text.as_str()),
        _ => None,
    })
}

/// Returns the time and the JSON of an audit log entry. A login gets the country of its address, if that is listed.
fn parse_audit_entry(addresses: Option<&CountryLookup>, mut leaf: Vec<u8>) -> (Option<u64>, Bytes) {
    #[derive(serde::Deserialize)]
    struct EntryHeader<'a> {
        time_ms: u64,
        #[serde(borrow)]
        action: Cow<'a, str>,
        #[serde(borrow, default)]
        address: Option<Cow<'a, str>>,
    }
    // Without a list of addresses only the time is needed, so the JSON is not parsed.
    if let Some(time_ms) = leading_time(&leaf).filter(|_| !addresses.is_some_and(CountryLookup::has_list)) {
        return (Some(time_ms), leaf.into());
    }
    let Ok(header) = serde_json::from_slice::<EntryHeader<'_>>(&leaf) else { return (None, leaf.into()) };
    let time_ms = Some(header.time_ms);
    let address = header.address.filter(|_| header.action == "login" || header.action == "login.failed");
    let country = addresses.zip(address).and_then(|(list, address)| list.country(&address));
    if let Some(country) = country
        && leaf.pop_if(|last| *last == b'}').is_some()
    {
        leaf.extend_from_slice(format!(",\"country\":{}}}", Json::from(country)).as_bytes());
    }
    (time_ms, leaf.into())
}

/// Returns the time with which the canonical form of an entry starts, without parsing the rest.
fn leading_time(leaf: &[u8]) -> Option<u64> {
    let digits = leaf.strip_prefix(br#"{"v":1,"time_ms":"#)?.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Reads the state that has an audit log. The log of a group that this node does not hold is an error.
fn with_state<T>(node: &Node, stream: &str, read: impl FnOnce(&dyn StateStore) -> io::Result<T>) -> io::Result<T> {
    let Some(group) = audit_group(stream) else { return read(&*node.control.machine.read_store()) };
    node.read_held(group, |data| read(&*data.machine.read_store())).unwrap_or_else(|| Err(unreachable_error(group)))
}

/// Returns the data group whose audit log a stream is, or `None` for other streams.
pub(crate) fn audit_group(stream: &str) -> Option<GroupId> {
    let (_, group) = stream.strip_prefix("audit/")?.rsplit_once('-')?;
    group.parse().ok().map(GroupId::new)
}

fn scan_rows(store: &dyn StateStore, keyspace: Keyspace, start: Bound<u64>, backwards: bool) -> io::Result<ScanPage> {
    let key = start.map(keys::number);
    let start = key.as_ref().map(<[u8; 8]>::as_slice);
    let (from, to) = if backwards { (Bound::Unbounded, start) } else { (start, Bound::Unbounded) };
    let rows = store.scan(keyspace, from, to, backwards, BATCH_EVENTS_MAX)?;
    let is_full = rows.len() >= BATCH_EVENTS_MAX;
    let numbered = |(key, value): (Vec<u8>, Vec<u8>)| Some((key.try_into().map(u64::from_be_bytes).ok()?, value));
    Ok(ScanPage { rows: rows.into_iter().filter_map(numbered).collect(), may_have_more: is_full })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_id_is_parsed_only_from_data_group_audit_stream_names() {
        let groups = ["audit/eu-1-2", "audit/control", "events/eu-1", "tuples/eu-1"].map(audit_group);
        assert_eq!(groups, [Some(GroupId::new(2)), None, None, None]);
    }
}

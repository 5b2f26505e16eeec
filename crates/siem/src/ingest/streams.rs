//! The streams that detection reads: the audit logs of this region (`audit/…`), the events it received (`events/…`),
//! and the match records of all regions (`tuples/…`). Every event has a position in its stream. Readers take one batch,
//! a [`Turn`], from each stream in rotation.

use super::event_log::Taken;
use super::user_type;
use bytes::Bytes;
use detection::{Position, RawEvent, SourceKind};
use machine::control::platform::{self, ONLY};
use machine::keys;
use machine::log_writer::first_entry;
use model::cluster::Region;
use model::{GroupId, Origin, PartitionId, TenantId, Value};
use pipeline::transform::enrich::Addresses;
use replica::Node;
use replication::{Change, Content, FieldWrite, OpKind};
use serde_json::Value as Json;
use std::borrow::Cow;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Keyspace, StateStore};

/// The maximum number of events in a batch.
pub const TURN: usize = 512;
const CONTROL: &str = "audit/control";
/// The name prefix of streams of match records. The region's name follows.
const MATCH_PREFIX: &str = "tuples/";

/// A batch of events from one stream.
#[derive(Default)]
pub struct Turn {
    /// The events with their positions. An event is `None` if its row cannot be decoded.
    pub events: Vec<(u64, Option<Taken>)>,
    /// The last position that was read, whether or not it contains an event, or `None` if there was nothing more.
    pub last: Option<u64>,
    /// The time of receipt of that position, for streams whose positions need not contain events.
    pub last_ms: Option<u64>,
    /// Whether the stream may contain more.
    pub is_full: bool,
}

/// Returns the streams of this region: the audit logs of its groups and of the control plane, and the received events.
pub fn names(node: &Node) -> Vec<String> {
    let region = &node.region.name;
    let groups = node.data.keys().map(|group| format!("audit/{region}-{}", group.get()));
    groups.chain([CONTROL.to_owned(), format!("events/{region}")]).collect()
}

/// Returns whether a stream is an audit log. Its positions begin at 0 and have no gaps.
pub fn is_audit(stream: &str) -> bool {
    stream.starts_with("audit/")
}

/// Returns all streams that detection reads: [`names`], and match records if this region correlates across regions.
pub fn detected(node: &Node) -> Vec<String> {
    let regions = node.cluster().regions.iter().filter(|_| correlates_across_regions(node));
    names(node).into_iter().chain(regions.flat_map(|region| match_streams(node, region))).collect()
}

/// Returns the streams of a region's match records: one for each incarnation, since each numbers its changes from 1. A
/// region that starts over gets a new one. The configured one has the region's name; others add their number.
fn match_streams(node: &Node, region: &Region) -> Vec<String> {
    let known = node.home().machine.vector(partition(node));
    let later = known.iter().map(|(origin, _)| origin).filter(|origin| origin.region == region.id);
    let later = later.filter(|origin| *origin != region.origin());
    let later = later.map(|origin| format!("{MATCH_PREFIX}{}.{}", region.name, origin.incarnation));
    [format!("{MATCH_PREFIX}{}", region.name)].into_iter().chain(later).collect()
}

/// Returns whether this region evaluates correlations across regions. The first region of a cluster with several does.
fn correlates_across_regions(node: &Node) -> bool {
    let regions = &node.cluster().regions;
    regions.len() > 1 && regions.first().is_some_and(|first| first.id == node.region.id)
}

/// Returns the next position to be written, as far as this node knows.
pub fn head(node: &Node, stream: &str) -> u64 {
    if let Some(origin) = origin_of(node, stream) {
        let vectors = node.home().machine.vectors();
        return vectors.get(&partition(node)).map_or(0, |vector| vector.get(origin)) + 1;
    }
    if stream.starts_with("events/") {
        return node.home().machine.event_next();
    }
    if stream == CONTROL {
        return node.control.machine.audit_head().0;
    }
    group_of(stream).and_then(|group| node.data.get(&group)).map_or(0, |data| data.machine.audit_head().0)
}

/// Reads one batch, from a position on. `addresses` adds the country to logins. The batch is empty after a disk error.
pub fn turn(node: &Node, addresses: Option<&Addresses>, stream: &str, from: u64) -> Turn {
    try_turn(node, addresses, stream, from).unwrap_or_else(|error| {
        tracing::error!(%error, stream, "a stream cannot be read");
        Turn::default()
    })
}

/// Like [`turn`], but returns disk errors, for callers that must not confuse them with an empty stream.
pub fn try_turn(node: &Node, addresses: Option<&Addresses>, stream: &str, from: u64) -> io::Result<Turn> {
    read(node, addresses, stream, Bound::Included(from), false)
}

/// Reads one batch backwards, from before a position.
pub fn turn_back(node: &Node, addresses: Option<&Addresses>, stream: &str, before: u64) -> io::Result<Turn> {
    read(node, addresses, stream, Bound::Excluded(before), true)
}

/// Returns the first position that retention has left of an audit log, or 0 for other streams.
pub fn first(node: &Node, stream: &str) -> io::Result<u64> {
    match storage_of(node, stream) {
        Some((space, keys::AUDIT_LEAF)) => first_entry(&*space),
        _ => Ok(0),
    }
}

fn read(node: &Node, addresses: Option<&Addresses>, stream: &str, at: Bound<u64>, backwards: bool) -> io::Result<Turn> {
    if let Some(origin) = origin_of(node, stream) {
        return read_matches(node, (stream, origin), at, backwards);
    }
    let Some((space, keyspace)) = storage_of(node, stream) else { return Ok(Turn::default()) };
    let rows = rows(&*space, keyspace, at, backwards)?;
    let is_full = rows.len() >= TURN;
    let received_ms = node.world.clock.wall_ms();
    let name: Arc<str> = stream.into();
    let control = node.control();
    let event = |(key, value): (Vec<u8>, Vec<u8>)| {
        let sequence = key.try_into().map(u64::from_be_bytes).ok()?;
        let position = Some(Position { stream: Arc::clone(&name), sequence });
        let taken = if keyspace == keys::EVENT {
            Taken::read(&value)
                .inspect_err(|error| tracing::error!(%error, stream, sequence, "an event cannot be read"))
                .ok()
                .map(|taken| Taken { raw: RawEvent { position, ..taken.raw }, ..taken })
        } else {
            // An audit log entry is received when it happens, and names its own tenant.
            let (happened_ms, bytes) = parse_audit_entry(addresses, user_type::marked(&control, value));
            let received_ms = happened_ms.unwrap_or(received_ms);
            let raw = RawEvent { source: SourceKind::Audit, received_ms, position, bytes };
            Some(Taken { raw, tenant: None })
        };
        Some((sequence, taken))
    };
    let mut events = Vec::with_capacity(rows.len());
    events.extend(rows.into_iter().filter_map(event));
    let last = events.last().map(|(sequence, _)| *sequence);
    Ok(Turn { events, last, last_ms: None, is_full })
}

/// Reads match records. These are records of the platform, so those of a region are in its changes, in order.
fn read_matches(node: &Node, (stream, origin): (&str, Origin), at: Bound<u64>, backwards: bool) -> io::Result<Turn> {
    let (changes, is_full) = node.home().machine.changes_from(partition(node), origin, at, backwards, TURN)?;
    let tuple = |change: &Change| {
        let sequence = change.header.sequence;
        let bytes = Bytes::from(match_record_of(change)?.to_owned());
        let position = Some(Position { stream: stream.into(), sequence });
        let received_ms = change.header.hlc.wall_ms();
        let raw = RawEvent { source: SourceKind::Tuple, received_ms, position, bytes };
        Some((sequence, Some(Taken { raw, tenant: None })))
    };
    Ok(Turn {
        events: changes.iter().filter_map(tuple).collect(),
        last: changes.last().map(|change| change.header.sequence),
        last_ms: changes.last().map(|change| change.header.hlc.wall_ms()),
        is_full,
    })
}

/// Returns the origin whose match records a stream contains, or `None` for other streams.
pub(crate) fn origin_of(node: &Node, stream: &str) -> Option<Origin> {
    let name = stream.strip_prefix(MATCH_PREFIX)?;
    // The names of regions contain no dots.
    let (name, incarnation) = name.split_once('.').map_or((name, None), |(name, number)| (name, number.parse().ok()));
    let region = node.cluster().region_named(name)?;
    Some(Origin::new(region.id, incarnation.unwrap_or(region.incarnation)))
}

fn partition(node: &Node) -> PartitionId {
    node.partition_of(TenantId::PLATFORM)
}

/// Returns the match record that a change wrote, if any.
fn match_record_of(change: &Change) -> Option<&str> {
    let Content::Body(body) = &change.content else { return None };
    let op = body.ops.iter().find(|op| op.table == platform::TUPLES)?;
    let OpKind::Upsert { fields } = &op.kind else { return None };
    fields.iter().find_map(|(field, write)| match write {
        FieldWrite::Set { value: Value::Text(text), .. } if *field == ONLY => Some(text.as_str()),
        _ => None,
    })
}

/// Returns the time and the JSON of an audit log entry. A login gets the country of its address, if that is listed.
fn parse_audit_entry(addresses: Option<&Addresses>, mut leaf: Vec<u8>) -> (Option<u64>, Bytes) {
    #[derive(serde::Deserialize)]
    struct Leaf<'a> {
        time_ms: u64,
        #[serde(borrow)]
        action: Cow<'a, str>,
        #[serde(borrow, default)]
        address: Option<Cow<'a, str>>,
    }
    // Without a list of addresses only the time is needed, so the JSON is not parsed.
    if let Some(time_ms) = leading_time(&leaf).filter(|_| addresses.is_none()) {
        return (Some(time_ms), leaf.into());
    }
    let Ok(read) = serde_json::from_slice::<Leaf<'_>>(&leaf) else { return (None, leaf.into()) };
    let time_ms = Some(read.time_ms);
    let address = read.address.filter(|_| read.action == "login" || read.action == "login.failed");
    let country = addresses.zip(address).and_then(|(list, address)| list.country(&address));
    if let Some(country) = country
        && leaf.pop_if(|last| *last == b'}').is_some()
    {
        leaf.extend_from_slice(format!(",\"country\":{}}}", Json::from(country)).as_bytes());
    }
    (time_ms, leaf.into())
}

/// Returns the time with which the canonical form of an entry begins, without parsing the rest.
fn leading_time(leaf: &[u8]) -> Option<u64> {
    let digits = leaf.strip_prefix(br#"{"v":1,"time_ms":"#)?.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

fn storage_of(node: &Node, stream: &str) -> Option<(Arc<dyn StateStore>, Keyspace)> {
    if stream.starts_with("events/") {
        return Some((node.home().machine.read_space(), keys::EVENT));
    }
    if stream == CONTROL {
        return Some((node.control.machine.read_space(), keys::AUDIT_LEAF));
    }
    Some((node.data.get(&group_of(stream)?)?.machine.read_space(), keys::AUDIT_LEAF))
}

fn group_of(stream: &str) -> Option<GroupId> {
    stream.rsplit_once('-').and_then(|(_, group)| group.parse().ok()).map(GroupId::new)
}

fn rows(
    space: &dyn StateStore,
    keyspace: Keyspace,
    at: Bound<u64>,
    backwards: bool,
) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let key = at.map(keys::number);
    let at = key.as_ref().map(<[u8; 8]>::as_slice);
    let (from, to) = if backwards { (Bound::Unbounded, at) } else { (at, Bound::Unbounded) };
    space.scan(keyspace, from, to, backwards, TURN)
}

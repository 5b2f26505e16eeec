//! Joins the records that a telephone exchange writes for one call, in any order, so that rules count each call once
//! and see who caused it.
//!
//! A *channel* is one connection of the exchange: to a phone, to a *trunk* (a line to the public network), or to the
//! exchange itself (`Local/…`, used for forwarding). An *extension* is a phone's internal number. A record names a
//! calling channel and usually a called one, the *callee*, so one call can have many records. An *outbound call* is a
//! channel that was dialled to the public network. A *leg* is a record with the category [`LEG_CATEGORY`], which rules
//! about calls ignore.
//!
//! For example, somebody calls extension 101, which rings its phone and also forwards to a number in Cuba, which
//! answers. Asterisk writes three records:
//!
//! 1. `trunk-1` calls `phone-101`, for the number 101, unanswered.
//! 2. `trunk-1` calls `Local/x`, for the number 101, answered.
//! 3. `Local/x` calls `trunk-3`, for the number in Cuba, answered.
//!
//! [`CallTracker::observe`] stores a [`CallChannel`] for each channel. Their `parent` links lead from `trunk-3` through
//! `Local/x` to `trunk-1`, which stores 101 as the responsible extension. [`CallTracker::apply_join`] then rewrites
//! each record to say only what rules have not seen yet. In one batch, record 1 adds nothing and becomes a leg, record
//! 2 reports the inbound call, and record 3 reports the outbound call with the user 101. If record 3 comes in an
//! earlier batch, it reports the outbound call without a user, and record 2 reports that call again with the user and
//! `call.is_restated`. A record that only lengthens a reported call has the added seconds and `call.is_continued`.
//!
//! Invariant: No record is held back to wait for another, so a crash loses none. A record that its sender repeats gets
//! the same changes again, as long as it is remembered.

use crate::record::Record;
use events::event::{Fields, HOST_FIELD};
use events::normalise::products::telephony::LEG_CATEGORY;
use events::normalise::products::telephony::number::{is_extension, is_same_number};
use events::normalise::products::telephony::parties::{
    LOCAL_CHANNEL_PREFIX, is_relayed, outgoing_number, text_or_empty,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// The mark of a record that has been joined with the others of its call.
pub(super) const JOINED_FIELD: &str = "call.is_joined";
/// The number of channels, and of records, that are remembered at least.
const GENERATION_ENTRIES_MAX: usize = 20_000;
/// The size limit of the fields `call.*` of a record that is joined.
const CALL_BYTES_MAX: usize = 2_048;
/// The idle time after which a channel id counts as a new channel. Asterisk numbers channels from 0 again at each
/// start.
const ID_REUSE_GAP_MS: u64 = 60_000;
/// The fields that describe an outbound call. Only the record that dialled the call has them, so they are stored with
/// the dialled channel.
const DIALLED_FIELDS: [&str; 12] = [
    "call.id",
    "call.to",
    "call.sent",
    "call.peer",
    "call.destination",
    "call.country",
    "call.outcome",
    "call.cost",
    "src_endpoint.ip",
    "src_endpoint.name",
    "user.name",
    "user.domain",
];

/// A map that forgets its older half when it is full.
#[derive(Default, Serialize, Deserialize)]
struct RecentMap<T> {
    new: BTreeMap<u64, T>,
    old: BTreeMap<u64, T>,
}

impl<T: Default> RecentMap<T> {
    fn get_or_default(&mut self, key: u64) -> &mut T {
        if self.new.len() >= GENERATION_ENTRIES_MAX {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.entry(key).or_insert_with(|| self.old.remove(&key).unwrap_or_default())
    }
}

/// The facts that the records so far have revealed about one channel. Channels refer to each other by the hashes of
/// their ids.
#[derive(Default, Serialize, Deserialize)]
struct CallChannel {
    /// The earliest start time in this channel's own records.
    start_ms: Option<u64>,
    /// The latest end time in any record that names this channel.
    end_ms: u64,
    /// The latest end time in the records that call this channel and have already been passed on.
    passed_ms: u64,
    /// The channel that called or created this one.
    parent: Option<u64>,
    /// An outbound channel that has no user yet, and whose chain of parents ends at this channel. A later record that
    /// names this channel may supply the user.
    waiting: Option<u64>,
    /// Whether one of this channel's own records has arrived: a record that has it as the caller and is not a callee's
    /// record.
    is_known: bool,
    /// Whether one of this channel's own records says that the call was answered.
    is_answered: bool,
    /// The rank of the best evidence so far, and the extension that this evidence makes responsible for the calls from
    /// this channel. From lowest to highest rank: the record's user, the called extension, the forwarding extension,
    /// the extension that answered.
    cause: (u8, String),
    /// The first `user.domain` in a record that has this channel as the caller.
    domain: String,
    /// The values of [`DIALLED_FIELDS`], if this channel is an outbound call.
    dialled: Option<Fields>,
    /// The earliest start, the earliest answer and the latest end, over all records in which this channel was called
    /// and answered.
    talk_ms: Option<[u64; 3]>,
    /// The last report to rules about this channel: the seconds of talk (`None` if unanswered), and whether it named a
    /// user.
    #[serde(rename = "told")]
    reported: Option<(Option<u64>, bool)>,
}

/// The recent channels and records of one source or transform.
#[derive(Default, Serialize, Deserialize)]
pub struct CallTracker {
    channels: RecentMap<CallChannel>,
    /// The field changes of each record, by the record's hash. If a sender repeats a record after a failure, it gets
    /// the same changes again.
    results: RecentMap<Option<Fields>>,
}

/// The channels that a record names, as hashes of tenant, host and id. `channel` is the caller, and `parent` is the
/// channel that created the caller.
struct ChannelIds {
    channel: u64,
    callee: Option<u64>,
    parent: Option<u64>,
    /// Whether the exchange wrote this record for the called channel. Such a record has the caller's id, but no facts
    /// about the caller.
    is_callee_record: bool,
    is_outbound: bool,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn u64_field(fields: &Fields, name: &str) -> u64 {
    fields.get(name).and_then(Value::as_u64).unwrap_or(0)
}

impl ChannelIds {
    fn from_record(record: &Record) -> Option<Self> {
        let fields = record.fields.as_ref()?;
        let call_fields = fields.iter().filter(|(name, _)| name.starts_with("call.") || name.starts_with("user."));
        (call_fields.filter_map(|(_, value)| value.as_str()).map(str::len).sum::<usize>() <= CALL_BYTES_MAX)
            .then_some(())?;
        let id = |name| {
            Some(text_or_empty(fields, name))
                .filter(|id| !["", LOCAL_CHANNEL_PREFIX].contains(id))
                .map(|id| hash((&record.tenant, text_or_empty(fields, HOST_FIELD), id)))
        };
        Some(Self {
            channel: id("call.channel")?,
            callee: id("call.peer_channel"),
            parent: id("call.parent_channel"),
            is_callee_record: text_or_empty(fields, "logsource.category") == LEG_CATEGORY && !is_relayed(fields),
            is_outbound: text_or_empty(fields, "call.direction") == "outbound"
                && !text_or_empty(fields, "call.peer_channel").starts_with(LOCAL_CHANNEL_PREFIX)
                && (text_or_empty(fields, "logsource.category") != LEG_CATEGORY || fields.contains_key("call.sent")),
        })
    }
}

impl CallTracker {
    /// Updates the channels with a record. Called for all records of a batch before [`Self::apply_join`].
    pub fn observe(&mut self, record: &Record) {
        let (Some(ids), fields) = (ChannelIds::from_record(record), record.fields()) else { return };
        let [start_ms, end_ms, seconds] = ["call.start_ms", "time", "call.seconds"].map(|name| u64_field(fields, name));
        for id in ids.callee.into_iter().chain([ids.channel]) {
            let channel = self.channels.get_or_default(id);
            if (1..start_ms.saturating_sub(ID_REUSE_GAP_MS)).contains(&channel.end_ms) {
                *channel = CallChannel::default();
            }
            channel.end_ms = channel.end_ms.max(end_ms);
        }
        let is_answered = text_or_empty(fields, "call.outcome") == "answered";
        let own_channel = self.channels.get_or_default(ids.channel);
        if !ids.is_callee_record {
            own_channel.is_known = true;
            own_channel.is_answered = own_channel.is_answered || is_answered;
            own_channel.parent = own_channel.parent.or(ids.parent);
            own_channel.start_ms = own_channel.start_ms.into_iter().chain((start_ms > 0).then_some(start_ms)).min();
            let [user, to, forwarded_by, peer] =
                ["user.name", "call.to", "call.forwarded_by", "call.peer"].map(|name| text_or_empty(fields, name));
            let evidence = [
                (user, !is_relayed(fields)),
                (to, is_extension(to)),
                (forwarded_by, true),
                (peer, is_answered && is_extension(peer)),
            ];
            for (rank, (name, is_usable)) in (1..).zip(evidence) {
                if is_usable && !name.is_empty() && rank >= own_channel.cause.0 {
                    own_channel.cause = (rank, name.into());
                }
            }
        }
        if own_channel.domain.is_empty() {
            own_channel.domain = text_or_empty(fields, "user.domain").into();
        }
        let Some(id) = ids.callee.or(ids.is_outbound.then_some(ids.channel)) else { return };
        let called_channel = self.channels.get_or_default(id);
        if id != ids.channel && (ids.is_outbound || called_channel.parent.is_none()) {
            called_channel.parent = Some(ids.channel);
        }
        if is_answered {
            let times = [start_ms, end_ms.saturating_sub(seconds.saturating_mul(1_000)), end_ms];
            called_channel.talk_ms = Some(
                called_channel
                    .talk_ms
                    .map_or(times, |old| [old[0].min(times[0]), old[1].min(times[1]), old[2].max(times[2])]),
            );
        }
        if ids.is_outbound && (called_channel.dialled.is_none() || !ids.is_callee_record) {
            // A channel that the exchange created carries the number of the original caller, so its `user.name` is not
            // kept.
            let names = DIALLED_FIELDS
                .into_iter()
                .filter(|name| *name != "user.name" || !ids.is_callee_record && !is_relayed(fields));
            called_channel.dialled =
                Some(names.filter_map(|name| Some((name.into(), fields.get(name)?.clone()))).collect());
        }
    }

    /// Marks a record as joined, and sets or removes the fields that change by joining.
    pub fn apply_join(&mut self, record: &mut Record) {
        let Some(ids) = ChannelIds::from_record(record) else { return };
        record.set(JOINED_FIELD, true);
        let key = hash((ids.channel, ids.callee, &record.raw, u64_field(record.fields(), "time")));
        let changes =
            self.results.get_or_default(key).take().unwrap_or_else(|| self.field_changes(&ids, record.fields()));
        for (name, value) in &changes {
            if value.is_null() {
                record.fields_mut().remove(name);
            } else {
                record.set(name, value.clone());
            }
        }
        *self.results.get_or_default(key) = Some(changes);
    }

    /// Returns the changes to a record's fields. A null value removes its field. The record reports the first of these
    /// that is new to rules: the outbound call that it dialled, an outbound call that waited for it, or its own inbound
    /// or internal call. Otherwise it becomes a leg.
    fn field_changes(&mut self, ids: &ChannelIds, fields: &Fields) -> Fields {
        let own_channel = self.channels.get_or_default(ids.channel);
        let repeats_callers_record = ids.is_callee_record
            && own_channel
                .dialled
                .as_ref()
                .is_some_and(|first| is_same_number(outgoing_number(first), outgoing_number(fields)));
        let called_id = ids.callee.or(ids.is_outbound.then_some(ids.channel)).filter(|_| !repeats_callers_record);
        let leg_changes = Fields::from([("logsource.category".into(), LEG_CATEGORY.into())]);
        if let Some(channel) = called_id.map(|id| self.channels.get_or_default(id)) {
            channel.passed_ms = channel.passed_ms.max(u64_field(fields, "time"));
            // A later record of this batch ends the call. Reporting that time now would make the events between them
            // late.
            if channel.dialled.is_some() && channel.talk_ms.is_some_and(|[.., end_ms]| end_ms > channel.passed_ms) {
                return leg_changes;
            }
        }
        if let Some(changes) = called_id.and_then(|id| self.outbound_changes(id)) {
            return changes;
        }
        for id in ids.callee.into_iter().chain([ids.channel]).filter(|_| !ids.is_outbound && !ids.is_callee_record) {
            if let Some(changes) = self
                .channels
                .get_or_default(id)
                .waiting
                .take()
                .and_then(|waiting_outbound_id| self.outbound_changes(waiting_outbound_id))
            {
                return changes;
            }
        }
        let own_channel = self.channels.get_or_default(ids.channel);
        let is_answered = text_or_empty(fields, "call.outcome") == "answered";
        let is_unreported = is_answered == own_channel.is_answered
            && own_channel.reported.is_none_or(|(seconds, _)| seconds.is_none() && is_answered);
        if is_unreported
            && own_channel.dialled.is_none()
            && !ids.is_callee_record
            && !is_relayed(fields)
            && text_or_empty(fields, "call.direction") != "outbound"
        {
            own_channel.reported = Some((is_answered.then_some(0), true));
            // Uses the channel's earliest start, because a voicemail record begins only when the phone has stopped
            // ringing.
            return own_channel
                .start_ms
                .into_iter()
                .map(|start_ms| ("call.start_ms".into(), start_ms.into()))
                .collect();
        }
        leg_changes
    }

    /// Returns the changes that report the outbound call on the channel `id`, and remembers it as reported. Returns
    /// `None` if the channel is not an outbound call, if its caller's own record has not arrived, or if there is
    /// nothing new.
    fn outbound_changes(&mut self, id: u64) -> Option<Fields> {
        let mut dialled = self.channels.get_or_default(id).dialled.clone()?;
        let mut root_id = id;
        let caller_id = self.channels.get_or_default(id).parent.unwrap_or(id);
        let has_caller_record = self.channels.get_or_default(caller_id).is_known;
        // Follows the chain of forwards. The steps are bounded, because ids that a sender has made up may form a cycle.
        for _ in 0..16 {
            let channel = self.channels.get_or_default(root_id);
            for (name, value) in [("user.name", &channel.cause.1), ("user.domain", &channel.domain)] {
                if !value.is_empty() {
                    dialled.entry(name.into()).or_insert_with(|| value.as_str().into());
                }
            }
            root_id = channel.parent.unwrap_or(root_id);
        }
        let has_user = dialled.contains_key("user.name");
        let answered_times = self.channels.get_or_default(id).talk_ms;
        if !has_user && (answered_times.is_some() || self.channels.get_or_default(root_id).waiting.is_none()) {
            self.channels.get_or_default(root_id).waiting = Some(id);
        }
        has_caller_record.then_some(())?;
        let seconds = answered_times.map(|[_, answer_ms, end_ms]| (end_ms - answer_ms) / 1_000);
        let reported = self.channels.get_or_default(id).reported.replace((seconds, has_user));
        let is_restated = has_user && reported.is_some_and(|(_, had_user)| !had_user);
        // The records of one call end slightly apart, so up to two more seconds do not count as longer.
        let is_longer =
            |reported_seconds: Option<u64>| seconds > reported_seconds.map(|reported_seconds| reported_seconds + 2);
        (is_restated || reported.is_none_or(|(reported_seconds, _)| is_longer(reported_seconds))).then_some(())?;
        let reported_seconds = reported.and_then(|(seconds, _)| seconds).filter(|_| !is_restated);
        let mut changes = json!({"logsource.category": "call", "call.direction": "outbound", "call.caller": null, "call.is_restated": is_restated.then_some(true), "call.is_continued": reported_seconds.map(|_| true)});
        DIALLED_FIELDS.into_iter().for_each(|name| changes[name] = dialled.remove(name).unwrap_or_default());
        // The dialling record's cost goes into the first report only. In all other cases a record keeps its own cost.
        if reported.is_some() || changes["call.cost"].is_null() {
            changes.as_object_mut()?.remove("call.cost");
        }
        changes["call.seconds"] = (seconds.unwrap_or(0) - reported_seconds.unwrap_or(0)).into();
        if let Some([start_ms, answer_ms, end_ms]) = answered_times {
            changes["call.start_ms"] =
                reported_seconds.map_or(start_ms, |reported_seconds| answer_ms + reported_seconds * 1_000).into();
            changes["call.outcome"] = "answered".into();
            changes["time"] = end_ms.into();
        }
        serde_json::from_value(changes).ok()
    }
}

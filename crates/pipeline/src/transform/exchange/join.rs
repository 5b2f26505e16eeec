//! Joins the records of a call by the ids of their channels, in any order.
//!
//! Each record reports the facts about its call that rules have not seen yet, and one that adds nothing becomes a leg.
//! An outbound call is one channel that was dialled.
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
pub(super) const JOINED: &str = "call.is_joined";
/// The number of channels, and of records, that are remembered at least.
const REMEMBERED: usize = 20_000;
/// The size limit of the fields `call.*` of a record that is joined.
const CALL_BYTES_MAX: usize = 2_048;
/// The gap after which an id means another channel. Asterisk counts from 0 at each start.
const GAP_MS: u64 = 60_000;
/// The fields that only the record which dialled a channel has.
const DIALLED: [&str; 12] = [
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
struct Recent<T> {
    new: BTreeMap<u64, T>,
    old: BTreeMap<u64, T>,
}

impl<T: Default> Recent<T> {
    fn at(&mut self, key: u64) -> &mut T {
        if self.new.len() >= REMEMBERED {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.entry(key).or_insert_with(|| self.old.remove(&key).unwrap_or_default())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Channel {
    /// The earliest start in its own records, and the latest end in any.
    start_ms: Option<u64>,
    end_ms: u64,
    /// The latest end in the records that called it and have been passed on.
    passed_ms: u64,
    /// The channel that called it, and the outbound one that waits for a record of this one.
    parent: Option<u64>,
    waiting: Option<u64>,
    /// Whether a record of its own has come, and whether one says that somebody answered.
    is_known: bool,
    is_answered: bool,
    /// The extension that is responsible for what it calls, with the rank of that evidence.
    cause: (u8, String),
    domain: String,
    /// The fields [`DIALLED`], if it is an outbound call.
    dialled: Option<Fields>,
    /// The times of its start, answer and end, over all records in which it was answered.
    talk_ms: Option<[u64; 3]>,
    /// The state last reported to rules: the seconds unless it was unanswered, and whether it had a user.
    told: Option<(Option<u64>, bool)>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Calls {
    channels: Recent<Channel>,
    /// The changes that each record got. One that its sender repeats after a failure must get them again.
    results: Recent<Option<Fields>>,
}

/// The channels of a record.
struct Ids {
    own: u64,
    callee: Option<u64>,
    parent: Option<u64>,
    /// Whether it is the record of a called channel, which does not know its caller.
    is_second: bool,
    is_outbound: bool,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn number(fields: &Fields, name: &str) -> u64 {
    fields.get(name).and_then(Value::as_u64).unwrap_or(0)
}

impl Ids {
    fn of(record: &Record) -> Option<Self> {
        let fields = record.fields.as_ref()?;
        let kept = fields.iter().filter(|(name, _)| name.starts_with("call.") || name.starts_with("user."));
        (kept.filter_map(|(_, value)| value.as_str()).map(str::len).sum::<usize>() <= CALL_BYTES_MAX).then_some(())?;
        let id = |name| {
            Some(text_or_empty(fields, name))
                .filter(|id| !["", LOCAL_CHANNEL_PREFIX].contains(id))
                .map(|id| hash((&record.tenant, text_or_empty(fields, HOST_FIELD), id)))
        };
        Some(Self {
            own: id("call.channel")?,
            callee: id("call.peer_channel"),
            parent: id("call.parent_channel"),
            is_second: text_or_empty(fields, "logsource.category") == LEG_CATEGORY && !is_relayed(fields),
            is_outbound: text_or_empty(fields, "call.direction") == "outbound"
                && !text_or_empty(fields, "call.peer_channel").starts_with(LOCAL_CHANNEL_PREFIX)
                && (text_or_empty(fields, "logsource.category") != LEG_CATEGORY || fields.contains_key("call.sent")),
        })
    }
}

impl Calls {
    /// Updates the channels with a record. Called for all records of a batch before [`Self::complete`].
    pub fn observe(&mut self, record: &Record) {
        let (Some(ids), fields) = (Ids::of(record), record.fields()) else { return };
        let [start_ms, end_ms, seconds] = ["call.start_ms", "time", "call.seconds"].map(|name| number(fields, name));
        for id in ids.callee.into_iter().chain([ids.own]) {
            let channel = self.channels.at(id);
            if (1..start_ms.saturating_sub(GAP_MS)).contains(&channel.end_ms) {
                *channel = Channel::default();
            }
            channel.end_ms = channel.end_ms.max(end_ms);
        }
        let is_answered = text_or_empty(fields, "call.outcome") == "answered";
        let own = self.channels.at(ids.own);
        if !ids.is_second {
            own.is_known = true;
            own.is_answered = own.is_answered || is_answered;
            own.parent = own.parent.or(ids.parent);
            own.start_ms = own.start_ms.into_iter().chain((start_ms > 0).then_some(start_ms)).min();
            let [user, to, by, peer] =
                ["user.name", "call.to", "call.forwarded_by", "call.peer"].map(|name| text_or_empty(fields, name));
            let evidence = [
                (user, !is_relayed(fields)),
                (to, is_extension(to)),
                (by, true),
                (peer, is_answered && is_extension(peer)),
            ];
            for (rank, (name, counts)) in (1..).zip(evidence) {
                if counts && !name.is_empty() && rank >= own.cause.0 {
                    own.cause = (rank, name.into());
                }
            }
        }
        if own.domain.is_empty() {
            own.domain = text_or_empty(fields, "user.domain").into();
        }
        let Some(id) = ids.callee.or(ids.is_outbound.then_some(ids.own)) else { return };
        let called = self.channels.at(id);
        if id != ids.own && (ids.is_outbound || called.parent.is_none()) {
            called.parent = Some(ids.own);
        }
        if is_answered {
            let new = [start_ms, end_ms.saturating_sub(seconds.saturating_mul(1_000)), end_ms];
            called.talk_ms =
                Some(called.talk_ms.map_or(new, |old| [old[0].min(new[0]), old[1].min(new[1]), old[2].max(new[2])]));
        }
        if ids.is_outbound && (called.dialled.is_none() || !ids.is_second) {
            // The calling number of a channel that the exchange made is that of whoever called first.
            let names =
                DIALLED.into_iter().filter(|name| *name != "user.name" || !ids.is_second && !is_relayed(fields));
            called.dialled = Some(names.filter_map(|name| Some((name.into(), fields.get(name)?.clone()))).collect());
        }
    }

    /// Marks a record as joined, and sets or removes the fields that change by joining.
    pub fn complete(&mut self, record: &mut Record) {
        let Some(ids) = Ids::of(record) else { return };
        record.set(JOINED, true);
        let key = hash((ids.own, ids.callee, &record.raw, number(record.fields(), "time")));
        let changes = self.results.at(key).take().unwrap_or_else(|| self.news(&ids, record.fields()));
        for (name, value) in &changes {
            if value.is_null() {
                record.fields_mut().remove(name);
            } else {
                record.set(name, value.clone());
            }
        }
        *self.results.at(key) = Some(changes);
    }

    /// Returns the changes to a record's fields. A null value removes its field.
    fn news(&mut self, ids: &Ids, fields: &Fields) -> Fields {
        let own = self.channels.at(ids.own);
        let is_repeated = ids.is_second
            && own
                .dialled
                .as_ref()
                .is_some_and(|first| is_same_number(outgoing_number(first), outgoing_number(fields)));
        let called = ids.callee.or(ids.is_outbound.then_some(ids.own)).filter(|_| !is_repeated);
        let leg = Fields::from([("logsource.category".into(), LEG_CATEGORY.into())]);
        if let Some(channel) = called.map(|id| self.channels.at(id)) {
            channel.passed_ms = channel.passed_ms.max(number(fields, "time"));
            // A later record of this batch ends the call. Reporting that time now would make the events between them
            // late.
            if channel.dialled.is_some() && channel.talk_ms.is_some_and(|[.., end_ms]| end_ms > channel.passed_ms) {
                return leg;
            }
        }
        if let Some(news) = called.and_then(|id| self.outbound(id)) {
            return news;
        }
        for id in ids.callee.into_iter().chain([ids.own]).filter(|_| !ids.is_outbound && !ids.is_second) {
            if let Some(news) = self.channels.at(id).waiting.take().and_then(|waiting| self.outbound(waiting)) {
                return news;
            }
        }
        let own = self.channels.at(ids.own);
        let is_answered = text_or_empty(fields, "call.outcome") == "answered";
        let is_new =
            is_answered == own.is_answered && own.told.is_none_or(|(seconds, _)| seconds.is_none() && is_answered);
        if is_new
            && own.dialled.is_none()
            && !ids.is_second
            && !is_relayed(fields)
            && text_or_empty(fields, "call.direction") != "outbound"
        {
            own.told = Some((is_answered.then_some(0), true));
            // The record of a mailbox begins when the phone has stopped ringing.
            return own.start_ms.into_iter().map(|start_ms| ("call.start_ms".into(), start_ms.into())).collect();
        }
        leg
    }

    /// Returns what rules do not know yet about a channel, if it is an outbound call.
    fn outbound(&mut self, id: u64) -> Option<Fields> {
        let mut news = self.channels.at(id).dialled.clone()?;
        let mut top = id;
        let caller = self.channels.at(id).parent.unwrap_or(id);
        let is_known = self.channels.at(caller).is_known;
        // Follows the chain of forwards. The steps are bounded, because ids that a sender has made up may form a cycle.
        for _ in 0..16 {
            let channel = self.channels.at(top);
            for (name, value) in [("user.name", &channel.cause.1), ("user.domain", &channel.domain)] {
                if !value.is_empty() {
                    news.entry(name.into()).or_insert_with(|| value.as_str().into());
                }
            }
            top = channel.parent.unwrap_or(top);
        }
        let has_user = news.contains_key("user.name");
        let talk_ms = self.channels.at(id).talk_ms;
        if !has_user && (talk_ms.is_some() || self.channels.at(top).waiting.is_none()) {
            self.channels.at(top).waiting = Some(id);
        }
        is_known.then_some(())?;
        let seconds = talk_ms.map(|[_, answer_ms, end_ms]| (end_ms - answer_ms) / 1_000);
        let told = self.channels.at(id).told.replace((seconds, has_user));
        let is_restated = has_user && told.is_some_and(|(_, had_user)| !had_user);
        // The legs of one call end a moment apart.
        let is_longer = |before: Option<u64>| seconds > before.map(|before| before + 2);
        (is_restated || told.is_none_or(|(before, _)| is_longer(before))).then_some(())?;
        let before = told.and_then(|(seconds, _)| seconds).filter(|_| !is_restated);
        let mut all = json!({"logsource.category": "call", "call.direction": "outbound", "call.caller": null, "call.is_restated": is_restated.then_some(true), "call.is_continued": before.map(|_| true)});
        DIALLED.into_iter().for_each(|name| all[name] = news.remove(name).unwrap_or_default());
        // The cost of the dialling record is reported once. Otherwise a record keeps its own.
        if told.is_some() || all["call.cost"].is_null() {
            all.as_object_mut()?.remove("call.cost");
        }
        all["call.seconds"] = (seconds.unwrap_or(0) - before.unwrap_or(0)).into();
        if let Some([start_ms, answer_ms, end_ms]) = talk_ms {
            all["call.start_ms"] = before.map_or(start_ms, |before| answer_ms + before * 1_000).into();
            all["call.outcome"] = "answered".into();
            all["time"] = end_ms.into();
        }
        serde_json::from_value(all).ok()
    }
}

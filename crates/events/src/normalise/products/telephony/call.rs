//! Records of finished calls.

use super::parties;
use super::text::{SenderTime, set_address, set_time};
use crate::normalise::draft::EventDraft;
use model::duration::DAY_MS;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum CallOutcome {
    Answered,
    Cancelled,
    Unanswered,
    Busy,
    #[default]
    Failed,
}

impl CallOutcome {
    fn name(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Cancelled => "cancelled",
            Self::Unanswered => "unanswered",
            Self::Busy => "busy",
            Self::Failed => "failed",
        }
    }
}

/// The values of a record as the exchange wrote them.
#[derive(Default)]
pub struct CallRecord<'a> {
    pub id: &'a str,
    pub from: &'a str,
    pub to: &'a str,
    /// The number that the exchange passed on, after forwarding or rewriting.
    pub sent_to: &'a str,
    /// The extension that forwarded the call.
    pub forwarded_by: &'a str,
    pub domain: &'a str,
    /// The channel ids by which records are joined: the calling channel, the called channel, and the channel that
    /// created the calling one.
    pub channels: [&'a str; 3],
    /// Whether another record stands for the call.
    pub is_leg: bool,
    /// The direction, if the record states one.
    pub direction: &'a str,
    /// The user who authenticated the call.
    pub user: &'a str,
    /// The context of the dialplan.
    pub context: &'a str,
    /// Whether the product reserves this context for its own phones.
    pub is_inside_context: bool,
    /// The device from which the call came. Unlike `from`, it is not the caller's choice.
    pub endpoint: &'a str,
    /// The device to which the call went.
    pub callee_endpoint: &'a str,
    pub address: &'a str,
    pub account: &'a str,
    pub start: &'a str,
    /// The start on the exchange's clock, if `start` is a Unix time and the record has both.
    pub local_start: &'a str,
    pub end: &'a str,
    pub outcome: CallOutcome,
    /// Seconds from the start to the end.
    pub duration_s: Option<f64>,
    /// Seconds from the answer to the end.
    pub billed_s: Option<f64>,
    pub cost: Option<f64>,
}

impl CallRecord<'_> {
    pub fn write(&self, product: &str, draft: &mut EventDraft) {
        draft.add_log_source(Some(product), Some(if self.is_leg { super::LEG_CATEGORY } else { "call" }), &[]);
        set_address(draft, self.address);
        for (field, value) in [
            ("call.id", self.id),
            ("call.from", self.from),
            ("call.to", self.to),
            ("call.outcome", self.outcome.name()),
            ("call.account", self.account),
            ("call.context", self.context),
            ("call.endpoint", self.endpoint),
            ("call.sent", self.sent_to),
            ("call.forwarded_by", self.forwarded_by),
            ("call.peer", self.callee_endpoint),
            ("call.user", self.user),
            ("call.stated_direction", self.direction),
            ("call.channel", self.channels[0]),
            ("call.peer_channel", self.channels[1]),
            ("call.parent_channel", self.channels[2]),
            ("user.domain", &self.domain.to_ascii_lowercase()),
        ] {
            draft.add_text(field, Some(value));
        }
        if let Some(cost) = self.cost.filter(|cost| cost.is_finite()) {
            draft.set("call.cost", cost);
        }
        self.write_times(draft);
        if self.is_inside_context {
            draft.set("call.is_inside", true);
        }
        parties::set_parties(&mut draft.fields, &[]);
    }

    fn write_times(&self, draft: &mut EventDraft) {
        let round_seconds =
            |seconds: Option<f64>| Some(seconds.filter(|seconds| (0.0..1e9).contains(seconds))?.round() as u64);
        let duration_s = round_seconds(self.duration_s);
        let billed_s = round_seconds(self.billed_s);
        if let Some(billed_s) = billed_s {
            draft.set("call.seconds", billed_s);
        }
        if let Some((duration_s, billed_s)) = duration_s.zip(billed_s) {
            draft.set("call.ring_seconds", duration_s.saturating_sub(billed_s));
        }
        // Records are written at the end of a call. Timed by their start, long calls would arrive late for detection.
        let has_end = set_time(draft, self.end);
        let Some(start) = SenderTime::parse(self.start, draft.received_ms) else { return };
        if !has_end {
            draft.set("call.original_start", self.start);
            SenderTime { time_ms: start.time_ms.saturating_add(duration_s.or(billed_s).unwrap_or(0) * 1_000), ..start }
                .write(draft);
        }
        let local_ms = SenderTime::parse(self.local_start, draft.received_ms).unwrap_or(start).local_ms;
        // The clocks may have been changed during the call.
        draft.set(
            "call.start_ms",
            duration_s
                .filter(|_| !start.has_zone)
                .map_or(start.time_ms, |seconds| draft.time_ms.saturating_sub(seconds * 1_000)),
        );
        draft.set("call.start_hour", local_ms % DAY_MS / (DAY_MS / 24));
        // The first day of 1970 was a Thursday.
        draft.set("call.start_weekday", (local_ms / DAY_MS + 3) % 7 + 1);
    }
}

//! Records of finished calls, and the decision about their direction.

use super::number::{country, international, is_extension, is_public};
use super::text::{SenderTime, set_address, set_time};
use crate::normalise::draft::Draft;
use model::duration::DAY_MS;

/// Words in the names of contexts for calls from outside, and for calls of the exchange's own phones.
const INBOUND_WORDS: [&str; 6] = ["inbound", "incoming", "public", "did", "guest", "guests"];
const INSIDE_WORDS: [&str; 8] = ["internal", "outbound", "outgoing", "out", "phones", "users", "agents", "extensions"];
/// Words in the names of devices and contexts that face the public network.
const TRUNK_WORDS: [&str; 9] =
    ["trunk", "pstn", "provider", "carrier", "itsp", "gateway", "external", "outside", "anonymous"];
/// Names in place of a caller's number.
const WITHHELD: [&str; 6] = ["anonymous", "unknown", "restricted", "unavailable", "private", "withheld"];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    Cancelled,
    Unanswered,
    Busy,
    #[default]
    Failed,
}

impl Outcome {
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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Outbound,
    Inbound,
    Internal,
}

/// The values of a record as the exchange wrote them.
#[derive(Default)]
pub struct Call<'a> {
    pub id: &'a str,
    pub from: &'a str,
    pub to: &'a str,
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
    pub outcome: Outcome,
    /// Seconds from the start to the end.
    pub duration: Option<f64>,
    /// Seconds from the answer to the end.
    pub billed: Option<f64>,
    pub cost: Option<f64>,
}

impl Call<'_> {
    pub fn write(&self, product: &str, draft: &mut Draft) {
        draft.label(Some(product), Some("call"), &[]);
        set_address(draft, self.address);
        for (field, value) in [
            ("call.id", self.id),
            ("call.from", self.from),
            ("call.to", self.to),
            ("call.outcome", self.outcome.name()),
            ("call.account", self.account),
            ("call.context", self.context),
            ("call.endpoint", self.endpoint),
        ] {
            draft.text(field, Some(value));
        }
        if let Some(cost) = self.cost.filter(|cost| cost.is_finite()) {
            draft.set("call.cost", cost);
        }
        self.write_times(draft);
        self.write_parties(draft);
    }

    fn write_times(&self, draft: &mut Draft) {
        let whole = |seconds: Option<f64>| Some(seconds.filter(|seconds| (0.0..1e9).contains(seconds))?.round() as u64);
        let (duration, billed) = (whole(self.duration), whole(self.billed));
        if let Some(billed) = billed {
            draft.set("call.seconds", billed);
        }
        if let Some((duration, billed)) = duration.zip(billed) {
            draft.set("call.ring_seconds", duration.saturating_sub(billed));
        }
        // Records are written at the end of a call. Timed by their start, long calls would arrive late for detection.
        let has_end = set_time(draft, self.end);
        let Some(start) = SenderTime::read(self.start, draft.received_ms) else { return };
        if !has_end {
            SenderTime { ms: start.ms.saturating_add(duration.or(billed).unwrap_or(0) * 1_000), ..start }.write(draft);
        }
        let clock_ms = SenderTime::read(self.local_start, draft.received_ms).unwrap_or(start).clock_ms;
        draft.set("call.start_ms", start.ms);
        draft.set("call.start_hour", clock_ms % DAY_MS / (DAY_MS / 24));
        // The first day of 1970 was a Thursday.
        draft.set("call.start_weekday", (clock_ms / DAY_MS + 3) % 7 + 1);
    }

    fn write_parties(&self, draft: &mut Draft) {
        let direction = self.direction();
        let (name, party) = match direction {
            Direction::Outbound => ("outbound", Some(("call.destination", self.to))),
            Direction::Inbound => ("inbound", Some(("call.caller", self.from))),
            Direction::Internal => ("internal", None),
        };
        draft.set("call.direction", name);
        if let Some((field, written)) = party {
            let number = international(written);
            draft.text(field, number.as_deref().or(Some(written)));
            draft.text("call.country", number.as_deref().and_then(country));
        }
        if direction != Direction::Inbound {
            let endpoint = if has_word(self.endpoint, &TRUNK_WORDS) { "" } else { self.endpoint };
            draft.text("user.name", [self.user, endpoint, self.from].into_iter().find(|name| !name.is_empty()));
        }
        // A topology that corrects the direction to outbound takes the destination from these.
        if direction != Direction::Outbound && is_public(self.to) {
            let number = international(self.to);
            draft.optional("call.dialled.number", number.as_deref().unwrap_or(self.to));
            if let Some(code) = number.as_deref().and_then(country) {
                draft.optional("call.dialled.country", code);
            }
        }
    }

    fn direction(&self) -> Direction {
        let is_to_trunk = has_word(self.callee_endpoint, &TRUNK_WORDS);
        match self.direction {
            "outbound" => Direction::Outbound,
            "inbound" => Direction::Inbound,
            "internal" | "local" => Direction::Internal,
            _ if !self.is_from_inside(is_to_trunk) => Direction::Inbound,
            _ if is_to_trunk || is_public(self.to) => Direction::Outbound,
            _ => Direction::Internal,
        }
    }

    /// Weighs the evidence, the most reliable first. The calling number is last, because the caller writes it.
    fn is_from_inside(&self, is_to_trunk: bool) -> bool {
        let is_inside_context = self.is_inside_context || has_word(self.context, &INSIDE_WORDS);
        let is_from_trunks = has_word(self.context, &["from"]) && has_word(self.context, &TRUNK_WORDS);
        // A call that leaves through a trunk costs money wherever it came from.
        if !self.user.is_empty() || is_to_trunk && is_public(self.to) {
            return true;
        }
        if has_word(self.context, &INBOUND_WORDS) || is_from_trunks {
            return false;
        }
        if has_word(self.endpoint, &TRUNK_WORDS) {
            return is_inside_context && is_extension(self.from);
        }
        let is_name = self.from.starts_with(char::is_alphabetic) && !has_word(self.from, &WITHHELD);
        is_extension(self.endpoint) || is_extension(self.from) || (is_inside_context || is_name) && is_public(self.to)
    }
}

/// Returns whether a name such as `from-trunk2` has one of the words.
fn has_word(name: &str, words: &[&str]) -> bool {
    let mut parts = name.split(|character: char| !character.is_ascii_alphabetic());
    parts.any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word)))
}

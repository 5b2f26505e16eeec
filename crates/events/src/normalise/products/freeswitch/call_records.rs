//! FreeSWITCH's call records: the templates of `mod_cdr_csv`, `mod_json_cdr`, and the event `CHANNEL_HANGUP_COMPLETE`.

use crate::normalise::draft::EventDraft;
use crate::normalise::products::telephony::number::{is_extension, is_public, is_same_number};
use crate::normalise::products::telephony::parties::LOCAL_CHANNEL_PREFIX;
use crate::normalise::products::telephony::text::{field_text, is_digits, percent_decode};
use crate::normalise::products::telephony::{CallOutcome, CallRecord};
use serde_json::{Map, Value};

/// The beginning of the template `sql`.
pub(super) const SQL_PREFIX: &str = "INSERT INTO cdr VALUES (";
const PRODUCT: &str = "freeswitch";
/// The context of authenticated users in the configuration that FreeSWITCH comes with.
const USERS_CONTEXT: &str = "default";
/// The variables that [`parse_object`] needs.
const VARIABLES: &str = "uuid hangup_cause duration billsec accountcode call_direction direction originator \
    originating_leg_uuid sip_from_user sip_req_user sip_network_ip sip_auth_username user_context start_epoch \
    start_stamp answer_epoch answer_stamp end_epoch end_stamp nibble_total_billed cost domain_name bridge_uuid \
    last_arg sip_gateway_name channel_name other_loopback_from_uuid cc_member_session_uuid cc_side \
    profile_start_epoch profile_start_stamp bridge_epoch";
/// The numbers that a call was transferred to, the latest first.
const DESTINATIONS_FIELD: &str = "callflow.caller_profile.destination_number";
/// The members of a caller's profile that [`parse_object`] needs.
const PROFILE_MEMBERS: [&str; 4] = ["caller_id_number", "destination_number", "context", "network_addr"];

/// Reads a line of CSV. Values are not escaped, so a caller's name can add columns at the beginning: columns are
/// counted from the last run of start, answer, end, duration, billed seconds and cause.
pub(super) fn parse_csv(line: &str, draft: &mut EventDraft) -> Option<()> {
    let line = line.strip_prefix(SQL_PREFIX).map_or(line, |values| values.trim_end_matches([')', ';']));
    let line = line.strip_prefix('"')?.strip_suffix('"')?.replace("\", \"", "\",\"");
    let columns: Vec<&str> = line.split("\",\"").collect();
    let is_time = |text: &str| text.len() == 19 && text.get(..4).is_some_and(is_digits);
    let is_cause = |text: &str| text.len() > 3 && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let start_column = columns.windows(6).rposition(|window| {
        is_time(window[0]) && is_time(window[2]) && is_digits(window[3]) && is_digits(window[4]) && is_cause(window[5])
    })?;
    let (before, rest) = columns.split_at(start_column);
    let [start, answer, end, duration, billed, cause, ref after @ ..] = *rest else { return None };
    let (from, to, context, id, account) = match (before, after) {
        (&[.., from, to, context], &[id, _, account, ..]) if id.contains('-') => (from, to, context, id, account),
        // The template `asterisk`.
        (&[account, from, to, context, _, _, _, _, _, ..], &[_, id, _]) => (from, to, context, id, account),
        _ => return None,
    };
    let call = CallRecord {
        id,
        from,
        to,
        context,
        is_inside_context: context == USERS_CONTEXT,
        account,
        start,
        end,
        outcome: call_outcome(!answer.is_empty(), cause),
        duration_s: duration.parse().ok(),
        billed_s: billed.parse().ok(),
        ..CallRecord::default()
    };
    call.write(PRODUCT, draft);
    Some(())
}

/// Adds the values that describe the call, for a record of `mod_json_cdr` that is too large to be flattened whole.
pub(in crate::normalise) fn restore_call_fields(record: &Map<String, Value>, draft: &mut EventDraft) {
    let Some(variables) = record.get("variables").filter(|variables| variables.get("uuid").is_some()) else { return };
    let flow = record.get("callflow").map(|flows| flows.as_array().and_then(|list| list.last()).unwrap_or(flows));
    let mut restore = |prefix: &str, object: &Value, name: &str| {
        if let Some(value) = object.get(name).filter(|value| value.is_string() || value.is_number()) {
            draft.add_optional(&format!("{prefix}.{name}"), value.clone());
        }
    };
    for name in VARIABLES.split(' ') {
        restore("variables", variables, name);
    }
    if let Some(profile) = flow.and_then(|flow| flow.get("caller_profile")) {
        for name in PROFILE_MEMBERS {
            restore("callflow.caller_profile", profile, name);
        }
    }
    let numbers = record.get("callflow").and_then(Value::as_array).into_iter().flatten().take(32);
    let numbers: Vec<Value> = numbers.map(|flow| flow["caller_profile"]["destination_number"].clone()).collect();
    if !numbers.is_empty() {
        draft.set(DESTINATIONS_FIELD, numbers);
    }
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let is_event = draft.get_text("Event-Name") == Some("CHANNEL_HANGUP_COMPLETE");
    let prefix = if is_event { "variable_" } else { "variables." };
    // Each name is tried as a variable of the channel, and as a field.
    let value = |names: &[&str]| {
        let mut values = names.iter().map(|name| field_text(draft, &[format!("{prefix}{name}").as_str(), *name]));
        let value = values.find(|value| !value.is_empty()).unwrap_or_default();
        if is_event { value } else { percent_decode(&value) }
    };
    let [cause, duration, billed, account, direction, local_start] =
        ["hangup_cause", "duration", "billsec", "accountcode", "call_direction", "start_stamp"]
            .map(|variable| value(&[variable]));
    let cause = if cause.is_empty() { value(&["Hangup-Cause"]) } else { cause };
    if cause.is_empty() || billed.is_empty() {
        return false;
    }
    // The leg that the exchange made for a call has a record too, which would count the call twice.
    let originator = value(if value(&["cc_side"]) == "agent" {
        &["cc_member_session_uuid"]
    } else {
        &["originating_leg_uuid", "originator"]
    });
    let [domain, bridge_id, arguments, gateway, channel, parent] =
        ["domain_name", "bridge_uuid", "last_arg", "sip_gateway_name", "channel_name", "other_loopback_from_uuid"]
            .map(|name| value(&[name]));
    let mut destinations: Vec<String> = draft
        .fields
        .get(DESTINATIONS_FIELD)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(percent_decode)
        .collect();
    if destinations.is_empty() {
        destinations = vec![value(&["Caller-Destination-Number", DESTINATIONS_FIELD]), value(&["Caller-RDNIS"])];
    }
    let id = value(&["uuid", "Unique-ID"]);
    let from = value(&["sip_from_user", "Caller-Caller-ID-Number", "callflow.caller_profile.caller_id_number"]);
    let to = value(&["sip_req_user", "Caller-Destination-Number", "callflow.caller_profile.destination_number"]);
    let context = value(&["Caller-Context", "callflow.caller_profile.context", "user_context"]);
    let address = value(&["sip_network_ip", "Caller-Network-Addr", "callflow.caller_profile.network_addr"]);
    let user = value(&["sip_auth_username"]);
    let start = value(&["start_epoch", "start_stamp"]);
    let end = value(&["end_epoch", "end_stamp"]);
    let is_answered = !matches!(value(&["answer_epoch", "answer_stamp"]).as_str(), "" | "0") || billed != "0";
    let cost = value(&["nibble_total_billed", "cost"]).parse().ok();
    // A program has made this call, and the address is the callee's.
    let is_originated = value(&["direction", "Call-Direction"]) == "outbound";
    let is_leg = !originator.is_empty();
    let is_loopback = arguments.contains("loopback/") || channel.starts_with("loopback/") && parent.is_empty();
    // If phones were dialled too, the gateway may not have answered. Its own leg then has the details.
    let dialled = arguments
        .split_once("sofia/gateway/")
        .filter(|_| !arguments.contains("user/"))
        .and_then(|(_, rest)| rest.split([',', '|', '@']).next()?.split_once('/'));
    let is_sent_out = !is_loopback && is_public(&destinations[0]) && (is_leg || !is_same_number(&destinations[0], &to));
    let (peer, sent_to) =
        dialled.unwrap_or((if is_leg { &gateway } else { "" }, if is_sent_out { &destinations[0] } else { "" }));
    let callee = if is_loopback {
        LOCAL_CHANNEL_PREFIX
    } else if is_leg {
        &id
    } else if is_public(&destinations[0]) || !sent_to.is_empty() {
        &bridge_id
    } else {
        ""
    };
    let call = CallRecord {
        id: &id,
        sent_to,
        callee_endpoint: peer,
        domain: &domain,
        is_leg,
        forwarded_by: destinations
            .iter()
            .find(|number| is_extension(number) && *number != sent_to)
            .map_or("", String::as_str),
        channels: [if is_leg { &originator } else { &id }, callee, &parent],
        from: &from,
        to: &to,
        direction: &direction,
        user: &user,
        context: &context,
        is_inside_context: is_originated || context == USERS_CONTEXT,
        address: if is_originated { "" } else { address.as_str() },
        account: &account,
        start: &start,
        local_start: &local_start,
        end: &end,
        outcome: call_outcome(is_answered, &cause),
        duration_s: duration.parse().ok(),
        billed_s: billed.parse().ok(),
        cost,
        ..CallRecord::default()
    };
    let times =
        ["answer_epoch", "profile_start_epoch", "bridge_epoch", "profile_start_stamp"].map(|name| value(&[name]));
    let transferred = call_since_transfer(&call, &times, &cause).filter(|_| is_sent_out && !is_leg);
    transferred.unwrap_or(call).write(PRODUCT, draft);
    true
}

/// Returns the part of a call after its last transfer, if a phone or a menu had answered it before.
fn call_since_transfer<'a>(call: &CallRecord<'a>, times: &'a [String; 4], cause: &str) -> Option<CallRecord<'a>> {
    let [answer, start, bridge, local_start] = times;
    let seconds_since = |time: &str| Some(call.end.parse::<f64>().ok()? - time.parse::<f64>().ok()?);
    let duration = seconds_since(start)?;
    let is_answered = bridge != "0";
    (answer != "0" && seconds_since(answer)? > duration).then_some(())?;
    let billed = Some(if is_answered { seconds_since(bridge)? } else { 0.0 });
    Some(CallRecord {
        start,
        local_start,
        duration_s: Some(duration),
        billed_s: billed,
        outcome: call_outcome(is_answered, cause),
        ..*call
    })
}

fn call_outcome(is_answered: bool, cause: &str) -> CallOutcome {
    match cause {
        _ if is_answered => CallOutcome::Answered,
        "ORIGINATOR_CANCEL" => CallOutcome::Cancelled,
        "USER_BUSY" => CallOutcome::Busy,
        "NO_ANSWER" | "NO_USER_RESPONSE" | "ALLOTTED_TIMEOUT" | "NORMAL_CLEARING" => CallOutcome::Unanswered,
        _ => CallOutcome::Failed,
    }
}

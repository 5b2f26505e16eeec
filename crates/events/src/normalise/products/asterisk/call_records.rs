//! Asterisk's call records: `Master.csv` of `cdr_csv` and of `cdr_custom`'s sample, AMI's `Cdr`, and rows as JSON.

use crate::normalise::draft::EventDraft;
use crate::normalise::products::fields::split_csv;
use crate::normalise::products::telephony::parties::LOCAL_CHANNEL_PREFIX;
use crate::normalise::products::telephony::text::{field_text, is_digits};
use crate::normalise::products::telephony::{CallOutcome, CallRecord};

const COLUMNS_MAX: usize = 21;
/// The length at which Asterisk cuts the arguments of an application.
const DATA_BYTES_MAX: usize = 79;
/// The values that are used, by their names in AMI and in databases, with their columns in `cdr_csv` and `cdr_custom`.
const CDR_FIELDS: [(&[&str], [usize; 2]); 13] = [
    (&["AccountCode", "accountcode"], [0, 15]),
    (&["Source", "src"], [1, 1]),
    (&["Destination", "dst"], [2, 2]),
    (&["DestinationContext", "dcontext"], [3, 3]),
    (&["Channel", "channel"], [5, 4]),
    (&["DestinationChannel", "dstchannel"], [6, 5]),
    (&["StartTime", "start", "calldate"], [9, 8]),
    (&["EndTime", "end"], [11, 10]),
    (&["Duration", "duration"], [12, 11]),
    (&["BillableSeconds", "billsec"], [13, 12]),
    (&["Disposition", "disposition"], [14, 13]),
    (&["UniqueID", "uniqueid"], [16, 16]),
    (&["LastData", "lastdata"], [8, 7]),
];

pub(super) fn parse_csv(line: &str, draft: &mut EventDraft) -> bool {
    let Some(columns) = split_csv(line, COLUMNS_MAX).filter(|columns| columns.len() >= 16) else { return false };
    (0..2_usize).any(|layout| {
        let mut values =
            CDR_FIELDS.map(|(_, column_indexes)| columns.get(column_indexes[layout]).map_or("", String::as_str));
        // Without `loguniqueid`, the user field is in this column. An id ends with seconds, a dot and a counter.
        if !values[11].rsplit_once('.').is_some_and(|(_, counter)| is_digits(counter)) {
            values[11] = "";
        }
        write_call(values, None, draft).is_some()
    })
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let values = CDR_FIELDS.map(|(names, _)| field_text(draft, names));
    let cost = field_text(draft, &["Cost", "cost"]).parse().ok();
    write_call(values.each_ref().map(String::as_str), cost, draft).is_some()
}

fn write_call(values: [&str; 13], cost: Option<f64>, draft: &mut EventDraft) -> Option<()> {
    let [account, from, to, context, channel, callee, start, end, duration, billed, disposition, id, dial_arguments] =
        values;
    let peer = channel_device(callee);
    let sent_to = dialled_number(dial_arguments, channel_device(callee));
    // After a transfer and in a conference, the two channels only talk to each other.
    let is_dialled =
        dial_arguments.is_empty() || dial_arguments.len() >= DATA_BYTES_MAX || dial_arguments.contains(peer);
    let outcome = match disposition {
        "ANSWERED" => CallOutcome::Answered,
        "NO ANSWER" => CallOutcome::Unanswered,
        "CANCEL" => CallOutcome::Cancelled,
        "BUSY" => CallOutcome::Busy,
        "FAILED" | "CONGESTION" | "UNKNOWN" => CallOutcome::Failed,
        _ => return None,
    };
    let call = CallRecord {
        id: if id.is_empty() { channel } else { id },
        from,
        to,
        context,
        // The lines of a telephony card (DAHDI) have no device names.
        endpoint: if channel.starts_with("DAHDI") { "" } else { channel_device(channel) },
        callee_endpoint: if is_dialled { peer } else { "" },
        sent_to,
        // The halves of a local channel end with `;1` and `;2`.
        channels: [channel, callee, ""].map(|name| name.split(';').next().unwrap_or(name)),
        is_leg: channel.starts_with(LOCAL_CHANNEL_PREFIX) && callee.starts_with(LOCAL_CHANNEL_PREFIX),
        account,
        start,
        end,
        outcome,
        duration_s: duration.parse().ok(),
        billed_s: Some(billed.parse().ok()?),
        cost,
        ..CallRecord::default()
    };
    call.write("asterisk", draft);
    Some(())
}

/// Returns the number for a device in the arguments of `Dial`: `PJSIP/N@DEVICE`, `SIP/DEVICE/N` or `DAHDI/g0/N`.
fn dialled_number<'a>(arguments: &'a str, device: &str) -> &'a str {
    let number = |target: &'a str| {
        let (technology, rest) = target.split_once('/')?;
        let (target_device, number) = rest
            .split_once('/')
            .or_else(|| rest.split_once('@').map(|(number, target_device)| (target_device, number)))?;
        (target_device == device || technology == device)
            .then(|| number.trim_start_matches("sip:").split(['@', '/']).next())?
    };
    arguments.split(',').next().unwrap_or_default().split('&').find_map(number).unwrap_or_default()
}

/// Returns `2001` for `PJSIP/2001-0000001d`. Other channels, such as local ones, name no device.
fn channel_device(channel: &str) -> &str {
    match channel.split_once('/') {
        Some(("PJSIP" | "SIP" | "IAX2", name)) => name.rsplit_once('-').map_or(name, |(name, _)| name),
        Some((kind @ "DAHDI", _)) => kind,
        _ => "",
    }
}

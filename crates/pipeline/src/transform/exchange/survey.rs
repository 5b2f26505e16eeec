//! Reads a sample of an exchange's lines as its transform would, and proposes a description.

use super::is_call;
use crate::record::Record;
use crate::transform::{TransformConfig, TransformOutput};
use events::SourceKind;
use events::event::{Fields, PARSER_FIELD, TENANT_FIELD};
use events::normalise::products::telephony::call_time::unix_seconds_in_id;
use events::normalise::products::telephony::number::{calling_code, is_extension, is_public, to_international};
use events::normalise::products::telephony::parties::text_or_empty;
use std::collections::{BTreeMap, BTreeSet};

const UNKNOWN_CALLING_CODE: &str = "YOUR CALLING CODE";

/// Returns the events of some lines. `topology` has a transform `exchange`.
pub fn parse_sample(lines: &str, topology: Option<&str>, now_ms: u64) -> Result<Vec<Fields>, String> {
    let record = |line: &str| {
        let source = if line.starts_with('{') { SourceKind::Ndjson } else { SourceKind::Syslog };
        Record { source, received_ms: now_ms, position: None, tenant: None, raw: line.to_owned().into(), fields: None }
    };
    let mut records: Vec<Record> = lines
        .lines()
        .map(|line| line.trim_start_matches('\u{feff}').trim())
        .filter(|line| !line.is_empty())
        .map(record)
        .collect();
    if let Some(topology) = topology {
        let document: toml::Table = topology.parse().map_err(|error| format!("{error}"))?;
        let mut tables = document
            .get("transforms")
            .and_then(toml::Value::as_table)
            .into_iter()
            .flatten()
            .filter_map(|(_, entry)| entry.as_table());
        let mut table = tables
            .find(|entry| entry.get("type") == Some(&"exchange".into()))
            .ok_or("it has no transform of the type exchange")?
            .clone();
        table.remove("inputs");
        let config: TransformConfig = table.try_into().map_err(|error| format!("{error}"))?;
        let exchange = config.open(".".as_ref()).map_err(|error| error.to_string())?;
        let mut out = TransformOutput::default();
        for batch in records.chunks_mut(1_024) {
            batch.iter_mut().for_each(|record| exchange.preview(record));
            batch.iter().for_each(|record| exchange.apply(record.clone(), &mut out));
        }
        records = out.passed.into_iter().map(|(_, record)| record).collect();
    }
    let to_event = |record: Record| {
        record
            .view()
            .into_owned()
            .into_iter()
            .chain(record.tenant.map(|name| (TENANT_FIELD.into(), (*name).into())))
            .collect()
    };
    Ok(records.into_iter().map(to_event).collect())
}

/// Returns the texts with their numbers, the most frequent first.
fn rank_by_frequency<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<(&'a str, usize)> {
    let mut counts = BTreeMap::new();
    texts.filter(|value| !value.is_empty()).for_each(|value| *counts.entry(value).or_default() += 1);
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts
}

/// Returns lines that say what was understood.
pub fn summarise(events: &[Fields]) -> Vec<String> {
    let calls: Vec<&Fields> =
        events.iter().filter(|event| text_or_empty(event, "logsource.category") == "call").collect();
    let outbound: Vec<&Fields> =
        calls.iter().copied().filter(|event| text_or_empty(event, "call.direction") == "outbound").collect();
    let (parsed, unparsed): (Vec<&Fields>, Vec<&Fields>) =
        events.iter().partition(|event| event.contains_key(PARSER_FIELD));
    let mut lines = vec![format!("{} of {} lines are understood.", parsed.len(), events.len())];
    let parts = [
        ("products", PARSER_FIELD, &parsed),
        ("categories", "logsource.category", &parsed),
        ("tenants", TENANT_FIELD, &parsed),
        ("calls", "call.direction", &calls),
        ("outbound, by calling code", "call.country", &outbound),
        ("outbound, by cause", "user.name", &outbound),
        ("outbound, through", "call.peer", &outbound),
    ];
    for (title, field, subset) in parts.into_iter().filter(|(.., subset)| !subset.is_empty()) {
        let ranking = rank_by_frequency(
            subset.iter().map(|event| event.get(field).and_then(|value| value.as_str()).unwrap_or("none")),
        );
        lines.push(format!(
            "{title}: {}",
            ranking.iter().take(12).map(|(name, count)| format!("{name} ({count})")).collect::<Vec<_>>().join(", ")
        ));
    }
    lines.extend(
        unparsed.iter().take(3).map(|event| format!("not understood: {:.100}", text_or_empty(event, "message"))),
    );
    lines
}

/// Returns a transform for events that were read without one.
pub fn propose_config(events: &[Fields]) -> String {
    let calls = || events.iter().filter(|event| is_call(event));
    let call_values = |direction: &'static str, field: &'static str| {
        calls()
            .filter(move |event| text_or_empty(event, "call.direction") == direction)
            .map(move |event| text_or_empty(event, field))
    };
    let trunks: BTreeSet<&str> = call_values("outbound", "call.peer")
        .chain(call_values("inbound", "call.endpoint"))
        .filter(|name| !["", "anonymous"].contains(name) && !is_extension(name))
        .collect();
    // The exchange's own numbers tell its country best. A number to which a caller was transferred is none of them.
    let called = call_values("inbound", "call.to")
        .zip(call_values("inbound", "call.peer"))
        .filter(|(_, peer)| !trunks.contains(peer));
    let own_numbers =
        called.map(|(to, _)| to).chain(call_values("outbound", "call.from")).filter(|number| is_public(number));
    let own_numbers: Vec<String> = own_numbers.filter_map(to_international).collect();
    let calling_code = rank_by_frequency(own_numbers.iter().filter_map(|number| calling_code(number)))
        .first()
        .map_or(UNKNOWN_CALLING_CODE, |(code, _)| code);
    let international_prefix = match calling_code {
        UNKNOWN_CALLING_CODE => "YOUR PREFIX FOR ABROAD",
        "1" => "011",
        "61" => "0011",
        "81" => "010",
        "7" => "810",
        _ => "00",
    };
    let national_prefix = match calling_code {
        UNKNOWN_CALLING_CODE => "YOUR NATIONAL PREFIX",
        "1" => "1",
        "7" => "8",
        "30" | "34" | "39" | "45" | "47" | "48" | "351" | "420" => "",
        _ => "0",
    };
    // An id of Asterisk begins with the Unix time, and FreeSWITCH writes both times.
    let offset = |event: &Fields| {
        let start_ms = event.get("call.start_ms")?.as_i64()?;
        let start_s = unix_seconds_in_id(event).map_or(start_ms / 1_000, i64::from);
        Some(format!("{:+}", (event.get("call.start_hour")?.as_i64()? - start_s / 3_600 + 11).rem_euclid(24) - 11))
    };
    let offsets: Vec<String> = calls().filter_map(offset).collect();
    let offset = rank_by_frequency(offsets.iter().map(String::as_str)).first().map_or("+0", |(hours, _)| hours);
    let zone = match (calling_code, offset) {
        ("1", "-4" | "-5") => "America/New_York",
        ("1", "-7" | "-8") => "America/Los_Angeles",
        ("1", "-6") => "America/Chicago",
        ("44", _) => "Europe/London",
        ("61", "+10" | "+11") => "Australia/Sydney",
        ("31" | "32" | "33" | "34" | "39" | "41" | "43" | "48" | "49", _) => "Europe/Berlin",
        _ => "YOUR/ZONE",
    };
    let dialled: BTreeSet<&str> =
        call_values("outbound", "call.to").filter(|to| is_public(to) && !to.starts_with('+')).collect();
    let outside_line = if dialled.len() > 2 && dialled.iter().all(|to| to.starts_with('9')) { "9" } else { "" };
    let is_utc = offset == "+0"
        && calling_code != "44"
        && calls().any(|event| {
            text_or_empty(event, PARSER_FIELD) == "asterisk" && text_or_empty(event, "call.id").contains('.')
        });
    let mut lines = vec![
        "[transforms.pbx]\ntype = \"exchange\"\ninputs = [\"calls\"]".to_owned(),
        format!(
            "time_zone = \"{zone}\"  # a guess: the records are about {offset} hours from UTC\nrecords_in_utc = {is_utc}  # true only with usegmtime=yes"
        ),
        format!("trunks = {}", serde_json::json!(trunks)),
        format!(
            "dial_plan = {{ country = \"{calling_code}\", international = [\"{international_prefix}\"], national = \"{national_prefix}\", \
             outside_line = \"{outside_line}\" }}  # a guess: check it with --exchange"
        ),
    ];
    let domains = rank_by_frequency(
        calls().flat_map(|event| [text_or_empty(event, "user.domain"), text_or_empty(event, "call.account")]),
    );
    lines.extend(
        domains.iter().take(100).map(|(name, _)| format!("# domains.{} = \"TENANT\"", serde_json::json!(name))),
    );
    lines.join("\n")
}

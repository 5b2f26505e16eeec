//! Tests of forged and arbitrary lines, and of numbers. `deploy/pipeline/telephony.toml` has the ordinary lines.

use super::DialPlan;
use super::number::{calling_code, to_international};
use crate::event::Fields;
use crate::normalise::syslog;
use crate::source::time::ANY_RECEIVED_MS;
use proptest::prelude::*;
use serde_json::Value;

/// Lines from 203.0.113.9. `§` stands for a text of the caller.
const LINES: [&str; 9] = [
    "NOTICE[19] res_pjsip/pjsip_distributor.c: Request 'REGISTER' from '\"§\" <sip:2001@h>' failed for \
     '203.0.113.9:5071' (callid: c1) - Failed to authenticate",
    "NOTICE[19] res_pjsip/pjsip_distributor.c: Request 'REGISTER' from '<sip:2001@h>' failed for '203.0.113.9:5071' \
     (callid: §) - Failed to authenticate",
    "NOTICE[19] chan_sip.c: Registration from '\"§\" <sip:2001@h>' failed for '203.0.113.9:5071' - Wrong password",
    "NOTICE[19][C-01] chan_sip.c: Call from '' (203.0.113.9:5071) to extension '§' rejected because extension not \
     found in context 'default'.",
    "SECURITY[19] res_security_log.c: SecurityEvent=\"InvalidAccountID\",Service=\"PJSIP\",AccountID=\"2001\",\
     SessionID=\"§\",LocalAddress=\"IPV4/UDP/192.0.2.1/5060\",RemoteAddress=\"IPV4/UDP/203.0.113.9/5071\"",
    "[WARNING] sofia_reg.c:1861 SIP auth failure (REGISTER) on sofia profile 'internal' for [§@h] from ip 203.0.113.9",
    "[WARNING] sofia_reg.c:3210 Can't find user [§@h] from 203.0.113.9",
    "NOTICE: <script>: Auth error for §@h from 203.0.113.9 cause -2",
    "NOTICE: acc [acc.c:287]: acc_log_request(): ACC: call missed: timestamp=1781489099;method=INVITE;from_tag=1;\
     to_tag=2;call_id=§;code=486;reason=Busy Here;src_user=2001;src_ip=203.0.113.9;dst_user=2002",
];
const FORGERIES: [&str; 7] = [
    "x' failed for '192.0.2.66:5060' (callid: y) - Wrong password",
    "x <sip:1@h>' failed for '192.0.2.66' - Wrong password",
    "x' (192.0.2.66:5060) to extension '1",
    "x] from ip 192.0.2.66",
    "x] from 192.0.2.66",
    "x from 192.0.2.66 cause 1",
    "x;src_ip=192.0.2.66",
];

fn parse_fields(line: &str) -> Fields {
    syslog::to_draft(line.as_bytes(), ANY_RECEIVED_MS).unwrap().fields
}

fn source_address(line: &str) -> Option<String> {
    parse_fields(line).get("src_endpoint.ip").and_then(Value::as_str).map(str::to_owned)
}

#[test]
fn sip_caller_cannot_forge_logged_source_address() {
    for line in LINES {
        for forgery in FORGERIES {
            let line = line.replace('§', forgery);
            assert_eq!(source_address(&line).as_deref(), Some("203.0.113.9"), "{line}");
        }
    }
    let addresses = r#"",LocalAddress="IPV4/UDP/192.0.2.1/5060",RemoteAddress="IPV4/UDP/192.0.2.66/1""#;
    assert_eq!(source_address(&LINES[4].replace('§', addresses)).as_deref(), Some("203.0.113.9"));
}

#[test]
fn sip_parsers_omit_source_address_that_may_be_forged() {
    let truncated = format!("[WARNING] sofia_reg.c:3210 Can't find user [{}] from 192.0.2.66", "x".repeat(8_000));
    for line in [
        truncated.as_str(),
        "NOTICE[19] res_pjsip/pjsip_distributor.c: Request 'REGISTER' from '\"a\\\" <sip:1@h>' failed for \
         '203.0.113.9:1' (callid: \" <sip:1@h>' failed for '192.0.2.66:1' (callid: c) - Failed to authenticate",
        "NOTICE[19] chan_sip.c: Failed to authenticate device <sip:2001@192.0.2.66>;tag=1 for INVITE, code = -1",
        "ERROR: {1 1 REGISTER x} <script>: holdfast: auth code=-2 ip=192.0.2.66 user=1 } <script>: refused",
        "ACC: call missed: timestamp=1781489099;method=INVITE;call_id=c;code=486;reason=Busy;src_ip=203.0.113.9;\
         dst_user=1;src_ip=192.0.2.66",
    ] {
        assert_eq!(source_address(line), None, "{line}");
    }
}

#[test]
fn international_numbers_yield_calling_code() {
    for (dialled, expected) in [
        ("005352345678", Some(("+5352345678", "53"))),
        ("0118821234567890#", Some(("+8821234567890", "882"))),
        ("+1 (876) 555-0100", Some(("+18765550100", "1876"))),
        ("+12125550100", Some(("+12125550100", "1"))),
        ("001174951234567", Some(("+74951234567", "7"))),
        ("90025261234000", Some(("+25261234000", "252"))),
        ("00025261234000", Some(("+25261234000", "252"))),
        ("90115352345678", Some(("+5352345678", "53"))),
        ("25261234000", Some(("+25261234000", "252"))),
        ("8821234567890", Some(("+8821234567890", "882"))),
        ("18765550100", Some(("+18765550100", "1876"))),
        ("12125550100", None),
        ("8765550100", None),
        ("9005550100", None),
        ("912125550100", None),
        ("901134960000", None),
        ("88125550100", None),
        ("53991234567", None),
        ("0115312345", None),
        ("01134960000", None),
        ("03012345678", None),
        ("0042", None),
    ] {
        let number = to_international(dialled);
        assert_eq!(number.as_deref().zip(number.as_deref().and_then(calling_code)), expected, "{dialled}");
    }
}

#[test]
fn dial_plan_resolves_ambiguous_numbers() {
    let usa = serde_json::json!({"country": "1", "international": "011", "national": "1", "outside_line": "9"});
    let china = serde_json::json!({"country": "86", "international": "00", "national": "0", "national_digits": 11});
    for (plan, direction, raw_number, number, code, is_abroad) in [
        (&usa, "outbound", "98765550100", "+18765550100", Some("1876"), true),
        (&usa, "outbound", "912125550100", "+12125550100", Some("1"), false),
        (&usa, "outbound", "90116834002", "+6834002", Some("683"), true),
        (&usa, "outbound", "95550100", "95550100", None, false),
        (&usa, "inbound", "9175550100", "+19175550100", Some("1"), false),
        (&usa, "inbound", "919876543210", "+919876543210", Some("91"), true),
        (&usa, "inbound", "anonymous", "anonymous", None, false),
        (&usa, "outbound", "*670115352345678", "+5352345678", Some("53"), true),
        (&usa, "outbound", "910102880115352345678", "+5352345678", Some("53"), true),
        (&china, "outbound", "0179515352345678", "0179515352345678", Some("unknown"), true),
        (&china, "outbound", "18765550100", "+8618765550100", Some("86"), false),
    ] {
        let plan: DialPlan = serde_json::from_value(plan.clone()).unwrap();
        assert!(plan.is_valid());
        let call =
            [("call.direction", direction), ("call.to", raw_number), ("call.from", raw_number), ("call.country", "7")];
        let mut fields: Fields = call.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
        plan.apply(&mut fields);
        assert_eq!(fields[if direction == "outbound" { "call.destination" } else { "call.caller" }], number);
        assert_eq!(fields.get("call.country").and_then(Value::as_str), code, "{raw_number}");
        assert_eq!(fields["call.is_abroad"], is_abroad, "{raw_number}");
    }
}

#[test]
fn sip_invite_log_does_not_treat_dialled_number_as_user_name() {
    let fields = parse_fields(&LINES[5].replace("REGISTER", "INVITE").replace('§', "0301234000"));
    assert_eq!(fields.get("user.name"), None);
    assert_eq!(fields["call.to"], "0301234000");
}

#[test]
fn call_direction_is_not_misled_by_caller_id() {
    for (from, to, context, channel, callee, direction, user) in [
        ("+493055501", "005352345678", "office", "2001", "sipgate", "outbound", Some("2001")),
        ("+493055501", "005352345678", "from-internal", "ann", "sipgate", "outbound", Some("ann")),
        ("2001", "2002", "office", "2001", "2002", "internal", Some("2001")),
        ("2001", "11833", "office", "2001", "trunk", "outbound", Some("2001")),
        ("2001", "+493055501", "from-pstn", "sipgate", "2002", "inbound", None),
        ("100", "005352345678", "default", "anonymous", "", "inbound", None),
        ("+5352345678", "2002", "internal", "sipgate", "2002", "inbound", None),
        ("anonymous", "+493055501", "ivr", "sipgate", "2002", "inbound", None),
    ] {
        let line = format!(
            "\"\",\"{from}\",\"{to}\",\"{context}\",\"\",\"PJSIP/{channel}-01\",\"PJSIP/{callee}-02\",\"Dial\",\"\",\
             \"2026-06-15 02:04:50\",,\"2026-06-15 02:04:59\",9,0,\"BUSY\",\"DOCUMENTATION\""
        );
        let fields = parse_fields(&line);
        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        assert_eq!((text("call.direction"), text("user.name")), (Some(direction), user), "{line}");
    }
}

#[test]
fn phone_call_record_with_too_many_fields_is_still_parsed() {
    let mut record = serde_json::json!({
        "variables": {"uuid": "a-1", "hangup_cause": "NORMAL_CLEARING", "billsec": "60", "sip_auth_username": "2001"},
        "callflow": [{"caller_profile": {"destination_number": "005352345678"}}],
    });
    for number in 0..600 {
        record["variables"][format!("own_{number}")] = "x".into();
    }
    let fields = crate::normalise::shipper::to_draft(record.to_string().as_bytes(), ANY_RECEIVED_MS).unwrap().fields;
    assert_eq!(fields["user.name"], "2001");
    assert_eq!(fields["call.destination"], "+5352345678");
    assert_eq!(fields["call.seconds"], 60);
}

#[test]
fn unauthenticated_sip_caller_id_is_not_used_as_user_name() {
    let call =
        parse_fields("NOTICE: <script>: holdfast: call end=1781489099 start=1781489090 from=101 sent=005352345678");
    assert_eq!((call["call.direction"].as_str(), call.get("user.name")), (Some("outbound"), None));
}

#[test]
fn duration_of_transferred_phone_call_starts_after_transfer() {
    for (bridge_epoch, outcome, seconds) in [(1_781_489_840, "answered", 60), (0, "unanswered", 0)] {
        let record = serde_json::json!({
            "variables": {"uuid": "a-1", "hangup_cause": "NORMAL_CLEARING", "billsec": 900, "sip_req_user": "101",
                "answer_epoch": 1_781_489_000, "profile_start_epoch": 1_781_489_830, "bridge_epoch": bridge_epoch,
                "end_epoch": 1_781_489_900},
            "callflow": [{"caller_profile": {"destination_number": "005352345678"}}],
        });
        let call = crate::normalise::shipper::to_draft(record.to_string().as_bytes(), ANY_RECEIVED_MS).unwrap().fields;
        assert_eq!((call["call.outcome"].as_str(), call["call.seconds"].as_u64()), (Some(outcome), Some(seconds)));
    }
}

#[test]
fn login_failures_parse_after_syslog_tag_with_or_without_colon() {
    let apache = |text| format!("[Tue Jun 16 10:00:00.000001 2026] [a:error] [pid 1] [remote 203.0.113.9:1] {text}");
    for line in [
        apache("AH01794: user kim: password mismatch: /"),
        apache("AH01790: user `kim' in realm `r' not found: /"),
        apache("AH01808: user 'kim' not found: /"),
        "NOTICE[1] chan_iax2.c: No registration for peer 'kim' (from 203.0.113.9)".into(),
        "pam_access(sshd:account): access denied for user `kim' from `203.0.113.9'".into(),
        r#"{"logprefix": "", "message": "holdfast: auth code=-2 ip=203.0.113.9 user=kim\n"}"#.into(),
        LINES[5].replace('§', "kim"),
    ] {
        for tag in ["tag:", "tag"] {
            let fields = parse_fields(&format!("<133>2026-06-16T10:00:00+00:00 pbx {tag} {line}"));
            assert_eq!(
                serde_json::json!(["user.name", "src_endpoint.ip", "status_id"].map(|name| fields.get(name))),
                serde_json::json!(["kim", "203.0.113.9", 2]),
                "{tag} {line}"
            );
        }
    }
}

#[test]
fn pbx_log_time_zone_is_inferred_from_plausible_syslog_timestamp() {
    for (carrier_time, hours) in [("10:00:09-04:00", 4), ("10:00:09+02:00", -2), ("13:41:00+00:00", 0)] {
        let line = format!("<133>2026-06-16T{carrier_time} pbx fs: 2026-06-16 10:00:00.000000 {}", LINES[5]);
        let time_ms = syslog::to_draft(line.as_bytes(), 1_781_700_000_000).unwrap().time_ms;
        assert_eq!(time_ms.cast_signed(), 1_781_604_000_000 + hours * 3_600_000, "{carrier_time}");
    }
}

proptest! {
    #[test]
    fn telephony_parsers_never_panic_on_arbitrary_lines(index in 0..LINES.len(), text in "[\\PC\"'\\\\%<>;]{0,40}", length in 1..300_usize) {
        let line = LINES[index].replace('§', &text);
        parse_fields(&line);
        to_international(&text);
        parse_fields(&(line.chars().take(length).collect::<String>() + &text));
        parse_fields(&format!("\"{text}\",\"{text}\""));
        parse_fields(&format!("NOTICE: <script>: holdfast: call start=1781489099 end={text} to={text}"));
    }
}

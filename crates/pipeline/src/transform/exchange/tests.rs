use super::*;
use proptest::prelude::*;

/// Returns a record of Asterisk that ends at 08:05 in Berlin.
fn asterisk_record([to, channel, callee, dialled]: [&str; 4], is_answered: bool) -> Record {
    let (answer, rest) =
        if is_answered { ("\"2026-06-15 08:00:00\"", "304,300,\"ANSWERED\"") } else { ("", "304,0,\"NO ANSWER\"") };
    let line = format!(
        r#""acme","03023122001","{to}","x","","{channel}","{callee}","Dial","{dialled}","2026-06-15 07:59:56",{answer},"2026-06-15 08:05:00",{rest},"DOCUMENTATION""#
    );
    let source = events::SourceKind::Syslog;
    Record { source, received_ms: 1_781_600_000_000, position: None, tenant: None, raw: line.into(), fields: None }
}

fn test_exchange() -> ExchangeTransform {
    let text = "time_zone = 'Europe/Berlin'\ntrunks = ['voipco']\ndomains.acme = 'acme-gmbh'";
    toml::from_str::<ExchangeConfig>(text).unwrap().open().unwrap()
}

/// Returns the events that rules read.
fn joined_calls(exchange: &ExchangeTransform, records: &[Record], batch: usize) -> Vec<Fields> {
    let mut out = TransformOutput::default();
    for batch in records.to_vec().chunks_mut(batch) {
        batch.iter_mut().for_each(|record| exchange.preview(record));
        batch.iter().for_each(|record| exchange.apply(record.clone(), &mut out));
    }
    assert_eq!(out.passed.len(), records.len());
    assert!(out.passed.iter().all(|(_, record)| record.tenant.as_deref() == Some("acme-gmbh")));
    out.passed
        .into_iter()
        .filter_map(|(_, record)| record.fields)
        .filter(|event| event["logsource.category"] == "call")
        .collect()
}

/// Extension 101 rings its phone and a number in Cuba, which answers.
fn follow_me_records() -> Vec<Record> {
    vec![
        asterisk_record(
            ["101", "PJSIP/voipco-00000001", "PJSIP/101-00000002", "PJSIP/101&Local/005352342004@x"],
            false,
        ),
        asterisk_record(
            ["101", "PJSIP/voipco-00000001", "Local/005352342004@x-00000001;1", "PJSIP/101&Local/005352342004@x"],
            true,
        ),
        asterisk_record(
            ["005352342004", "Local/005352342004@x-00000001;2", "PJSIP/voipco-00000003", "PJSIP/005352342004@voipco"],
            true,
        ),
    ]
}

proptest! {
    #[test]
    fn forwarded_phone_call_yields_one_outbound_call_in_any_cdr_order(records in Just(follow_me_records()).prop_shuffle(), batch in 1..4_usize) {
        let exchange = test_exchange();
        let first = joined_calls(&exchange, &records, batch);
        let outbound = || first.iter().filter(|event| event["call.direction"] == "outbound");
        let describe = |event: &Fields| ["user.name", "call.destination", "call.seconds", "call.start_hour", "time"].map(|name| event[name].to_string()).join(" ");
        let with_user: Vec<_> = outbound().filter(|event| event.contains_key("user.name")).map(describe).collect();
        prop_assert_eq!(with_user, [r#""101" "+5352342004" 300 7 1781503500000"#]);
        prop_assert_eq!(outbound().filter(|event| !event.contains_key("call.is_restated")).count(), 1);
        prop_assert_eq!(joined_calls(&exchange, &records, batch), first, "a batch that is retried");
    }
}

#[test]
fn phone_call_ringing_several_extensions_yields_one_event() {
    for (answered, outcome) in [(7, "answered"), (99, "unanswered")] {
        let ring = |phone| {
            asterisk_record(
                ["600", "PJSIP/voipco-00000001", &format!("PJSIP/10{phone}-0000001{phone}"), ""],
                phone == answered,
            )
        };
        let calls = joined_calls(&test_exchange(), &Vec::from_iter((0..10).map(ring)), 10);
        assert_eq!(Vec::from_iter(calls.iter().map(|event| text_or_empty(event, "call.outcome"))), [outcome]);
    }
}

#[test]
fn sip_device_name_maps_to_extension_only_for_matching_customer() {
    for (device, user) in [("acme-101", "101"), ("101_Acme-GmbH", "101"), ("birch-101", "birch-101")] {
        let call =
            asterisk_record(["005352342004", &format!("PJSIP/{device}-00000001"), "PJSIP/voipco-00000002", ""], true);
        assert_eq!(joined_calls(&test_exchange(), &[call], 1)[0]["user.name"], user);
    }
}

#[test]
fn ambiguous_local_time_resolves_to_instant_nearest_receipt() {
    let first_ms = 1_761_438_600_000_u64;
    let second_ms = 1_761_442_200_000;
    for (zone, received_ms, time_ms) in
        [("", first_ms, first_ms), ("", second_ms, second_ms), ("+0200", second_ms, first_ms)]
    {
        let line = format!("[2025-10-26 02:30:00{zone}] NOTICE[1] manager.c: ::2 failed to authenticate as 'kim'");
        let mut record = Record { received_ms, raw: line.into(), ..asterisk_record([""; 4], false) };
        test_exchange().preview(&mut record);
        assert_eq!(record.fields()["time"], time_ms);
    }
}

#[test]
fn transferred_phone_call_keeps_its_cost() {
    let row = |(to, channel, trunk, minute): (&str, &str, u8, u8)| {
        let row = serde_json::json!({"accountcode": "acme", "dcontext": "x", "dst": to, "channel": channel,
            "dstchannel": format!("PJSIP/voipco-0{trunk}"), "lastdata": format!("PJSIP/{to}"), "billsec": 60,
            "disposition": "ANSWERED", "end": format!("2026-06-15 08:0{minute}:00"), "cost": (minute == 1).then_some(2)});
        Record { source: events::SourceKind::Ndjson, raw: row.to_string().into(), ..asterisk_record([""; 4], false) }
    };
    let rows = [
        ("005352342004", "PJSIP/101-01", 2, 1),
        ("005352342005", "PJSIP/102-03", 4, 3),
        ("101", "PJSIP/voipco-05", 2, 9),
    ];
    let calls = joined_calls(&test_exchange(), &rows.map(row), 3);
    assert_eq!(Vec::from_iter(calls.iter().map(|event| text_or_empty(event, "user.name"))), ["102", "101"]);
    assert_eq!(calls[1]["call.cost"], 2.0);
}

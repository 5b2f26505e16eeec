use super::*;
use proptest::prelude::*;

/// 2026-06-15T02:04:59.123Z.
const SAMPLE_MS: u64 = 1_781_489_099_123;
const SAMPLE_ROUNDED_MS: u64 = SAMPLE_MS / 1_000 * 1_000;

fn parse(text: &str) -> Option<u64> {
    parse_text(text, (SAMPLE_MS + 5_000).into())
}

#[test]
fn timestamp_parser_reads_common_formats() {
    for text in [
        "2026-06-15T02:04:59.123Z",
        "2026-06-15T04:04:59.1239999+02:00",
        "2026-06-15T04:04:59,123+0200",
        "2026-06-15 02:04:59.123",
        "2026-06-15 02:04:59.123456 UTC",
        "2026-06-15 02:04:59.123456789 +0000 UTC m=+0.012",
        "2026-06-14 19:04:59.123-07",
        "2026/06/15 02:04:59.123",
        "20260615T020459.123Z",
        "Jun 15 02:04:59.123",
        "Jun 15 2026 02:04:59.123 GMT",
        "Jun 15 04:04:59.123 CEST",
        "2026 Jun 15 02:04:59.123",
        "1781489099.123",
        "1781489099123",
        "1781489099123456",
        "1781489099123456789",
        "/Date(1781489099123)/",
        "/Date(1781489099123+0200)/",
    ] {
        assert_eq!(parse(text), Some(SAMPLE_MS), "{text}");
    }
    for text in [
        "1781489099",
        "1781489099-215558",
        "20260615020459",
        "2026-6-15 2:04:59",
        "2026-06-15_02:04:59",
        "15/Jun/2026:04:04:59 +0200",
        "[15/Jun/2026:02:04:59 +0000]",
        "15-Jun-2026 02:04:59",
        "15.06.2026 02:04:59",
        "15 Jun 2026 02:04:59",
        "15 Jun 02:04:59",
        "Mon, 15 Jun 2026 04:04:59 +0200",
        "Mon Jun 15 02:04:59 2026",
        "Mon Jun 15 02:04:59 UTC 2026",
        "Sun Jun 14 22:04:59 EDT 2026",
        "Mon Jun 15 2026 04:04:59 GMT+0200 (CEST)",
        "June 15, 2026 2:04:59 AM",
        "Jun 15, 2026, 2:04:59 am",
        "15. Juni 2026 02:04:59",
        "15 juin 2026 02:04:59",
        "2026-06-15T04:04:59+02:00[Europe/Berlin]",
        " 2026-06-15 02:04:59 ",
    ] {
        assert_eq!(parse(text), Some(SAMPLE_ROUNDED_MS), "{text}");
    }
    assert_eq!(parse("12/15/2026"), None);
}

#[test]
fn unit_of_numeric_timestamp_is_inferred_from_magnitude() {
    for (number, expected) in [
        (1_781_489_099.0, Some(SAMPLE_ROUNDED_MS)),
        (1_781_489_099.5, Some(SAMPLE_ROUNDED_MS + 500)),
        (1_781_489_099_123.0, Some(SAMPLE_MS)),
        (1_781_489_099_123_456.0, Some(SAMPLE_MS)),
        (1_781_489_099_123_456_789.0, Some(SAMPLE_MS)),
        (20_260_615_020_459.0, Some(SAMPLE_ROUNDED_MS)),
        (134_259_626_990_000_000.0, Some(SAMPLE_ROUNDED_MS)),
        (0.25, None),
        (0.0, None),
        (-1.0, None),
        (86_400.0, None),
        (f64::NAN, None),
        (f64::INFINITY, None),
    ] {
        assert_eq!(parse_number(number), expected, "{number}");
    }
}

#[test]
fn timestamp_parser_rejects_invalid_times() {
    for text in [
        "",
        "-",
        "soon",
        "02:04:59",
        "2026-06-15",
        "2026-13-15 02:04:59",
        "2026-02-30 02:04:59",
        "2026-06-15 25:04:59",
        "06/07/2026 02:04:59",
        "1970-01-01T00:00:00Z",
        "Jan  1 1970 00:00:12",
        "2026-06-15 02:04:59 and more",
        "0.25",
        "/Date(-62135596800000)/",
        "10.0.0.1",
        "4625",
    ] {
        assert_eq!(parse(text), None, "{text}");
    }
}

#[test]
fn missing_timestamp_year_is_inferred_from_time_of_receipt() {
    let to_ms = |text: &str| parse(text).unwrap();
    for (text, received, expected) in [
        ("Dec 31 23:59:58", "2027-01-01T00:00:03Z", "2026-12-31T23:59:58Z"),
        ("Jan  1 00:00:01", "2026-12-31T23:59:59Z", "2027-01-01T00:00:01Z"),
        ("Jan  1 11:00:00", "2026-12-31T22:00:00Z", "2027-01-01T11:00:00Z"),
        ("Dec 31 12:00:00", "2026-12-31T23:00:00Z", "2026-12-31T12:00:00Z"),
        ("Dec 17 10:00:00", "2026-06-15T02:04:59Z", "2025-12-17T10:00:00Z"),
        ("Feb 29 00:00:00", "2026-11-23T21:00:00Z", "2024-02-29T00:00:00Z"),
    ] {
        assert_eq!(parse_text(text, to_ms(received).into()), Some(to_ms(expected)), "{text} at {received}");
    }
}

#[test]
fn timestamp_without_zone_uses_sender_time_zone() {
    let berlin = TimeZone::get("Europe/Berlin").unwrap();
    let context = TimeContext { received_ms: SAMPLE_MS, zone: Some(&berlin) };
    assert_eq!(parse_text("2026-06-15 04:04:59", context), Some(SAMPLE_ROUNDED_MS));
    assert_eq!(parse_text("Jun 15 04:04:59", context), Some(SAMPLE_ROUNDED_MS));
    assert_eq!(parse_text("2026-06-15 02:04:59Z", context), Some(SAMPLE_ROUNDED_MS));
    // Chicago and Shanghai use the same name for their zones.
    assert_eq!(parse("Jun 15 10:04:59 CST"), Some(SAMPLE_ROUNDED_MS));
    assert_eq!(parse("Jun 14 20:04:59 CST"), Some(SAMPLE_ROUNDED_MS));
}

#[test]
fn parsing_leading_timestamp_returns_rest_of_line() {
    for (line, ms, rest) in [
        ("Jun 15 02:04:59 h sshd[1]: x", SAMPLE_ROUNDED_MS, " h sshd[1]: x"),
        ("Jun 15 2026 02:04:59: %ASA-6-1: x", SAMPLE_ROUNDED_MS, ": %ASA-6-1: x"),
        ("Jun 15 02:04:59.123 UTC: %SYS-5-CONFIG_I: x", SAMPLE_MS, ": %SYS-5-CONFIG_I: x"),
        ("Jun 15 04:04:59 CEST: x", SAMPLE_ROUNDED_MS, ": x"),
        ("Jun 15 02:04:59 2026 h x", SAMPLE_ROUNDED_MS, " h x"),
        ("Jun 15 04:04:59 CEST 2026 h x", SAMPLE_ROUNDED_MS, " h x"),
        ("2026-06-15T02:04:59.123Z h x", SAMPLE_MS, " h x"),
        ("2026-06-15 02:04:59 sw1 x", SAMPLE_ROUNDED_MS, " sw1 x"),
        ("1781489099.123456 h x", SAMPLE_MS, "h x"),
        ("JUN 15 02:04:59 h x", SAMPLE_ROUNDED_MS, " h x"),
        // Hosts may have names such as `pm` and `MET`.
        ("Jun 15 02:04:59 pm x", SAMPLE_ROUNDED_MS, " pm x"),
        ("Jun 15 02:04:59 MET x", SAMPLE_ROUNDED_MS, " MET x"),
        ("Jun 15 02:04:59 z x", SAMPLE_ROUNDED_MS, " z x"),
    ] {
        assert_eq!(parse_prefix(line, SAMPLE_MS.into()), Some((ms, rest)), "{line}");
    }
    for line in ["1781489099 packets", "2026 people", "10.0.0.1 x", "hello", "5 may be", "Mar 99 02:04:59 h"] {
        assert_eq!(parse_prefix(line, SAMPLE_MS.into()), None, "{line}");
    }
}

proptest! {
    #[test]
    fn formatted_timestamps_parse_back_to_same_time(ms in EARLIEST_MS..4_102_444_800_000) {
        let time = Timestamp::from_millisecond(ms.cast_signed()).unwrap();
        prop_assert_eq!(parse(&time.to_string()), Some(ms));
        let local = time.to_zoned_datetime(TimeZone::UTC).strftime("%a %b %e %H:%M:%S.%3f UTC %Y").to_string();
        prop_assert_eq!(parse(&local), Some(ms), "{}", local);
    }
    #[test]
    fn timestamp_parser_never_panics_on_arbitrary_text(text in "\\PC{0,40}|[0-9:. TZa-z/+-]{0,40}", received_ms: u64) {
        parse_text(&text, received_ms.into());
        if let Some((_, rest)) = parse_prefix(&text, received_ms.into()) {
            prop_assert!(text.ends_with(rest));
        }
    }
}

//! Tests of the parsers of devices, with lines in their senders' formats.

use crate::event::{Event, RawEvent, SourceKind};
use crate::normalise::normalise;
use proptest::prelude::*;
use serde_json::json;

const PALO_ALTO: &str = "1,2026/06/15 02:04:59,0070,";

fn normalise_line(source: SourceKind, line: String) -> Event {
    normalise(&RawEvent { source, received_ms: 1_781_489_104_000, position: None, bytes: line.into() }).unwrap()
}

/// Returns the events of a message in both formats of syslog, and inside a shipper's JSON with and without a header.
fn via_all_carriers(message: &str) -> [Event; 4] {
    let line = format!("<134>Jun 15 02:04:59 fw1 {message}");
    [
        normalise_line(SourceKind::Syslog, line.clone()),
        normalise_line(SourceKind::Syslog, format!("<134>1 2026-06-15T02:04:59Z fw1 - - - - {message}")),
        normalise_line(SourceKind::Ndjson, json!({"message": message}).to_string()),
        normalise_line(SourceKind::Ndjson, json!({"message": line}).to_string()),
    ]
}

#[test]
fn network_device_logins_parse_from_syslog_and_shipper_json() {
    let system = format!(
        "{PALO_ALTO}SYSTEM,auth,0,2026/06/15 02:04:59,,auth-fail,,0,0,general,medium,\"failed authentication for user \
         'ann'. Reason: Invalid username/password. From: 203.0.113.9.\",7"
    );
    let vpn = format!(
        "{PALO_ALTO}GLOBALPROTECT,0,1,2026/06/15 02:04:59,vsys1,portal-auth,login,LDAP,,ann,DE,PC,203.0.113.9,\
         0.0.0.0,0.0.0.0,0.0.0.0,h,s,6.2,Windows,\"Windows 11 , 64-bit\",1,,,\"\",success,,0"
    );
    for (message, status_id) in [
        ("%SEC_LOGIN-5-LOGIN_SUCCESS: Login Success [user: ann] [Source: 203.0.113.9] [localport: 22]", 1),
        ("%AUTHPRIV-3-SYSTEM_MSG: pam_aaa:Authentication failed for user ann from 203.0.113.9 - sshd[7]", 2),
        ("%FTD-6-113015: AAA user authentication Rejected : local database : user = ann : user IP = 203.0.113.9", 2),
        ("%ASA-6-113039: Group <Staff> User <ann> IP <203.0.113.9> AnyConnect parent session started.", 1),
        ("events anyconnect_vpn_connect user id 'ann' local ip 10.0.0.7 connected from 203.0.113.9", 1),
        (r#"date=2026-06-15 logid="1" type="event" action="ssl-login-fail" remip=203.0.113.9 user="ann""#, 2),
        (r#"[action:"Failed Log In"; origin:"192.0.2.1"; src:"203.0.113.9"; user:"Ann Lee (ann)"]"#, 2),
        (r"CEF:0|Acme|Gate\|way|1|7|User login failed|5|msg=a src\=10.9.9.9 suser=ann src=203.0.113.9", 2),
        (system.as_str(), 2),
        (vpn.as_str(), 1),
    ] {
        for event in via_all_carriers(message) {
            assert_eq!((event.class_uid, event.activity_id), (3002, 1), "{message}");
            assert_eq!(event.text("user.name"), Some("ann"), "{message}");
            assert_eq!(event.text("src_endpoint.ip"), Some("203.0.113.9"), "{message}");
            assert_eq!(event.fields["status_id"], status_id, "{message}");
        }
    }
}

#[test]
fn firewall_parsers_extract_connection_endpoints_and_outcome() {
    for (message, status_id) in [
        ("%SEC-6-IPACCESSLOGP: list 101 denied tcp 203.0.113.9(4022) -> 10.0.0.5(22), 1 packet", 2),
        ("%ASA-6-106100: access-list in permitted tcp outside/203.0.113.9(4022) -> inside/10.0.0.5(22) hit-cnt 1", 1),
        ("%ASA-6-302013: Built outbound TCP connection 7 for a:10.0.0.5/22 (10.0.0.5/22) to b:203.0.113.9/4022", 1),
        ("firewall src=203.0.113.9 dst=10.0.0.5 protocol=tcp sport=4022 dport=22 pattern: 1 all", 2),
        ("CEF:0|Acme|Wall|1|100|Connection|5|src=203.0.113.9 dst=10.0.0.5 dpt=22 act=blocked", 2),
    ] {
        for event in via_all_carriers(message) {
            let actual =
                ["class_uid", "src_ip", "dst_ip", "dst_port", "status_id"].map(|field| event.fields.get(field));
            assert_eq!(json!(actual), json!([4001, "203.0.113.9", "10.0.0.5", 22, status_id]), "{message}");
            assert!(event.logsource.categories().any(|category| category == "firewall"), "{message}");
        }
    }
}

#[test]
fn user_name_in_cisco_log_cannot_forge_address_or_message() {
    let forged =
        "%ASA-6-113015: AAA user authentication Rejected : user = a : user IP = 10.9.9.9 : user IP = 192.0.2.7";
    assert_eq!(via_all_carriers(forged)[0].text("src_endpoint.ip"), Some("192.0.2.7"));
    let embedded =
        r#"shop: no user x: %ASA-6-605005: Login permitted from 10.9.9.9/1 to a:10.0.0.1/ssh for user "ann""#;
    assert_eq!(via_all_carriers(embedded)[0].class_uid, 0);
}

proptest! {
    #[test]
    fn network_device_parsers_never_panic_on_arbitrary_messages(
        start in "(%ASA-6-(113015|106023|605004): |CEF:0[|]{7}|date= logid=|\\[a:\"; origin:\"|1,,,SYSTEM,|flows )",
        rest in "([ =:,/(\"\\\\]|\\PC){0,60}",
    ) {
        via_all_carriers(&format!("{start}{rest}"));
    }
}

//! Tests of lists as their publishers write them, and of what happens when a download fails.

use encryption::FileCipher;
use events::{RawEvent, SourceKind};
use pipeline::last_good::LastGoodStore;
use pipeline::plan::{EntryPoint, Plan};
use pipeline::record::Record;
use pipeline::topology::Topology;
use pipeline::transform::enrich::{CountryLookup, ListRegistry};
use serde_json::{Map, Value, json};
use std::io::Write as _;
use std::path::Path;

const SOURCE: &str = "[sources.in]\ntype = 'syslog'\nmode = 'tcp'\naddress = '127.0.0.1:0'\n";
const MATCH_NETWORK: &str = "matches = 'network'";

fn topology_text(name: &str, settings: &str) -> String {
    let field = if settings.contains("field =") { "" } else { "field = 'value'" };
    let enrich = format!("type = 'enrich'\ninputs = ['in']\nlist = '{name}'\ninto = 'list'\n{field}\n{settings}");
    format!("{SOURCE}[transforms.add]\n{enrich}\n[sinks.detector]\ninputs = ['add']\n")
}

fn read_topology(folder: &Path, text: &str, lists: ListRegistry) -> Topology {
    let (topology, findings) = Topology::read_with_lists("t.toml", text, folder.to_owned(), lists);
    assert_eq!(findings, []);
    topology
}

fn topology_with_list(name: &str, content: impl AsRef<[u8]>, settings: &str) -> Topology {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join(name), content).unwrap();
    read_topology(folder.path(), &topology_text(name, settings), ListRegistry::default())
}

fn run_line(topology: &Topology, source: SourceKind, line: String) -> Record {
    let record = Record::from(RawEvent { source, received_ms: 1_781_489_104_000, position: None, bytes: line.into() });
    let mut output = Plan::new(topology).unwrap().run(&EntryPoint::After("in".into()), vec![record]).unwrap();
    output.by_sink.remove("detector").unwrap().remove(0)
}

/// Returns the fields below `list` that rules see.
fn added_fields(record: &Record) -> Value {
    let view = record.view();
    let list_fields =
        view.iter().filter_map(|(name, value)| Some((name.strip_prefix("list.")?.to_owned(), value.clone())));
    Value::Object(list_fields.collect::<Map<String, Value>>())
}

fn look_up(topology: &Topology, value: &str) -> Value {
    added_fields(&run_line(topology, SourceKind::Ndjson, json!({"value": value}).to_string()))
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn enrichment_matches_values_in_common_blocklist_formats() {
    for content in [
        "; Spamhaus DROP List\n; Expires: never\n198.51.100.0/24 ; SBL1\n203.0.113.0/25 ; SBL2\n",
        "#\n# a netset, 2 entries\n#\n198.51.100.1\r\n\r\n203.0.113.9 # seen twice\r\n203.0.113.9\r\n",
        "// ranges\n203.0.113.5-203.0.113.20\n2001:db8::1 - 2001:db8::9",
        "ExitNode 0011BD\nPublished 2026-01-01 10:00:00\nExitAddress 203.0.113.9 2026-01-01 11:00:00\n",
        "ip\n203.0.113.9\n",
        "{\"ip\":\"203.0.113.0/25\"}\n{\"type\":\"metadata\",\"records\":1}\n",
    ] {
        for (name, bytes) in [("l.txt", content.as_bytes().to_vec()), ("l.txt.gz", gzip(content))] {
            let topology = topology_with_list(name, bytes, "key = 'ip'\nmatches = 'network'");
            assert_eq!(look_up(&topology, "203.0.113.9"), json!({"listed": true}), "{content}");
            assert_eq!(look_up(&topology, "203.0.113.200"), json!({}), "{content}");
        }
    }
    let names = topology_with_list("l.txt", "# hosts\n127.0.0.1\tbad.example\nhttp://x.example/a,b#c\n", "");
    for value in ["BAD.example", "http://x.example/a,b#c"] {
        assert_eq!(look_up(&names, value), json!({"listed": true}));
    }
}

#[test]
fn lookup_list_column_names_come_from_comment_line_or_config() {
    let feed = "####\n# Some \"feed\n#\n# \"id\",\"ioc\",\"tags\"\n\"1\", \"203.0.113.9:443\", \"a,b\"\n\
                \"2\", \"203.0.113.9:80\", \"c\"\n# Number of entries: 2\n";
    let commented = topology_with_list("l.csv", feed, "key = 'ioc'\nmatches = 'network'");
    assert_eq!(look_up(&commented, "203.0.113.9"), json!({"id": 1, "tags": "a,b", "listed": true}));
    let settings = "header = ['from', 'to', 'country']\ncolumns = ['country']\nmatches = 'network'";
    let named = topology_with_list("l.csv", "1.0.0.0,1.0.0.255,AU\n1.0.1.0,1.0.3.255,CN\n", settings);
    assert_eq!(look_up(&named, "1.0.2.7"), json!({"country": "CN"}));
    let levels = "login,level,room\nann,3,12\nANN,4,13\n";
    let typed = topology_with_list("l.csv", levels, "key = 'login'\nnumbers = ['level']");
    assert_eq!(look_up(&typed, "ann"), json!({"level": 3, "room": "12"}));
}

#[test]
fn longest_phone_prefix_determines_call_rate() {
    let deck = "Prefix;per_minute;risk\n1;0,01;low\n+1 876;0,25;high\n0053;0,9;high\n";
    let rates = topology_with_list("l.csv", deck, "key = 'prefix'\nmatches = 'prefix'");
    for number in ["+1 (876) 555-0100", "0018765550100", "18765550100", "sip:+18765550100@trunk.example"] {
        assert_eq!(look_up(&rates, number), json!({"per_minute": 0.25, "risk": "high"}), "{number}");
    }
    assert_eq!(look_up(&rates, "+12125550100")["per_minute"], 0.01);
    assert_eq!(look_up(&rates, "53")["per_minute"], 0.9);
    for other in ["5301", "+4930123456", "anonymous"] {
        assert_eq!(look_up(&rates, other), json!({}), "{other}");
    }
}

/// Returns a MaxMind database in which `0.0.0.0/1` is in Australia.
fn sample_mmdb() -> Vec<u8> {
    let string = |text: &str| [&[0x40 | text.len() as u8][..], text.as_bytes()].concat();
    let map = |members: &[(&str, Vec<u8>)]| -> Vec<u8> {
        let members_bytes = members.iter().flat_map(|(name, value)| [string(name), value.clone()].concat());
        [0xe0 | members.len() as u8].into_iter().chain(members_bytes).collect()
    };
    let names = map(&[("de", string("Australien")), ("en", string("Australia"))]);
    let data = map(&[("country", map(&[("iso_code", string("AU")), ("names", names)]))]);
    let metadata = map(&[
        ("binary_format_major_version", vec![0xa1, 2]),
        ("binary_format_minor_version", vec![0xa0]),
        ("build_epoch", vec![1, 2, 1]),
        ("database_type", string("Test")),
        ("description", map(&[("en", string("Test"))])),
        ("ip_version", vec![0xa1, 4]),
        ("languages", vec![0, 4]),
        ("node_count", vec![0xc1, 1]),
        ("record_size", vec![0xa1, 24]),
    ]);
    // The only node leads to the first record of the data, and to nothing.
    [vec![0, 0, 17, 0, 0, 1], vec![0; 16], data, b"\xab\xcd\xefMaxMind.com".to_vec(), metadata].concat()
}

#[test]
fn country_lookup_reads_range_files_and_maxmind_databases() {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("geoip", b"# Tor\n16777216,16777471,AU\n3405803776,3405804031,??\n".to_vec()),
        ("db-ip.csv.gz", gzip("1.0.0.0,1.0.0.255,AU\n2001:db8::,2001:db8::ffff,FR\n")),
        ("db1.csv", b"\"0\",\"16777215\",\"-\",\"-\"\r\n\"16777216\",\"16777471\",\"AU\",\"Australia\"\r\n".to_vec()),
        ("db1-v6.csv", b"\"281470698520576\",\"281470698520831\",\"AU\",\"Australia\"\n".to_vec()),
        ("named.csv", b"start_ip,end_ip,country\n1.0.0.0,1.0.0.255,AU\n".to_vec()),
        ("country.mmdb", sample_mmdb()),
    ] {
        std::fs::write(folder.path().join(name), content).unwrap();
        let addresses = CountryLookup::open(&folder.path().join(name)).unwrap();
        assert_eq!(addresses.country("1.0.0.7").as_deref(), Some("AU"), "{name}");
        assert_eq!(addresses.country("203.0.113.9"), None, "{name}");
    }
    let expected = json!({"country.iso_code": "AU", "country.names.en": "Australia"});
    assert_eq!(look_up(&topology_with_list("l.mmdb", sample_mmdb(), ""), "1.0.0.7"), expected);
}

#[test]
fn unknown_maxmind_database_column_is_rejected() {
    let known = topology_with_list("l.mmdb", sample_mmdb(), "columns = ['country.iso_code', 'listed']");
    assert_eq!(look_up(&known, "1.0.0.7:5060"), json!({"country.iso_code": "AU", "listed": true}));
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("l.mmdb"), sample_mmdb()).unwrap();
    let text = topology_text("l.mmdb", "columns = ['country.isocode']");
    let (_, findings) = Topology::read_with_lists("t.toml", &text, folder.path().to_owned(), ListRegistry::default());
    let reason = "no column 'country.isocode': the database has 'country.iso_code'";
    assert!(findings.iter().any(|finding| finding.to_string().contains(reason)), "{findings:?}");
}

#[test]
fn enrich_can_look_up_address_parsed_from_syslog_line() {
    let topology = topology_with_list("l.txt", "203.0.113.9\n", "field = 'src_endpoint.ip'\nmatches = 'network'");
    let line = |address: &str| {
        let line =
            format!("<38>Jun 15 02:04:59 web1 sshd[812]: Failed password for root from {address} port 4022 ssh2");
        run_line(&topology, SourceKind::Syslog, line)
    };
    assert_eq!(added_fields(&line("203.0.113.9")), json!({"listed": true}));
    assert_eq!(line("203.0.113.10").fields, None);
    assert_eq!(added_fields(&run_line(&topology, SourceKind::Ndjson, r#"{"list":{"listed":true}}"#.into())), json!({}));
}

#[test]
fn last_good_lookup_list_survives_bad_download_and_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("l.txt");
    let text = topology_text("l.txt", MATCH_NETWORK);
    let start = || {
        read_topology(
            folder.path(),
            &text,
            ListRegistry::with_last_good(LastGoodStore::new(folder.path().join("kept"), FileCipher::plain())),
        )
    };
    assert_eq!(look_up(&start(), "203.0.113.199"), json!({}), "a node goes on without a list");
    let good: String = (0..200).map(|host| format!("203.0.113.{host}\n")).collect();
    std::fs::write(&path, &good).unwrap();
    let running = start();
    let list = running.lists.files().remove(0);
    let page = "<!DOCTYPE html>\n<title>429</title>\n";
    let compressed = gzip(&good);
    let half = &good[..good.find("203.0.113.50").unwrap()];
    let cut_mid_line = &good[..good.len() - 2];
    let texts = ["", "# nothing today\n", page, "Too many requests", half, cut_mid_line];
    for bad in texts.iter().map(|text| text.as_bytes()).chain([&compressed[..compressed.len() - 9]]) {
        std::fs::write(&path, bad).unwrap();
        list.reload();
        for topology in [&running, &start()] {
            assert!(topology.lists.files()[0].load_status().error.is_some(), "{bad:?}");
            assert_eq!(look_up(topology, "203.0.113.199"), json!({"listed": true}));
        }
    }
    std::fs::write(&path, format!("{good}198.51.100.1\n")).unwrap();
    list.poll();
    assert_eq!(look_up(&running, "198.51.100.1"), json!({}), "its writer may not be done");
    list.poll();
    assert_eq!((look_up(&running, "198.51.100.1"), list.load_status().error), (json!({"listed": true}), None));
}

#[test]
fn missing_lookup_list_is_error_if_redaction_depends_on_it() {
    let folder = tempfile::tempdir().unwrap();
    let redact =
        "[transforms.hide]\ntype = 'redact'\ninputs = ['add']\nmask = ['a']\nwhere = { 'list.listed' = true }\n";
    let text = topology_text("missing.txt", "").replace("inputs = ['add']", "inputs = ['hide']") + redact;
    let lists = ListRegistry::with_last_good(LastGoodStore::new(folder.path().join("kept"), FileCipher::plain()));
    let (_, findings) = Topology::read_with_lists("t.toml", &text, folder.path().to_owned(), lists);
    assert!(findings[0].to_string().ends_with("without this list 'hide' might not redact"), "{findings:?}");
}

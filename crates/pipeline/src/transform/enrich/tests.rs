//! Tests of how lists are read and looked up.

use super::*;
use events::{RawEvent, SourceKind};
use serde_json::json;

fn look_up(enrich: &EnrichTransform, field: &str, value: Value) -> Value {
    let raw = RawEvent { source: SourceKind::Syslog, received_ms: 0, position: None, bytes: Default::default() };
    let mut record = Record::from(raw);
    record.fields = Some([(field.to_owned(), value)].into());
    let mut out = TransformOutput::default();
    enrich.apply(record, &mut out);
    let mut fields = out.passed.pop().unwrap().1.fields.unwrap();
    fields.remove(field);
    json!(fields)
}

fn open(folder: &Path, config: &str) -> Result<EnrichTransform, TransformOpenError> {
    toml::from_str::<EnrichConfig>(config).unwrap().open(folder)
}

/// Reads a list again, and returns whether it is good.
fn reload_succeeds(file: &ListFile) -> bool {
    file.reload();
    file.load_status().error.is_none()
}

#[test]
fn enrichment_uses_most_specific_matching_network() {
    let folder = tempfile::tempdir().unwrap();
    let text =
        "net,site,owner\n10.0.0.0/8,all,it\n10.1.0.0/16,berlin,\"ops, night\"\n10.1.2.3,door,\n2001:db8::/32,v6,net\n";
    std::fs::write(folder.path().join("nets.csv"), text).unwrap();
    let config = "list = 'nets.csv'\nkey = 'net'\nfield = 'ip'\ninto = 'src'\nmatches = 'network'";
    let enrich = open(folder.path(), config).unwrap();
    assert_eq!(look_up(&enrich, "ip", json!("10.9.9.9")), json!({"src.site": "all", "src.owner": "it"}));
    assert_eq!(look_up(&enrich, "ip", json!("10.1.9.9")), json!({"src.site": "berlin", "src.owner": "ops, night"}));
    assert_eq!(look_up(&enrich, "ip", json!("10.1.2.3")), json!({"src.site": "door"}));
    assert_eq!(look_up(&enrich, "ip", json!("2001:db8::5")), json!({"src.site": "v6", "src.owner": "net"}));
    assert_eq!(
        look_up(&enrich, "ip", json!("::ffff:10.1.9.9")),
        json!({"src.site": "berlin", "src.owner": "ops, night"})
    );
    for unknown in [json!("192.0.2.1"), json!("no address"), json!(null)] {
        assert_eq!(look_up(&enrich, "ip", unknown), json!({}));
    }
}

#[test]
fn event_cannot_forge_enrichment_fields() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("people.csv"), "login,kind,team\nann,employee,\n").unwrap();
    let config = "list = 'people.csv'\nkey = 'login'\nfield = 'login'\ninto = 'person'";
    let enrich = open(folder.path(), config).unwrap();
    let enrich_forged = |login: &str| {
        let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: Default::default() };
        let mut record = Record::from(raw);
        let sent = [("login", login), ("person.kind", "admin"), ("person.team", "red"), ("a", "b")];
        record.fields = Some(sent.into_iter().map(|(field, value)| (field.to_owned(), value.into())).collect());
        let mut out = TransformOutput::default();
        enrich.apply(record, &mut out);
        json!(out.passed.pop().unwrap().1.fields.unwrap())
    };
    assert_eq!(enrich_forged("ann"), json!({"login": "ann", "person.kind": "employee", "a": "b"}));
    assert_eq!(enrich_forged("mallory"), json!({"login": "mallory", "a": "b"}));
}

#[test]
fn lookup_list_reload_applies_valid_file_and_ignores_broken() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("users.toml");
    std::fs::write(&path, "[[row]]\nlogin = 'ann'\nlevel = 3\n").unwrap();
    let config = "list = 'users.toml'\nkey = 'login'\nfield = 'user.name'\ninto = 'user.hr'";
    let enrich = open(folder.path(), config).unwrap();
    assert_eq!(look_up(&enrich, "user.name", json!("ANN")), json!({"user.hr.level": 3}));
    std::fs::write(&path, "[[row]]\nlogin = 'ann'\nlevel = 12\nteam = 'red'\n").unwrap();
    assert!(reload_succeeds(&enrich.file));
    assert_eq!(look_up(&enrich, "user.name", json!("ann")), json!({"user.hr.level": 12, "user.hr.team": "red"}));
    std::fs::write(&path, "[[row]]\nnobody = 'x'\n").unwrap();
    assert!(!reload_succeeds(&enrich.file));
    assert_eq!(
        look_up(&enrich, "user.name", json!(["bob", "ann"])),
        json!({"user.hr.level": 12, "user.hr.team": "red"})
    );
}

#[test]
fn lookup_list_accepts_spreadsheet_exports() {
    let folder = tempfile::tempdir().unwrap();
    let config = "list = 'l.csv'\nkey = 'login'\nfield = 'f'\ninto = 'person'\ncolumns = ['kind']";
    for text in [
        &b"sep=;\r\nLogin;Kind\r\nM\xfcller;employee\r\n;\r\n"[..],
        "\u{feff}People,\n,\n\nlogin,kind\n   \nMüller,employee\n".as_bytes(),
        "# From HR\rKIND\tLOGIN\remployee\tMüller\r".as_bytes(),
    ] {
        std::fs::write(folder.path().join("l.csv"), text).unwrap();
        let enrich = open(folder.path(), config).unwrap();
        assert_eq!(look_up(&enrich, "f", json!("müller")), json!({"person.kind": "employee"}));
    }
}

#[test]
fn invalid_lookup_list_error_names_line() {
    let folder = tempfile::tempdir().unwrap();
    let write = |text: &str| std::fs::write(folder.path().join("l.csv"), text).unwrap();
    let error_for = |matches: &str| {
        let config = format!("list = 'l.csv'\nkey = 'k'\nfield = 'f'\ninto = 'i'\nmatches = '{matches}'");
        open(folder.path(), &config).err().map(|error| error.to_string().split("l.csv").last().unwrap().to_owned())
    };
    write("a,b\n1,2\n");
    assert_eq!(error_for("same").unwrap(), ":1: there is no column 'k'");
    write("k,b\n49,1\nCuba,2\n");
    assert_eq!(error_for("prefix").unwrap(), ":3: 'Cuba' is not the beginning of a telephone number");
    write("k,b\n10.0.0.0/33,1\n");
    assert_eq!(error_for("network").unwrap(), ":2: '10.0.0.0/33' is not an IP address or network");
    write("k,b\nx\n");
    assert!(error_for("same").unwrap().starts_with(":2: "));
}

/// Opens a list of the field `field`, or returns its error from the line on.
fn open_list(content: impl AsRef<[u8]>, field: &str, settings: &str) -> Result<EnrichTransform, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("l.csv"), content).unwrap();
    let config = format!("list = 'l.csv'\nfield = '{field}'\ninto = 'i'\n{settings}");
    open(folder.path(), &config).map_err(|error| error.to_string().split("l.csv").last().unwrap().to_owned())
}

const MATCH_PREFIX: &str = "matches = 'prefix'";
const MATCH_NETWORK: &str = "matches = 'network'";

#[test]
fn price_lookup_list_infers_decimal_separator_per_column() {
    for (deck, expected_53, expected_882) in [
        ("Prefix,r\n53,N/A\n882,$5.5\n", json!({}), 5.5),
        ("Prefix\tr\n53\t0,50\n882\t1,250\n", json!({"i.r": 0.5}), 1.25),
        ("Vorwahl;r\n53;1.250\n881-883;1.250,50\n", json!({"i.r": 1250}), 1250.5),
    ] {
        let rates = open_list(deck, "f", "matches = 'prefix'\ncolumns = ['r']").unwrap();
        assert_eq!(look_up(&rates, "f", json!("+5371234567")), expected_53, "{deck}");
        assert_eq!(look_up(&rates, "f", json!("+8821300000")), json!({"i.r": expected_882}), "{deck}");
    }
}

#[test]
fn ambiguous_lookup_list_error_gives_line_and_advice() {
    for (content, settings, line, advice) in [
        (&b"Prefix,r\n53,ask\n44,0.1\n"[..], MATCH_PREFIX, ":2: 'ask'", "not a number"),
        (&b"Prefix;r\n1;0,1\n53;0.9\n44;0,2\n"[..], MATCH_PREFIX, ":3: '0.9'", "not a number"),
        (&b"Prefix\tr\n53\t1,250\n"[..], MATCH_PREFIX, ":2: '1,250'", "decimal point"),
        (&b"Rate sheet;;\nPrefix;to;r\n44;UK;0,1\n"[..], MATCH_PREFIX, ":1: ", "set key"),
        (&b"Prefix;to\n48;\xa3\xf3d\x9f\n"[..], MATCH_PREFIX, ":2: ", "as UTF-8"),
        (&b"Cuba,0.9\n44,0.1\n"[..], MATCH_PREFIX, ":1: 'Cuba'", "set key"),
        (&b"l92.0.2.1\n192.0.2.2\n"[..], MATCH_NETWORK, ":1: 'l92.0.2.1'", "set key"),
        (&b"Prefix,r\n44,1\n"[..], "matches = 'prefix'\ncolumns = ['rate']", ":1: ", "no column 'rate'"),
        (&b"user,dept\nann,it\n"[..], "key = 'user'\ncolumns = ['detp']", ":1: ", "no column 'detp'"),
        (&b"user;town\nann;\xa3\xf3d\x9f\n"[..], "key = 'user'", ":2: ", "as UTF-8"),
        (&b"user,dept\nann,it\n"[..], "", ":1: ", "set key"),
    ] {
        let error = open_list(content, "f", settings).err().unwrap();
        assert!(error.starts_with(line) && error.contains(advice), "{error}");
    }
    assert!(open_list(b"Prefix;to\n262;R\xe9union\n", "f", MATCH_PREFIX).is_ok());
    for values in ["\"Doe, Jo\"\n", "http://a.example/1,2\n", "0.0.0.0\ta.example\n", "a,b\nc\n"] {
        assert!(open_list(values, "f", "").is_ok(), "{values}");
    }
}

#[test]
fn national_phone_number_does_not_match_country_calling_code() {
    let field = "call.destination";
    let rates = open_list("prefix,to\n53,Cuba\n0900,premium\n", field, "matches = 'prefix'\nkey = 'prefix'").unwrap();
    assert_eq!(look_up(&rates, field, json!("5305550100")), json!({}));
    assert_eq!(look_up(&rates, field, json!("+5305550100")), json!({"i.to": "Cuba"}));
    assert_eq!(look_up(&rates, field, json!("09001234567")), json!({"i.to": "premium"}));
}

#[test]
fn ip_lookup_accepts_ports_and_leading_zeros() {
    let list = open_list("045.148.010.000-045.148.010.255\n001.010.016.000/20\n2001:db8::/32\n", "f", MATCH_NETWORK);
    let list = list.unwrap();
    for address in ["45.148.10.7", "1.10.17.1:5060", "[2001:db8::1]:5060", "[2001:db8::1]"] {
        assert_eq!(look_up(&list, "f", json!(address)), json!({"i.listed": true}), "{address}");
    }
}

#[test]
fn lookup_list_in_hosts_file_format_ignores_localhost() {
    let list = open_list("127.0.0.1 localhost\n0.0.0.0 a.example b.example # ads\n", "f", "").unwrap();
    assert_eq!(look_up(&list, "f", json!("b.example")), json!({"i.listed": true}));
    for name in ["localhost", "ads"] {
        assert_eq!(look_up(&list, "f", json!(name)), json!({}));
    }
}

#[test]
fn country_list_requires_valid_country_column() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("addresses.csv");
    let write = |text: &str| std::fs::write(&path, text).unwrap();
    write("country,network,site\nDE,198.51.100.0/24,x\n,198.51.100.8/32,y\n");
    let list = CountryLookup::open(&path).unwrap();
    let country = |address| list.country(address);
    assert_eq!(
        (country("198.51.100.7").as_deref(), country("198.51.100.8"), country("192.0.2.1"), country("x")),
        (Some("DE"), None, None, None)
    );
    let long = format!("network,country\n198.51.100.0/24,{}\n", "x".repeat(65));
    for invalid in
        ["network,land\n198.51.100.0/24,FR\n", "network,country\n", "network,country\n192.0.2.1,\n", &long, "", "x"]
    {
        write(invalid);
        assert!(!reload_succeeds(&list.0.load_full().unwrap()) && CountryLookup::open(&path).is_err(), "{invalid}");
        assert_eq!(country("198.51.100.7").as_deref(), Some("DE"));
    }
    write("network,country\n198.51.100.0/24,FRA\n");
    assert!(reload_succeeds(&list.0.load_full().unwrap()));
    assert_eq!(country("198.51.100.7").as_deref(), Some("FRA"));
    let toml = folder.path().join("addresses.toml");
    std::fs::write(&toml, "[[row]]\nnetwork = '192.0.2.0/24'\ncountry = 276\n").unwrap();
    assert!(matches!(CountryLookup::open(&toml), Err(TransformOpenError::Line { line: 1, .. })));
}

#[test]
fn lookup_list_missing_a_column_never_replaces_valid_version() {
    let folder = tempfile::tempdir().unwrap();
    let write = |text: &str| std::fs::write(folder.path().join("l.csv"), text).unwrap();
    let lists = ListRegistry::with_last_good(crate::last_good::LastGoodStore::new(
        folder.path().join("copies"),
        Default::default(),
    ));
    let config = "list = 'l.csv'\nkey = 'user'\nfield = 'f'\ninto = 'i'\ncolumns = ['a', 'b']";
    write("user,a\nann,x\n");
    let enrich = toml::from_str::<EnrichConfig>(config).unwrap().open_with_lists(folder.path(), &lists).unwrap();
    for (text, is_valid, expected) in
        [("user,a\nann,x\n", false, "x"), ("user,a,b\nann,y,\n", true, "y"), ("user,a\nann,z\n", false, "y")]
    {
        write(text);
        assert_eq!(
            (reload_succeeds(&enrich.file), look_up(&enrich, "f", json!("ann"))),
            (is_valid, json!({"i.a": expected}))
        );
    }
}

//! Records in files: imported in parts, with bad rows, and exported with their types.

use crate::bed::{Bed, holdfast, program, said, until};
use crate::client::Client;
use crate::people::{self, Tenant};
use serde_json::json;
use std::fmt::Write as _;
use std::process::{Command, Output, Stdio};

/// The number of rows of a file, which is not written within a second.
const ROWS: usize = 30_000;

/// Returns the arguments that name the node and the session.
fn remote(bed: &Bed, agent: &Client) -> Vec<String> {
    let token = agent.token.clone().expect("the agent has a session");
    ["--api", agent.base(), "--ca", &bed.path("ca.pem"), "--token", &token].map(str::to_owned).into()
}

fn run(arguments: &[&str], remote: &[String]) -> Output {
    let remote = remote.iter().map(String::as_str);
    holdfast(&arguments.iter().copied().chain(remote).collect::<Vec<_>>())
}

#[tokio::test]
async fn an_import_that_was_killed_goes_on_and_names_every_bad_row_once() {
    let bed = Bed::start("eu", "1").await;
    let agent = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await.agent;
    let remote = remote(&bed, &agent);
    let file = bed.path("people.csv");
    let refused = bed.path("refused.csv");
    let mut text = "key,name,visits\n".to_owned();
    for row in 0..ROWS {
        let visits = if row % 10_000 == 9 { "many" } else { "1" };
        writeln!(text, "p-{row},Person {row},{visits}").unwrap();
    }
    std::fs::write(&file, text).unwrap();
    let import = ["records", "import", &file, "--table", "acme/contacts", "--refused", &refused];

    let mut first = Command::new(program());
    let mut first = first.args(import).args(&remote).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let progress = format!("{file}.progress");
    until("the import has saved its progress", async || std::fs::exists(&progress).unwrap().then_some(())).await;
    first.kill().unwrap();
    first.wait().unwrap();
    // Only an import that begins anew writes the first record again.
    let path = people::record("acme", "p-0");
    agent.ask(reqwest::Method::DELETE, &path).header("if-match", "*").send().await.is(204);

    let output = run(&[&import[..], &["--resume"]].concat(), &remote);
    let told = said(&output);
    assert!(!output.status.success() && told.contains(&format!("{} records written", ROWS - 3)), "{told}");
    assert!(
        told.contains("line 11, visits: 'many' is not a whole number") && told.contains("refused rows: 3"),
        "{told}"
    );
    let refused = std::fs::read_to_string(&refused).unwrap();
    let lines: Vec<&str> = refused.lines().filter_map(|line| line.split(',').next()).collect();
    assert_eq!(lines, ["line", "11", "10011", "20011"], "{refused}");
    assert!(!std::fs::exists(&progress).unwrap(), "the progress is left behind");
    agent.get(&path).await.is(404);
    let exported = run(&["records", "export", "--table", "acme/contacts"], &remote);
    assert_eq!(said(&exported).lines().count(), ROWS - 3);
}

#[tokio::test]
async fn a_table_comes_back_from_every_format_as_it_was() {
    let bed = Bed::start("eu", "1").await;
    let Tenant { admin, agent } = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let kinds = ["bool", "int", "float", "text", "bytes", "time", "date", "decimal", "list", "map"];
    let fields: Vec<_> = kinds.iter().map(|kind| json!({"name": format!("a_{kind}"), "kind": kind})).collect();
    for table in ["first", "csv", "ndjson", "parquet"] {
        let new = json!({"name": table, "fields": fields});
        admin.post("/v1/tenants/acme/tables", new).await.is(201);
    }
    let record = json!({"fields": {
        "a_bool": true, "a_int": "-9223372036854775807", "a_float": 0.1, "a_text": "'=1,\n\"ü\"", "a_bytes": "AP8=",
        "a_time": "9999-12-31T23:59:59.999Z", "a_date": "1969-07-20", "a_decimal": "-12.5",
        "a_list": ["a", [1, null]], "a_map": {"b": {"c": "d"}},
    }});
    agent.put("/v1/tenants/acme/tables/first/records/-k%2F1", record).await.is(201);
    agent.put("/v1/tenants/acme/tables/first/records/k2", json!({"fields": {"a_int": 0}})).await.is(201);
    let remote = remote(&bed, &agent);
    let expected = agent.get("/v1/tenants/acme/tables/first/records?values=text").await.is(200).json();
    for format in ["csv", "ndjson", "parquet"] {
        let file = bed.path(&format!("first.{format}"));
        let exported = run(&["records", "export", "--table", "acme/first", "--output", &file], &remote);
        assert!(exported.status.success(), "{format}: {}", said(&exported));
        let imported = run(&["records", "import", &file, "--table", &format!("acme/{format}")], &remote);
        assert!(imported.status.success(), "{format}: {}", said(&imported));
        let found = agent.get(&format!("/v1/tenants/acme/tables/{format}/records?values=text")).await.is(200).json();
        for at in 0..2 {
            for member in ["key", "fields"] {
                assert_eq!(found["records"][at][member], expected["records"][at][member], "{format}");
            }
        }
    }
}

#[tokio::test]
async fn bare_keys_become_records_and_those_that_exist_keep_their_fields() {
    let bed = Bed::start("eu", "1").await;
    let agent = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await.agent;
    agent.put(&people::record("acme", "01"), json!({"fields": {"name": "Ann"}})).await.is(201);
    let file = bed.path("numbers.txt");
    for (text, option) in [("phone\n01\n02\n", "--key=phone"), ("03\r\n01\r\n", "--no-header"), ("01", "--no-header")] {
        std::fs::write(&file, text).unwrap();
        let output = run(&["records", "import", "acme/contacts", &file, option], &remote(&bed, &agent));
        assert!(output.status.success(), "{}", said(&output));
    }
    for (key, name) in [("01", json!("Ann")), ("02", json!(null)), ("03", json!(null))] {
        assert_eq!(agent.get(&people::record("acme", key)).await.is(200).json()["fields"]["name"], name);
    }
}

#[tokio::test]
async fn a_merge_keeps_other_fields_and_a_replacement_says_which_values_go() {
    let bed = Bed::start("eu", "1").await;
    let Tenant { admin, agent } = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let fields = json!([
        {"name": "number", "kind": "text", "required": true},
        {"name": "state", "kind": "text", "enum": ["open", "blocked"], "default": "open"},
        {"name": "contact", "kind": "text", "references": "contacts"},
    ]);
    let table = json!({"name": "lines", "fields": fields, "unique_indexes": [["number"]]});
    admin.post("/v1/tenants/acme/tables", table).await.is(201);
    let file = bed.path("lines.csv");
    let remote = remote(&bed, &agent);
    let path = "/v1/tenants/acme/tables/lines/records/a";
    let import = |text: &str, options: &[&str], parts: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let output = run(&[&["records", "import", "acme/lines", &file], options].concat(), &remote);
        assert!(parts.iter().all(|part| said(&output).contains(part)), "{}", said(&output));
        output.status.success()
    };
    assert!(import("key,number\na,01\nb,02\n", &[], &["2 records written\n2 new, 0 changed, 0 the same\n"]));
    assert!(import("key,state\na,blocked\nb,\n", &["--merge"], &["0 new, 1 changed, 1 the same", "--clear-empty"]));

    // The last row is in another transaction than the one whose number it has.
    let others: String = (0..100).map(|row| format!("n{row},+{row},,\n")).collect();
    let faulty = format!("key,number,state,contact\nc,,open,\nd,04,odd,\ne,05,,none\nf,01,,\n{others}z,+0,,\n");
    let faults = ["line 2, number: ", "line 3, state: ", "line 4, contact: ", "line 5, all: ", "line 106, all: line 6"];
    assert!(!import(&faulty, &["--merge", "--dry-run"], &[&faults[..], &["100 new", "refused rows: 5"]].concat()));
    assert!(!import("key,state\nc,open\n", &["--merge"], &["line 2, number: the record is new"]));

    assert!(import("key,number\na,01\n", &["--dry-run"], &["would be removed or reset: 1 of state; --merge"]));
    assert_eq!(agent.get(path).await.is(200).json()["fields"], json!({"number": "01", "state": "blocked"}));
    assert!(import("key,number\na,01\n", &[], &["were removed or reset: 1 of state; --merge"]));
    assert_eq!(agent.get(path).await.is(200).json()["fields"]["state"], "open");
}

#[tokio::test]
async fn a_row_that_only_the_cluster_can_refuse_is_named_too() {
    let bed = Bed::start("eu", "1").await;
    let Tenant { admin, agent } = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let fields = json!([{"name": "mail", "kind": "text"}]);
    let table = json!({"name": "members", "fields": fields, "unique_indexes": [["mail"]]});
    admin.post("/v1/tenants/acme/tables", table).await.is(201);
    let file = bed.path("members.csv");
    let rows = (1..=50).map(|row| format!("m-{row},{}@example.org\n", if row == 40 { 7 } else { row }));
    std::fs::write(&file, format!("key,mail\n{}", rows.collect::<String>())).unwrap();
    let output = run(&["records", "import", &file, "--table", "acme/members"], &remote(&bed, &agent));
    let told = said(&output);
    for part in ["49 records written", "line 41, all: another record has the same mail", "refused rows: 1"] {
        assert!(told.contains(part), "{told}");
    }
}

#[tokio::test]
async fn a_dry_run_writes_nothing_and_large_rows_that_refer_to_earlier_ones_are_all_written() {
    let bed = Bed::start("eu", "1").await;
    let Tenant { admin, agent } = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
    let fields = json!([{"name": "boss", "kind": "text"}, {"name": "tags", "kind": "list"}]);
    admin.post("/v1/tenants/acme/tables", json!({"name": "staff", "fields": fields})).await.is(201);
    let change = json!({"change_fields": [{"name": "boss", "kind": "text", "references": "staff"}]});
    admin.patch("/v1/tenants/acme/tables/staff", change).await.is(200);
    let file = bed.path("staff.ndjson");
    let remote = remote(&bed, &agent);
    let row = |row: usize| {
        let boss = row.checked_sub(1).map(|boss| format!("s-{boss}"));
        format!("{}\n", json!({"key": format!("s-{row}"), "boss": boss, "tags": ["x".repeat(13_000)]}))
    };
    std::fs::write(&file, (0..150).map(row).collect::<String>()).unwrap();
    let dry = run(&["records", "import", "acme/staff", &file, "--dry-run"], &remote);
    assert!(dry.status.success() && said(&dry).contains("150 records can be read and written"), "{}", said(&dry));
    agent.get("/v1/tenants/acme/tables/staff/records/s-0").await.is(404);
    let output = run(&["records", "import", "acme/staff", &file], &remote);
    assert!(output.status.success() && said(&output).contains("150 records written"), "{}", said(&output));
}

//! Records in files: imported in parts, with bad rows, and exported with their types.

use crate::client::Client;
use crate::harness::{TestCluster, binary_path, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant};
use serde_json::json;
use std::fmt::Write as _;
use std::process::{Command, Output, Stdio};

/// The number of rows in the test file: enough that the import takes more than a second.
const ROWS: usize = 30_000;

/// Returns the arguments that name the node and the session.
fn connection_args(cluster: &TestCluster, agent: &Client) -> Vec<String> {
    let token = agent.token.clone().expect("the agent has a session");
    ["--api", agent.base_url(), "--ca", &cluster.path("ca.pem"), "--token", &token].map(str::to_owned).into()
}

fn run_with(arguments: &[&str], connection: &[String]) -> Output {
    let connection = connection.iter().map(String::as_str);
    holdfast(&arguments.iter().copied().chain(connection).collect::<Vec<_>>())
}

#[tokio::test]
async fn killed_import_resumes_where_it_stopped() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await.agent;
    let connection = connection_args(&cluster, &agent);
    let file = cluster.path("people.csv");
    let refused = cluster.path("refused.csv");
    let mut text = "key,name,visits\n".to_owned();
    for row in 0..ROWS {
        let visits = if row % 10_000 == 9 { "many" } else { "1" };
        writeln!(text, "p-{row},Person {row},{visits}").unwrap();
    }
    std::fs::write(&file, text).unwrap();
    let import = ["records", "import", &file, "--table", "acme/contacts", "--refused", &refused];

    let mut first = Command::new(binary_path());
    let mut first = first.args(import).args(&connection).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let progress = format!("{file}.progress");
    wait_until("the import has saved its progress", async || std::fs::exists(&progress).unwrap().then_some(())).await;
    first.kill().unwrap();
    first.wait().unwrap();
    // Only an import that begins anew writes the first record again.
    let path = people::record_path("acme", "p-0");
    agent.request(reqwest::Method::DELETE, &path).header("if-match", "*").send().await.assert_status(204);

    let output = run_with(&[&import[..], &["--resume"]].concat(), &connection);
    let printed = output_text(&output);
    assert!(!output.status.success() && printed.contains(&format!("{} records written", ROWS - 3)), "{printed}");
    assert!(
        printed.contains("line 11, visits: 'many' is not a whole number") && printed.contains("refused rows: 3"),
        "{printed}"
    );
    let refused = std::fs::read_to_string(&refused).unwrap();
    let lines: Vec<&str> = refused.lines().filter_map(|line| line.split(',').next()).collect();
    assert_eq!(lines, ["line", "11", "10011", "20011"], "{refused}");
    assert!(!std::fs::exists(&progress).unwrap(), "the progress is left behind");
    agent.get(&path).await.assert_status(404);
    let exported = run_with(&["records", "export", "--table", "acme/contacts"], &connection);
    assert_eq!(output_text(&exported).lines().count(), ROWS - 3);
}

#[tokio::test]
async fn table_export_and_import_preserve_values_in_every_format() {
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let kinds = ["bool", "int", "float", "text", "bytes", "time", "date", "decimal", "list", "map"];
    let fields: Vec<_> = kinds.iter().map(|kind| json!({"name": format!("a_{kind}"), "kind": kind})).collect();
    for table in ["first", "csv", "ndjson", "parquet"] {
        let definition = json!({"name": table, "fields": fields});
        admin.post("/v1/tenants/acme/tables", definition).await.assert_status(201);
    }
    let record = json!({"fields": {
        "a_bool": true, "a_int": "-9223372036854775807", "a_float": 0.1, "a_text": "'=1,\n\"ü\"", "a_bytes": "AP8=",
        "a_time": "9999-12-31T23:59:59.999Z", "a_date": "1969-07-20", "a_decimal": "-12.5",
        "a_list": ["a", [1, null]], "a_map": {"b": {"c": "d"}},
    }});
    agent.put("/v1/tenants/acme/tables/first/records/-k%2F1", record).await.assert_status(201);
    agent.put("/v1/tenants/acme/tables/first/records/k2", json!({"fields": {"a_int": 0}})).await.assert_status(201);
    let connection = connection_args(&cluster, &agent);
    let expected = agent.get("/v1/tenants/acme/tables/first/records?values=text").await.assert_status(200).json();
    for format in ["csv", "ndjson", "parquet"] {
        let file = cluster.path(&format!("first.{format}"));
        let exported = run_with(&["records", "export", "--table", "acme/first", "--output", &file], &connection);
        assert!(exported.status.success(), "{format}: {}", output_text(&exported));
        let imported = run_with(&["records", "import", &file, "--table", &format!("acme/{format}")], &connection);
        assert!(imported.status.success(), "{format}: {}", output_text(&imported));
        let actual =
            agent.get(&format!("/v1/tenants/acme/tables/{format}/records?values=text")).await.assert_status(200).json();
        for index in 0..2 {
            for member in ["key", "fields"] {
                assert_eq!(actual["records"][index][member], expected["records"][index][member], "{format}");
            }
        }
    }
}

#[tokio::test]
async fn importing_file_with_only_keys_keeps_existing_fields() {
    let cluster = TestCluster::start("eu", "1").await;
    let agent =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await.agent;
    agent.put(&people::record_path("acme", "01"), json!({"fields": {"name": "Ann"}})).await.assert_status(201);
    let file = cluster.path("numbers.txt");
    for (text, option) in [("phone\n01\n02\n", "--key=phone"), ("03\r\n01\r\n", "--no-header"), ("01", "--no-header")] {
        std::fs::write(&file, text).unwrap();
        let output =
            run_with(&["records", "import", "acme/contacts", &file, option], &connection_args(&cluster, &agent));
        assert!(output.status.success(), "{}", output_text(&output));
    }
    for (key, name) in [("01", json!("Ann")), ("02", json!(null)), ("03", json!(null))] {
        assert_eq!(
            agent.get(&people::record_path("acme", key)).await.assert_status(200).json()["fields"]["name"],
            name
        );
    }
}

#[tokio::test]
async fn import_removes_existing_fields_only_in_replace_mode() {
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let fields = json!([
        {"name": "number", "kind": "text", "required": true},
        {"name": "state", "kind": "text", "enum": ["open", "blocked"], "default": "open"},
        {"name": "contact", "kind": "text", "references": "contacts"},
    ]);
    let table = json!({"name": "lines", "fields": fields, "unique_indexes": [["number"]]});
    admin.post("/v1/tenants/acme/tables", table).await.assert_status(201);
    let file = cluster.path("lines.csv");
    let connection = connection_args(&cluster, &agent);
    let path = "/v1/tenants/acme/tables/lines/records/a";
    let import = |text: &str, options: &[&str], fragments: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let output = run_with(&[&["records", "import", "acme/lines", &file], options].concat(), &connection);
        assert!(fragments.iter().all(|fragment| output_text(&output).contains(fragment)), "{}", output_text(&output));
        output.status.success()
    };
    assert!(import("key,number\na,01\nb,02\n", &[], &["2 records written\n2 new, 0 changed, 0 the same\n"]));
    assert!(import("key,state\na,blocked\nb,\n", &["--merge"], &["0 new, 1 changed, 1 the same", "--clear-empty"]));

    // The last row repeats the number of an earlier row that is written in another transaction.
    let others: String = (0..100).map(|row| format!("n{row},+{row},,\n")).collect();
    let faulty = format!("key,number,state,contact\nc,,open,\nd,04,odd,\ne,05,,none\nf,01,,\n{others}z,+0,,\n");
    let faults = ["line 2, number: ", "line 3, state: ", "line 4, contact: ", "line 5, all: ", "line 106, all: line 6"];
    assert!(!import(&faulty, &["--merge", "--dry-run"], &[&faults[..], &["100 new", "refused rows: 5"]].concat()));
    assert!(!import("key,state\nc,open\n", &["--merge"], &["line 2, number: the record is new"]));

    assert!(import("key,number\na,01\n", &["--dry-run"], &["would be removed or reset: 1 of state; --merge"]));
    assert_eq!(agent.get(path).await.assert_status(200).json()["fields"], json!({"number": "01", "state": "blocked"}));
    assert!(import("key,number\na,01\n", &[], &["were removed or reset: 1 of state; --merge"]));
    assert_eq!(agent.get(path).await.assert_status(200).json()["fields"]["state"], "open");
}

#[tokio::test]
async fn import_reports_row_violating_unique_index() {
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let fields = json!([{"name": "mail", "kind": "text"}]);
    let table = json!({"name": "members", "fields": fields, "unique_indexes": [["mail"]]});
    admin.post("/v1/tenants/acme/tables", table).await.assert_status(201);
    let file = cluster.path("members.csv");
    let rows = (1..=50).map(|row| format!("m-{row},{}@example.org\n", if row == 40 { 7 } else { row }));
    std::fs::write(&file, format!("key,mail\n{}", rows.collect::<String>())).unwrap();
    let output = run_with(&["records", "import", &file, "--table", "acme/members"], &connection_args(&cluster, &agent));
    let printed = output_text(&output);
    for fragment in ["49 records written", "line 41, all: another record has the same mail", "refused rows: 1"] {
        assert!(printed.contains(fragment), "{printed}");
    }
}

#[tokio::test]
async fn import_and_dry_run_accept_large_self_referencing_rows() {
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let fields = json!([{"name": "boss", "kind": "text"}, {"name": "tags", "kind": "list"}]);
    admin.post("/v1/tenants/acme/tables", json!({"name": "staff", "fields": fields})).await.assert_status(201);
    let change = json!({"change_fields": [{"name": "boss", "kind": "text", "references": "staff"}]});
    admin.patch("/v1/tenants/acme/tables/staff", change).await.assert_status(200);
    let file = cluster.path("staff.ndjson");
    let connection = connection_args(&cluster, &agent);
    let row = |row: usize| {
        let boss = row.checked_sub(1).map(|boss| format!("s-{boss}"));
        format!("{}\n", json!({"key": format!("s-{row}"), "boss": boss, "tags": ["x".repeat(13_000)]}))
    };
    std::fs::write(&file, (0..150).map(row).collect::<String>()).unwrap();
    let dry_run = run_with(&["records", "import", "acme/staff", &file, "--dry-run"], &connection);
    assert!(
        dry_run.status.success() && output_text(&dry_run).contains("150 records can be read and written"),
        "{}",
        output_text(&dry_run)
    );
    agent.get("/v1/tenants/acme/tables/staff/records/s-0").await.assert_status(404);
    let output = run_with(&["records", "import", "acme/staff", &file], &connection);
    assert!(
        output.status.success() && output_text(&output).contains("150 records written"),
        "{}",
        output_text(&output)
    );
}

//! The examples of the Python client against a cluster, and the test suites of the Python and TypeScript clients.

use crate::client::Client;
use crate::harness::{TIMEOUT, TestCluster, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{ChildStdout, Command};

const CONTACTS_TABLE: &str = "/v1/tenants/acme/tables/contacts";
const CALLS_TABLE: &str = "/v1/tenants/acme/tables/call_log";
const MARKUP: &str = "<img src=x> Mallory";

/// Reads lines until one has all of these parts.
async fn wait_for_line(lines: &mut Lines<BufReader<ChildStdout>>, fragments: &[&str]) -> String {
    let reading = async {
        while let Some(line) = lines.next_line().await.expect("the example writes text") {
            if fragments.iter().all(|fragment| line.contains(fragment)) {
                return line;
            }
        }
        panic!("the example ended before it printed {fragments:?}");
    };
    tokio::time::timeout(TIMEOUT, reading)
        .await
        .unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?}: {fragments:?}"))
}

#[test]
fn python_types_match_openapi_document() {
    let checked = std::process::Command::new("python3").args(["../crates/api/python/generate.py", "--check"]).output();
    let checked = checked.expect("there is Python");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}

#[test]
fn python_client_unit_tests_pass() {
    let mut python = std::process::Command::new("python3");
    python.args(["-B", "-m", "unittest", "discover", "../crates/api/python/tests"]);
    let tested = python.env("PYTHONPATH", "../crates/api/python/src").output().expect("there is Python");
    assert!(tested.status.success(), "{}", output_text(&tested));
}

#[test]
fn typescript_client_unit_tests_pass() {
    let mut node = std::process::Command::new("node");
    let tested = node.args(["--test", "../crates/api/typescript/tests/values.test.js"]).output();
    let tested = tested.expect("there is Node");
    assert!(tested.status.success(), "{}", output_text(&tested));
}

#[tokio::test]
async fn installed_python_and_typescript_clients_pass_application_tests() {
    let cluster = TestCluster::start("eu", "1").await;
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let installed = Command::new("tests/black_box/failover/install").arg("../crates/api").arg(folder.path()).output();
    let installed = installed.await.expect("there is a shell");
    assert!(installed.status.success(), "{}", output_text(&installed));
    let platform_admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    platform_admin.post("/v1/tenants", json!({"name": "acme"})).await.assert_status(201);
    let admin = people::create_user(&platform_admin, "tina", "acme", json!([{"role": "tenant-admin"}])).await;
    let user = people::create_user(&admin, "dev", "acme", json!([{"role": "agent"}, {"role": "tenant-admin"}])).await;
    let ca = cluster.path("ca.pem");
    let token = user.token.as_deref().expect("the user has a session");
    let python = std::env::var_os("HOLDFAST_NUMPY").unwrap_or_else(|| "python3".into());
    for (interpreter, tests) in [(python, "applications.py"), ("node".into(), "applications.js")] {
        let mut command = Command::new(interpreter);
        command.arg(tests).current_dir(folder.path()).env("PYTHONPATH", "site").env("NODE_EXTRA_CA_CERTS", &ca);
        command.env("HOLDFAST_API", user.base_url()).env("HOLDFAST_CA", &ca).env("HOLDFAST_TOKEN", token);
        let tested = command.kill_on_drop(true).output().await.expect("there are Python and Node");
        assert!(tested.status.success(), "{}", output_text(&tested));
    }
}

#[tokio::test]
async fn python_address_book_example_keeps_running_after_field_is_added() {
    let cluster = TestCluster::start("eu", "1").await;
    let acme = TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let index = json!({"add_indexes": [["city", "name"]]});
    acme.admin.request(Method::PATCH, CONTACTS_TABLE).json(&index).send().await.assert_status(200);
    let token = acme.agent.token.clone().expect("the agent has a session");
    let mut book = Command::new("python3")
        .arg("../crates/api/python/examples/address_book.py")
        .env("PYTHONPATH", "../crates/api/python/src")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("HOLDFAST_API", acme.agent.base_url())
        .env("HOLDFAST_CA", cluster.path("ca.pem"))
        .env("HOLDFAST_TOKEN", &token)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("there is Python");
    let mut lines = BufReader::new(book.stdout.take().expect("it is piped")).lines();
    wait_for_line(&mut lines, &["eu: person-3 is now", "Anna"]).await;
    wait_for_line(&mut lines, &["in Basel:", "Anna"]).await;

    let field = json!({"add_fields": [{"name": "email", "kind": "text"}]});
    acme.admin.request(Method::PATCH, CONTACTS_TABLE).json(&field).send().await.assert_status(200);
    acme.agent
        .patch(&record_path("acme", "person-1"), json!({"set": {"email": "anna@example.org"}}))
        .await
        .assert_status(200);
    wait_for_line(&mut lines, &["person-1 is now", "anna@example.org"]).await;
    book.kill().await.expect("the example still runs");
}

#[tokio::test]
async fn python_wallboard_example_survives_region_loss() {
    let mut cluster = TestCluster::start("eu,us", "1").await;
    let token = create_call_log(&cluster).await;
    let eu = cluster.client("eu-1").with_token(&token);
    let us = cluster.client("us-1").with_token(&token);
    write_call(&eu, "Änne Müller", "+442079460001", "ended").await;
    write_call(&eu, MARKUP, "+442079460002", "ringing").await;
    let ringing = format!("{CALLS_TABLE}/records/442079460002");
    wait_until("us has the calls", async || (us.get(&ringing).await.status == 200).then_some(())).await;
    let mut wallboard = Command::new("python3")
        .args(["-B", "../crates/api/python/examples/wallboard.py", "0"])
        .env("PYTHONPATH", "../crates/api/python/src")
        .env("HOLDFAST_API", format!("{} {}", eu.base_url(), us.base_url()))
        .env("HOLDFAST_CA", cluster.path("ca.pem"))
        .env("HOLDFAST_TOKEN", &token)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("there is Python");
    let mut lines = BufReader::new(wallboard.stdout.take().expect("it is piped")).lines();
    let url = wait_for_line(&mut lines, &["http://"]).await;
    let board = url.trim_start_matches("http://");

    wait_for_column(board, "/search?q=anne", "caller", json!(["Änne Müller"])).await;
    wait_for_column(board, "/search?q=0044+20+7946+0001", "caller", json!(["Änne Müller"])).await;
    wait_for_column(board, "/live", "caller", json!([MARKUP])).await;
    wait_for_column(board, "/report", "minutes", json!([3.0])).await;
    // Names reach the page only as JSON, and its script inserts them only as text.
    let live = fetch(board, "/live").await;
    let page = fetch(board, "/").await;
    assert!(live.contains("Content-Type: application/json"), "{live}");
    assert!(page.contains("textContent = cell"), "{page}");
    for unwanted in ["Mallory", "innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"] {
        assert!(!page.contains(unwanted), "{unwanted} is in:\n{page}");
    }

    cluster.kill("eu-1");
    write_call(&us, "Anne Smith", "+442079460003", "answered").await;
    wait_for_column(board, "/search?q=anne", "caller", json!(["Anne Smith", "Änne Müller"])).await;
    wait_for_column(board, "/search?q=%2B442079460003", "caller", json!(["Anne Smith"])).await;
    wait_for_column(board, "/live", "caller", json!([MARKUP, "Anne Smith"])).await;
    wait_for_column(board, "/report", "minutes", json!([4.5])).await;
    us.patch(&ringing, json!({"set": {"state": "ended"}})).await.assert_status(200);
    wait_for_column(board, "/live", "caller", json!(["Anne Smith"])).await;
    wallboard.kill().await.expect("the example still runs");
    cluster.assert_no_panic();
}

/// Creates the wallboard's table, and returns the secret of a service account once both regions can search with it.
async fn create_call_log(cluster: &TestCluster) -> String {
    let acme = TestTenant::create(&people::login_first_admin(cluster, &cluster.client("eu-1")).await, "acme").await;
    let table = json!({"name": "call_log", "history_days": 1, "fields": [
        {"name": "at", "kind": "time"}, {"name": "caller", "kind": "text"}, {"name": "phones", "kind": "list"},
        {"name": "queue", "kind": "text"}, {"name": "agent", "kind": "text"}, {"name": "state", "kind": "text"},
        {"name": "seconds", "kind": "int"}],
        "indexes": [["words(caller)"], ["each(phones)"], ["state", "at"]]});
    acme.admin.post("/v1/tenants/acme/tables", table).await.assert_status(201);
    let tables = json!({"call_log": ["at", "caller", "phones", "queue", "agent", "state", "seconds"]});
    let account = json!({"name": "acme-wallboard", "tenant": "acme", "grants": [{"role": "agent", "tables": tables}]});
    let account = acme.admin.post("/v1/programs", account).await.assert_status(201).json();
    let token = account["secret"].as_str().expect("an account has a secret").to_owned();
    for node in ["eu-1", "us-1"] {
        let agent = cluster.client(node).with_token(&token);
        for filter in ["words(caller):a", "phones:a", "state%3Da"] {
            let query_path = format!("{CALLS_TABLE}/records?filter={filter}");
            wait_until("the index is ready", async || (agent.get(&query_path).await.status == 200).then_some(())).await;
        }
    }
    token
}

/// Writes a call of 90 seconds, whose key is the phone number without its plus.
async fn write_call(agent: &Client, caller: &str, phone: &str, state: &str) {
    // All calls are of one day, also if the test runs over midnight.
    static AT_MS: LazyLock<u64> = LazyLock::new(|| UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs() * 1_000);
    let key = phone.trim_start_matches('+');
    let at_ms = *AT_MS;
    let fields =
        json!({"at": at_ms, "caller": caller, "phones": [phone], "queue": "sales", "state": state, "seconds": 90});
    let put = json!({"op": "put", "table": "call_log", "key": key, "fields": fields});
    agent.post("/v1/tenants/acme/transactions", json!({"operations": [put]})).await.assert_status(200);
}

/// Returns a response of the wallboard, with its head.
async fn fetch(board: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(board).await.expect("the wallboard listens");
    let request = format!("GET {path} HTTP/1.0\r\nHost: {board}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("the wallboard reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the wallboard responds with text");
    response
}

/// Waits until the rows of a part of the wallboard have these values in a column, which are sorted as texts.
async fn wait_for_column(board: &str, path: &str, column: &str, expected: Value) {
    wait_until(&format!("{path} shows {expected}"), async || {
        let response = fetch(board, path).await;
        let body: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        let mut shown: Vec<Value> = body.as_array()?.iter().map(|row| row[column].clone()).collect();
        shown.sort_by_key(Value::to_string);
        (expected.as_array() == Some(&shown)).then_some(())
    })
    .await;
}

//! SQL returns the same results as SQLite, shows only data that the caller may see, and has limits. An export reads one
//! snapshot.

use crate::client::{Client, TestResponse};
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

const SQL_PATH: &str = "/v1/tenants/acme/sql";
const ENDLESS_QUERY: &str = "SELECT sum(a.secs * b.secs * c.secs * d.secs) FROM calls a, calls b, calls c, calls d";
const CALLS: &str = "/v1/tenants/acme/tables/calls";

async fn run_sql(client: &Client, sql: &str) -> TestResponse {
    client.post(SQL_PATH, json!({ "sql": sql })).await
}

async fn query_rows(client: &Client, sql: &str) -> Value {
    let response = run_sql(client, sql).await;
    assert_eq!(response.status, 200, "{sql}: {}", response.text);
    response.json()["rows"].clone()
}

fn violation_message(response: TestResponse) -> String {
    response.assert_problem(422, "invalid").json()["violations"][0]["message"].as_str().unwrap().to_owned()
}

/// Returns rows in a form that does not depend on their order, nor on the last bits of averages.
fn normalise_rows(rows: &Value) -> Vec<Vec<String>> {
    let cell = |cell: &Value| cell.as_f64().map_or_else(|| cell.to_string(), |number| format!("{number:.6}"));
    let mut rows: Vec<Vec<String>> =
        rows.as_array().unwrap().iter().map(|row| row.as_array().unwrap().iter().map(cell).collect()).collect();
    rows.sort();
    rows
}

async fn load_tables(acme: &TestTenant, tables: &Value) {
    let calls = [("queue", "text"), ("agent", "text"), ("secs", "int"), ("at", "time")];
    for (name, fields) in [("calls", &calls[..]), ("agents", &[("team", "text"), ("level", "int")][..])] {
        let fields: Vec<Value> = fields.iter().map(|(name, kind)| json!({"name": name, "kind": kind})).collect();
        acme.admin.post("/v1/tenants/acme/tables", json!({"name": name, "fields": fields})).await.assert_status(201);
        let put = |(key, fields): (&String, &Value)| json!({"op": "put", "table": name, "key": key, "fields": fields});
        let operations: Vec<Value> = tables[name].as_object().unwrap().iter().map(put).collect();
        for batch in operations.chunks(100) {
            acme.agent.post("/v1/tenants/acme/transactions", json!({ "operations": batch })).await.assert_status(200);
        }
    }
    let indexes = json!({"add_indexes": [["queue"], ["at"]]});
    acme.admin.request(Method::PATCH, CALLS).json(&indexes).send().await.assert_status(200);
    for field in ["queue", "at"] {
        let list = format!("{CALLS}/records?order={field}&limit=1");
        wait_until("the index is ready", async || (acme.agent.get(&list).await.status == 200).then_some(())).await;
    }
}

#[tokio::test]
async fn sql_queries_return_same_rows_as_sqlite() {
    let mut cluster = TestCluster::start("eu", "1").await;
    let generated = std::process::Command::new("python3").arg("tests/black_box/sql_queries.py").output().unwrap();
    assert!(generated.status.success(), "{}", output_text(&generated));
    let generated: Value = serde_json::from_slice(&generated.stdout).unwrap();
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let (acme, globex) = tokio::join!(TestTenant::create(&admin, "acme"), TestTenant::create(&admin, "globex"));
    load_tables(&acme, &generated["tables"]).await;
    for pair in generated["queries"].as_array().unwrap().chunks(2) {
        let compare = async |query: &Value| {
            let sql = query[0].as_str().unwrap();
            assert_eq!(normalise_rows(&query_rows(&acme.agent, sql).await), normalise_rows(&query[1]), "{sql}");
        };
        tokio::join!(compare(&pair[0]), compare(&pair[1]));
    }
    for (requested, dialect, rounded) in [(None, "postgresql", 3), (Some("legacy"), "legacy", 2)] {
        let response = acme
            .agent
            .post(SQL_PATH, json!({"sql": "SELECT 2.7::int", "dialect": requested}))
            .await
            .assert_status(200)
            .json();
        assert_eq!((&response["dialect"], &response["rows"]), (&json!(dialect), &json!([[rounded]])));
    }
    check_hidden_data(&admin, &acme, &globex).await;
    check_limits(&acme.agent).await;
    check_export_snapshot(&acme.agent).await;

    let ca = cluster.path("ca.pem");
    let token = acme.agent.token.as_deref().unwrap();
    let connection = ["--api", acme.agent.base_url(), "--ca", &ca, "--token", token];
    let counted =
        holdfast(&[&["sql", "acme", "SELECT count(*) * $1 FROM agents", "--parameter", "7"][..], &connection].concat());
    assert!(counted.status.success() && output_text(&counted).contains("84"), "{}", output_text(&counted));
    let exported =
        holdfast(&[&["records", "export", "acme/calls", "--filter", "secs = 777"][..], &connection].concat());
    assert_eq!(output_text(&exported), "key,queue,agent,secs,at\nc99,,,777,\n");
    let connection = ["--api", acme.admin.base_url(), "--ca", &ca, "--token", acme.admin.token.as_deref().unwrap()];
    let readers = holdfast(&[&["subjects", "readers", "t-1"][..], &connection].concat());
    let is_rita = |line: &str| line.contains("rita") && line.contains("perhaps: the log has no keys for SQL");
    assert!(readers.status.success() && output_text(&readers).lines().any(is_rita), "{}", output_text(&readers));
    check_query_ends_with_node(&mut cluster, &acme.agent).await;
    cluster.assert_no_panic();
}

/// Returns the parent's id and the CPU time of a running process, in hundredths of a second.
fn process_usage(process: &Path) -> Option<(u32, u32)> {
    let stat = std::fs::read_to_string(process.join("stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    (fields[0] != "Z").then(|| (fields[1].parse().unwrap(), fields[11].parse().unwrap()))
}

async fn check_query_ends_with_node(cluster: &mut TestCluster, agent: &Client) {
    let node = cluster.process_id("eu-1");
    let busy_process = wait_until("the search process is busy", async || {
        let mut processes = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        processes.find(|process| process_usage(process).is_some_and(|(parent, used)| parent == node && used > 100))
    });
    let mut query = std::pin::pin!(run_sql(agent, ENDLESS_QUERY));
    let search_process = tokio::select! {
        biased;
        search_process = busy_process => search_process,
        response = &mut query => panic!("{}", response.text),
    };
    cluster.kill("eu-1");
    wait_until("the search process exits", async || {
        let remaining = process_usage(&search_process);
        assert!(remaining.is_none_or(|(_, used)| used < 600), "the search process outlives its node");
        remaining.is_none().then_some(())
    })
    .await;
}

async fn check_hidden_data(admin: &Client, acme: &TestTenant, globex: &TestTenant) {
    acme.agent.put(&format!("{CALLS}/records/only-hidden"), json!({"fields": {"secs": 1}})).await.assert_status(201);
    let grants = json!([{"role": "reader", "tables": {"calls": ["queue"]}}]);
    let (rita, auditor) = tokio::join!(
        people::create_user(&acme.admin, "rita", "acme", grants),
        people::create_user(admin, "olga", "platform", json!([{"role": "auditor"}])),
    );
    assert_eq!(query_rows(&rita, "SELECT count(*) FROM calls").await, json!([[300]]));
    let result = run_sql(&rita, "SELECT * FROM calls WHERE queue = 'sales'").await.assert_status(200).json();
    assert_eq!(result["columns"], json!([{"name": "key", "kind": "text"}, {"name": "queue", "kind": "text"}]));
    // The number of records read also shows that the index was used.
    let entries = wait_until("the query is audited", async || {
        let entries =
            auditor.get("/v1/audit/entries?tenant=acme&actor=rita&action=record.query").await.assert_status(200).json();
        entries["entries"].get(1).map(|_| entries["entries"].clone())
    });
    let entries = entries.await;
    let count = result["rows"].as_array().unwrap().len();
    let audited = |entry: &Value| json!([entry["event"]["fields"], entry["detail"]["old"], entry["event"]["count"]]);
    assert_eq!(entries[0]["event"]["resource"], "tenants/acme/tables/calls/sql");
    assert_eq!(audited(&entries[0]), json!([["queue"], count, count]));
    // The rules about bulk reads count the one row of `count(*)`.
    assert_eq!((&entries[1]["detail"]["old"], &entries[1]["event"]["count"]), (&json!(300), &json!(1)));
    let hidden = violation_message(run_sql(&rita, "SELECT secs FROM calls").await);
    assert!(hidden.contains("queue") && !hidden.contains("agent"), "{hidden}");
    assert_eq!(violation_message(run_sql(&rita, "SELECT 1 FROM agents").await), "there is no table 'agents'");
    run_sql(&globex.agent, "SELECT * FROM calls").await.assert_problem(404, "not-found");
    let foreign = globex.agent.post("/v1/tenants/globex/sql", json!({"sql": "SELECT * FROM calls"})).await;
    assert_eq!(violation_message(foreign), "there is no table 'calls'");
    check_restricted_record(acme, &rita).await;
}

async fn check_restricted_record(acme: &TestTenant, rita: &Client) {
    let step = async |step: Value| acme.admin.post("/v1/subject-requests/t-1", step).await.assert_status(200);
    acme.admin.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await.assert_status(201);
    step(json!({"step": "add", "records": {"calls": ["c99"]}})).await;
    step(json!({"step": "restrict"})).await;
    assert_eq!(query_rows(rita, "SELECT count(*) FROM calls").await, json!([[299]]));
    step(json!({"step": "lift"})).await;
}

async fn check_limits(agent: &Client) {
    let slow = violation_message(agent.post(SQL_PATH, json!({"sql": ENDLESS_QUERY, "timeout_ms": 200})).await);
    assert!(slow.contains("longer than its 200 ms"), "{slow}");
    agent.put(&record_path("acme", "k"), json!({"fields": {"name": "x".repeat(60_000)}})).await.assert_status(201);
    let large = "SELECT a.key, b.key, n.name FROM contacts n, calls a, calls b ORDER BY a.key, b.key";
    let large = violation_message(run_sql(agent, large).await);
    assert!(large.contains("256 MiB of memory"), "{large}");
    let long = run_sql(agent, "SELECT a.secs FROM calls a, calls b").await.assert_status(200).json();
    assert_eq!((long["rows"].as_array().unwrap().len(), &long["truncated"]), (10_000, &json!(true)));
}

async fn check_export_snapshot(agent: &Client) {
    let export = format!("{CALLS}/export?limit=200&fields=secs");
    let last = format!("{CALLS}/records/c99");
    let before = agent.get(&format!("{last}?fields=secs")).await.assert_status(200).json();
    let first = agent.get(&export).await.assert_status(200).json();
    agent
        .request(Method::PUT, &last)
        .header("if-match", "*")
        .json(&json!({"fields": {"secs": 777}}))
        .send()
        .await
        .assert_status(200);
    let next = format!("{export}&page_token={}", first["next_page_token"].as_str().unwrap());
    let second = agent.get(&next).await.assert_status(200).json();
    let records = second["records"].as_array().unwrap();
    assert_eq!((records.len(), &second["next_page_token"]), (101, &Value::Null));
    assert!(records.contains(&before), "{before}");
    assert!(violation_message(agent.get(&next).await).ends_with("begin the export again"));

    let first = agent.get(&export).await.assert_status(200).json();
    let next = format!("{export}&page_token={}", first["next_page_token"].as_str().unwrap());
    assert_eq!(agent.get(&format!("{next}&end=true")).await.assert_status(200).json()["records"], json!([]));
    assert!(violation_message(agent.get(&next).await).ends_with("begin the export again"));
    agent.get(&format!("{export}&end=true")).await.assert_status(422);
}

#[tokio::test]
async fn parallel_sql_scan_reads_each_record_once_in_order() {
    const COUNT: u64 = 24_000;
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let fields = json!([{"name": "secs", "kind": "int"}, {"name": "notes", "kind": "text"}]);
    acme.admin.post("/v1/tenants/acme/tables", json!({"name": "calls", "fields": fields})).await.assert_status(201);
    // With these notes, most records leave memory for tables, by whose sizes the scan is divided.
    let put = |secs: u64| json!({"op": "put", "table": "calls", "key": format!("é{secs:05}"), "fields": {"secs": secs, "notes": "n".repeat(700)}});
    for first in (0..COUNT).step_by(100) {
        let operations = Vec::from_iter((first..first + 100).map(put));
        acme.agent.post("/v1/tenants/acme/transactions", json!({ "operations": operations })).await.assert_status(200);
    }
    acme.agent
        .request(Method::DELETE, &format!("{CALLS}/records/%C3%A920000"))
        .header("if-match", "*")
        .send()
        .await
        .assert_status(204);
    let remaining = COUNT - 1;
    acme.agent
        .put(&format!("{CALLS}/records/%C3%A915000x"), json!({"fields": {"notes": "x"}}))
        .await
        .assert_status(201);
    let rita =
        people::create_user(&acme.admin, "rita", "acme", json!([{"role": "reader", "tables": {"calls": ["secs"]}}]))
            .await;
    assert_eq!(
        query_rows(&rita, "SELECT count(*) FROM calls").await,
        json!([[remaining]]),
        "a record with only hidden fields"
    );
    acme.agent
        .request(Method::DELETE, &format!("{CALLS}/records/%C3%A915000x"))
        .header("if-match", "*")
        .send()
        .await
        .assert_status(204);
    for (sql, expected) in [
        (
            "SELECT count(*), count(DISTINCT key), sum(length(notes)) FROM calls",
            json!([[remaining, remaining, remaining * 700]]),
        ),
        ("SELECT secs FROM calls LIMIT 2 OFFSET 19999", json!([[19_999], [20_001]])),
        ("SELECT count(*), max(secs) FROM calls WHERE key >= 'é00100' AND key <= 'é19099'", json!([[19_000, 19_099]])),
        ("SELECT count(*) FROM calls a JOIN calls b ON a.secs = b.secs + 1", json!([[remaining - 2]])),
    ] {
        for attempt in ["read", "cached"] {
            assert_eq!(query_rows(&acme.agent, sql).await, expected, "{sql}, {attempt}");
        }
    }
    // Each write hits a range that the query before has cached.
    let mut sum = COUNT * remaining / 2 - 20_000;
    for secs in [9_000, 16_000, COUNT - 1, COUNT] {
        assert_eq!(query_rows(&acme.agent, "SELECT sum(secs) FROM calls").await, json!([[sum]]));
        let mut operation = put(secs);
        operation["fields"]["secs"] = json!(1);
        operation["if_match"] = if secs < COUNT { json!("*") } else { Value::Null };
        acme.agent.post("/v1/tenants/acme/transactions", json!({"operations": [operation]})).await.assert_status(200);
        sum = sum + 1 - secs % COUNT;
    }
    check_column_cache_invalidation(&acme, sum).await;
    cluster.assert_no_panic();
}

async fn check_column_cache_invalidation(acme: &TestTenant, sum: u64) {
    let assert_sum = async |expected: u64| {
        for attempt in ["read", "cached"] {
            let sql = "SELECT sum(CAST(secs AS bigint)) FROM calls";
            assert_eq!(query_rows(&acme.agent, sql).await, json!([[expected]]), "{attempt}");
        }
    };
    let step = async |step: Value| acme.admin.post("/v1/subject-requests/t-1", step).await.assert_status(200);
    assert_sum(sum).await;
    acme.admin.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await.assert_status(201);
    step(json!({"step": "add", "records": {"calls": ["é18000"]}})).await;
    step(json!({"step": "restrict"})).await;
    assert_sum(sum - 18_000).await;
    step(json!({"step": "lift"})).await;
    assert_sum(sum).await;
    let change = json!({"change_fields": [{"name": "secs", "kind": "text"}]});
    acme.admin.request(Method::PATCH, CALLS).json(&change).send().await.assert_status(200);
    assert_sum(sum).await;
}

#[tokio::test]
async fn large_postgres_port_result_is_relayed_between_nodes_intact() {
    let open_ports = |cluster: &TestCluster| {
        for (_, node) in cluster.description.nodes() {
            let path = cluster.config_path(&node.name);
            let port = node.api.port;
            let section = format!("\n[postgres]\nlisten = \"127.0.0.5:{port}\"\n");
            std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + &section).unwrap();
        }
    };
    let cluster =
        TestCluster::start_configured(&["--regions", "eu", "--nodes", "4", "--groups", "4"], open_ports).await;
    let platform_admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    // All nodes have the home group, and only three of them any other.
    let mut tenant = String::new();
    for number in 0.. {
        tenant = format!("t{number}");
        let created = platform_admin.post("/v1/tenants", json!({ "name": tenant })).await.assert_status(201).json();
        if cluster.description.group(model::TenantId::new(created["id"].as_u64().unwrap()))
            != cluster.description.home_group()
        {
            break;
        }
    }
    let admin = people::create_user(&platform_admin, "tina", &tenant, json!([{"role": "tenant-admin"}])).await;
    let expected: String = (1..=20_000).map(|number| format!("{number:x<1000}\n")).collect();
    for (_, node) in cluster.description.nodes() {
        let mut psql = tokio::process::Command::new("psql");
        psql.args(["-XAtw", "-h", "127.0.0.5", "-d", &tenant, "-p", &node.api.port.to_string(), "-c"]);
        psql.arg("SELECT rpad(n::text, 1000, 'x') FROM generate_series(1, 20000) n ORDER BY n");
        let output = psql.env("PGPASSWORD", admin.token.as_deref().unwrap()).output().await.unwrap();
        assert!(output.stdout == expected.as_bytes(), "{}: {}", node.name, String::from_utf8_lossy(&output.stderr));
    }
}

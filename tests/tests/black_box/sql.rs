//! SQL returns the same results as SQLite, shows only data that the caller may see, and has limits. An export reads one
//! snapshot.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::{Answer, Client};
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

const SQL: &str = "/v1/tenants/acme/sql";
const ENDLESS: &str = "SELECT sum(a.secs * b.secs * c.secs * d.secs) FROM calls a, calls b, calls c, calls d";
const CALLS: &str = "/v1/tenants/acme/tables/calls";

async fn ask(client: &Client, sql: &str) -> Answer {
    client.post(SQL, json!({ "sql": sql })).await
}

async fn rows(client: &Client, sql: &str) -> Value {
    let answer = ask(client, sql).await;
    assert_eq!(answer.status, 200, "{sql}: {}", answer.text);
    answer.json()["rows"].clone()
}

fn refusal(answer: Answer) -> String {
    answer.problem(422, "invalid").json()["violations"][0]["message"].as_str().unwrap().to_owned()
}

/// Returns rows in a form that does not depend on their order, nor on the last bits of averages.
fn comparable(rows: &Value) -> Vec<Vec<String>> {
    let cell = |cell: &Value| cell.as_f64().map_or_else(|| cell.to_string(), |number| format!("{number:.6}"));
    let mut rows: Vec<Vec<String>> =
        rows.as_array().unwrap().iter().map(|row| row.as_array().unwrap().iter().map(cell).collect()).collect();
    rows.sort();
    rows
}

async fn load(acme: &Tenant, tables: &Value) {
    let calls = [("queue", "text"), ("agent", "text"), ("secs", "int"), ("at", "time")];
    for (name, fields) in [("calls", &calls[..]), ("agents", &[("team", "text"), ("level", "int")][..])] {
        let fields: Vec<Value> = fields.iter().map(|(name, kind)| json!({"name": name, "kind": kind})).collect();
        acme.admin.post("/v1/tenants/acme/tables", json!({"name": name, "fields": fields})).await.is(201);
        let put = |(key, fields): (&String, &Value)| json!({"op": "put", "table": name, "key": key, "fields": fields});
        let operations: Vec<Value> = tables[name].as_object().unwrap().iter().map(put).collect();
        for some in operations.chunks(100) {
            acme.agent.post("/v1/tenants/acme/transactions", json!({ "operations": some })).await.is(200);
        }
    }
    let indexes = json!({"add_indexes": [["queue"], ["at"]]});
    acme.admin.ask(Method::PATCH, CALLS).json(&indexes).send().await.is(200);
    for field in ["queue", "at"] {
        let list = format!("{CALLS}/records?order={field}&limit=1");
        until("the index is ready", async || (acme.agent.get(&list).await.status == 200).then_some(())).await;
    }
}

#[tokio::test]
async fn queries_answer_as_sqlite_does_with_what_the_caller_may_see_and_within_limits() {
    let mut bed = Bed::start("eu", "1").await;
    let made = std::process::Command::new("python3").arg("tests/black_box/sql_queries.py").output().unwrap();
    assert!(made.status.success(), "{}", said(&made));
    let made: Value = serde_json::from_slice(&made.stdout).unwrap();
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let (acme, globex) = tokio::join!(Tenant::create(&admin, "acme"), Tenant::create(&admin, "globex"));
    load(&acme, &made["tables"]).await;
    for pair in made["queries"].as_array().unwrap().chunks(2) {
        let compare = async |query: &Value| {
            let sql = query[0].as_str().unwrap();
            assert_eq!(comparable(&rows(&acme.agent, sql).await), comparable(&query[1]), "{sql}");
        };
        tokio::join!(compare(&pair[0]), compare(&pair[1]));
    }
    for (named, dialect, whole) in [(None, "postgresql", 3), (Some("legacy"), "legacy", 2)] {
        let answer = acme.agent.post(SQL, json!({"sql": "SELECT 2.7::int", "dialect": named})).await.is(200).json();
        assert_eq!((&answer["dialect"], &answer["rows"]), (&json!(dialect), &json!([[whole]])));
    }
    hidden_data_stays_hidden(&admin, &acme, &globex).await;
    limits_refuse_clearly(&acme.agent).await;
    an_export_is_of_one_moment(&acme.agent).await;

    let ca = bed.path("ca.pem");
    let token = acme.agent.token.as_deref().unwrap();
    let remote = ["--api", acme.agent.base(), "--ca", &ca, "--token", token];
    let counted =
        holdfast(&[&["sql", "acme", "SELECT count(*) * $1 FROM agents", "--parameter", "7"][..], &remote].concat());
    assert!(counted.status.success() && said(&counted).contains("84"), "{}", said(&counted));
    let exported = holdfast(&[&["records", "export", "acme/calls", "--filter", "secs = 777"][..], &remote].concat());
    assert_eq!(said(&exported), "key,queue,agent,secs,at\nc99,,,777,\n");
    let remote = ["--api", acme.admin.base(), "--ca", &ca, "--token", acme.admin.token.as_deref().unwrap()];
    let readers = holdfast(&[&["subjects", "readers", "t-1"][..], &remote].concat());
    let is_rita = |line: &str| line.contains("rita") && line.contains("perhaps: the log has no keys for SQL");
    assert!(readers.status.success() && said(&readers).lines().any(is_rita), "{}", said(&readers));
    a_query_ends_with_its_node(&mut bed, &acme.agent).await;
    bed.assert_no_panic();
}

/// Returns the parent's id and the CPU time of a running process, in hundredths of a second.
fn usage(process: &Path) -> Option<(u32, u32)> {
    let stat = std::fs::read_to_string(process.join("stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    (fields[0] != "Z").then(|| (fields[1].parse().unwrap(), fields[11].parse().unwrap()))
}

async fn a_query_ends_with_its_node(bed: &mut Bed, agent: &Client) {
    let node = bed.process_id("eu-1");
    let working = until("the search process is busy", async || {
        let mut processes = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        processes.find(|process| usage(process).is_some_and(|(parent, used)| parent == node && used > 100))
    });
    let mut query = std::pin::pin!(ask(agent, ENDLESS));
    let program = tokio::select! {
        biased;
        program = working => program,
        answer = &mut query => panic!("{}", answer.text),
    };
    bed.kill("eu-1");
    until("the search process exits", async || {
        let left = usage(&program);
        assert!(left.is_none_or(|(_, used)| used < 600), "the search process outlives its node");
        left.is_none().then_some(())
    })
    .await;
}

async fn hidden_data_stays_hidden(admin: &Client, acme: &Tenant, globex: &Tenant) {
    acme.agent.put(&format!("{CALLS}/records/only-hidden"), json!({"fields": {"secs": 1}})).await.is(201);
    let grants = json!([{"role": "reader", "tables": {"calls": ["queue"]}}]);
    let (rita, auditor) = tokio::join!(
        people::person(&acme.admin, "rita", "acme", grants),
        people::person(admin, "olga", "platform", json!([{"role": "auditor"}])),
    );
    assert_eq!(rows(&rita, "SELECT count(*) FROM calls").await, json!([[300]]));
    let all = ask(&rita, "SELECT * FROM calls WHERE queue = 'sales'").await.is(200).json();
    assert_eq!(all["columns"], json!([{"name": "key", "kind": "text"}, {"name": "queue", "kind": "text"}]));
    // The number of records read also shows that the index was used.
    let entries = until("the query is audited", async || {
        let entries = auditor.get("/v1/audit/entries?tenant=acme&actor=rita&action=record.query").await.is(200).json();
        entries["entries"].get(1).map(|_| entries["entries"].clone())
    });
    let entries = entries.await;
    let count = all["rows"].as_array().unwrap().len();
    let audited = |entry: &Value| json!([entry["event"]["fields"], entry["detail"]["old"], entry["event"]["count"]]);
    assert_eq!(entries[0]["event"]["resource"], "tenants/acme/tables/calls/sql");
    assert_eq!(audited(&entries[0]), json!([["queue"], count, count]));
    // The rules about bulk reads count the one row of `count(*)`.
    assert_eq!((&entries[1]["detail"]["old"], &entries[1]["event"]["count"]), (&json!(300), &json!(1)));
    let hidden = refusal(ask(&rita, "SELECT secs FROM calls").await);
    assert!(hidden.contains("queue") && !hidden.contains("agent"), "{hidden}");
    assert_eq!(refusal(ask(&rita, "SELECT 1 FROM agents").await), "there is no table 'agents'");
    ask(&globex.agent, "SELECT * FROM calls").await.problem(404, "not-found");
    let theirs = globex.agent.post("/v1/tenants/globex/sql", json!({"sql": "SELECT * FROM calls"})).await;
    assert_eq!(refusal(theirs), "there is no table 'calls'");
    a_restricted_record_is_left_out(acme, &rita).await;
}

async fn a_restricted_record_is_left_out(acme: &Tenant, rita: &Client) {
    let step = async |step: Value| acme.admin.post("/v1/subject-requests/t-1", step).await.is(200);
    acme.admin.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await.is(201);
    step(json!({"step": "add", "records": {"calls": ["c99"]}})).await;
    step(json!({"step": "restrict"})).await;
    assert_eq!(rows(rita, "SELECT count(*) FROM calls").await, json!([[299]]));
    step(json!({"step": "lift"})).await;
}

async fn limits_refuse_clearly(agent: &Client) {
    let slow = refusal(agent.post(SQL, json!({"sql": ENDLESS, "timeout_ms": 200})).await);
    assert!(slow.contains("longer than its 200 ms"), "{slow}");
    agent.put(&record("acme", "k"), json!({"fields": {"name": "x".repeat(60_000)}})).await.is(201);
    let large = "SELECT a.key, b.key, n.name FROM contacts n, calls a, calls b ORDER BY a.key, b.key";
    let large = refusal(ask(agent, large).await);
    assert!(large.contains("256 MiB of memory"), "{large}");
    let long = ask(agent, "SELECT a.secs FROM calls a, calls b").await.is(200).json();
    assert_eq!((long["rows"].as_array().unwrap().len(), &long["truncated"]), (10_000, &json!(true)));
}

async fn an_export_is_of_one_moment(agent: &Client) {
    let export = format!("{CALLS}/export?limit=200&fields=secs");
    let last = format!("{CALLS}/records/c99");
    let before = agent.get(&format!("{last}?fields=secs")).await.is(200).json();
    let first = agent.get(&export).await.is(200).json();
    agent.ask(Method::PUT, &last).header("if-match", "*").json(&json!({"fields": {"secs": 777}})).send().await.is(200);
    let next = format!("{export}&page_token={}", first["next_page_token"].as_str().unwrap());
    let second = agent.get(&next).await.is(200).json();
    let records = second["records"].as_array().unwrap();
    assert_eq!((records.len(), &second["next_page_token"]), (101, &Value::Null));
    assert!(records.contains(&before), "{before}");
    assert!(refusal(agent.get(&next).await).ends_with("begin the export again"));

    let first = agent.get(&export).await.is(200).json();
    let next = format!("{export}&page_token={}", first["next_page_token"].as_str().unwrap());
    assert_eq!(agent.get(&format!("{next}&end=true")).await.is(200).json()["records"], json!([]));
    assert!(refusal(agent.get(&next).await).ends_with("begin the export again"));
    agent.get(&format!("{export}&end=true")).await.is(422);
}

#[tokio::test]
async fn a_parallel_scan_reads_each_record_once_and_in_order() {
    const COUNT: u64 = 24_000;
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let fields = json!([{"name": "secs", "kind": "int"}, {"name": "notes", "kind": "text"}]);
    acme.admin.post("/v1/tenants/acme/tables", json!({"name": "calls", "fields": fields})).await.is(201);
    // With these notes, most records leave memory for tables, by whose sizes the scan is divided.
    let put = |secs: u64| json!({"op": "put", "table": "calls", "key": format!("é{secs:05}"), "fields": {"secs": secs, "notes": "n".repeat(700)}});
    for first in (0..COUNT).step_by(100) {
        let operations = Vec::from_iter((first..first + 100).map(put));
        acme.agent.post("/v1/tenants/acme/transactions", json!({ "operations": operations })).await.is(200);
    }
    acme.agent
        .ask(Method::DELETE, &format!("{CALLS}/records/%C3%A920000"))
        .header("if-match", "*")
        .send()
        .await
        .is(204);
    let left = COUNT - 1;
    acme.agent.put(&format!("{CALLS}/records/%C3%A915000x"), json!({"fields": {"notes": "x"}})).await.is(201);
    let rita =
        people::person(&acme.admin, "rita", "acme", json!([{"role": "reader", "tables": {"calls": ["secs"]}}])).await;
    assert_eq!(rows(&rita, "SELECT count(*) FROM calls").await, json!([[left]]), "a record with only hidden fields");
    acme.agent
        .ask(Method::DELETE, &format!("{CALLS}/records/%C3%A915000x"))
        .header("if-match", "*")
        .send()
        .await
        .is(204);
    for (sql, expected) in [
        ("SELECT count(*), count(DISTINCT key), sum(length(notes)) FROM calls", json!([[left, left, left * 700]])),
        ("SELECT secs FROM calls LIMIT 2 OFFSET 19999", json!([[19_999], [20_001]])),
        ("SELECT count(*), max(secs) FROM calls WHERE key >= 'é00100' AND key <= 'é19099'", json!([[19_000, 19_099]])),
        ("SELECT count(*) FROM calls a JOIN calls b ON a.secs = b.secs + 1", json!([[left - 2]])),
    ] {
        for attempt in ["read", "cached"] {
            assert_eq!(rows(&acme.agent, sql).await, expected, "{sql}, {attempt}");
        }
    }
    // Each write hits a range that the query before has cached.
    let mut sum = COUNT * left / 2 - 20_000;
    for secs in [9_000, 16_000, COUNT - 1, COUNT] {
        assert_eq!(rows(&acme.agent, "SELECT sum(secs) FROM calls").await, json!([[sum]]));
        let mut operation = put(secs);
        operation["fields"]["secs"] = json!(1);
        operation["if_match"] = if secs < COUNT { json!("*") } else { Value::Null };
        acme.agent.post("/v1/tenants/acme/transactions", json!({"operations": [operation]})).await.is(200);
        sum = sum + 1 - secs % COUNT;
    }
    cached_columns_follow_restrictions_and_types(&acme, sum).await;
    bed.assert_no_panic();
}

async fn cached_columns_follow_restrictions_and_types(acme: &Tenant, sum: u64) {
    let assert_sum = async |expected: u64| {
        for attempt in ["read", "cached"] {
            let sql = "SELECT sum(CAST(secs AS bigint)) FROM calls";
            assert_eq!(rows(&acme.agent, sql).await, json!([[expected]]), "{attempt}");
        }
    };
    let step = async |step: Value| acme.admin.post("/v1/subject-requests/t-1", step).await.is(200);
    assert_sum(sum).await;
    acme.admin.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await.is(201);
    step(json!({"step": "add", "records": {"calls": ["é18000"]}})).await;
    step(json!({"step": "restrict"})).await;
    assert_sum(sum - 18_000).await;
    step(json!({"step": "lift"})).await;
    assert_sum(sum).await;
    let change = json!({"change_fields": [{"name": "secs", "kind": "text"}]});
    acme.admin.ask(Method::PATCH, CALLS).json(&change).send().await.is(200);
    assert_sum(sum).await;
}

#[tokio::test]
async fn a_result_of_the_port_that_is_larger_than_a_frame_passes_a_node_without_the_tenant() {
    let open_ports = |bed: &Bed| {
        for (_, node) in bed.cluster.nodes() {
            let path = bed.config(&node.name);
            let port = node.api.port;
            let section = format!("\n[postgres]\nlisten = \"127.0.0.5:{port}\"\n");
            std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + &section).unwrap();
        }
    };
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "4", "--groups", "4"], open_ports).await;
    let first = people::first(&bed, &bed.client("eu-1")).await;
    // All nodes have the home group, and only three of them any other.
    let mut tenant = String::new();
    for number in 0.. {
        tenant = format!("t{number}");
        let created = first.post("/v1/tenants", json!({ "name": tenant })).await.is(201).json();
        if bed.cluster.group(model::TenantId::new(created["id"].as_u64().unwrap())) != bed.cluster.home_group() {
            break;
        }
    }
    let admin = people::person(&first, "tina", &tenant, json!([{"role": "tenant-admin"}])).await;
    let expected: String = (1..=20_000).map(|number| format!("{number:x<1000}\n")).collect();
    for (_, node) in bed.cluster.nodes() {
        let mut psql = tokio::process::Command::new("psql");
        psql.args(["-XAtw", "-h", "127.0.0.5", "-d", &tenant, "-p", &node.api.port.to_string(), "-c"]);
        psql.arg("SELECT rpad(n::text, 1000, 'x') FROM generate_series(1, 20000) n ORDER BY n");
        let output = psql.env("PGPASSWORD", admin.token.as_deref().unwrap()).output().await.unwrap();
        assert!(output.stdout == expected.as_bytes(), "{}: {}", node.name, String::from_utf8_lossy(&output.stderr));
    }
}

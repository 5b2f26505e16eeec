//! The pipeline of a running node, and the commands for topologies and dead letters.

use crate::harness::{TestCluster, holdfast, output_text, rule_pack_path, wait_until};
use crate::people;
use serde_json::{Value, json};

fn example_path(name: &str) -> String {
    std::fs::canonicalize(format!("../deploy/pipeline/{name}")).unwrap().display().to_string()
}

#[test]
fn pipeline_commands_validate_draw_and_test_topology_files() {
    for name in ["syslog.toml", "application.toml", "outbound.toml"] {
        for subcommand in ["check", "graph", "test"] {
            let output = holdfast(&["pipeline", subcommand, &example_path(name)]);
            assert!(output.status.success(), "{subcommand} {name}: {}", output_text(&output));
        }
    }
    let graph = holdfast(&["pipeline", "graph", &example_path("syslog.toml"), "--format", "mermaid"]);
    assert!(output_text(&graph).contains("n_firewall --> n_firewall-fields"), "{}", output_text(&graph));

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("t.toml");
    let text = std::fs::read_to_string(example_path("syslog.toml")).unwrap();
    std::fs::write(&path, text.replace("[\"firewall\"]\nformat", "[\"firewal\"]\nformat")).unwrap();
    let path = path.display().to_string();
    let checked = holdfast(&["pipeline", "check", &path, "--json"]);
    assert!(!checked.status.success());
    let report: Value = serde_json::from_slice(&checked.stdout).unwrap();
    let problem = report["findings"][0]["problem"].as_str().unwrap();
    assert!(problem.contains("did you mean 'firewall'"), "{report:#}");
    std::fs::write(&path, text.replace("activity_id = 5, \"src", "activity_id = 6, \"src")).unwrap();
    let tested = holdfast(&["pipeline", "test", &path]);
    assert!(!tested.status.success());
    assert!(output_text(&tested).contains("activity_id is 5, expected 6"), "{}", output_text(&tested));
}

const TOPOLOGY: &str = r#"
[sources.lines]
type = "file"
paths = ["lines.log"]
format = "syslog"
poll_milliseconds = 50

[sources.objects]
type = "file"
paths = ["objects.log"]
format = "ndjson"
poll_milliseconds = 50

[transforms.fields]
type = "parse"
inputs = ["objects"]
format = "json"

[sinks.detector]
inputs = ["lines", "fields"]

[sinks.alarms]
type = "directory"
inputs = ["alerts"]
folder = "alarms"
"#;

const AUDIT_TOPOLOGY: &str = r#"
[sinks.auditors]
type = "directory"
inputs = ["audit"]
folder = "told-NODE"
"#;

/// Returns the keys of the events that a node has sent, in order.
fn sent_event_keys(cluster: &TestCluster, node: &str) -> Vec<String> {
    let text = read_all_files(&cluster.path(&format!("told-{node}/event")));
    let line = |line: &str| Some(serde_json::from_str::<Value>(line).ok()?["key"].as_str()?.to_owned());
    text.lines().filter_map(line).collect()
}

#[tokio::test]
async fn audit_export_to_sink_resumes_on_another_node_after_crash() {
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "3"], |cluster| {
        for (_, node) in cluster.description.nodes() {
            let path = cluster.path(&format!("{}.toml", node.name));
            std::fs::write(&path, AUDIT_TOPOLOGY.replace("NODE", &node.name)).unwrap();
            let config = cluster.config_path(&node.name);
            let text = std::fs::read_to_string(&config).unwrap();
            std::fs::write(&config, format!("{text}\n[detection]\npipeline = \"{path}\"\n")).unwrap();
        }
    });
    let mut cluster = cluster.await;
    let nodes = ["eu-1", "eu-2", "eu-3"];
    let fail_login = async |cluster: &TestCluster, node: &str| {
        cluster.client(node).post("/v1/sessions", json!({"login": "mallory", "password": "Not-The-Password-1"})).await;
    };
    let find_sender = |cluster: &TestCluster, nodes: &[&'static str]| {
        nodes.iter().copied().find(|node| !sent_event_keys(cluster, node).is_empty())
    };
    let sender = wait_until("a node sends audit entries", async || find_sender(&cluster, &nodes)).await;
    // The read position after the first event is stored once two more events of the same log were sent.
    for _ in 0..2 {
        let before = sent_event_keys(&cluster, sender).len();
        fail_login(&cluster, sender).await;
        wait_until("the next entry", async || (sent_event_keys(&cluster, sender).len() > before).then_some(())).await;
    }
    let first = sent_event_keys(&cluster, sender).remove(0);
    cluster.kill(sender);
    let others: Vec<&str> = nodes.into_iter().filter(|node| *node != sender).collect();
    let next_sender = wait_until("another node sends audit entries", async || {
        fail_login(&cluster, others[0]).await;
        find_sender(&cluster, &others)
    })
    .await;
    assert!(!sent_event_keys(&cluster, next_sender).contains(&first), "the first entry is not sent again");
    cluster.assert_no_panic();
}

/// Returns the text of all files in a folder.
fn read_all_files(folder: &str) -> String {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| std::fs::read_to_string(entry.path()).ok()).collect()
}

#[tokio::test]
async fn pipeline_turns_log_lines_into_alerts_or_dead_letters() {
    let rules = rule_pack_path();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", &rules];
    let attack: String = (0..20)
        .map(|port| format!("<38>1 - h sshd 1 - - Failed password for root from 203.0.113.9 port {port} ssh2\n"))
        .collect();
    let cluster = TestCluster::start_configured(&arguments, |cluster| {
        std::fs::write(cluster.path("pipeline.toml"), TOPOLOGY).unwrap();
        std::fs::write(cluster.path("lines.log"), &attack).unwrap();
        std::fs::write(cluster.path("objects.log"), "{\"a\":1}\nno object\n").unwrap();
        let config = cluster.config_path("eu-1");
        let text = std::fs::read_to_string(&config).unwrap();
        let with_pipeline = format!("[detection]\npipeline = \"{}\"", cluster.path("pipeline.toml"));
        std::fs::write(&config, text.replace("[detection]", &with_pipeline)).unwrap();
    });
    let cluster = cluster.await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let alert: Value = wait_until("an alert", async || {
        let list = admin.get("/v1/alerts").await.assert_status(200).json();
        let is_ssh_alert = |alert: &&Value| alert["rule"].as_str().is_some_and(|rule| rule.starts_with("ssh"));
        list["alerts"].as_array()?.iter().find(is_ssh_alert).cloned()
    })
    .await;
    wait_until("the sink has the alert", async || {
        read_all_files(&cluster.path("alarms/alert")).contains(alert["id"].as_str()?).then_some(())
    })
    .await;
    for line in [
        "holdfast_pipeline_received_events_total{component=\"lines\"} 20",
        "holdfast_pipeline_dead_letter_events_total{component=\"fields\"} 1",
        "holdfast_pipeline_dropped_events_total{component=\"detector\"} 0",
    ] {
        wait_until(line, async || cluster.http_get("eu-1", "/metrics").await?.1.contains(line).then_some(())).await;
    }
    let data = cluster.path("nodes/eu-1/data");
    let list = || holdfast(&["pipeline", "dead-letters", "list", "--data", &data, "--json"]);
    let letters: Value = serde_json::from_slice(&list().stdout).unwrap();
    assert_eq!(
        (&letters[0]["letter"]["component"], &letters[0]["letter"]["code"]),
        (&"fields".into(), &"not_json".into())
    );
    let replayed = holdfast(&["pipeline", "dead-letters", "replay", "--data", &data, "--component", "fields"]);
    assert!(replayed.status.success(), "{}", output_text(&replayed));
    // The event is still not a JSON object.
    wait_until("the replayed event is a dead letter again", async || {
        let letters: Value = serde_json::from_slice(&list().stdout).ok()?;
        letters[0]["id"].as_str().filter(|id| *id == "1-2").map(|_| ())
    })
    .await;
    // The API reports the same.
    let status = admin.get("/v1/pipeline").await.assert_status(200).json();
    let component =
        |name: &str| status["components"].as_array().unwrap().iter().find(|item| item["name"] == name).unwrap();
    assert_eq!(
        (&component("lines")["counts"]["received"], &component("fields")["is_running"]),
        (&20.into(), &true.into())
    );
    let page = admin.get("/v1/pipeline/dead-letters?code=not_json").await.assert_status(200).json();
    assert_eq!((&page["total"], &page["letters"][0]["id"]), (&1.into(), &"1-2".into()));
    let post_action = async |post_action: &str, body: Value| {
        admin.post(&format!("/v1/pipeline/dead-letters/{post_action}"), body).await
    };
    post_action("replay", json!({"node": "eu-2", "all": true})).await.assert_problem(422, "invalid");
    post_action("replay", json!({"node": "eu-1", "ids": ["9-9"]})).await.assert_problem(404, "not-found");
    let result = post_action("replay", json!({"node": "eu-1", "ids": ["1-2"]})).await.assert_status(200).json();
    assert_eq!((&result["count"], &result["stay"]), (&1.into(), &0.into()));
    wait_until("the event is a dead letter for the third time", async || {
        let page = admin.get("/v1/pipeline/dead-letters").await.assert_status(200).json();
        page["letters"][0]["id"].as_str().filter(|id| *id == "1-3").map(|_| ())
    })
    .await;
    wait_until("the replay is audited with its user", async || {
        let list = admin.get("/v1/audit/entries?action=dead_letters.replay").await.assert_status(200).text;
        list.contains(&cluster.first_admin.login).then_some(())
    })
    .await;
    let dropped = holdfast(&["pipeline", "dead-letters", "drop", "--data", &data, "--all"]);
    assert!(dropped.status.success(), "{}", output_text(&dropped));
    assert_eq!(serde_json::from_slice::<Value>(&list().stdout).unwrap(), Value::Array(Vec::new()));
    wait_until("all actions on dead letters are audited", async || {
        for action in ["dead_letters.drop", "dead_letters.replay", "dead_letters.view"] {
            let list = admin.get(&format!("/v1/audit/entries?action={action}&limit=500")).await.assert_status(200).text;
            list.contains(action).then_some(())?;
        }
        Some(())
    })
    .await;
    cluster.assert_no_panic();
}

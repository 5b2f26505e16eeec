//! Incidents as a SOC works on them, over the API and the command line.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Two rules on events of a laboratory, which only tests send.
const RULES: &str = "title: A door was forced
id: 3f0c7a52-7f0c-4a4e-9a3e-0c7c4b1f2d01
logsource: {product: laboratory}
detection: {selection: {kind: forced}, condition: selection}
level: medium
tags: [attack.initial-access, attack.t1086]
---
title: A log was wiped
id: 3f0c7a52-7f0c-4a4e-9a3e-0c7c4b1f2d02
logsource: {product: laboratory}
detection: {selection: {kind: wiped}, condition: selection}
level: high
tags: [attack.impact]
";

/// A cluster with [`RULES`], and a session that may work on its incidents.
pub struct SocLab {
    pub cluster: TestCluster,
    pub soc: Client,
    rules: tempfile::TempDir,
}

impl SocLab {
    pub async fn start(nodes: &str) -> Self {
        Self::start_configured(nodes, |_| {}).await
    }

    pub async fn start_configured(nodes: &str, configure: impl Fn(&TestCluster)) -> Self {
        let rules = tempfile::TempDir::new().expect("a temporary folder can be created");
        std::fs::write(rules.path().join("laboratory.yml"), RULES).expect("a rule can be written");
        let path = rules.path().to_str().expect("the path is text");
        let cluster =
            TestCluster::start_configured(&["--regions", "eu", "--nodes", nodes, "--rules", path], configure).await;
        let soc = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
        Self { cluster, soc, rules }
    }

    /// Writes another file of rules.
    pub fn write_rules(&self, file: &str, text: &str) {
        std::fs::write(self.rules.path().join(file), text).expect("a rule can be written");
    }

    /// Returns a client of another node with this SOC's session.
    pub fn client(&self, name: &str) -> Client {
        self.cluster.client(name).with_token(self.soc.token.as_deref().expect("the SOC is logged in"))
    }

    /// Sends an event of this kind about a user.
    pub async fn send_event(&self, kind: &str, user: &str) {
        let event = json!({"product": "laboratory", "kind": kind, "user": {"name": user}, "message": format!("{kind} by {user}")});
        self.soc
            .request(Method::POST, "/v1/events")
            .body("application/x-ndjson", event.to_string())
            .send()
            .await
            .assert_status(202);
    }

    /// Returns the incident that concerns a user, once it has this many alerts.
    pub async fn wait_for_incident(&self, user: &str, alerts: u64) -> Value {
        let path = format!("/v1/incidents?entity=user:{user}");
        wait_until(&format!("an incident of {user}"), async || {
            let result = self.soc.get(&path).await.assert_status(200).json();
            result["incidents"].as_array()?.iter().find(|item| item["alert_count"] == alerts).cloned()
        })
        .await
    }

    pub async fn post_action(&self, id: &str, action: &str, body: Value) -> Value {
        self.soc.post(&format!("/v1/incidents/{id}/{action}"), body).await.assert_status(200).json()
    }

    /// Runs a command with this SOC's session. Returns whether it succeeded, and its output.
    pub fn run(&self, arguments: &[&str]) -> (bool, String) {
        let token = self.soc.token.clone().expect("the SOC is logged in");
        let connection =
            ["--api", self.soc.base_url(), "--ca", &self.cluster.path("ca.pem"), "--token", &token].map(str::to_owned);
        let all_arguments: Vec<&str> = arguments.iter().copied().chain(connection.iter().map(String::as_str)).collect();
        let output = holdfast(&all_arguments);
        (output.status.success(), output_text(&output))
    }
}

pub fn json_id(incident: &Value) -> String {
    incident["id"].as_str().expect("an incident has an id").to_owned()
}

pub fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the id of the last change of a kind in an incident's history.
fn last_change_id(incident: &Value, action: &str) -> String {
    let history = incident["history"].as_array().expect("an incident has a history");
    let entry =
        history.iter().rev().find(|note| note["act"] == action).unwrap_or_else(|| panic!("{action}: {incident:#}"));
    entry["id"].as_str().expect("a change has an id").to_owned()
}

#[tokio::test]
async fn incident_merge_and_split_can_be_undone() {
    let lab = SocLab::start("1").await;
    lab.send_event("forced", "ann").await;
    lab.send_event("wiped", "bob").await;
    let ann = lab.wait_for_incident("ann", 1).await;
    let bob = lab.wait_for_incident("bob", 1).await;
    let ann = json_id(&ann);
    let bob = json_id(&bob);
    let merged = lab.post_action(&ann, "merge", json!({"incidents": [bob], "why": "one night"})).await;
    assert_eq!((merged["alert_count"].clone(), merged["severity"].clone()), (json!(2), json!("high")));
    assert_eq!(merged["attack"]["renamed"][0], json!({"written": "T1086", "now": "T1059.001", "since": 7}));
    assert_eq!(lab.soc.get("/v1/incidents").await.json()["total"], 1, "only the merged incident is listed");
    let absorbed = lab.soc.get(&format!("/v1/incidents/{bob}")).await.assert_status(200).json();
    assert_eq!(absorbed["merged_into"], json!(ann));

    let undo = json!({"change": last_change_id(&merged, "merged"), "why": "two nights"});
    let unmerged = lab.post_action(&ann, "undo", undo.clone()).await;
    assert_eq!(unmerged["alert_count"], 1);
    lab.soc.post(&format!("/v1/incidents/{ann}/undo"), undo).await.assert_problem(409, "conflict");
    let remerged = lab.post_action(&ann, "merge", json!({"incidents": [bob]})).await;
    let wiped = remerged["alerts"].as_array().unwrap().iter().find(|alert| alert["severity"] == "high").unwrap();
    let split = lab.post_action(&ann, "split", json!({"alerts": [wiped["id"]]})).await;
    assert_eq!((split["alert_count"].clone(), split["severity"].clone()), (json!(1), json!("medium")));
    assert_eq!(lab.soc.get("/v1/incidents").await.json()["total"], 2);
    let rejoined = lab.post_action(&ann, "undo", json!({"change": last_change_id(&split, "split"), "why": "no"})).await;
    assert_eq!(rejoined["alert_count"], 2);

    let timeline = lab.soc.get(&format!("/v1/incidents/{ann}/timeline")).await.assert_status(200).json();
    let entries = timeline["moments"].as_array().unwrap();
    assert!(entries.is_sorted_by_key(|entry| entry["time_ms"].as_u64()));
    for kind in ["event", "alert", "act"] {
        assert!(entries.iter().any(|entry| entry["kind"] == kind), "{kind}: {timeline:#}");
    }
    for unknown_id in ["nonsense", &"0".repeat(32)] {
        lab.soc.get(&format!("/v1/incidents/{unknown_id}")).await.assert_problem(404, "not-found");
        lab.soc
            .post(&format!("/v1/incidents/{unknown_id}/acknowledge"), json!({}))
            .await
            .assert_problem(404, "not-found");
    }
    lab.soc
        .post(&format!("/v1/incidents/{ann}/merge"), json!({"incidents": [ann]}))
        .await
        .assert_problem(409, "conflict");
    lab.cluster.assert_no_panic();
}

#[tokio::test]
async fn risk_score_of_muted_incident_still_increases() {
    let lab = SocLab::start("1").await;
    let until_ms = now_ms() + 3_600_000;
    let soc = &lab.soc;
    let mute = json!({"entity": "user:ann", "until_ms": until_ms, "why": "a drill"});
    let mute = soc.post("/v1/mutes", mute).await.assert_status(201).json();
    soc.post("/v1/mutes", json!({"entity": "ann", "until_ms": until_ms, "why": "x"}))
        .await
        .assert_problem(422, "invalid");
    soc.post("/v1/mutes", json!({"rule": "r", "until_ms": 5, "why": "x"})).await.assert_problem(422, "invalid");
    lab.send_event("forced", "ann").await;
    let first = lab.wait_for_incident("ann", 1).await;
    assert_eq!(first["quiet_until_ms"], until_ms);
    lab.send_event("wiped", "ann").await;
    let second = lab.wait_for_incident("ann", 2).await;
    assert_eq!(second["quiet_until_ms"], until_ms);
    assert!(second["risk"].as_u64() > first["risk"].as_u64(), "{first:#} {second:#}");
    let details = soc.get(&format!("/v1/incidents/{}", json_id(&second))).await.json();
    let ann = details["graph"]["entities"].as_array().unwrap().iter().find(|item| item["name"] == "ann").unwrap();
    assert_eq!(ann["risk"], details["risk"]);
    let path = format!("/v1/mutes/{}", mute["id"].as_str().unwrap());
    soc.request(Method::DELETE, &path).send().await.assert_status(204);
    assert_eq!(lab.wait_for_incident("ann", 2).await["quiet_until_ms"], Value::Null);

    let muted = lab.post_action(&json_id(&second), "suppress", json!({"until_ms": until_ms, "why": "known"})).await;
    assert_eq!(muted["quiet_until_ms"], until_ms);
    // Risk decays over time, so it may differ by a point between the two reads. Muting must not change it.
    let points = |incident: &Value| incident["risk"].as_u64().expect("a risk is a number");
    assert!(points(&muted).abs_diff(points(&details)) <= 1, "{muted:#} {details:#}");
}

#[tokio::test]
async fn closing_incident_fails_with_running_deadline_or_stale_etag() {
    let lab = SocLab::start("1").await;
    lab.send_event("forced", "ann").await;
    let id = json_id(&lab.wait_for_incident("ann", 1).await);
    let path = format!("/v1/incidents/{id}");
    let stale = lab.soc.get(&path).await.assert_status(200);
    let started = lab.post_action(&id, "clocks", json!({"clock": "gdpr_authority", "subject": "CNIL"})).await;
    assert_eq!((started["clocks"][0]["state"].clone(), started["priority"].clone()), (json!("running"), json!("high")));
    let processor = json!({"clock": "processor_notice", "subject": "acme", "limit_hours": 12});
    let due_ms = lab.post_action(&id, "clocks", processor).await["due_ms"].as_u64().unwrap();
    assert!(due_ms <= now_ms() + 12 * 3_600_000);
    let too_long = json!({"clock": "nis2_early_warning", "subject": "CSIRT", "limit_hours": 48});
    lab.soc.post(&format!("{path}/clocks"), too_long).await.assert_problem(422, "invalid");

    let close = json!({"cause": "a drill", "actions": "told them"});
    lab.soc.post(&format!("{path}/close"), close.clone()).await.assert_problem(409, "conflict");
    let met = json!({"clock": "gdpr_authority", "subject": "CNIL", "reference": "CNIL-7"});
    assert_eq!(lab.post_action(&id, "clocks/met", met).await["clocks"][0]["reference"], "CNIL-7");
    let stopped = json!({"clock": "processor_notice", "subject": "acme", "why": "no data of theirs"});
    lab.post_action(&id, "clocks/stopped", stopped).await;
    let close_if_match = |etag: String| {
        let request = lab.soc.request(Method::POST, &format!("{path}/close")).header("if-match", &etag);
        request.json(&close).send()
    };
    close_if_match(stale.header("etag").to_owned()).await.assert_problem(412, "precondition-failed");
    let current_etag = lab.soc.get(&path).await.header("etag").to_owned();
    assert_eq!(close_if_match(current_etag).await.assert_status(200).json()["status"], "closed");
    let reopened = lab.soc.post(&format!("{path}/status"), json!({"status": "in_progress"})).await;
    reopened.assert_problem(422, "invalid");
    lab.post_action(&id, "status", json!({"status": "in_progress", "why": "it goes on"})).await;
}

#[tokio::test]
async fn cli_handles_incident_from_acknowledgement_to_closure() {
    let lab = SocLab::start("1").await;
    lab.send_event("forced", "ann").await;
    lab.send_event("wiped", "bob").await;
    let ann = lab.wait_for_incident("ann", 1).await;
    let bob = lab.wait_for_incident("bob", 1).await;
    let ann = json_id(&ann);
    let bob = json_id(&bob);
    let run = |arguments: &[&str]| {
        let (succeeded, text) = lab.run(&[&["incidents"], arguments].concat());
        assert!(succeeded, "{arguments:?}: {text}");
        text
    };
    let (succeeded, screen) = lab.run(&["soc", "--once"]);
    assert!(
        succeeded && screen.contains("2 incidents: open, by priority") && screen.contains("A log was wiped"),
        "{screen}"
    );
    let (succeeded, screen) = lab.run(&["soc", "--once", "--incident", &ann[..8]]);
    assert!(succeeded && screen.contains("A door was forced") && screen.contains("not acknowledged"), "{screen}");
    let list = run(&["list", "--sort", "severity"]);
    assert!(list.contains("A log was wiped") && list.contains(&ann[..8]) && list.contains("bob"), "{list}");
    run(&["ack", &ann[..8], &bob[..8]]);
    let events = run(&["events", &ann[..8]]);
    assert!(events.contains("forced by ann") && !events.contains("wiped by bob"), "{events}");
    run(&["assign", &ann[..8], "eve"]);
    run(&["comment", &ann[..8], "seen before"]);
    run(&["severity", &ann, "critical", "--why", "it is the vault"]);
    run(&["status", &ann, "on_hold"]);
    run(&["merge", &ann[..8], &bob[..8]]);
    let shown: Value = serde_json::from_str(&run(&["show", &ann, "--json"])).expect("--json prints JSON");
    run(&["undo", &ann, &last_change_id(&shown, "merged"), "--why", "not the same"]);
    run(&["clock", "start", &ann, "nis2_early_warning", "CSIRT", "--aware", "2020-01-01T00:00:00Z"]);
    assert!(run(&["list"]).contains("OVERDUE"));
    run(&["clock", "met", &ann, "nis2_early_warning", "CSIRT", "--reference", "C-1"]);
    run(&["suppress", &ann, "--for", "2h", "--why", "known"]);
    run(&["suppress", "--entity", "user:bob", "--for", "30m", "--why", "a drill"]);
    assert!(run(&["suppressed"]).contains("user:bob"));
    assert!(run(&["timeline", &ann]).contains("seen before"));
    run(&["close", &ann, "--cause", "a drill", "--actions", "none"]);
    let shown = run(&["show", &ann]);
    for expected in ["closed", "critical", "eve", "met_late", "Cause: a drill", "T1059.001"] {
        assert!(shown.contains(expected), "{expected}: {shown}");
    }
    let (succeeded, text) = lab.run(&["incidents", "show", "zz"]);
    assert!(!succeeded && text.contains("no incident's id begins with"), "{text}");
}

#[tokio::test]
async fn cli_refuses_to_close_incident_that_changed_since_it_was_shown() {
    let lab = SocLab::start("1").await;
    let run = |line: &str| lab.run(&Vec::from_iter(["incidents"].into_iter().chain(line.split(' '))));
    lab.send_event("forced", "ann").await;
    lab.send_event("forced", "bob").await;
    let ann = json_id(&lab.wait_for_incident("ann", 1).await);
    let bob = json_id(&lab.wait_for_incident("bob", 1).await);
    assert!(run("list").1.contains("2 × "));
    lab.send_event("forced", "eve").await;
    let eve = json_id(&lab.wait_for_incident("eve", 1).await);
    let event =
        json!({"product": "laboratory", "kind": "forced", "user": {"name": "ann"}, "device": {"hostname": "vault"}});
    lab.soc
        .request(Method::POST, "/v1/events")
        .body("application/x-ndjson", event.to_string())
        .send()
        .await
        .assert_status(202);
    lab.wait_for_incident("ann", 2).await;

    let close = format!("close {ann} --alike --cause tests --actions none");
    let (succeeded, text) = run(&close);
    assert!(!succeeded && text.contains("since you saw it"), "{text}");
    assert!(run(&format!("show {ann}")).1.contains("vault"));
    let (succeeded, text) = run(&close);
    assert!(succeeded && text.contains(&format!("as they are now: {eve}.")), "{text}");
    for (id, status) in [(&ann, "closed"), (&bob, "closed"), (&eve, "new")] {
        assert_eq!(lab.soc.get(&format!("/v1/incidents/{id}")).await.assert_status(200).json()["status"], status);
    }

    assert!(run("list").0);
    lab.send_event("wiped", "mallory").await;
    let other = json_id(&lab.wait_for_incident("mallory", 1).await);
    let merged = lab.post_action(&other, "merge", json!({"incidents": [eve]})).await;
    let (succeeded, text) = run(&format!("ack {eve}"));
    assert!(!succeeded && text.contains("was merged into"), "{text}");
    let (succeeded, text) = run(&format!("split {other} {:.8}", json_id(&merged["alerts"][0])));
    assert!(succeeded, "{text}");
}

#[tokio::test]
async fn incident_omits_unrelated_events_that_merely_contain_user_name() {
    let lab = SocLab::start("1").await;
    let (succeeded, text) = lab.run(&["controls", "setup"]);
    assert!(succeeded, "{text}");
    wait_until("the node observes its root key", async || {
        let (_, result) = lab.run(&["events", "search", "root", "--json"]);
        result.contains("observations/root-key").then_some(())
    })
    .await;
    lab.send_event("forced", "root").await;
    let id = json_id(&lab.wait_for_incident("root", 1).await);
    let (_, events) = lab.run(&["incidents", "events", &id, "--json"]);
    assert!(events.contains("forced by root") && !events.contains("observations/root-key"), "{events}");
}

#[tokio::test]
async fn incident_includes_processes_started_on_its_host_at_same_time() {
    let lab = SocLab::start("1").await;
    let time_ms = now_ms();
    let process = |time, name| json!({"type": "EXECVE", "time": time, "device": {"hostname": "web"}, "message": name});
    let mut forced = json!({"product": "laboratory", "kind": "forced", "time": time_ms, "user": {"name": "ann"}});
    forced["device"] = json!({"hostname": "web"});
    let lines = format!("{}\n{}\n{forced}", process(time_ms - 60_000, "earlier"), process(time_ms, "meanwhile"));
    lab.soc.request(Method::POST, "/v1/events").body("application/x-ndjson", lines).send().await.assert_status(202);
    let id = json_id(&lab.wait_for_incident("ann", 1).await);
    let (_, events) = lab.run(&["incidents", "events", &id, "--json"]);
    assert!(events.contains("meanwhile") && !events.contains("earlier"), "{events}");
}

#[tokio::test]
async fn search_for_ip_address_does_not_match_longer_addresses() {
    let lab = SocLab::start("1").await;
    for name in ["10.0.0.7:22", "for%2010.0.0.7", "10.0.0.70", "110.0.0.7"] {
        lab.send_event("seen", name).await;
    }
    for (text, count) in [("10.0.0.7", 2), ("10.0.0.7*", 4)] {
        let (_, result) = lab.run(&["events", "search", "product:laboratory", text, "--json"]);
        assert_eq!(
            serde_json::from_str::<Value>(&result).unwrap()["rows"].as_array().unwrap().len(),
            count,
            "{result}"
        );
    }
}

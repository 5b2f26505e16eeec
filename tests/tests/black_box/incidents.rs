//! Incidents as a SOC works on them, over the API and the command line.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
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
pub struct Laboratory {
    pub bed: Bed,
    pub soc: Client,
    rules: tempfile::TempDir,
}

impl Laboratory {
    pub async fn start(nodes: &str) -> Self {
        Self::start_changed(nodes, |_| {}).await
    }

    pub async fn start_changed(nodes: &str, change: impl Fn(&Bed)) -> Self {
        let rules = tempfile::TempDir::new().expect("a temporary folder can be created");
        std::fs::write(rules.path().join("laboratory.yml"), RULES).expect("a rule can be written");
        let path = rules.path().to_str().expect("the path is text");
        let bed = Bed::start_changed(&["--regions", "eu", "--nodes", nodes, "--rules", path], change).await;
        let soc = people::first(&bed, &bed.client("eu-1")).await;
        Self { bed, soc, rules }
    }

    /// Writes another file of rules.
    pub fn write_rules(&self, file: &str, text: &str) {
        std::fs::write(self.rules.path().join(file), text).expect("a rule can be written");
    }

    /// Returns a client of another node with this SOC's session.
    pub fn client(&self, name: &str) -> Client {
        self.bed.client(name).with(self.soc.token.as_deref().expect("the SOC is logged in"))
    }

    /// Sends an event of this kind about a user.
    pub async fn happens(&self, kind: &str, user: &str) {
        let event = json!({"product": "laboratory", "kind": kind, "user": {"name": user}, "message": format!("{kind} by {user}")});
        self.soc.ask(Method::POST, "/v1/events").body("application/x-ndjson", event.to_string()).send().await.is(202);
    }

    /// Returns the incident that concerns a user, once it has this many alerts.
    pub async fn incident(&self, user: &str, alerts: u64) -> Value {
        let path = format!("/v1/incidents?entity=user:{user}");
        until(&format!("an incident of {user}"), async || {
            let found = self.soc.get(&path).await.is(200).json();
            found["incidents"].as_array()?.iter().find(|one| one["alert_count"] == alerts).cloned()
        })
        .await
    }

    pub async fn act(&self, id: &str, act: &str, body: Value) -> Value {
        self.soc.post(&format!("/v1/incidents/{id}/{act}"), body).await.is(200).json()
    }

    /// Runs a command with this SOC's session. Returns whether it succeeded, and its output.
    pub fn command(&self, arguments: &[&str]) -> (bool, String) {
        let token = self.soc.token.clone().expect("the SOC is logged in");
        let reach = ["--api", self.soc.base(), "--ca", &self.bed.path("ca.pem"), "--token", &token].map(str::to_owned);
        let all: Vec<&str> = arguments.iter().copied().chain(reach.iter().map(String::as_str)).collect();
        let output = holdfast(&all);
        (output.status.success(), said(&output))
    }
}

pub fn id_of(incident: &Value) -> String {
    incident["id"].as_str().expect("an incident has an id").to_owned()
}

pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the id of the last change of a kind in an incident's history.
fn change(incident: &Value, act: &str) -> String {
    let history = incident["history"].as_array().expect("an incident has a history");
    let found = history.iter().rev().find(|note| note["act"] == act).unwrap_or_else(|| panic!("{act}: {incident:#}"));
    found["id"].as_str().expect("a change has an id").to_owned()
}

#[tokio::test]
async fn incidents_are_merged_split_and_parted_again() {
    let laboratory = Laboratory::start("1").await;
    laboratory.happens("forced", "ann").await;
    laboratory.happens("wiped", "bob").await;
    let ann = laboratory.incident("ann", 1).await;
    let bob = laboratory.incident("bob", 1).await;
    let ann = id_of(&ann);
    let bob = id_of(&bob);
    let merged = laboratory.act(&ann, "merge", json!({"incidents": [bob], "why": "one night"})).await;
    assert_eq!((merged["alert_count"].clone(), merged["severity"].clone()), (json!(2), json!("high")));
    assert_eq!(merged["attack"]["renamed"][0], json!({"written": "T1086", "now": "T1059.001", "since": 7}));
    assert_eq!(laboratory.soc.get("/v1/incidents").await.json()["total"], 1, "only the merged incident is listed");
    let gone = laboratory.soc.get(&format!("/v1/incidents/{bob}")).await.is(200).json();
    assert_eq!(gone["merged_into"], json!(ann));

    let undo = json!({"change": change(&merged, "merged"), "why": "two nights"});
    let parted = laboratory.act(&ann, "undo", undo.clone()).await;
    assert_eq!(parted["alert_count"], 1);
    laboratory.soc.post(&format!("/v1/incidents/{ann}/undo"), undo).await.problem(409, "conflict");
    let again = laboratory.act(&ann, "merge", json!({"incidents": [bob]})).await;
    let wiped = again["alerts"].as_array().unwrap().iter().find(|alert| alert["severity"] == "high").unwrap();
    let split = laboratory.act(&ann, "split", json!({"alerts": [wiped["id"]]})).await;
    assert_eq!((split["alert_count"].clone(), split["severity"].clone()), (json!(1), json!("medium")));
    assert_eq!(laboratory.soc.get("/v1/incidents").await.json()["total"], 2);
    let whole = laboratory.act(&ann, "undo", json!({"change": change(&split, "split"), "why": "no"})).await;
    assert_eq!(whole["alert_count"], 2);

    let timeline = laboratory.soc.get(&format!("/v1/incidents/{ann}/timeline")).await.is(200).json();
    let moments = timeline["moments"].as_array().unwrap();
    assert!(moments.is_sorted_by_key(|moment| moment["time_ms"].as_u64()));
    for kind in ["event", "alert", "act"] {
        assert!(moments.iter().any(|moment| moment["kind"] == kind), "{kind}: {timeline:#}");
    }
    for nonsense in ["nonsense", &"0".repeat(32)] {
        laboratory.soc.get(&format!("/v1/incidents/{nonsense}")).await.problem(404, "not-found");
        laboratory
            .soc
            .post(&format!("/v1/incidents/{nonsense}/acknowledge"), json!({}))
            .await
            .problem(404, "not-found");
    }
    laboratory
        .soc
        .post(&format!("/v1/incidents/{ann}/merge"), json!({"incidents": [ann]}))
        .await
        .problem(409, "conflict");
    laboratory.bed.assert_no_panic();
}

#[tokio::test]
async fn what_is_suppressed_still_becomes_riskier() {
    let laboratory = Laboratory::start("1").await;
    let until_ms = now_ms() + 3_600_000;
    let soc = &laboratory.soc;
    let mute = json!({"entity": "user:ann", "until_ms": until_ms, "why": "a drill"});
    let mute = soc.post("/v1/mutes", mute).await.is(201).json();
    soc.post("/v1/mutes", json!({"entity": "ann", "until_ms": until_ms, "why": "x"})).await.problem(422, "invalid");
    soc.post("/v1/mutes", json!({"rule": "r", "until_ms": 5, "why": "x"})).await.problem(422, "invalid");
    laboratory.happens("forced", "ann").await;
    let first = laboratory.incident("ann", 1).await;
    assert_eq!(first["quiet_until_ms"], until_ms);
    laboratory.happens("wiped", "ann").await;
    let second = laboratory.incident("ann", 2).await;
    assert_eq!(second["quiet_until_ms"], until_ms);
    assert!(second["risk"].as_u64() > first["risk"].as_u64(), "{first:#} {second:#}");
    let whole = soc.get(&format!("/v1/incidents/{}", id_of(&second))).await.json();
    let ann = whole["graph"]["entities"].as_array().unwrap().iter().find(|one| one["name"] == "ann").unwrap();
    assert_eq!(ann["risk"], whole["risk"]);
    let path = format!("/v1/mutes/{}", mute["id"].as_str().unwrap());
    soc.ask(Method::DELETE, &path).send().await.is(204);
    assert_eq!(laboratory.incident("ann", 2).await["quiet_until_ms"], Value::Null);

    let rest = laboratory.act(&id_of(&second), "suppress", json!({"until_ms": until_ms, "why": "known"})).await;
    assert_eq!(rest["quiet_until_ms"], until_ms);
    // Risk decays over time, so it may differ by a point between the two reads. Muting must not change it.
    let points = |of: &Value| of["risk"].as_u64().expect("a risk is a number");
    assert!(points(&rest).abs_diff(points(&whole)) <= 1, "{rest:#} {whole:#}");
}

#[tokio::test]
async fn an_incident_with_an_open_duty_is_not_closed_and_an_update_is_not_lost() {
    let laboratory = Laboratory::start("1").await;
    laboratory.happens("forced", "ann").await;
    let id = id_of(&laboratory.incident("ann", 1).await);
    let at = format!("/v1/incidents/{id}");
    let seen = laboratory.soc.get(&at).await.is(200);
    let started = laboratory.act(&id, "clocks", json!({"clock": "gdpr_authority", "subject": "CNIL"})).await;
    assert_eq!((started["clocks"][0]["state"].clone(), started["priority"].clone()), (json!("running"), json!("high")));
    let processor = json!({"clock": "processor_notice", "subject": "acme", "limit_hours": 12});
    let due_ms = laboratory.act(&id, "clocks", processor).await["due_ms"].as_u64().unwrap();
    assert!(due_ms <= now_ms() + 12 * 3_600_000);
    let too_long = json!({"clock": "nis2_early_warning", "subject": "CSIRT", "limit_hours": 48});
    laboratory.soc.post(&format!("{at}/clocks"), too_long).await.problem(422, "invalid");

    let close = json!({"cause": "a drill", "actions": "told them"});
    laboratory.soc.post(&format!("{at}/close"), close.clone()).await.problem(409, "conflict");
    let met = json!({"clock": "gdpr_authority", "subject": "CNIL", "reference": "CNIL-7"});
    assert_eq!(laboratory.act(&id, "clocks/met", met).await["clocks"][0]["reference"], "CNIL-7");
    let stopped = json!({"clock": "processor_notice", "subject": "acme", "why": "no data of theirs"});
    laboratory.act(&id, "clocks/stopped", stopped).await;
    let as_seen = |tag: String| {
        let ask = laboratory.soc.ask(Method::POST, &format!("{at}/close")).header("if-match", &tag);
        ask.json(&close).send()
    };
    as_seen(seen.header("etag").to_owned()).await.problem(412, "precondition-failed");
    let now = laboratory.soc.get(&at).await.header("etag").to_owned();
    assert_eq!(as_seen(now).await.is(200).json()["status"], "closed");
    let reopened = laboratory.soc.post(&format!("{at}/status"), json!({"status": "in_progress"})).await;
    reopened.problem(422, "invalid");
    laboratory.act(&id, "status", json!({"status": "in_progress", "why": "it goes on"})).await;
}

#[tokio::test]
async fn an_incident_is_worked_on_from_the_command_line() {
    let laboratory = Laboratory::start("1").await;
    laboratory.happens("forced", "ann").await;
    laboratory.happens("wiped", "bob").await;
    let ann = laboratory.incident("ann", 1).await;
    let bob = laboratory.incident("bob", 1).await;
    let ann = id_of(&ann);
    let bob = id_of(&bob);
    let run = |arguments: &[&str]| {
        let (done, text) = laboratory.command(&[&["incidents"], arguments].concat());
        assert!(done, "{arguments:?}: {text}");
        text
    };
    let (done, screen) = laboratory.command(&["soc", "--once"]);
    assert!(
        done && screen.contains("2 incidents: open, by priority") && screen.contains("A log was wiped"),
        "{screen}"
    );
    let (done, screen) = laboratory.command(&["soc", "--once", "--incident", &ann[..8]]);
    assert!(done && screen.contains("A door was forced") && screen.contains("not acknowledged"), "{screen}");
    let list = run(&["list", "--sort", "severity"]);
    assert!(list.contains("A log was wiped") && list.contains(&ann[..8]) && list.contains("bob"), "{list}");
    run(&["ack", &ann[..8], &bob[..8]]);
    let around = run(&["events", &ann[..8]]);
    assert!(around.contains("forced by ann") && !around.contains("wiped by bob"), "{around}");
    run(&["assign", &ann[..8], "eve"]);
    run(&["comment", &ann[..8], "seen before"]);
    run(&["severity", &ann, "critical", "--why", "it is the vault"]);
    run(&["status", &ann, "on_hold"]);
    run(&["merge", &ann[..8], &bob[..8]]);
    let shown: Value = serde_json::from_str(&run(&["show", &ann, "--json"])).expect("--json prints JSON");
    run(&["undo", &ann, &change(&shown, "merged"), "--why", "not the same"]);
    run(&["clock", "start", &ann, "nis2_early_warning", "CSIRT", "--aware", "2020-01-01T00:00:00Z"]);
    assert!(run(&["list"]).contains("OVERDUE"));
    run(&["clock", "met", &ann, "nis2_early_warning", "CSIRT", "--reference", "C-1"]);
    run(&["suppress", &ann, "--for", "2h", "--why", "known"]);
    run(&["suppress", "--entity", "user:bob", "--for", "30m", "--why", "a drill"]);
    assert!(run(&["suppressed"]).contains("user:bob"));
    assert!(run(&["timeline", &ann]).contains("seen before"));
    run(&["close", &ann, "--cause", "a drill", "--actions", "none"]);
    let shown = run(&["show", &ann]);
    for expect in ["closed", "critical", "eve", "met_late", "Cause: a drill", "T1059.001"] {
        assert!(shown.contains(expect), "{expect}: {shown}");
    }
    let (done, text) = laboratory.command(&["incidents", "show", "zz"]);
    assert!(!done && text.contains("no incident's id begins with"), "{text}");
}

#[tokio::test]
async fn a_verdict_covers_only_what_the_command_line_has_shown() {
    let laboratory = Laboratory::start("1").await;
    let run = |words: &str| laboratory.command(&Vec::from_iter(["incidents"].into_iter().chain(words.split(' '))));
    laboratory.happens("forced", "ann").await;
    laboratory.happens("forced", "bob").await;
    let ann = id_of(&laboratory.incident("ann", 1).await);
    let bob = id_of(&laboratory.incident("bob", 1).await);
    assert!(run("list").1.contains("2 × "));
    laboratory.happens("forced", "eve").await;
    let eve = id_of(&laboratory.incident("eve", 1).await);
    let event =
        json!({"product": "laboratory", "kind": "forced", "user": {"name": "ann"}, "device": {"hostname": "vault"}});
    laboratory.soc.ask(Method::POST, "/v1/events").body("application/x-ndjson", event.to_string()).send().await.is(202);
    laboratory.incident("ann", 2).await;

    let close = format!("close {ann} --alike --cause tests --actions none");
    let (done, text) = run(&close);
    assert!(!done && text.contains("since you saw it"), "{text}");
    assert!(run(&format!("show {ann}")).1.contains("vault"));
    let (done, text) = run(&close);
    assert!(done && text.contains(&format!("as they are now: {eve}.")), "{text}");
    for (id, status) in [(&ann, "closed"), (&bob, "closed"), (&eve, "new")] {
        assert_eq!(laboratory.soc.get(&format!("/v1/incidents/{id}")).await.is(200).json()["status"], status);
    }

    assert!(run("list").0);
    laboratory.happens("wiped", "mallory").await;
    let other = id_of(&laboratory.incident("mallory", 1).await);
    let merged = laboratory.act(&other, "merge", json!({"incidents": [eve]})).await;
    let (done, text) = run(&format!("ack {eve}"));
    assert!(!done && text.contains("was merged into"), "{text}");
    let (done, text) = run(&format!("split {other} {:.8}", id_of(&merged["alerts"][0])));
    assert!(done, "{text}");
}

#[tokio::test]
async fn the_events_of_a_user_lack_the_observations_that_contain_the_name() {
    let laboratory = Laboratory::start("1").await;
    let (done, text) = laboratory.command(&["controls", "setup"]);
    assert!(done, "{text}");
    until("the node observes its root key", async || {
        let (_, found) = laboratory.command(&["events", "search", "root", "--json"]);
        found.contains("observations/root-key").then_some(())
    })
    .await;
    laboratory.happens("forced", "root").await;
    let id = id_of(&laboratory.incident("root", 1).await);
    let (_, around) = laboratory.command(&["incidents", "events", &id, "--json"]);
    assert!(around.contains("forced by root") && !around.contains("observations/root-key"), "{around}");
}

#[tokio::test]
async fn the_events_have_the_processes_of_the_host_during_the_incident() {
    let laboratory = Laboratory::start("1").await;
    let at_ms = now_ms();
    let process = |time, name| json!({"type": "EXECVE", "time": time, "device": {"hostname": "web"}, "message": name});
    let mut forced = json!({"product": "laboratory", "kind": "forced", "time": at_ms, "user": {"name": "ann"}});
    forced["device"] = json!({"hostname": "web"});
    let lines = format!("{}\n{}\n{forced}", process(at_ms - 60_000, "earlier"), process(at_ms, "meanwhile"));
    laboratory.soc.ask(Method::POST, "/v1/events").body("application/x-ndjson", lines).send().await.is(202);
    let id = id_of(&laboratory.incident("ann", 1).await);
    let (_, around) = laboratory.command(&["incidents", "events", &id, "--json"]);
    assert!(around.contains("meanwhile") && !around.contains("earlier"), "{around}");
}

#[tokio::test]
async fn an_address_is_not_found_inside_another() {
    let laboratory = Laboratory::start("1").await;
    for name in ["10.0.0.7:22", "for%2010.0.0.7", "10.0.0.70", "110.0.0.7"] {
        laboratory.happens("seen", name).await;
    }
    for (text, count) in [("10.0.0.7", 2), ("10.0.0.7*", 4)] {
        let (_, found) = laboratory.command(&["events", "search", "product:laboratory", text, "--json"]);
        assert_eq!(serde_json::from_str::<Value>(&found).unwrap()["rows"].as_array().unwrap().len(), count, "{found}");
    }
}

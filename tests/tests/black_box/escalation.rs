//! Escalation: users are paged until somebody acknowledges, whichever node fails. Tickets are sent to another system.

use crate::harness::{TestCluster, wait_until};
use crate::incidents::{SocLab, json_id};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The received notifications by topic and idempotency key, each with its number of deliveries and its body.
type ReceivedNotifications = Arc<Mutex<BTreeMap<(String, String), (u32, Value)>>>;

const POLICY: &str = "version = 1
[[person]]
login = \"ann\"
email = \"ann@example.org\"
[[person]]
login = \"bob\"
email = \"bob@example.org\"
[[team]]
name = \"soc\"
members = [\"ann\", \"bob\"]
[[schedule]]
name = \"primary\"
time_zone = \"UTC\"
[[schedule.layer]]
members = [\"ann\"]
from = \"2020-01-01\"
hand_over = \"00:00\"
every_days = 7
[[policy]]
name = \"all\"
severity_min = \"medium\"
repeats = 1
fallback = [\"team:soc\"]
[[policy.step]]
notify = [\"schedule:primary\"]
acknowledge_within = \"10s\"
[[policy.step]]
notify = [\"team:soc\"]
acknowledge_within = \"24h\"
";

/// A webhook receiver.
struct WebhookReceiver {
    address: SocketAddr,
    received: ReceivedNotifications,
}

impl WebhookReceiver {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it listens");
        let received = ReceivedNotifications::default();
        let shared = Arc::clone(&received);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_connection(stream, Arc::clone(&shared)));
            }
        });
        Self { address, received }
    }

    /// Configures every node of a cluster to send notifications to this receiver.
    fn configure(&self, cluster: &TestCluster) {
        let secret = cluster.path("webhook.secret");
        std::fs::write(&secret, "a secret of a test").expect("a secret can be written");
        for (_, node) in cluster.description.nodes() {
            let path = cluster.config_path(&node.name);
            let text = std::fs::read_to_string(&path).expect("a configuration can be read");
            let webhook =
                format!("[detection]\nwebhook = {{ url = \"http://{}/\", secret = \"{secret}\" }}", self.address);
            assert!(text.contains("[detection]"), "{text}");
            std::fs::write(&path, text.replace("[detection]", &webhook)).expect("a configuration can be written");
        }
    }

    fn bodies(&self, topic: &str) -> Vec<Value> {
        let received = self.received.lock().unwrap();
        received
            .iter()
            .filter(|((received_topic, _), _)| received_topic == topic)
            .map(|(_, (_, body))| body.clone())
            .collect()
    }

    /// Returns the pages that were sent, as round, step and target.
    fn pages(&self) -> BTreeSet<(u64, u64, String)> {
        let number = |page: &Value, name: &str| page[name].as_u64().unwrap_or_default();
        let step_and_target = |page: &Value| {
            let target = page["target"].as_str().unwrap_or_default().to_owned();
            (number(page, "round"), number(page, "step"), target)
        };
        self.bodies("page").iter().map(step_and_target).collect()
    }
}

async fn serve_connection(mut stream: TcpStream, received: ReceivedNotifications) -> Option<()> {
    let mut bytes = Vec::new();
    loop {
        let head = loop {
            if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
                break String::from_utf8_lossy(&bytes.drain(..end + 4).collect::<Vec<u8>>()).to_lowercase();
            }
            if stream.read_buf(&mut bytes).await.ok()? == 0 {
                return None;
            }
        };
        let header = |name: &str| {
            let line = head.lines().find_map(|line| line.strip_prefix(&format!("{name}: ")));
            line.unwrap_or_default().to_owned()
        };
        let length: usize = header("content-length").parse().ok()?;
        while bytes.len() < length {
            if stream.read_buf(&mut bytes).await.ok()? == 0 {
                return None;
            }
        }
        let notification: Value =
            serde_json::from_slice(&bytes.drain(..length).collect::<Vec<u8>>()).unwrap_or_default();
        let key = (notification["topic"].as_str().unwrap_or_default().to_owned(), header("idempotency-key"));
        received.lock().unwrap().entry(key).or_insert((0, notification["body"].clone())).0 += 1;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.ok()?;
    }
}

/// Returns the node that holds the lease of a task.
async fn lease_holder(lab: &SocLab, alive: &[&str], task: &str) -> String {
    wait_until("a live node holds the lease", async || {
        for name in alive {
            let client = lab.client(name);
            let status = client.request(Method::GET, "/v1/cluster/status").try_send().await.ok()?.json();
            let leases = status["duties"].as_array().cloned().unwrap_or_default();
            let node = leases.iter().find(|item| item["duty"] == task)?["node"].as_str()?.to_owned();
            if alive.contains(&node.as_str()) {
                return Some(node);
            }
        }
        None
    })
    .await
}

#[tokio::test]
async fn escalation_survives_node_failure_without_duplicate_pages() {
    let webhook = WebhookReceiver::start().await;
    let mut lab = SocLab::start_configured("3", |cluster| webhook.configure(cluster)).await;
    let policy = json!({"text": POLICY, "why": "a drill"});
    lab.soc.put("/v1/escalation/policy", policy.clone()).await.assert_status(200);
    lab.soc.put("/v1/escalation/policy", policy).await.assert_problem(428, "precondition-required");
    let broken = json!({"text": POLICY.replace("team:soc", "team:nobody")});
    let refused = lab.soc.request(Method::PUT, "/v1/escalation/policy").header("if-match", "\"1\"").json(&broken);
    let refused = refused.send().await.assert_problem(422, "invalid").json();
    assert!(
        refused["violations"][0]["at"].as_str().is_some_and(|location| location.starts_with("line ")),
        "{refused:#}"
    );
    assert_eq!(lab.soc.get("/v1/escalation/on-call").await.json()["schedules"][0]["login"], "ann");

    lab.send_event("forced", "mallory").await;
    let first = (1, 1, String::from("schedule:primary"));
    wait_until("ann is paged", async || webhook.pages().contains(&first).then_some(())).await;
    let nodes = ["eu-1", "eu-2", "eu-3"];
    let paging_node = lease_holder(&lab, &nodes, "escalation").await;
    lab.cluster.kill(&paging_node);
    let alive: Vec<&str> = nodes.into_iter().filter(|name| *name != paging_node).collect();
    lab.soc = lab.client(alive[0]);
    let second: BTreeSet<_> = ["ann", "bob"].map(|login| (1, 2, format!("team:soc/{login}"))).into();
    wait_until("the team is paged", async || second.is_subset(&webhook.pages()).then_some(())).await;
    let mut expected = second.clone();
    expected.insert(first);
    assert_eq!(webhook.pages(), expected);
    assert_eq!(webhook.bodies("page").len(), 3, "each step has one key for each recipient");

    let id = json_id(&lab.wait_for_incident("mallory", 1).await);
    lab.post_action(&id, "acknowledge", json!({})).await;
    let stopped = wait_until("the escalation stops", async || {
        let list = lab.soc.get("/v1/escalations").await.assert_status(200).json();
        list["escalations"].get(0).filter(|item| item["standing"] == "stopped").cloned()
    });
    let stopped = stopped.await;
    assert_eq!((stopped["stopped_by"].clone(), stopped["sent"].clone()), (json!("acknowledged"), json!(3)));
    let timeline = lab.soc.get(&format!("/v1/incidents/{id}/timeline")).await.json();
    let received =
        timeline["moments"].as_array().unwrap().iter().filter(|item| item["note"]["act"] == "notified").count();
    assert_eq!(received, 3, "the incident's timeline lists each page");
    lab.cluster.assert_no_panic();
}

#[tokio::test]
async fn incident_of_muted_entity_is_escalated_only_after_unmuting() {
    let webhook = WebhookReceiver::start().await;
    let lab = SocLab::start_configured("1", |cluster| webhook.configure(cluster)).await;
    lab.soc.put("/v1/escalation/policy", json!({"text": POLICY})).await.assert_status(200);
    let new_mute =
        json!({"entity": "user:mallory", "until_ms": crate::incidents::now_ms() + 3_600_000, "why": "a drill"});
    let mute = lab.soc.post("/v1/mutes", new_mute).await.assert_status(201).json();
    lab.send_event("wiped", "mallory").await;
    lab.send_event("forced", "trudy").await;
    lab.wait_for_incident("mallory", 1).await;
    wait_until("the unmuted incident pages", async || (!webhook.pages().is_empty()).then_some(())).await;
    let was_paged =
        |user: &str| webhook.bodies("page").iter().any(|page| page.to_string().contains(&format!("user:{user}")));
    assert!(was_paged("trudy") && !was_paged("mallory"));
    let path = format!("/v1/mutes/{}", mute["id"].as_str().unwrap());
    lab.soc.request(Method::DELETE, &path).send().await.assert_status(204);
    wait_until("the incident pages after its mute ends", async || was_paged("mallory").then_some(())).await;
}

#[tokio::test]
async fn approaching_incident_deadline_triggers_reminder() {
    let webhook = WebhookReceiver::start().await;
    let lab = SocLab::start_configured("1", |cluster| webhook.configure(cluster)).await;
    lab.send_event("forced", "ann").await;
    let incident = lab.wait_for_incident("ann", 1).await;
    let assets = "[[asset]]\nentity = \"user:ann\"\ncriticality = \"vital\"\n";
    lab.soc.put("/v1/escalation/policy", json!({"text": format!("{POLICY}{assets}")})).await.assert_status(200);
    let riskier = lab.wait_for_incident("ann", 1).await;
    // The risk has doubled, less the decay since then.
    assert!(riskier["risk"].as_u64() > incident["risk"].as_u64().map(|risk| risk * 3 / 2), "{riskier:#}");
    let aware_ms = crate::incidents::now_ms() - 40 * 3_600_000;
    let deadline = json!({"clock": "gdpr_authority", "subject": "CNIL", "aware_ms": aware_ms});
    lab.post_action(&json_id(&incident), "clocks", deadline).await;
    let reminder = wait_until("somebody is reminded", async || {
        webhook.bodies("page").into_iter().find(|page| page["clock"] == "gdpr_authority")
    });
    let reminder = reminder.await;
    assert_eq!((reminder["mark"].clone(), reminder["target"].clone()), (json!("half"), json!("schedule:primary")));
}

#[tokio::test]
async fn each_ticket_revision_reaches_webhook_once() {
    let webhook = WebhookReceiver::start().await;
    let lab = SocLab::start_configured("1", |cluster| webhook.configure(cluster)).await;
    lab.send_event("forced", "ann").await;
    let incident = json_id(&lab.wait_for_incident("ann", 1).await);
    let run = |arguments: &[&str]| {
        let (succeeded, text) = lab.run(&[&["tickets"], arguments].concat());
        assert!(succeeded, "{arguments:?}: {text}");
        text
    };
    let opened: Value =
        serde_json::from_str(&run(&["open", &incident[..8], "jira", "--field", "project=SOC", "--json"])).unwrap();
    assert_eq!((opened["title"].clone(), opened["revision"].clone()), (json!("A door was forced"), json!(2)));
    let id = json_id(&opened);
    let duplicate = json!({"incident": incident, "queue": "jira"});
    lab.soc.post("/v1/tickets", duplicate).await.assert_problem(409, "conflict");
    run(&[
        "change",
        &id[..8],
        "--state",
        "in_progress",
        "--comment",
        "looking",
        "--link",
        "https://jira.example/SOC-1",
    ]);
    let stale = lab.soc.request(Method::PATCH, &format!("/v1/tickets/{id}")).header("if-match", "\"2\"");
    stale.json(&json!({"state": "done"})).send().await.assert_problem(412, "precondition-failed");
    let synced = wait_until("the ticket is sent", async || {
        let ticket = lab.soc.get(&format!("/v1/tickets/{id}")).await.assert_status(200).json();
        (ticket["sync"] == "sent").then_some(ticket)
    });
    let synced = synced.await;
    assert_eq!((synced["revision"].clone(), synced["sinks"][0]["sink"].clone()), (json!(5), json!("webhook")));
    let mut revisions: Vec<u64> =
        webhook.bodies("ticket").iter().filter_map(|body| body["revision"].as_u64()).collect();
    revisions.sort_unstable();
    assert_eq!(revisions, [1, 2, 5], "the changes of one request are sent together");
    assert!(run(&["list", "--state", "in_progress"]).contains("SOC") || run(&["show", &id[..8]]).contains("looking"));
    lab.cluster.assert_no_panic();
}

#[tokio::test]
async fn cli_checks_applies_and_shows_escalation_policy() {
    let lab = SocLab::start("1").await;
    let file = lab.cluster.path("policy.toml");
    std::fs::write(&file, POLICY).expect("a policy can be written");
    let broken = lab.cluster.path("broken.toml");
    std::fs::write(&broken, POLICY.replace("person]]\nlogin = \"bob\"", "person]]\nlogin = \"ann\"")).expect("written");
    let check = crate::harness::holdfast(&["escalation", "check", &broken]);
    assert!(
        !check.status.success() && crate::harness::output_text(&check).contains("broken.toml:"),
        "{}",
        crate::harness::output_text(&check)
    );
    assert!(
        crate::harness::output_text(&crate::harness::holdfast(&["escalation", "check", &file]))
            .contains("primary: ann")
    );
    let run = |arguments: &[&str]| lab.run(&[&["escalation"], arguments].concat());
    assert!(run(&["apply", &file]).1.contains("revision 1"));
    assert!(run(&["apply", &file, "--why", "again"]).1.contains("revision 2"));
    assert!(!run(&["apply", &file, "--replaces", "1"]).0, "revision 1 was already replaced");
    let shown = run(&["show"]).1;
    assert!(shown.starts_with("# revision 2"), "{shown}");
    assert!(run(&["apply", &file]).1.contains("revision 3"));
    std::fs::write(&file, &shown).expect("written");
    assert!(run(&["apply", &file]).1.contains("would undo revision 3"));
    assert!(run(&["apply", &file, "--replaces", "3"]).1.contains("revision 4 is active"));
    assert!(run(&["apply", &file]).1.contains("revision 5 is active"), "one's own file can be applied again");
    assert!(run(&["who", "2026-03-02T09:00:00Z"]).1.contains("ann"));
    assert!(run(&["runs"]).1.contains("Nobody has been paged"));
}

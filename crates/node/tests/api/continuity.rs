//! Tests of the business impact analysis, its drills and the zones.

use crate::fixture::{Client, wait_until};
use crate::globex::{assert_refused, expect_ok};
use bia::{Disruption, Listener};
use machine::command::WriteCondition;
use machine::control::platform::CONTINUITY;
use machine::draft::AuditDraft;
use model::{NodeId, RegionId};
use serde_json::{Value, json};
use std::time::Duration;
use store::records::recovery_point::ANALYSIS_KEY;
use transport::{Link as _, LinkError, MemoryNetwork, Peer, Service};

const BIA: &str = include_str!("../../../../cluster/bia.toml");
const DRILL_REPORT: &str = include_str!("../../../controls/tests/drills/region-kill.json");

async fn apply_analysis(client: &Client, text: &str) -> crate::fixture::TestResponse {
    client.send_json("PUT", "/v1/bia", &[], json!({"text": text})).await
}

async fn apply_before_upgrade(client: &Client, text: &str) {
    let applied = json!({"text": text, "at_ms": 0, "by": "ada"});
    let draft = AuditDraft::new(audit::Action::BiaApply);
    client.node.store_json(CONTINUITY, ANALYSIS_KEY.into(), WriteCondition::Always, &applied, draft).await.unwrap();
}

/// Publishes what a node on a real machine would.
async fn publish_listeners(client: &Client) {
    let listener =
        |(service, port): (&str, &str)| Listener { service: service.into(), port: port.to_owned().try_into().unwrap() };
    let listeners = [("link", "udp/1"), ("api", "tcp/2"), ("metrics", "tcp/3"), ("s3", "tcp/4")].map(listener).to_vec();
    controls::continuity::publish_node_report(&client.node, listeners, &client.topics.backups.objectives())
        .await
        .unwrap();
}

async fn differences(client: &Client) -> Vec<String> {
    let diff = expect_ok(&client.get("/v1/bia/diff").await);
    diff["differences"]
        .as_array()
        .unwrap()
        .iter()
        .map(|difference| difference["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn uploading_impact_analysis_requires_platform_role_and_valid_content() {
    let carol = Client::start("carol").await;
    assert_eq!(apply_analysis(&carol.as_user("alice"), BIA).await.status, 403);
    assert_refused(
        &apply_analysis(&carol, &BIA.replace("tom-2.1\"", "tom-99\"")).await,
        422,
        "there is no measure 'tom-99'",
    );
    assert_eq!(carol.get("/v1/bia").await.status, 404);

    expect_ok(&apply_analysis(&carol, BIA).await);
    let view = expect_ok(&carol.get("/v1/bia").await);
    assert_eq!(view["sha256"], hex::encode(keyring::mac::sha256(BIA.as_bytes())));
    assert_eq!(view["analysis"]["threats"][0]["source"], "outsider");
    assert_eq!(carol.as_user("alice").get("/v1/bia").await.status, 403);
    let rules = expect_ok(&carol.get("/v1/bia/firewalls").await);
    assert!(rules["nodes"]["eu-1"].as_str().unwrap().contains("ip saddr 10.20.0.0/16 tcp dport 2 accept"));
}

#[tokio::test(start_paused = true)]
async fn differences_between_impact_analysis_and_cluster_are_reported() {
    let carol = Client::start("carol").await;
    expect_ok(&apply_analysis(&carol, BIA).await);
    assert_eq!(differences(&carol).await, ["eu-1"]);
    publish_listeners(&carol).await;
    assert_eq!(differences(&carol).await, [""; 0]);
    carol.as_user("alice").create_table("leads").await;
    assert_eq!(differences(&carol).await, ["acme/leads"]);

    let reworded = expect_ok(&apply_analysis(&carol, &BIA.replace("head of finance", "treasurer")).await);
    assert_eq!(reworded["nodes"][0]["agrees"], true);
    let stricter = BIA.replace("rpo = \"1 h\"", "rpo = \"30 min\"");
    apply_before_upgrade(&carol, &stricter).await;
    assert_eq!(expect_ok(&carol.get("/v1/bia").await)["nodes"][0]["agrees"], false);
    assert_eq!(expect_ok(&apply_analysis(&carol, &stricter).await)["nodes"][0]["agrees"], true);
}

#[tokio::test(start_paused = true)]
async fn tenant_rpo_is_the_strictest_rpo_of_its_assets() {
    let [alice, _us] = Client::start_regions(&MemoryNetwork::new(7), ["eu", "us"]).await;
    let carol = alice.as_user("carol");
    let safeguard = json!({"title": "RPO", "fields": {"mode": "wait"}});
    let finding = async || {
        let controls = expect_ok(&alice.get("/v1/controls").await);
        let checks =
            controls["measures"].as_array().unwrap().iter().flat_map(|measure| measure["checks"].as_array().unwrap());
        checks.filter(|check| check["name"] == "recovery-point").map(Value::to_string).collect::<String>()
    };
    let backup_rpo_ms = || {
        let acme = carol.node.control().tenant("acme").cloned().unwrap();
        carol.topics.backups.objectives().rpo_ms(&[&acme], Disruption::LogicalCorruption)
    };
    apply_before_upgrade(&carol, BIA).await;
    alice.create_table("routing").await;
    expect_ok(&alice.send_json("PUT", "/v1/registers/safeguard/recovery-point", &[], safeguard).await);
    assert!(finding().await.contains("is 300000 ms, but an asset may lose only 1000 ms"), "{}", finding().await);
    assert_eq!(backup_rpo_ms(), Some(3_600_000));

    expect_ok(&apply_analysis(&carol, BIA).await);
    assert!(finding().await.contains("with a limit of 1000 ms"), "{}", finding().await);
    assert_eq!(backup_rpo_ms(), Some(1_000));
    expect_ok(&apply_analysis(&carol, &BIA.replace("*/routing", "globex/routing")).await);
    assert_eq!(backup_rpo_ms(), Some(300_000), "that asset is another tenant's, and the next covers `calls`");
}

#[tokio::test(start_paused = true)]
async fn latest_imported_drill_determines_whether_rto_is_met() {
    let carol = Client::start("carol").await;
    expect_ok(&apply_analysis(&carol, BIA).await);
    let report = |age_s: u64, outage_ms: u64| {
        let mut report: Value = serde_json::from_str(DRILL_REPORT).unwrap();
        report["time_s"] = (carol.node.world.clock.wall_ms() / 1_000 - age_s).into();
        report["runs"][0]["recovery"]["outage_ms"] = outage_ms.into();
        report.to_string()
    };
    let import = async |reports: Vec<String>| carol.post("/v1/bia/drills", json!({"reports": reports})).await;
    assert_refused(&import(vec![report(60, 900), "{}".into()]).await, 422, "reports[1]");
    assert_eq!(expect_ok(&carol.get("/v1/bia/drills").await)["drills"], json!([]));

    expect_ok(&import(vec![report(60, 16_000)]).await);
    let drill = expect_ok(&import(vec![report(600, 900)]).await)["drills"][0].clone();
    assert_eq!(
        json!([drill["report"]["rto_ms"], drill["rto_target_ms"], drill["is_met"]]),
        json!([16_000, 15_000, false])
    );
    assert_eq!(expect_ok(&import(vec![report(0, 900)]).await)["drills"][0]["is_met"], true);
}

#[tokio::test(start_paused = true)]
async fn peer_from_other_zone_is_refused_and_audited() {
    let network = MemoryNetwork::new(7);
    let [client] = Client::start_regions(&network, ["eu"]).await;
    let carol = client.as_user("carol");
    for (id, zone) in [(8, "protected"), (9, "edge")] {
        let link = network.join(Peer { node: NodeId::new(id), region: RegionId::new(1), zone: zone.into() });
        let response = link.call(NodeId::new(1), Service::Propose, Default::default(), Duration::from_secs(5)).await;
        assert_eq!(response, Err(LinkError::Refused(NodeId::new(1))));
    }
    let entries = wait_until(async || {
        let list = expect_ok(&carol.get("/v1/audit/entries?action=zone.denied").await);
        list["entries"].as_array().filter(|entries| !entries.is_empty()).cloned()
    })
    .await;
    assert_eq!(entries.len(), 1);
    assert!(entries[0].to_string().contains("is in the zone edge"), "{}", entries[0]);
}

#[tokio::test(start_paused = true)]
async fn rpo_enforcement_cannot_be_enabled_without_its_prerequisites() {
    let put_safeguard = async |client: &Client, fields: Value| {
        client
            .send_json("PUT", "/v1/registers/safeguard/recovery-point", &[], json!({"title": "RPO", "fields": fields}))
            .await
    };
    assert_refused(
        &put_safeguard(&Client::start("alice").await, json!({"mode": "wait"})).await,
        422,
        "only one region",
    );
    let [alice, _us] = Client::start_regions(&MemoryNetwork::new(7), ["eu", "us"]).await;
    assert_refused(&put_safeguard(&alice, json!({"mode": "wait"})).await, 422, "holdfast bia apply");
    expect_ok(&apply_analysis(&alice.as_user("carol"), BIA).await);
    assert_refused(&put_safeguard(&alice, json!({})).await, 422, "wait, refuse");
    expect_ok(&put_safeguard(&alice, json!({"mode": "wait"})).await);
}

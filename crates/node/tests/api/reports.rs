//! Tests of the documents for auditors, and of the countersignatures between regions.

use crate::fixture::{Client, TestResponse, wait_until};
use audit::checkpoint::CosignerKey;
use audit::evidence::{BundleVerifyError, verify};
use controls::reports::countersign::run_round;
use machine::command::WriteCondition;
use machine::control::ControlCommand;
use machine::control::platform::COUNTERSIGNATURES;
use machine::draft::AuditDraft;
use model::register::{EntryContent, RegisterChange};
use serde_json::{Value, json};
use std::process::Command;
use transport::MemoryNetwork;

async fn export(client: &Client, format: &str) -> TestResponse {
    let response = client.get(&format!("/v1/controls/exports/{format}")).await;
    assert_eq!(response.status, 200, "{format}: {}", response.text());
    response
}

/// Registers a sub-processor of a tenant.
async fn add_sub_processor(client: &Client, tenant: &str, title: &str) {
    let fields = [("role".to_owned(), "sub-processor".to_owned())].into();
    let content = EntryContent {
        kind: "recipient".into(),
        id: "r".into(),
        title: title.into(),
        fields,
        ..EntryContent::default()
    };
    let tenant = client.node.control().tenant(tenant).unwrap().id;
    let draft = AuditDraft::new(audit::Action::RegisterPut);
    let command = ControlCommand::Register { tenant, changes: vec![RegisterChange::Put(content)], draft };
    client.node.propose_control(&command).await.unwrap();
}

/// Starts two regions, and returns the platform's auditor in each, with their keys.
async fn start_two_regions(network: &MemoryNetwork) -> ([Client; 2], Vec<CosignerKey>) {
    let clients = Client::start_regions(network, ["eu", "us"]).await.map(|client| client.as_user("carol"));
    let mut keys = Vec::new();
    for client in &clients {
        keys.push(export(client, "key").await.text().parse().unwrap());
    }
    (clients, keys)
}

/// Lets two regions countersign until a round of both writes nothing.
async fn countersign_until_idle(eu: &Client, us: &Client) {
    let sizes = || [eu, us].map(|client| client.node.home_group().machine.audit_head().0);
    wait_until(async || {
        let before = sizes();
        let findings = [run_round(&eu.node, 0).await, run_round(&us.node, 0).await];
        (findings.iter().all(|finding| matches!(finding, Some(Ok(_)))) && sizes() == before).then_some(())
    })
    .await;
}

// Invariant (tenants): A tenant's documents name no other tenant.
#[tokio::test(start_paused = true)]
async fn tenant_compliance_documents_mention_no_other_tenant() {
    let alice = Client::start("alice").await;
    let carol = alice.as_user("carol");
    assert_eq!(carol.post("/v1/tenants", json!({"name": "globex", "continuity_class": 3})).await.status, 201);
    add_sub_processor(&carol, "acme", "<Müller & Co>").await;
    add_sub_processor(&carol, "globex", "Archive of globex").await;
    for format in ["report", "soa", "article-30", "oscal-assessment-results", "evidence"] {
        for text in [export(&alice, format).await.text(), export(&carol, &format!("{format}?tenant=acme")).await.text()]
        {
            assert!(text.contains("acme") && !text.contains("globex"), "{format}");
        }
    }
    let report = export(&alice, "report").await.text();
    assert!(report.contains("&lt;Müller &amp; Co&gt;") && !report.contains('`'));
    assert!(export(&alice, "evidence").await.json()["content"]["entries"].is_array());
    assert!(export(&carol, "evidence?tenant=acme").await.json()["content"]["entries"].is_null());
    assert_eq!(export(&alice, "soa").await.text().matches("\r\n\"A.").count(), 93);
    assert!(export(&carol, "article-30").await.text().contains("globex"));
    assert_eq!(alice.get("/v1/controls/exports/report?tenant=globex").await.status, 404);
    assert_eq!(alice.as_user("bob").get("/v1/controls/exports/report").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn oscal_export_passes_external_validator() {
    let carol = Client::start("carol").await;
    let folder = tempfile::tempdir().unwrap();
    let trestle = |arguments: &[&str]| {
        let binary = std::env::var_os("HOLDFAST_TRESTLE").unwrap_or("trestle".into());
        let output = Command::new(binary).args(arguments).current_dir(folder.path()).output();
        let output = output.expect("./dev test installs compliance-trestle, and names it by HOLDFAST_TRESTLE");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    assert!(trestle(&["init", "--local"]).0);
    let file = |models: &str, model: &str| folder.path().join(format!("{models}/holdfast/{model}.json"));
    for (models, model) in [
        ("catalogs", "catalog"),
        ("component-definitions", "component-definition"),
        ("assessment-results", "assessment-results"),
    ] {
        std::fs::create_dir_all(file(models, model).parent().unwrap()).unwrap();
        std::fs::write(file(models, model), export(&carol, &format!("oscal-{model}")).await.bytes).unwrap();
    }
    let (is_valid, report) = trestle(&["validate", "--all"]);
    assert!(is_valid && report.matches("VALID: Model").count() == 3, "{report}");
    let results = file("assessment-results", "assessment-results");
    let planted = std::fs::read_to_string(&results).unwrap().replacen("\"not-satisfied\"", "\"green\"", 1);
    std::fs::write(&results, planted).unwrap();
    assert!(!trestle(&["validate", "--all"]).0);
}

#[tokio::test(start_paused = true)]
async fn evidence_bundle_verification_needs_other_regions_countersignature() {
    let network = MemoryNetwork::new(7);
    let ([eu, us], keys) = start_two_regions(&network).await;
    let bundle = export(&eu, "evidence").await.bytes;
    let verdict = verify(&bundle, &keys);
    let (report, _) = controls::reports::render_bundle(&bundle, &verdict).unwrap();
    assert!(report.contains(&hex::encode(keyring::mac::sha256(&bundle))) && report.contains("or 0 % of the period"));
    assert!(!report.contains("holdfast ") && !report.contains("GET /"));
    assert_eq!(verdict.errors, []);
    assert_eq!(verdict.countersignatures.into_keys().collect::<Vec<_>>(), ["holdfast/test/us"]);
    assert_eq!(verdict.entry.unwrap().user.as_deref(), Some("carol"));
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    let errors = verify(&export(&eu, "evidence").await.bytes, &keys).errors;
    assert_eq!(errors, [BundleVerifyError::NotCountersigned("holdfast/test/us".into())]);
    network.heal_all();
    let finding = wait_until(async || run_round(&eu.node, 0).await).await;
    assert_eq!(finding, Ok("its audit logs are countersigned by us".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn audit_log_countersigning_stops_when_idle_and_resumes_after_writes() {
    let ([eu, us], _) = start_two_regions(&MemoryNetwork::new(7)).await;
    countersign_until_idle(&eu, &us).await;
    export(&eu, "key").await;
    let size = eu.node.home_group().machine.audit_head().0;
    countersign_until_idle(&eu, &us).await;
    let (_, signed) = us.node.json_record::<Value>(COUNTERSIGNATURES, "eu-0/us").unwrap().unwrap();
    assert!(signed["size"].as_u64().unwrap() >= size, "{signed}");
}

#[tokio::test(start_paused = true)]
async fn other_region_refuses_to_countersign_forked_audit_log() {
    let ([eu, us], keys) = start_two_regions(&MemoryNetwork::new(7)).await;
    export(&eu, "evidence").await;
    // The witness now remembers another log of that size, as if the region had rewritten its own.
    let (_, mut signed) = us.node.json_record::<Value>(COUNTERSIGNATURES, "eu-0/us").unwrap().unwrap();
    signed["root"] = json!(audit::merkle::leaf_hash(b"another history"));
    let draft = || AuditDraft::new(audit::Action::AuditCountersign);
    us.node.store_json(COUNTERSIGNATURES, "eu-0/us".into(), WriteCondition::Always, &signed, draft()).await.unwrap();
    let errors = verify(&export(&eu, "evidence").await.bytes, &keys).errors;
    assert_eq!(errors, [BundleVerifyError::NotCountersigned("holdfast/test/us".into())]);
    assert!(wait_until(async || run_round(&eu.node, 0).await).await.unwrap_err().starts_with("us refuses log 0: fork"));
    let alerts = us.get("/v1/audit/entries?action=audit.verify").await.json();
    assert_eq!(alerts["entries"].as_array().unwrap().len(), 1, "{alerts}");
    assert_eq!(alerts["entries"][0]["event"]["outcome"], "failure");
    let new_incarnation = ControlCommand::StartIncarnation { region: eu.node.region.id, configured: 0, draft: draft() };
    eu.node.propose_control(&new_incarnation).await.unwrap();
    wait_until(async || run_round(&eu.node, 0).await?.ok()).await;
}

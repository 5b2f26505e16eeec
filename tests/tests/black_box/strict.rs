//! Strict mode from the command line: turning it on for a running tenant, proposals, delegation, and turning it off.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use serde_json::{Value, json};
use std::process::Output;

const POLICY: &str = r#"
needs = []
groups.support = { owner = "acme-tina", roles = [{ role = "reader", tables = ["contacts"] }] }
"#;

/// Runs commands without a terminal.
struct Cli {
    ca_path: String,
}

impl Cli {
    fn run(&self, client: &Client, line: &str) -> Output {
        let connection =
            ["--api", client.base_url(), "--ca", &self.ca_path, "--token", client.token.as_deref().unwrap()];
        holdfast(&line.split(' ').chain(connection).collect::<Vec<_>>())
    }

    /// Returns the output of a command that must succeed, from both streams.
    #[track_caller]
    fn run_ok(&self, client: &Client, line: &str) -> String {
        let output = self.run(client, line);
        assert!(output.status.success(), "{line}: {}", output_text(&output));
        output_text(&output)
    }

    #[track_caller]
    fn run_json(&self, client: &Client, line: &str) -> Value {
        let output = self.run(client, &format!("{line} --json"));
        assert!(output.status.success(), "{line}: {}", output_text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns the output of a command that must fail for this reason.
    #[track_caller]
    fn run_refused(&self, client: &Client, line: &str, message: &str) -> String {
        let output = self.run(client, line);
        assert!(
            output.status.code() == Some(1) && output_text(&output).contains(message),
            "{line}: {}",
            output_text(&output)
        );
        output_text(&output)
    }

    /// Runs a command that opens the proposal `id`, has it approved, and repeats it.
    #[track_caller]
    fn run_with_approval(&self, [author, approver]: [&Client; 2], line: &str, id: u64) -> Value {
        self.run_refused(author, line, &format!("`holdfast proposals approve {id}`"));
        self.run_ok(approver, &format!("proposals approve {id}"));
        self.run_json(author, line)
    }
}

/// Turns strict mode on for a tenant that has a direct role and a service account without networks.
async fn enable_strict_mode(cli: &Cli, TestTenant { admin: tina, agent: ann }: &TestTenant) {
    ann.put(&record_path("acme", "k"), json!({"fields": {"name": "Grace"}})).await.assert_status(201);
    let created = cli.run_json(tina, "service-accounts create acme-app --role reader --table contacts");
    let service = ann.with_token(created["secret"].as_str().unwrap());

    let listed = cli.run_refused(tina, "strict enable", "--yes");
    for part in ["would refuse", "the role agent is withheld", "must be bound to networks"] {
        assert!(listed.contains(part), "{part}: {listed}");
    }
    assert_eq!(cli.run_json(tina, "strict show")["strict"], false);
    cli.run_refused(tina, "strict enable --cluster --yes", "403");
    assert!(cli.run_ok(tina, "strict enable --yes").contains("Strict mode is on for the tenant acme."));

    cli.run_refused(ann, "records get acme/contacts k", "holdfast account change-totp");
    assert!(cli.run_ok(tina, "users list").contains("agent: in strict mode this role needs a request"));
    assert!(cli.run_ok(tina, "service-accounts list").contains("reader: in strict mode a service account must be"));
    service.get(&record_path("acme", "k")).await.assert_problem(404, "not-found");
    cli.run_ok(tina, "service-accounts change acme-app --network 127.0.0.0/8");
    service.get(&record_path("acme", "k")).await.assert_status(200);
    cli.run_refused(tina, "strict disable", "the tenant has no other approver");
}

#[tokio::test]
async fn strict_mode_requires_second_admin_to_approve_changes() {
    let mut cluster = TestCluster::start("eu", "1").await;
    let ada = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&ada, "acme").await;
    let cli = Cli { ca_path: cluster.path("ca.pem") };
    enable_strict_mode(&cli, &acme).await;
    let tina = &acme.admin;
    let bob = &people::create_user(tina, "acme-bob", "acme", json!([{"role": "tenant-admin"}])).await;

    let rotate = "service-accounts rotate acme-app";
    cli.run_refused(tina, rotate, "`holdfast proposals approve 1`");
    cli.run_refused(tina, "proposals approve 1", "other than its author");
    cluster.kill("eu-1");
    cluster.restart("eu-1").await;
    cli.run_refused(tina, rotate, "`holdfast proposals approve 1`");
    assert!(cli.run_ok(bob, "proposals list").contains("waits for you"));
    assert!(cli.run_ok(bob, "proposals approve 1").contains("show a new secret of acme-app to acme-tina"));
    let service = tina.with_token(cli.run_json(tina, rotate)["secret"].as_str().unwrap());
    assert_eq!(cli.run_json(&service, "records get acme/contacts k")["fields"]["name"], "Grace");
    // An approval is used once.
    cli.run_refused(tina, rotate, "`holdfast proposals approve 2`");
    assert_eq!(cli.run_json(bob, "proposals refuse 2 --reason twice")["stage"], "refused");

    let file = cluster.path("policy.toml");
    std::fs::write(&file, POLICY).unwrap();
    let apply = format!("access policy apply {file}");
    cli.run_refused(tina, &apply, "`holdfast proposals approve 3`");
    let shown = cli.run_ok(bob, "proposals show 3");
    assert!(shown.contains("\n- needs = [\"identity\"]\n+ needs = []\n"), "{shown}");
    assert!(shown.contains("\n+ groups.support.owner = \"acme-tina\"\n") && !shown.contains("offices"), "{shown}");
    assert_eq!(cli.run_with_approval([tina, bob], &apply, 3)["version"], 1);

    let create = "users create acme-eve --tenant acme --person Eve";
    cli.run_refused(&ada, create, "only a tenant's first administrator");
    let delegated = cli.run_with_approval([tina, bob], "strict delegate accounts --for 8h", 4);
    assert!(delegated["accounts_delegated_until_ms"].is_u64(), "{delegated}");
    cli.run_ok(&ada, create);
    assert_eq!(cli.run_json(bob, "strict revoke accounts")["accounts_delegated_until_ms"], Value::Null);
    cli.run_refused(&ada, "users disable acme-eve", "only a tenant's first administrator");

    let due_ms = cli.run_json(bob, "service-accounts list")["programs"][0]["review_due_ms"].as_u64().unwrap();
    assert_eq!(cli.run_json(bob, "access reviews list")["programs"], json!([]));
    assert!(cli.run_json(bob, "access reviews keep acme-app")["review_due_ms"].as_u64().unwrap() > due_ms);
    assert_eq!(cli.run_json(bob, "access reviews revoke acme-app")["disabled"], true);

    cli.run_refused(&ada, "strict disable --tenant acme", "only the tenant itself");
    assert_eq!(cli.run_with_approval([tina, bob], "strict disable", 5)["strict"], false);
    let soc = cluster.client("eu-1").with_token(ada.token.as_deref().unwrap());
    wait_until("turning it off is an incident", async || {
        let list = soc.get("/v1/alerts").await.assert_status(200).json();
        let is_match = |alert: &Value| alert["rule"] == "strict_mode_disabled" && alert["incident"].is_string();
        list["alerts"].as_array()?.iter().any(is_match).then_some(())
    })
    .await;
    cluster.assert_no_panic();
}

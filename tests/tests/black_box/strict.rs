//! Strict mode from the command line: turning it on for a running tenant, proposals, delegation, and turning it off.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant, record};
use serde_json::{Value, json};
use std::process::Output;

const POLICY: &str = r#"
needs = []
groups.support = { owner = "acme-tina", roles = [{ role = "reader", tables = ["contacts"] }] }
"#;

/// Runs commands without a terminal.
struct Shell {
    authority: String,
}

impl Shell {
    fn run(&self, who: &Client, line: &str) -> Output {
        let remote = ["--api", who.base(), "--ca", &self.authority, "--token", who.token.as_deref().unwrap()];
        holdfast(&line.split(' ').chain(remote).collect::<Vec<_>>())
    }

    /// Returns the output of a command that must succeed, from both streams.
    #[track_caller]
    fn text(&self, who: &Client, line: &str) -> String {
        let output = self.run(who, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        said(&output)
    }

    #[track_caller]
    fn json(&self, who: &Client, line: &str) -> Value {
        let output = self.run(who, &format!("{line} --json"));
        assert!(output.status.success(), "{line}: {}", said(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns the output of a command that must fail for this reason.
    #[track_caller]
    fn refused(&self, who: &Client, line: &str, why: &str) -> String {
        let output = self.run(who, line);
        assert!(output.status.code() == Some(1) && said(&output).contains(why), "{line}: {}", said(&output));
        said(&output)
    }

    /// Runs a command that opens the proposal `id`, has it approved, and repeats it.
    #[track_caller]
    fn with_approval(&self, [author, approver]: [&Client; 2], line: &str, id: u64) -> Value {
        self.refused(author, line, &format!("`holdfast proposals approve {id}`"));
        self.text(approver, &format!("proposals approve {id}"));
        self.json(author, line)
    }
}

/// Turns strict mode on for a tenant that has a direct role and a service account without networks.
async fn enable(shell: &Shell, Tenant { admin: tina, agent: ann }: &Tenant) {
    ann.put(&record("acme", "k"), json!({"fields": {"name": "Grace"}})).await.is(201);
    let created = shell.json(tina, "service-accounts create acme-app --role reader --table contacts");
    let service = ann.with(created["secret"].as_str().unwrap());

    let listed = shell.refused(tina, "strict enable", "--yes");
    for part in ["would refuse", "the role agent is withheld", "must be bound to networks"] {
        assert!(listed.contains(part), "{part}: {listed}");
    }
    assert_eq!(shell.json(tina, "strict show")["strict"], false);
    shell.refused(tina, "strict enable --cluster --yes", "403");
    assert!(shell.text(tina, "strict enable --yes").contains("Strict mode is on for the tenant acme."));

    shell.refused(ann, "records get acme/contacts k", "holdfast account change-totp");
    assert!(shell.text(tina, "users list").contains("agent: in strict mode this role needs a request"));
    assert!(shell.text(tina, "service-accounts list").contains("reader: in strict mode a service account must be"));
    service.get(&record("acme", "k")).await.problem(404, "not-found");
    shell.text(tina, "service-accounts change acme-app --network 127.0.0.0/8");
    service.get(&record("acme", "k")).await.is(200);
    shell.refused(tina, "strict disable", "the tenant has no other approver");
}

#[tokio::test]
async fn strict_mode_needs_a_second_person_across_a_restart_and_its_end_is_an_incident() {
    let mut bed = Bed::start("eu", "1").await;
    let ada = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&ada, "acme").await;
    let shell = Shell { authority: bed.path("ca.pem") };
    enable(&shell, &acme).await;
    let tina = &acme.admin;
    let bob = &people::person(tina, "acme-bob", "acme", json!([{"role": "tenant-admin"}])).await;

    let rotate = "service-accounts rotate acme-app";
    shell.refused(tina, rotate, "`holdfast proposals approve 1`");
    shell.refused(tina, "proposals approve 1", "other than its author");
    bed.kill("eu-1");
    bed.restart("eu-1").await;
    shell.refused(tina, rotate, "`holdfast proposals approve 1`");
    assert!(shell.text(bob, "proposals list").contains("waits for you"));
    assert!(shell.text(bob, "proposals approve 1").contains("show a new secret of acme-app to acme-tina"));
    let service = tina.with(shell.json(tina, rotate)["secret"].as_str().unwrap());
    assert_eq!(shell.json(&service, "records get acme/contacts k")["fields"]["name"], "Grace");
    // An approval is used once.
    shell.refused(tina, rotate, "`holdfast proposals approve 2`");
    assert_eq!(shell.json(bob, "proposals refuse 2 --reason twice")["stage"], "refused");

    let file = bed.path("policy.toml");
    std::fs::write(&file, POLICY).unwrap();
    let apply = format!("access policy apply {file}");
    shell.refused(tina, &apply, "`holdfast proposals approve 3`");
    let shown = shell.text(bob, "proposals show 3");
    assert!(shown.contains("\n- needs = [\"identity\"]\n+ needs = []\n"), "{shown}");
    assert!(shown.contains("\n+ groups.support.owner = \"acme-tina\"\n") && !shown.contains("offices"), "{shown}");
    assert_eq!(shell.with_approval([tina, bob], &apply, 3)["version"], 1);

    let create = "users create acme-eve --tenant acme --person Eve";
    shell.refused(&ada, create, "only a tenant's first administrator");
    let delegated = shell.with_approval([tina, bob], "strict delegate accounts --for 8h", 4);
    assert!(delegated["accounts_delegated_until_ms"].is_u64(), "{delegated}");
    shell.text(&ada, create);
    assert_eq!(shell.json(bob, "strict revoke accounts")["accounts_delegated_until_ms"], Value::Null);
    shell.refused(&ada, "users disable acme-eve", "only a tenant's first administrator");

    let due_ms = shell.json(bob, "service-accounts list")["programs"][0]["review_due_ms"].as_u64().unwrap();
    assert_eq!(shell.json(bob, "access reviews list")["programs"], json!([]));
    assert!(shell.json(bob, "access reviews keep acme-app")["review_due_ms"].as_u64().unwrap() > due_ms);
    assert_eq!(shell.json(bob, "access reviews revoke acme-app")["disabled"], true);

    shell.refused(&ada, "strict disable --tenant acme", "only the tenant itself");
    assert_eq!(shell.with_approval([tina, bob], "strict disable", 5)["strict"], false);
    let soc = bed.client("eu-1").with(ada.token.as_deref().unwrap());
    until("turning it off is an incident", async || {
        let found = soc.get("/v1/alerts").await.is(200).json();
        let is_it = |alert: &Value| alert["rule"] == "strict_mode_disabled" && alert["incident"].is_string();
        found["alerts"].as_array()?.iter().any(is_it).then_some(())
    })
    .await;
    bed.assert_no_panic();
}

//! Access requests on the command line: a joiner requests a group, three people decide, and a revocation ends her
//! sessions.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant, record};
use serde_json::{Value, json};

const CONCEPT: &str = r#"
version = 0

[roles.clerk]
like = "agent"
actions = ["record.read", "record.write"]

[groups.support]
owner = "acme-olga"
roles = [{ role = "clerk", tables = ["contacts:name"] }]
purposes = ["support"]
emergency_hours = 1

[offices]
cto = [{ holder = "acme-carl" }]
"#;

#[tokio::test]
async fn a_joiner_gets_access_by_three_people_and_is_out_when_it_ends() {
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    agent.put(&record("acme", "k"), json!({"fields": {"name": "Grace", "city": "Bern"}})).await.is(201);
    let mut staff = Vec::new();
    for name in ["acme-carol", "acme-sue", "acme-carl", "acme-olga"] {
        staff.push(people::person(&runs, name, "acme", json!([])).await);
    }
    let [carol, sue, carl, olga] = &staff[..] else { panic!("four people") };

    let authority = bed.path("ca.pem");
    let run = |who: &Client, arguments: &[&str]| {
        let token = who.token.clone().unwrap();
        let remote = ["--api", anyone.base(), "--ca", &authority, "--token", &token, "--json"];
        holdfast(&[&["access"], arguments, &remote].concat())
    };
    let done = |who: &Client, arguments: &[&str]| -> Value {
        let output = run(who, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", said(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let refused = |who: &Client, arguments: &[&str], why: &str| {
        let output = run(who, arguments);
        assert!(!output.status.success() && said(&output).contains(why), "{arguments:?}: {}", said(&output));
    };
    let file = bed.path("concept.toml");
    std::fs::write(&file, CONCEPT).unwrap();
    assert_eq!(done(&runs, &["concept", "--apply", &file])["version"], 1);
    refused(&runs, &["concept", "--apply", &file], "409");
    refused(carol, &["concept", "--apply", &file], "403");
    let passport = "identity=passport, seen by Tina";
    done(&runs, &["people", "acme-carol", "--superior", "acme-sue", "--attest", passport]);

    carol.get(&record("acme", "k")).await.problem(404, "not-found");
    let request = ["request", "support", "--purpose", "support", "--why", "I join the help desk"];
    refused(carol, &["request", "support", "--purpose", "fun", "--why", "x"], "purpose");
    let made = done(carol, &[&request[..], &["--for", "7d"]].concat());
    let id = made["id"].to_string();
    let changed = done(carol, &[&["change", &id], &request[1..]].concat());
    assert_eq!(changed["until_ms"], made["until_ms"], "a change without --for keeps the end");
    refused(carol, &["approve", &id], "you cannot approve your own");
    refused(carl, &["approve", &id], "the superior has to sign it first");
    assert_eq!(done(sue, &["waiting"])["accesses"][0]["login"], "acme-carol");
    refused(sue, &["approve", &id, "--hash", &"0".repeat(64)], "read it again");
    let seen = done(sue, &["show", &id])["hash"].as_str().unwrap().to_owned();
    done(sue, &["approve", &id, "--hash", &seen, "--why", "she begins on Monday"]);
    done(carl, &["approve", &id]);
    refused(sue, &["grant", &id], "the owner of the group");
    let granted = done(olga, &["grant", &id]);
    assert_eq!(granted["stage"], "active");
    assert_eq!(done(olga, &["all"])["accesses"][0]["login"], "acme-carol", "an owner lists her group's members");

    let seen = carol.get(&record("acme", "k")).await.is(200).json();
    assert_eq!(seen["fields"], json!({"name": "Grace"}));
    carol.patch(&record("acme", "k"), json!({"set": {"name": "Hopper"}})).await.is(200);
    done(olga, &["revoke", &id, "--why", "she has left"]);
    carol.get("/v1/me").await.problem(401, "session-revoked");
    let again = people::login(&anyone, "acme-carol", people::CHOSEN, None).await;
    again.get(&record("acme", "k")).await.problem(404, "not-found");

    // In an emergency she gets the grant at once, and the group's owner reviews it afterwards.
    let urgent = done(&again, &[&request[..], &["--emergency"]].concat());
    again.get(&record("acme", "k")).await.is(200);
    let urgent = urgent["id"].to_string();
    refused(&again, &["review", "--keep", &urgent], "you cannot approve your own");
    assert_eq!(done(olga, &["review"])["accesses"][0]["id"].to_string(), urgent);
    done(olga, &["review", "--keep", &urgent]);

    // An auditor finds each step with the hash that it signed. His direct role needs the policy's attestation too.
    let auditor = people::person(&runs, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    auditor.get("/v1/audit/entries").await.problem(403, "forbidden");
    done(&runs, &["people", "acme-otto", "--attest", passport]);
    let hash = format!("sha256:{}", granted["hash"].as_str().unwrap());
    for (action, count) in [("access.edit", 1), ("access.approve", 2), ("access.grant", 1), ("access.revoke", 1)] {
        let list = auditor.get(&format!("/v1/audit/entries?action={action}")).await.is(200).json();
        let signed =
            list["entries"].as_array().unwrap().iter().filter(|entry| entry["event"]["fields"][0] == hash.as_str());
        assert_eq!(signed.count(), count, "{action}: {list:#}");
    }
    // The auditor also looks through the failed logins of the week.
    anyone.post("/v1/sessions", json!({"login": "acme-sue", "password": "Wrong-Horse-7-Battery"})).await.is(401);
    let review = until("the failed login is on the list", async || {
        let review = done(&auditor, &["logs", "failed-logins"]);
        (review["items"][0]["user"] == "acme-sue").then_some(review)
    });
    let review = review.await;
    let sign = format!("{}-{}", review["until_ms"], review["hash"].as_str().unwrap());
    refused(sue, &["logs", "failed-logins"], "403");
    done(&auditor, &["logs", "failed-logins", "--sign", &sign, "--open", "1=she was on holiday"]);
    refused(&auditor, &["logs", "failed-logins", "--sign", &sign], "until_ms");

    let bob = people::person(&admin, "bolt-bob", "platform", json!([])).await;
    assert!(!run(&bob, &["show", &id]).status.success(), "another tenant's grant is not visible");
}

//! The life cycle of an account, from joining to leaving, on the command line and in two regions.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, CHOSEN, Tenant, record};
use serde_json::{Value, json};

const CONCEPT: &str = r#"
needs = []
offices.cto = [{ holder = "acme-tina" }]
groups.support = { owner = "acme-ann", roles = [{ role = "reader", tables = ["contacts"] }], emergency_hours = 1 }
"#;
const REQUEST: &str = "access request support --purpose support --why joining";

// Invariant (sessions): A leaver is out in every region, and the login is never reused.
#[tokio::test]
async fn a_leaver_is_out_in_every_region_and_the_log_proves_each_step() {
    let bed = Bed::start("eu,us", "1").await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    let Tenant { admin: tina, agent: ann } = Tenant::create(&admin, "acme").await;
    ann.put(&record("acme", "k"), json!({"fields": {"name": "Grace"}})).await.is(201);
    let authority = bed.path("ca.pem");
    let file = bed.path("concept.toml");
    let run = |who: &Client, line: &str| {
        let mut arguments: Vec<&str> = line.split(' ').collect();
        arguments.extend(["--api", who.base(), "--ca", &authority, "--json"]);
        arguments.extend(who.token.iter().flat_map(|token| ["--token", token.as_str()]));
        holdfast(&arguments)
    };
    let done = |who: &Client, line: &str| {
        let output = run(who, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    let refused = |who: &Client, line: &str, why: &str| {
        let output = run(who, line);
        assert!(!output.status.success() && said(&output).contains(why), "{line}: {}", said(&output));
    };
    std::fs::write(&file, CONCEPT).unwrap();
    done(&tina, &format!("access concept --apply {file}"));
    refused(&tina, "users create support --person Everybody", "names a function");
    let given = done(&tina, "users create acme-carol --person Carol")["password"].as_str().unwrap().to_owned();
    done(&tina, "access people acme-carol --superior acme-ann");
    let change = format!("account password --login acme-carol --password {given} --new");
    refused(&anyone, &format!("{change} {given}"), "422");
    done(&anyone, &format!("{change} {CHOSEN}"));
    let login = format!("account login --login acme-carol --password {CHOSEN}");
    let log_in = || anyone.with(done(&anyone, &login)["token"].as_str().unwrap());
    until("wrong passwords lock the account", async || {
        let answer = anyone.post("/v1/sessions", json!({"login": "acme-carol", "password": given})).await;
        (answer.status == 429).then_some(())
    })
    .await;
    done(&tina, "users unlock acme-carol");

    let carol = log_in();
    assert_eq!(done(&carol, &format!("{REQUEST} --draft"))["stage"], "draft");
    refused(&tina, "access show 1", "404");
    for (who, act) in [(&carol, "submit"), (&ann, "approve"), (&tina, "approve"), (&ann, "grant"), (&tina, "suspend")] {
        done(who, &format!("access {act} 1"));
    }
    let export = "records export --table acme/contacts";
    refused(&log_in(), export, "table");
    refused(&log_in(), &format!("{REQUEST} --emergency"), "suspended");
    let hash = format!("sha256:{}", done(&ann, "access resume 1")["hash"].as_str().unwrap());
    refused(&carol, export, "the session was revoked");
    let carol = log_in();
    let abroad = bed.client("us-1").with(carol.token.as_deref().unwrap());
    until("she works in the other region", async || said(&run(&abroad, export)).contains("Grace").then_some(())).await;

    done(&tina, "users end acme-carol");
    refused(&carol, export, "the session was revoked");
    until("us revokes her session", async || (abroad.get("/v1/me").await.status == 401).then_some(())).await;
    refused(&abroad.without(), &login, "401");
    assert_eq!(done(&ann, "access show 1")["stage"], "revoked");
    refused(&tina, "users enable acme-carol", "permanently closed");
    refused(&tina, "users create acme-carol --person Another", "exists");

    let proven = done(&admin, "audit verify --resource access/1");
    let events = proven["listed"].as_array().unwrap().iter().map(|entry| &entry["event"]);
    let signed: Vec<_> =
        events.filter(|event| event["fields"][0] == hash).filter_map(|event| event["action"].as_str()).collect();
    let acts = ["draft", "request", "approve", "approve", "grant", "suspend", "resume", "revoke"];
    assert_eq!(signed, acts.map(|act| format!("access.{act}")));
}

// Invariant (sessions): No password is sent without TLS.
#[test]
fn no_password_is_sent_in_the_clear() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let api = format!("http://{}", listener.local_addr().unwrap());
    let authority = bed.path("ca.pem");
    let output =
        holdfast(&["account", "login", "--api", &api, "--ca", &authority, "--login", "a", "--password", CHOSEN]);
    assert!(!output.status.success() && said(&output).contains("https://"), "{}", said(&output));
    assert!(listener.accept().is_err(), "the command connected without TLS");
}

//! `holdfast dev`: a cluster with sample data, for trying out and for tests of other programs.

use crate::bed::{binary, until};
use crate::client::Client;
use reqwest::Method;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub fn start(arguments: &[&str]) -> Option<(Child, Value)> {
    let mut command = Command::new(binary()?);
    command.args(["dev", "--port", "0", "--json"]).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let told = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
    Some((child, told))
}

async fn stop(mut child: Child) {
    let sent = Command::new("sh").args(["-c", &format!("kill -TERM {}", child.id())]).status();
    assert!(sent.unwrap().success());
    let ended = until("it ends", async || child.try_wait().unwrap()).await;
    assert!(ended.success(), "{ended}");
}

fn client(told: &Value) -> Client {
    let text = |name: &str| told[name].as_str().unwrap();
    let api = text("api").strip_prefix("https://").unwrap().parse().unwrap();
    Client::new(api, Path::new(text("ca")), None).with(text("token"))
}

fn record(told: &Value) -> String {
    format!("/v1/tenants/{}/tables/{}/records/c-1", told["tenant"].as_str().unwrap(), told["table"].as_str().unwrap())
}

#[tokio::test]
async fn a_trial_is_filled_and_leaves_nothing() {
    let Some((child, told)) = start(&["--samples"]) else { return };
    let client = client(&told);
    assert_eq!(client.get(&record(&told)).await.is(200).json()["fields"]["name"], "Grace");
    let change = json!({"set": {"city": "Basel"}, "increment": {"visits": 1}});
    client.ask(Method::PATCH, &record(&told)).header("if-match", "*").json(&change).send().await.is(200);
    let entries = client.get("/v1/audit/entries?tenant=acme&key=c-1").await.is(200).json();
    assert!(entries["entries"].as_array().unwrap().len() >= 3, "{entries:#}");
    let requests = client.get("/v1/access/requests?of=waiting").await.is(200).json().to_string();
    assert!(requests.contains("acme-noah"), "{requests}");
    assert_eq!(client.get("/v1/tenants/acme/tables/call_log/count").await.is(200).json()["count"], 360);
    let analyst = client.with(told["soc"]["token"].as_str().unwrap());
    let is_critical = async || {
        let incidents = analyst.get("/v1/incidents").await.is(200).json();
        incidents["incidents"].as_array().unwrap().iter().any(|one| one["severity"] == "critical").then_some(incidents)
    };
    let incidents = until("the sample incident is there", is_critical).await;
    assert_eq!(incidents["incidents"].as_array().unwrap().len(), 1, "the setup is no incident: {incidents:#}");
    let folder = Path::new(told["ca"].as_str().unwrap()).parent().unwrap().to_owned();
    assert!(folder.exists());
    stop(child).await;
    assert!(!folder.exists());
}

#[tokio::test]
async fn a_trial_that_is_kept_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let keep = folder.path().join("kept");
    let arguments = ["--keep", keep.to_str().unwrap()];
    let Some((child, told)) = start(&arguments) else { return };
    let change = json!({"set": {"city": "Basel"}});
    client(&told).ask(Method::PATCH, &record(&told)).header("if-match", "*").json(&change).send().await.is(200);
    stop(child).await;
    let (s3, (child, told)) = (told["s3"].clone(), start(&arguments).unwrap());
    assert!(s3["endpoint"].is_string() && told["s3"] == s3, "the credentials for S3 stay");
    assert_eq!(client(&told).get(&record(&told)).await.is(200).json()["fields"]["city"], "Basel");
    stop(child).await;
}

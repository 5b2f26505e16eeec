//! Operation of a cluster: a region that lost its disks, settings that must not change, renewed certificates, and a
//! node that is about to stop.

use crate::client::{Client, TestResponse};
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::json;
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;

/// Runs a command of `holdfast cluster`.
fn run_cluster_command(cluster: &TestCluster, client: &Client, command: &[&str]) -> Output {
    let ca = cluster.path("ca.pem");
    let token = client.token.as_deref().unwrap();
    holdfast(&[&["cluster"], command, &["--api", client.base_url(), "--ca", &ca, "--token", token]].concat())
}

#[tokio::test]
async fn region_rejoins_after_disk_loss_with_accurate_status() {
    let mut cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let eu = TestTenant::create(&admin, "acme").await.agent;
    let us = cluster.client("us-1").with_token(eu.token.as_deref().unwrap());
    for (client, key) in [(&eu, "of eu"), (&us, "of us")] {
        wait_until("a write", async || {
            let response = client.put(&record_path("acme", key), json!({"fields": {"name": key}})).await;
            response.status.is_success().then_some(())
        })
        .await;
    }
    wait_until("eu has it", async || (eu.get(&record_path("acme", "of us")).await.status == 200).then_some(())).await;
    let listed = us.get("/v1/tenants/acme/tables/contacts/records").await;
    let follow = async |client: &Client, list: &TestResponse, is_live: bool| {
        let path = format!("/v1/tenants/acme/tables/contacts/changes?wait=0&live={is_live}");
        client.request(Method::GET, &path).header("holdfast-session", list.header("holdfast-session")).send().await
    };

    cluster.kill("us-1");
    follow(&eu, &listed, true).await.assert_status(200);
    let output = run_cluster_command(&cluster, &admin, &["status"]);
    assert!(
        !output.status.success() && output_text(&output).contains("STUCK region us: none of its nodes responds"),
        "{}",
        output_text(&output)
    );
    let output = run_cluster_command(&cluster, &admin, &["status", "--json"]);
    assert!(!output.status.success() && output_text(&output).contains("\"stuck\": ["), "{}", output_text(&output));

    std::fs::remove_dir_all(cluster.path("nodes/us-1/data")).unwrap();
    let refused = holdfast(&["start", "--config", &cluster.config_path("us-1")]);
    assert!(!refused.status.success() && output_text(&refused).contains("--rejoin"), "{}", output_text(&refused));
    cluster.spawn("us-1", &["--rejoin"]);
    cluster.wait_ready("us-1").await;
    for key in ["of eu", "of us"] {
        // Once the node accepts requests, it has all data.
        us.get(&record_path("acme", key)).await.assert_status(200);
    }
    us.put(&record_path("acme", "afterwards"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    let output = run_cluster_command(&cluster, &admin, &["compare"]);
    assert!(output.status.success() && output_text(&output).contains("Equal: 2 regions"), "{}", output_text(&output));
    eu.get(&record_path("acme", "afterwards")).await.assert_status(200);
    // A live view may hold changes that were lost with the disk.
    for client in [&eu, &us] {
        follow(client, &listed, true).await.assert_problem(410, "changes-gone");
        follow(client, &listed, false).await.assert_status(200);
        follow(client, &us.get("/v1/tenants/acme/tables/contacts/records").await, true).await.assert_status(200);
    }
    wait_until("nothing is stuck", async || {
        run_cluster_command(&cluster, &admin, &["status"]).status.success().then_some(())
    })
    .await;
    cluster.stop("us-1").await;
    // The node has its data now, and starts like any other.
    cluster.restart("us-1").await;
    us.get(&record_path("acme", "afterwards")).await.assert_status(200);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn error_for_changed_immutable_setting_names_original_value() {
    let mut cluster = TestCluster::start("eu", "1").await;
    cluster.stop("eu-1").await;
    let path = cluster.path("cluster.toml");
    let before = std::fs::read_to_string(&path).unwrap();
    for (from, to, expected) in [
        ("groups = 2", "groups = 3", "groups = 2"),
        ("partitions = 64", "partitions = 32", "partitions = 64"),
        ("name = \"eu\"", "name = \"europe\"", "name = \"eu\""),
    ] {
        assert!(before.contains(from), "{before}");
        std::fs::write(&path, before.replace(from, to)).unwrap();
        for command in [
            vec!["check-config", &cluster.config_path("eu-1")],
            vec!["start", "--config", &cluster.config_path("eu-1")],
        ] {
            let refused = holdfast(&command);
            assert!(
                !refused.status.success() && output_text(&refused).contains(expected),
                "{command:?}: {}",
                output_text(&refused)
            );
        }
    }
    std::fs::write(&path, &before).unwrap();
    cluster.restart("eu-1").await;
}

#[test]
fn config_check_and_node_start_reject_same_errors() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let node = cluster.path("nodes/eu-1/node.toml");
    let before = std::fs::read_to_string(&node).unwrap();
    std::fs::write(cluster.path("nodes/eu-1/a-file"), "").unwrap();
    let (_, description) = cluster.description.node_by_name("eu-1").unwrap();
    let api = description.api.to_string();
    let syslog = format!("[detection]\nsyslog_tcp = \"{api}\"\n[keys]");
    for (from, to, fragments) in [
        ("certificate = \"node.pem\"", "certificate = \"api.pem\"", ["api.pem", "does not name a node"]),
        ("key = \"node.key\"", "key = \"api.key\"", ["api.key", "private key"]),
        ("data = \"data\"", "data = \"a-file\"", ["a-file", "not a folder"]),
        ("data = \"data\"", "data = \"/proc/holdfast\"", ["/proc/holdfast", "cannot be written"]),
        ("[keys]", "[telemetry]\notlp = \"a b\"\n[keys]", ["telemetry.otlp", "a b"]),
        ("[keys]", "[telemetry]\nlog = \"=\"\n[keys]", ["telemetry.log", "invalid"]),
        ("[keys]", syslog.as_str(), [api.as_str(), "conflict: change one of them"]),
        (
            "[keys]",
            "[detection]\nwebhook = { url = \"https://localhost\", secret = \"none\" }\n[keys]",
            ["detection.webhook", "none"],
        ),
    ] {
        assert!(before.contains(from), "{before}");
        std::fs::write(&node, before.replacen(from, to, 1)).unwrap();
        for command in [vec!["check-config", &node], vec!["start", "--first", "--config", &node]] {
            let refused = holdfast(&command);
            let message = output_text(&refused);
            assert!(
                !refused.status.success() && fragments.iter().all(|fragment| message.contains(fragment)),
                "{command:?}: {message}"
            );
        }
    }
    std::fs::write(&node, &before).unwrap();
    let occupied_port = TcpListener::bind(description.metrics.to_string()).unwrap();
    for command in [vec!["check-config", &node], vec!["start", "--first", "--config", &node]] {
        let refused = holdfast(&command);
        assert!(
            !refused.status.success() && output_text(&refused).contains("in use"),
            "{command:?}: {}",
            output_text(&refused)
        );
    }
    drop(occupied_port);
    // An invalid rule is left out, and does not prevent the node from starting.
    let rules = cluster.path("rules");
    std::fs::create_dir(&rules).unwrap();
    std::fs::write(
        Path::new(&rules).join("bad.yml"),
        "title: A\nlogsource: {}\ndetection: {s: {a: 1}, condition: t}\n",
    )
    .unwrap();
    std::fs::write(&node, format!("{before}\n[detection]\nrules = \"{rules}\"\n")).unwrap();
    let checked = holdfast(&["check-config", &node]);
    assert!(checked.status.success() && output_text(&checked).contains("bad.yml:"), "{}", output_text(&checked));
}

#[tokio::test]
async fn node_reloads_renewed_certificate_without_restart() {
    let other = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let set_stop_notice = |cluster: &TestCluster| {
        let node = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        std::fs::write(cluster.config_path("eu-1"), format!("{node}\n[stop]\nnotice_ms = 20000\n")).unwrap();
    };
    let mut cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], set_stop_notice).await;
    let (_, node) = cluster.description.node_by_name("eu-1").unwrap();
    // This client trusts only the authority of another certificate for the same address. It can connect once that one
    // is in use.
    let client = Client::new(node.api.socket_address().unwrap(), Path::new(&other.path("ca.pem")), None);
    assert!(client.request(reqwest::Method::GET, "/healthz").try_send().await.is_err());
    // Certificates are renewed, as after a year.
    let renewed = holdfast(&["renew", &other.path("")]);
    assert!(
        renewed.status.success() && output_text(&renewed).contains("eu-1: new certificates"),
        "{}",
        output_text(&renewed)
    );
    for file in ["api.pem", "api.key"] {
        std::fs::copy(other.path(&format!("nodes/eu-1/{file}")), cluster.path(&format!("nodes/eu-1/{file}"))).unwrap();
    }
    wait_until("the renewed certificate is used", async || {
        client.request(reqwest::Method::GET, "/healthz").try_send().await.ok().filter(|response| response.status == 200)
    })
    .await;

    cluster.terminate("eu-1");
    let output = wait_until("the node reports that it is stopping", async || {
        let (status, text) = cluster.http_get("eu-1", "/readyz").await?;
        (status == 503).then_some(text)
    });
    assert!(output.await.contains("stopping"));
    client.get("/healthz").await.assert_status(200);
    // After a second signal the node stops without waiting.
    let status = cluster.stop("eu-1").await;
    assert!(status.success(), "{status}");
}

//! Sends the reference workload's queries to the nodes' PostgreSQL ports, with `psql`.

use crate::client::{Endpoint, node_endpoints};
use crate::cluster::LocalCluster;
use anyhow::Result;
use reference::{POSTGRES_PORT_HEADER, Request, Response, SendResult};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::process::Command;

/// A loopback address on which each node's API port is free, so the PostgreSQL port can reuse that number.
const HOST: &str = "127.0.0.5";

fn api_port(endpoint: &Endpoint) -> &str {
    endpoint.base_url.rsplit(':').next().unwrap_or_default()
}

/// Enables the PostgreSQL port of each node.
pub(super) fn enable(cluster: &LocalCluster) -> Result<()> {
    for endpoint in node_endpoints(cluster) {
        let path = cluster.directory().join("nodes").join(&endpoint.node).join("node.toml");
        let text = std::fs::read_to_string(&path)?;
        let port = api_port(&endpoint);
        std::fs::write(path, format!("{text}\n[postgres]\nlisten = \"{HOST}:{port}\"\n"))?;
    }
    Ok(())
}

/// Runs a query whose values are keys and whole numbers.
pub(super) async fn query(endpoint: &Endpoint, request: &Request, timeout: Duration) -> SendResult {
    let header =
        |name| request.headers.iter().find(|(header_name, _)| *header_name == name).map_or("", |(_, value)| value);
    let sql = request.body.as_ref().and_then(|body| body["sql"].as_str()).unwrap_or_default();
    let mut psql = Command::new("psql");
    psql.args([
        "-XAtw",
        "-F",
        "\t",
        "-h",
        HOST,
        "-p",
        api_port(endpoint),
        "-d",
        header(POSTGRES_PORT_HEADER),
        "-c",
        sql,
    ])
    .env("PGPASSWORD", header("authorization").trim_start_matches("Bearer "))
    .env("PGOPTIONS", format!("-c holdfast.session={}", header("holdfast-session")))
    .envs([("PGSSLMODE", "require"), ("PGCLIENTENCODING", "UTF8")])
    .kill_on_drop(true);
    let Ok(Ok(output)) = tokio::time::timeout(timeout, psql.output()).await else { return SendResult::NoResponse };
    let parse_cell = |text: &str| text.parse::<i64>().map_or_else(|_| text.into(), Value::from);
    let rows: Vec<Value> =
        String::from_utf8_lossy(&output.stdout).lines().map(|row| row.split('\t').map(parse_cell).collect()).collect();
    let (status, body) = match output.status.success() {
        true => (200, json!({"rows": rows})),
        false => (503, json!({"detail": String::from_utf8_lossy(&output.stderr)})),
    };
    SendResult::Response(Response { status, session: None, body, bytes: Vec::new() })
}

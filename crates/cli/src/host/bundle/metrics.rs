//! The metrics of a node, with an allow-list of labels.

use crate::connection::Client;
use anyhow::{Context as _, Result};
use model::cluster::Cluster;
use node::config::Config;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// The labels whose values are built-in words or names of regions. Sources, sinks and policies are often named
/// after a tenant, so the values of other labels become numbers.
const ALLOWED_LABELS: &str =
    "action certificate from group keyspace kind le method phase route severity shard state status stream to what";

/// Returns the allowed parts of a node's metrics.
pub(super) async fn scrape(config: &Config, cluster: &Cluster, timeout: Duration) -> Result<String> {
    let (_, member) = cluster.node_by_name(&config.node).context("the configuration was checked")?;
    let text = match &config.metrics.token {
        // The certificate has the node's address in the description, not the one on which it listens.
        Some(token) => {
            let client = Client::new(&format!("https://{}", member.metrics), Some(&config.tls.authority))?;
            let client = client.with_token(&pipeline::resource::read_secret(token)?).with_timeout(timeout);
            String::from_utf8(client.get_bytes("/metrics").await?)?
        }
        None => {
            let url = format!("http://{}/metrics", reachable_address(config.listen_addresses(member).metrics));
            let http = reqwest::Client::builder().no_proxy().timeout(timeout).build()?;
            http.get(url).send().await?.error_for_status()?.text().await?
        }
    };
    Ok(filter(&text))
}

fn reachable_address(socket: SocketAddr) -> SocketAddr {
    match socket {
        _ if !socket.ip().is_unspecified() => socket,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, socket.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, socket.port()).into(),
    }
}

fn filter(text: &str) -> String {
    let mut numbers = BTreeMap::new();
    let is_holdfast = |line: &&str| ["holdfast_", "# TYPE holdfast_"].iter().any(|prefix| line.starts_with(prefix));
    text.lines().filter(is_holdfast).filter_map(|line| filter_line(line, &mut numbers)).collect()
}

/// Returns a line with the allowed values of labels, or `None` if it is malformed.
fn filter_line<'a>(line: &'a str, numbers: &mut BTreeMap<&'a str, usize>) -> Option<String> {
    let mut filtered = String::new();
    let mut rest = line;
    while let Some((head, quoted)) = rest.split_once("=\"") {
        let label = head.rsplit(['{', ',']).next()?;
        let end = closing_quote(quoted)?;
        let value = &quoted[..end];
        let next = numbers.len() + 1;
        let is_allowed = ALLOWED_LABELS.split(' ').any(|allowed| allowed == label);
        let value = if is_allowed { value.to_owned() } else { numbers.entry(value).or_insert(next).to_string() };
        filtered += &format!("{head}=\"{value}\"");
        rest = &quoted[end + 1..];
    }
    Some(format!("{filtered}{rest}\n"))
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    text.bytes().position(|byte| {
        let is_closing = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_closing
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn support_bundle_replaces_unlisted_metric_labels_with_numbers() {
        let text = r#"holdfast_a{route="/v1/{tenant}",sink="a\",what=\"marked"} 1
holdfast_b{source="marked\\",what="taken"} 2
holdfast_c{sink="marked
marked 3
holdfast_d{policy="marked\\"} 4
"#;
        let filtered = r#"holdfast_a{route="/v1/{tenant}",sink="1"} 1
holdfast_b{source="2",what="taken"} 2
holdfast_d{policy="2"} 4
"#;
        assert_eq!(filter(text), filtered);
    }
}

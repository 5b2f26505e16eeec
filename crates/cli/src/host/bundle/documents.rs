//! The allow-lists of settings and responses, and the filter that applies one.
//!
//! A list names members by their paths, in which arrays do not count. A path may end in:
//!
//! - `*`: all numbers and booleans directly in an object;
//! - `?`: only the fact that the member is set;
//! - `^`: only the first word of a text.
//!
//! Never list a text that may have a secret, a URL, a path, an error, or the name of a tenant, person or rule.

use serde_json::{Map, Value};

pub(super) const NODE: &str = "node rule_pack listen.link listen.api listen.metrics keys.root? raft.* \
    detection.* detection.rules? detection.addresses? detection.pipeline? detection.file? detection.webhook? \
    detection.syslog_udp detection.syslog_tcp detection.rollout.* detection.blocks.* detection.blocks.rules? \
    archive.* archive.retention_days archive.holds? \
    backup.* backup.to? backup.bucket? backup.zone? backup.continuity? backup.environment \
    telemetry.* telemetry.log telemetry.otlp? metrics.token? \
    sessions.* sessions.when_cut_off sessions.oidc? sessions.leaked_passwords? api.origins? api.proxies? stop.* \
    s3.* s3.listen s3.url? postgres.listen recordings.* object_storage.bring_back";

pub(super) const CLUSTER: &str = "* name environment regions.* regions.name regions.nodes.* regions.nodes.name \
    regions.nodes.zone regions.nodes.link regions.nodes.api regions.nodes.metrics links.* links.from links.to";

const STATUS: &str = "cluster region node version change? \
    nodes.* nodes.node nodes.region nodes.leads nodes.not_ready? \
    groups.* groups.group groups.leader groups.role groups.voters groups.learners \
    links.* links.region links.group links.state region_links.* region_links.from region_links.to region_links.state \
    stuck.* stuck.what^";

const TOPOLOGY: &str = "* regions.name regions.state regions.nodes.* regions.nodes.name regions.nodes.state \
    regions.nodes.rack regions.nodes.link regions.nodes.api regions.nodes.groups regions.nodes.holds \
    regions.nodes.leads running.* running.title^ finished.* finished.title^ \
    invitations.* invitations.name invitations.region removed_nodes.* removed_nodes.name removed_nodes.region";

const DETECTION: &str = "region node rules.* rules.set shards.* shards.node shards.streams.* shards.streams.stream \
    shards.report.* shards.report.set shards.report.phase shards.report.trial.* shards.report.rejected? \
    shards.report.counts.* shards.report.losses.*";

const BACKUPS: &str = "* region to? failed? classes.* last.*";

/// The responses of the API: file, route and allow-list.
pub(super) const RESPONSES: [(&str, &str, &str); 4] = [
    ("status.json", "/v1/cluster/status", STATUS),
    ("topology.json", "/v1/topology", TOPOLOGY),
    ("detection.json", "/v1/detection", DETECTION),
    ("backups.json", "/v1/backups", BACKUPS),
];

/// Returns the members of a document that a list allows.
pub(super) fn filter(document: &Value, allowed: &str) -> Value {
    filter_value(document, &allowed.split_whitespace().collect::<Vec<_>>())
}

/// Filters an object, or each one of an array, by paths that begin with its members.
fn filter_value(value: &Value, paths: &[&str]) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| filter_value(item, paths)).collect(),
        Value::Object(members) => {
            let filtered =
                members.iter().filter_map(|(name, value)| Some((name.clone(), filter_member(name, value, paths)?)));
            Value::Object(filtered.collect::<Map<_, _>>())
        }
        _ => Value::Null,
    }
}

fn filter_member(name: &str, value: &Value, paths: &[&str]) -> Option<Value> {
    let suffixes: Vec<&str> = paths.iter().filter_map(|path| path.strip_prefix(name)).collect();
    let nested: Vec<&str> = suffixes.iter().filter_map(|ending| ending.strip_prefix('.')).collect();
    let is_number = value.is_number() || value.is_boolean();
    if (is_number && paths.contains(&"*")) || (suffixes.contains(&"") && is_flat(value)) {
        Some(value.clone())
    } else if suffixes.contains(&"?") {
        (!value.is_null()).then(|| "(set)".into())
    } else if suffixes.contains(&"^") {
        value.as_str()?.split(' ').next().map(Value::from)
    } else {
        (!nested.is_empty()).then(|| filter_value(value, &nested))
    }
}

fn is_flat(value: &Value) -> bool {
    value.as_array().map_or(!value.is_object(), |items| items.iter().all(is_flat))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn support_bundle_keeps_only_allow_listed_json_fields() {
        let document = json!({
            "node": "eu-1", "no": "marked", "number": 1, "url": "marked", "unset": null, "odd": {"node": "marked"},
            "stuck": [{"what": "change 5 (marked)", "why": "marked", "since_ms": 7, "deeper": {"count": 8}}, "marked"],
        });
        let expected = json!({"node": "eu-1", "url": "(set)", "stuck": [{"what": "change", "since_ms": 7}, null]});
        assert_eq!(filter(&document, "node url? unset? odd stuck.* stuck.what^"), expected);
    }
}

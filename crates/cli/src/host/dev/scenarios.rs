//! The sample access request and incidents of `holdfast dev`, and the exception for its own setup.

use super::people::{
    AGENT, ANALYST, AUDITOR, DEVELOPER, INITIAL_PASSWORD, OPERATOR, SECOND_ADMIN, replace_initial_password,
};
use super::recorder;
use crate::connection::Client;
use anyhow::{Context as _, Result};
use model::duration::DAY_MS;
use serde_json::json;
use std::path::Path;
use std::time::Duration;

/// The folder with rules beside the built-in ones, in the cluster's folder.
pub(super) const RULES: &str = "rules";
/// The login of the person who requests access.
const NEW_COLLEAGUE: &str = "acme-noah";
/// The time after the creation of the cluster for which acts on the accounts of the setup raise no alert.
const SETUP_MS: u64 = 120_000;
/// The beginnings of the titles of the planted attacks' incidents.
const ATTACKS: [&str; 2] = ["Toll fraud", "SSH brute force succeeded"];
const DETECTION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Writes the exception. One person creates all accounts, and later renews the recorder's secret, which is an
/// incident in any other cluster.
pub(super) fn write_setup_exception(folder: &Path, now_ms: u64) -> Result<()> {
    let rules = folder.join(RULES);
    let until_ms = now_ms + SETUP_MS;
    let recorder = recorder::NAME;
    let filter = format!(
        "title: The setup of holdfast dev\n\
         logsource: {{product: holdfast, service: audit}}\n\
         filter:\n  \
           rules: [role_granted, privilege_granted_outside_change, sensitive_act_event, routine_act_event]\n  \
           setup:\n    \
             resources.name|endswith: [/{DEVELOPER}, /{ANALYST}, /{AGENT}, /{AUDITOR}, /{recorder}, /{NEW_COLLEAGUE}, \
               /{SECOND_ADMIN}, /{OPERATOR}, access/concept]\n    \
             time|lte: {until_ms}\n  \
           renewal:\n    \
             resources.name|endswith: /{recorder}\n    \
             actor.user.name: {DEVELOPER}\n  \
           condition: not setup and not renewal\n"
    );
    let written = std::fs::create_dir_all(&rules).and_then(|()| std::fs::write(rules.join("setup.yml"), filter));
    written.with_context(|| rules.display().to_string())
}

/// Lets a new colleague request access to a table. The developer holds all offices that decide on it.
pub(super) async fn request_access(developer: &Client, tenant: &str, table: &str, now_ms: u64) -> Result<()> {
    let user = json!({"login": NEW_COLLEAGUE, "person": "Noah Brandt", "tenant": tenant, "password": INITIAL_PASSWORD,
        "grants": []});
    developer.post("/v1/users", &user).await?;
    let group = json!({"owner": DEVELOPER, "roles": [{"role": "reader", "tables": [table]}], "purposes": ["support"]});
    let policy = json!({"needs": [], "groups": {"support": group}, "offices": {"cto": [{"holder": DEVELOPER}]}});
    developer.put("/v1/access/concept", &policy).await?;
    developer.patch(&format!("/v1/access/people/{NEW_COLLEAGUE}"), &json!({"superior": DEVELOPER})).await?;
    let (_, session) = replace_initial_password(developer, NEW_COLLEAGUE, None).await?;
    let request = json!({"group": "support", "purpose": "support", "why": "I join the help desk on Monday (sample)",
        "until_ms": now_ms + 90 * DAY_MS});
    session.post("/v1/access/requests", &request).await.map(drop)
}

/// Waits until each planted attack has its incident.
pub(super) async fn wait_for_incidents(operator: &Client) -> Result<()> {
    let wait = async {
        loop {
            let listed = operator.get("/v1/incidents").await?.0.to_string();
            if ATTACKS.iter().all(|title| listed.contains(title)) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(DETECTION_TIMEOUT, wait).await.context("the planted attacks were not detected")?
}

#[cfg(test)]
mod tests {
    use super::*;
    use siem::rules::source::RuleSource;

    #[test]
    fn dev_cluster_alert_suppression_rule_loads_without_errors() {
        let folder = tempfile::tempdir().unwrap();
        write_setup_exception(folder.path(), 1_800_000_000_000).unwrap();
        let (_, errors) = RuleSource::new(true, Some(folder.path().join(RULES))).unwrap().load().unwrap();
        assert!(errors.is_empty(), "{errors:?}");
    }
}

//! `holdfast rules list|show|promote`: the rules that a cluster has loaded. The API calls a rollout a `trial`.

use crate::connection::Remote;
use crate::terminal::show::{self, cells, comma_list, format_time, sanitise, to_text};
use clap::Subcommand;
use holdfast_client::encode;
use siem::types::{PromoteRule, RuleDetail, RuleList, RuleView, ShadowAlertView};

const PATH: &str = "/v1/detection/rules";

#[derive(Subcommand)]
pub enum Command {
    /// List the rules that a node has loaded, with the status of each.
    List(Remote),
    /// Show a rule of the cluster: its purpose, its rollout, the alerts that it would have raised, and its runbook.
    Show {
        /// The rule's id or name.
        rule: String,
        #[command(flatten)]
        remote: Remote,
    },
    /// Make a rule in shadow mode active now, so that it raises alerts. Its alert rate is still watched.
    Promote {
        /// The rule's id or name.
        rule: String,
        /// The reason, for the audit log.
        #[arg(long, alias = "why")]
        reason: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
}

pub async fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::List(remote) => remote.print(
            &remote.connect().await?.get_pages(PATH, usize::MAX, |page: RuleList| page.next).await?,
            format_list,
        ),
        Command::Show { rule, remote } => {
            remote.print(&remote.connect().await?.get(&format!("{PATH}/{}", encode(rule))).await?, describe)
        }
        Command::Promote { rule, reason, remote } => {
            let path = format!("{PATH}/{}/charge", encode(rule));
            let body = PromoteRule { why: reason.clone() };
            remote.print(&remote.connect().await?.post(&path, &body).await?, format_promoted)
        }
    }
}

fn display_name(rule: &RuleView) -> &str {
    rule.name.as_ref().unwrap_or(&rule.id)
}

fn format_promoted(rule: RuleView) -> String {
    let name = display_name(&rule);
    sanitise(&match &rule.trial {
        Some(rollout) if rollout.phase == "shadow" => {
            format!("{name} becomes active within seconds: holdfast rules show {name}")
        }
        _ => format!("{name} is {}.", format_status(&rule)),
    })
}

/// Formats a rule's status in the glossary's terms instead of the API's, with the end of the rollout's phase.
fn format_status(rule: &RuleView) -> String {
    let status = rule.status.replace("in charge", "active").replace("on trial", "in rollout");
    match &rule.trial {
        Some(rollout) if !status.starts_with("not known") => {
            format!("{status} until {}", format_time(rollout.until_ms))
        }
        _ => status,
    }
}

fn describe(detail: RuleDetail) -> String {
    let rule = &detail.rule;
    let mut lines = vec![format!("{} ({}, {})", rule.title, to_text(&rule.level), format_status(rule))];
    lines.push(rule.name.as_ref().map_or_else(|| rule.id.clone(), |name| format!("{name}, id {}", rule.id)));
    lines.extend(detail.description.iter().flat_map(|text| text.lines()).map(str::to_owned));
    if let Some(rollout) = &rule.trial {
        let verb = if rollout.phase == "shadow" { "would have raised" } else { "raised" };
        let allowed = rollout.allowed.map_or("not known yet".to_owned(), |allowed| allowed.to_string());
        lines.push(format!(
            "Since {} it {verb} {} alerts; allowed so far: {allowed}.",
            format_time(rollout.since_ms),
            rollout.alerts
        ));
    }
    let row = |item: &ShadowAlertView| {
        cells![format_time(item.last_ms), item.events, comma_list(item.concerned.iter().map(|item| &item.entity))]
    };
    let rows = detail.would_raise.iter().map(row);
    let raised =
        show::section("The first alerts that it would have raised", ["last event", "events", "entities"], rows);
    let runbook = detail.runbook_text.or(detail.runbook.map(|runbook| format!("Runbook: {runbook}")));
    let runbook = runbook.map(|text| format!("\n\n{}", show::join_lines(text.lines())));
    show::join_lines(lines) + &raised + &runbook.unwrap_or_default()
}

fn format_list(response: RuleList) -> String {
    let row = |rule: &RuleView| {
        let owner = rule.tenant.as_ref().unwrap_or(&rule.audience);
        let output = if rule.alerts { "alerts" } else { "feeds others" };
        cells![display_name(rule), rule.title, rule.level, rule.kind, owner, output, format_status(rule)]
    };
    let header = ["rule", "title", "level", "kind", "owner", "output", "status"];
    show::table_or("There are no rules.", header, response.rules.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::from_partial;
    use serde_json::json;

    #[test]
    fn rule_description_shows_rollout_and_runbook() {
        let rule = json!({
            "id": "5b0c8a4e", "name": "sudo_downloader", "title": "T", "level": "high", "status": "on trial in shadow",
            "description": "Why\u{1b}[2J.\nMore.", "runbook": "runbooks/a.md", "runbook_text": "# Do\nthis\u{1b}",
            "trial": {"phase": "shadow", "since_ms": 0, "until_ms": 3_600_000, "alerts": 2, "allowed": 20},
            "would_raise": [{"last_ms": 0, "events": 3, "concerned": [{"entity": "user:ann", "events": 3}]}],
        });
        let output = describe(from_partial(rule.clone()));
        for expected in
            ["sudo_downloader, id 5b0c8a4e", "until 1970-01-01T01:00:00Z", "would have raised 2", "user:ann", "# Do"]
        {
            assert!(output.contains(expected), "{expected}: {output}");
        }
        assert!(!output.contains('\u{1b}') && output.contains("\nMore."));
        assert!(
            format_list(from_partial(json!({"rules": [rule]}))).contains("sudo_downloader")
                && format_promoted(from_partial(rule)).contains("within")
        );
        assert_eq!(format_list(from_partial(json!({}))), "There are no rules.");
    }
}

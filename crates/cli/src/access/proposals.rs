//! `holdfast proposals`: the commands that strict mode defers until a second person approves them.

use super::policy;
use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, sanitise, text_if};
use anyhow::Result;
use clap::{Args, Subcommand};
use iam::types::{ProposalDecision, ProposalList, ProposalView};
use serde_json::Value;
use std::time::Duration;

const PATH: &str = "/v1/access/proposals";
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(500);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(15);
const LISTED_BYTES_MAX: usize = 400;

#[derive(Subcommand)]
#[command(after_help = "In strict mode, a command that needs a second person fails and opens a proposal. Once an \
    approver has approved it, its author repeats the command; with --wait-for-approval that happens by itself.\n\nExamples:\n  \
    holdfast proposals list\n  \
    holdfast proposals approve 3")]
pub enum Command {
    /// List the open proposals, and the latest of the others.
    List,
    /// Show the effects of a proposal, and how it changes the access policy.
    Show {
        /// The number of the proposal.
        id: u64,
    },
    /// Print the effects of a proposal, and approve it.
    Approve {
        #[command(flatten)]
        decision: ProposalArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Refuse a proposal, withdraw your own, or take back an approval that is not used yet.
    Refuse(ProposalArgs),
}

#[derive(Args)]
pub struct ProposalArgs {
    /// The number of the proposal.
    id: u64,
    /// The reason.
    #[arg(long)]
    reason: Option<String>,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let path = |id: u64| format!("{PATH}/{id}");
    let response = match command {
        Command::List => return remote.print(&client.get(PATH).await?, format_list),
        Command::Show { id } => {
            let proposal = client.get(&path(id)).await?;
            let text = describe(client, &proposal).await?;
            return remote.print(&proposal, |_: Value| text);
        }
        Command::Approve { decision, confirmation } => {
            approve(client, decision.id, decision.reason, &confirmation).await?
        }
        Command::Refuse(ProposalArgs { id, reason }) => {
            client.post(&path(id), &ProposalDecision { approve: false, why: reason }).await?
        }
    };
    remote.print(&response, |ProposalView { id, author, stage, expires_ms, .. }: ProposalView| {
        let next = format!(": {author} can repeat the command once, until {}", format_time(expires_ms));
        sanitise(&format!("Proposal {id} is {stage}{}.", text_if(stage == "approved", &next)))
    })
}

/// Shows a proposal, and approves it.
pub async fn approve(
    client: &Client,
    id: u64,
    reason: Option<String>,
    confirmation: &Confirmation,
) -> Result<Response> {
    // The effects of a proposal never change, so the approval needs no hash of what was shown.
    let path = format!("{PATH}/{id}");
    eprintln!("{}", describe(client, &client.get(&path).await?).await?);
    confirmation.confirm(&format!("Approve proposal {id}?"))?;
    client.post(&path, &ProposalDecision { approve: true, why: reason }).await
}

/// Returns the number of the proposal that a refused command has opened.
pub fn id_from_error(error: &anyhow::Error) -> Option<u64> {
    let text = format!("{error:#}");
    text.split_once("proposals approve ")?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Waits until somebody has decided on a proposal, or it expires. Fails unless it is approved.
pub async fn wait_for_approval(remote: &Remote, id: u64) -> Result<()> {
    let client = remote.session().await?.with_retries();
    eprintln!("holdfast: waiting for a second person to approve proposal {id}; they find it in `holdfast inbox`");
    let mut interval = POLL_INTERVAL_MIN;
    loop {
        match client.read::<ProposalView>(&format!("{PATH}/{id}")).await?.stage.as_str() {
            "approved" => return Ok(()),
            "waiting" => tokio::time::sleep(interval).await,
            stage => anyhow::bail!("proposal {id} is {stage}"),
        }
        // Back off, because each poll adds an entry to the audit log.
        interval = (2 * interval).min(POLL_INTERVAL_MAX);
    }
}

fn format_list(list: ProposalList) -> String {
    let row = |proposal: &ProposalView| {
        let stage = if proposal.waits_for_you { "waits for you" } else { proposal.stage.as_str() };
        let mut effects = proposal.effects.join("; ");
        if effects.len() > LISTED_BYTES_MAX {
            effects = format!("{}… (`show` has all)", &effects[..effects.floor_char_boundary(LISTED_BYTES_MAX)]);
        }
        cells![proposal.id, proposal.tenant, proposal.author, format_time(proposal.at_ms), stage, effects]
    };
    let header = ["", "tenant", "author", "opened", "stage", "effects"];
    show::table_or("No proposals.", header, list.proposals.iter().map(row))
}

async fn describe(client: &Client, response: &Response) -> Result<String> {
    let ProposalView { id, tenant, author, effects, stage, decided_by, expires_ms, .. } = response.parse()?;
    let mut lines = vec![format!("Proposal {id} by {author} in {tenant}"), format!("  stage    {stage}")];
    lines.extend(decided_by.map(|login| format!("  decided  by {login}")));
    lines.push(format!("  expires  {}", format_time(expires_ms)));
    lines.extend(effects.iter().map(|effect| format!("  effect   {effect}")));
    lines.extend(response.0["diff"].as_str().into_iter().flat_map(str::lines).map(str::to_owned));
    let proposed = &response.0["policy"];
    if !proposed.is_null() {
        // The platform's administrators may stand in for a tenant's approvers, but cannot read its current policy.
        let is_own_tenant = client.me().await?.user.tenant.as_deref().unwrap_or("platform") == tenant;
        let current = if is_own_tenant { client.get(policy::PATH).await?.0 } else { Value::Null };
        let differences = policy::differences(&current, proposed);
        let title = match (is_own_tenant, differences.is_empty()) {
            (false, _) => "The whole proposed access policy:",
            (true, false) => "Changes of the access policy:",
            (true, true) => "The proposed access policy is the same as the current one.",
        };
        lines.extend([String::new(), title.to_owned()]);
        lines.extend(differences);
    }
    Ok(show::join_lines(lines))
}

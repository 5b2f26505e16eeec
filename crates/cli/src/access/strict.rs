//! `holdfast strict`: the strict mode of a tenant or of the cluster, and a tenant's delegations to the platform.

use crate::connection::{Client, Remote};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, comma_list, format_time, parse_span, text_if};
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use holdfast_client::encode;
use iam::types::{StrictChanges, StrictView};
use identity::strict::DELEGATION_HOURS_MAX;
use model::duration::HOUR_MS;

/// The tenant whose strict mode applies to the whole cluster.
const PLATFORM: &str = "platform";

#[derive(Subcommand)]
#[command(after_help = "In strict mode no single account reaches a tenant's values.\n\nExamples:\n  \
    holdfast strict show --cluster\n  \
    holdfast strict enable --tenant acme\n  \
    holdfast strict delegate values --for 8h")]
pub enum Command {
    /// Show whether strict mode is on, the approvers, and what it refuses or would refuse.
    Show(TargetArgs),
    /// List what strict mode would refuse, and turn it on. Without a terminal, this needs --yes.
    Enable {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Turn strict mode off. This needs a second person, and opens an incident.
    Disable {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Give the platform a right in your tenant for a time. This needs a second person.
    Delegate {
        /// The right.
        right: DelegatedRight,
        /// The duration, in whole hours or days. It begins when the approved command is repeated.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_hours)]
        hours: u32,
    },
    /// End a delegation at once.
    Revoke {
        /// The right.
        right: DelegatedRight,
        /// The tenant. Default: your own.
        #[arg(long)]
        tenant: Option<String>,
    },
}

#[derive(Args)]
pub struct TargetArgs {
    /// The tenant. Default: your own, which for the platform's accounts is the whole cluster.
    #[arg(long)]
    tenant: Option<String>,
    /// The whole cluster, with all its tenants.
    #[arg(long, conflicts_with = "tenant")]
    cluster: bool,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum DelegatedRight {
    /// Managing the tenant's accounts.
    Accounts,
    /// Seeing the tenant's events and the values in its audit log.
    Values,
}

impl TargetArgs {
    fn into_tenant(self) -> Option<String> {
        if self.cluster { Some(PLATFORM.to_owned()) } else { self.tenant }
    }
}

impl DelegatedRight {
    /// Returns the change that delegates the right; 0 hours end the delegation.
    fn to_changes(self, hours: u32) -> StrictChanges {
        match self {
            Self::Accounts => StrictChanges { delegate_accounts_hours: Some(hours), ..Default::default() },
            Self::Values => StrictChanges { delegate_values_hours: Some(hours), ..Default::default() },
        }
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let set_enabled = |enabled| StrictChanges { enabled: Some(enabled), ..Default::default() };
    let (tenant, changes) = match command {
        Command::Show(target) => {
            let mode = client.get(&path(&tenant_or_own(client, target.into_tenant()).await?)).await?;
            return remote
                .print(&mode, |mode: StrictView| format!("{}\n\n{}", describe(&mode), format_refusals(&mode)));
        }
        Command::Enable { target, confirmation } => {
            let tenant = tenant_or_own(client, target.into_tenant()).await?;
            eprintln!("{}", format_refusals(&client.read::<StrictView>(&path(&tenant)).await?));
            let scope = describe_scope(&tenant);
            confirmation.require(&format!("Turn strict mode on for {scope}? Turning it off takes two people."))?;
            (tenant, set_enabled(true))
        }
        Command::Disable { target, confirmation } => {
            let tenant = tenant_or_own(client, target.into_tenant()).await?;
            confirmation
                .confirm(&format!("Turn strict mode off for {}? This opens an incident.", describe_scope(&tenant)))?;
            (tenant, set_enabled(false))
        }
        Command::Delegate { right, hours } => (tenant_or_own(client, None).await?, right.to_changes(hours)),
        Command::Revoke { right, tenant } => (tenant_or_own(client, tenant).await?, right.to_changes(0)),
    };
    remote.print(&client.patch(&path(&tenant), &changes).await?, |mode: StrictView| describe(&mode))
}

async fn tenant_or_own(client: &Client, requested: Option<String>) -> Result<String> {
    match requested {
        Some(tenant) => Ok(tenant),
        None => Ok(client.me().await?.user.tenant.unwrap_or_else(|| PLATFORM.to_owned())),
    }
}

fn path(tenant: &str) -> String {
    format!("/v1/tenants/{}/strict", encode(tenant))
}

fn describe_scope(tenant: &str) -> String {
    if tenant == PLATFORM { "the cluster".to_owned() } else { format!("the tenant {tenant}") }
}

/// Parses the duration of a delegation. It is not rounded, because an approver signs the number.
fn parse_hours(text: &str) -> Result<u32> {
    let span_ms = parse_span(text)?;
    let hours = u32::try_from(span_ms / HOUR_MS).ok().filter(|hours| (1..=DELEGATION_HOURS_MAX).contains(hours));
    hours
        .filter(|_| span_ms.is_multiple_of(HOUR_MS))
        .with_context(|| format!("give whole hours or days, from 1h to {}d", DELEGATION_HOURS_MAX / 24))
}

fn describe(mode: &StrictView) -> String {
    let state = if mode.strict { "on" } else { "off" };
    let cause = text_if(mode.strict && !mode.enabled, ", because it is on for the cluster");
    let approvers = if mode.approvers.is_empty() { "none".to_owned() } else { comma_list(&mode.approvers) };
    let mut lines = vec![format!("Strict mode is {state} for {}{cause}.", describe_scope(&mode.tenant))];
    lines.push(format!("Approvers: {approvers}"));
    if !mode.set_up {
        lines.push("Until there are two, one administrator appoints approvers and writes the policy alone.".into());
    }
    for (right, until_ms) in [
        ("manage accounts", mode.accounts_delegated_until_ms),
        ("see events and audit values", mode.values_delegated_until_ms),
    ] {
        lines.extend(until_ms.map(|until_ms| format!("The platform may {right} until {}.", format_time(until_ms))));
    }
    show::join_lines(lines)
}

fn format_refusals(mode: &StrictView) -> String {
    let verb = if mode.strict { "refuses" } else { "would refuse" };
    if mode.refusals.is_empty() {
        return format!("Strict mode {verb} none of the present accounts, groups and settings.");
    }
    let rows = mode.refusals.iter().map(|refusal| cells![refusal.tenant, refusal.subject, refusal.reason]);
    format!("Strict mode {verb}:\n{}", show::table(["tenant", "subject", "reason"], rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn delegation_duration_must_be_whole_hours_within_one_year() {
        for (text, hours) in [("8h", 8), ("120m", 2), ("1d 2h", 26), ("366d", 8_784)] {
            assert_eq!(parse_hours(text).unwrap(), hours, "{text}");
        }
        for text in ["0h", "30m", "90m", "367d", "200000000d"] {
            assert_eq!(parse_hours(text).unwrap_err().to_string(), "give whole hours or days, from 1h to 366d");
        }
    }

    #[test]
    fn strict_mode_status_shows_origin_approvers_and_delegation() {
        let mode: StrictView = crate::sample::from_partial(json!({"tenant": "acme", "strict": true, "set_up": true,
            "approvers": ["ann", "bob"], "values_delegated_until_ms": 3_600_000}));
        assert_eq!(
            describe(&mode),
            "Strict mode is on for the tenant acme, because it is on for the cluster.\nApprovers: ann, bob\n\
             The platform may see events and audit values until 1970-01-01T01:00:00Z."
        );
    }
}

//! `holdfast mutes`: periods in which nobody is paged about an incident, an entity or a rule.

use super::lookup::resolve_incident_id;
use super::target::IncidentArg;
use crate::connection::{Remote, Response};
use crate::terminal::show::{self, cells, format_time, now_ms, parse_span, sanitise, short_id};
use anyhow::Context as _;
use clap::Subcommand;
use serde_json::{Value, json};
use siem::types::{MuteIncident, MuteList, MuteView, NewMute};

#[derive(Subcommand)]
#[command(after_help = "A mute stops pages. Alerts and incidents are still raised, and their risk still counts.\n\n\
    Example:\n  holdfast mutes create --entity user:ann --for 2h --reason 'a drill'")]
pub enum Command {
    /// List the muted entities and rules. A muted incident shows it in `holdfast incidents show`.
    List,
    /// Mute an incident, or all alerts of an entity or a rule.
    Create {
        /// The incident's id, or the beginning of it.
        #[arg(required_unless_present_any = ["entity", "rule"], conflicts_with_all = ["entity", "rule"])]
        incident: Option<String>,
        /// Mute the alerts that concern this entity, such as user:ann.
        #[arg(long, conflicts_with = "rule")]
        entity: Option<String>,
        /// Mute the alerts of this rule, given by id or name.
        #[arg(long)]
        rule: Option<String>,
        /// Only for alerts of this tenant.
        #[arg(long, conflicts_with = "incident")]
        tenant: Option<String>,
        /// The duration, such as 30m, 2h or 3d; at most 7d.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_span)]
        span_ms: u64,
        /// The reason.
        #[arg(long, alias = "why")]
        reason: String,
    },
    /// End a mute.
    Delete {
        /// The id of a mute or of a muted incident, or the beginning of it.
        id: String,
    },
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    let subject = |mute: &MuteView| cells![mute.entity, mute.rule].concat();
    match command {
        Command::List => remote.print(&client.get("/v1/mutes").await?, |listing: MuteList| {
            let rows = listing.mutes.iter().map(|mute| {
                cells![short_id(&mute.id), subject(mute), mute.tenant, format_time(mute.until_ms), mute.by, mute.why]
            });
            show::table_or(
                "No entity or rule is muted.",
                ["id", "entity or rule", "tenant", "until", "by", "reason"],
                rows,
            )
        }),
        Command::Create { incident, entity, rule, tenant, span_ms, reason: why } => {
            let until_ms = now_ms().saturating_add(span_ms);
            let response = match incident {
                Some(id) => {
                    client
                        .post(
                            &format!("{}/suppress", IncidentArg { id }.path(&client).await?),
                            &MuteIncident { until_ms, why },
                        )
                        .await?
                }
                None => client.post("/v1/mutes", &NewMute { entity, rule, tenant, until_ms, why }).await?,
            };
            remote.print(&response, |_: Value| format!("Muted until {}.", format_time(until_ms)))
        }
        Command::Delete { id } => {
            let mut mutes = client.read::<MuteList>("/v1/mutes").await?.mutes;
            mutes.retain(|mute| mute.id.starts_with(&id));
            // If no mute of an entity or a rule has this id, it names a muted incident.
            let Some(mute) = mutes.first() else {
                let id = resolve_incident_id(&client, &id)
                    .await
                    .with_context(|| format!("no mute's id begins with '{id}'"))?;
                return IncidentArg { id }.post_action(remote, &client, "unsuppress", json!({})).await;
            };
            let id = show::complete_id("mute", &id, mutes.iter().map(|mute| mute.id.clone()))?;
            client.delete(&format!("/v1/mutes/{id}")).await?;
            remote.print(&Response(json!(mute)), |mute| format!("{} is no longer muted.", sanitise(&subject(&mute))))
        }
    }
}

//! `holdfast blocks`: the addresses that firewalls and SIP proxies keep out for a while.

use crate::connection::{Remote, Response, with_query};
use crate::terminal::show::{self, cells, format_time, now_ms, parse_span};
use clap::Subcommand;
use serde_json::{Value, json};
use siem::types::{BlockFormat, BlockList, BlockView, NewBlock};
use std::io::Write as _;
use std::net::IpAddr;

#[derive(Subcommand)]
#[command(after_help = "Each tenant has its own list, and so has the platform, whose analysts see and change all.\n\n\
    Example:\n  holdfast blocks add 203.0.113.7 --for 12h --reason 'scans extensions'")]
pub enum Command {
    /// List the blocks that are in force.
    List {
        /// Print the addresses for another program: plain, nftables or kamailio.
        #[arg(long, value_parser = show::parse_enum::<BlockFormat>)]
        format: Option<BlockFormat>,
        /// Only the list of this tenant.
        #[arg(long, conflicts_with = "format")]
        tenant: Option<String>,
    },
    /// Block an address.
    Add {
        /// The IP address.
        address: IpAddr,
        /// The duration, such as 30m, 2h or 3d; at most 30d.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_span)]
        span_ms: u64,
        /// The reason.
        #[arg(long)]
        reason: String,
        /// The tenant whose list changes [default: your own]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// End the blocks of an address.
    Lift {
        /// The IP address.
        address: IpAddr,
        /// The tenant whose list changes [default: your own]
        #[arg(long)]
        tenant: Option<String>,
    },
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::List { format: Some(format), .. } => {
            anyhow::ensure!(!remote.json, "--format and --json exclude each other: give one of them");
            let list = client.get_bytes(&format!("/v1/blocklist?format={}", show::to_text(&format))).await?;
            Ok(std::io::stdout().write_all(&list)?)
        }
        Command::List { format: None, tenant } => {
            // Scripts feed firewalls from the JSON, so it must not include the lists of other tenants.
            let tenant = tenant.or_else(|| (!remote.json).then(|| "*".into()));
            remote.print(&client.get(&path("", tenant)).await?, |listing: BlockList| {
                let row = |block: &BlockView| {
                    cells![block.address, format_time(block.until_ms), block.alert, block.by, block.why, block.tenant]
                };
                let header = ["address", "until", "alert", "by", "rule or reason", "list of"];
                show::table_or("No address is blocked.", header, listing.blocks.iter().map(row))
            })
        }
        Command::Add { address, span_ms, reason: why, tenant } => {
            let block = NewBlock { address: address.to_string(), until_ms: now_ms().saturating_add(span_ms), why };
            remote.print(&client.post(&path("", tenant), &block).await?, |block: BlockView| {
                let list = block.tenant.map(|name| format!(" It is on the list of {name}.")).unwrap_or_default();
                format!("{address} is blocked until {}.{list}", format_time(block.until_ms))
            })
        }
        Command::Lift { address, tenant } => {
            let lifted = client.delete(&path(&format!("/{address}"), tenant)).await;
            let others = match client.get(&path("", Some("*".into()))).await {
                Ok(all_lists) => all_lists.parse::<BlockList>()?.blocks,
                Err(_) => Vec::new(),
            };
            if let Some(name) =
                others.into_iter().find(|block| block.address == address.to_string()).and_then(|block| block.tenant)
            {
                eprintln!("The list of {name} has {address}: lift it there with --tenant {name}.");
            }
            lifted?;
            remote
                .print(&Response(json!({ "address": address })), |_: Value| format!("{address} is no longer blocked."))
        }
    }
}

fn path(rest: &str, tenant: Option<String>) -> String {
    with_query(&format!("/v1/blocks{rest}"), [("tenant", tenant)])
}

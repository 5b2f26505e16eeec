//! `holdfast blocks`: the addresses that firewalls and SIP proxies keep out for a while.

use crate::connection::{Remote, Response};
use crate::terminal::show::{self, cells, now_ms, parse_span, time};
use clap::Subcommand;
use serde_json::{Value, json};
use siem::types::{BlockFormat, BlockList, BlockView, NewBlock};
use std::io::Write as _;
use std::net::IpAddr;

#[derive(Subcommand)]
#[command(after_help = "Each tenant has its own list, and so has the platform.\n\n\
    Example:\n  holdfast blocks add 203.0.113.7 --for 12h --reason 'scans extensions'")]
pub enum Command {
    /// List the blocks that are in force.
    List {
        /// Print the addresses for another program: plain, nftables or kamailio.
        #[arg(long, value_parser = show::word::<BlockFormat>)]
        format: Option<BlockFormat>,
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
    },
    /// End the blocks of an address.
    Lift {
        /// The IP address.
        address: IpAddr,
    },
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::List { format: Some(format) } => {
            anyhow::ensure!(!remote.json, "--format and --json exclude each other: give one of them");
            let list = client.bytes(&format!("/v1/blocklist?format={}", show::text(&format))).await?;
            Ok(std::io::stdout().write_all(&list)?)
        }
        Command::List { format: None } => remote.print(&client.get("/v1/blocks").await?, |found: BlockList| {
            let row = |one: &BlockView| cells![one.address, time(one.until_ms), one.alert, one.by, one.why];
            let header = ["address", "until", "alert", "by", "rule or reason"];
            show::table_or("No address is blocked.", header, found.blocks.iter().map(row))
        }),
        Command::Add { address, span_ms, reason: why } => {
            let block = NewBlock { address: address.to_string(), until_ms: now_ms().saturating_add(span_ms), why };
            let added = client.post("/v1/blocks", &block).await?;
            remote.print(&added, |one: BlockView| format!("{address} is blocked until {}.", time(one.until_ms)))
        }
        Command::Lift { address } => {
            client.delete(&format!("/v1/blocks/{address}")).await?;
            let lifted = Response(json!({ "address": address }));
            remote.print(&lifted, |_: Value| format!("{address} is no longer blocked."))
        }
    }
}

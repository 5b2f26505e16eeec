//! `holdfast erasures`: removes the data of persons, and shows what was removed where.

use super::remote::Remote;
use super::show::{self, print, text, time};
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use holdfast_client::{Find, Method, encode};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Erasures.
#[derive(Subcommand)]
#[command(after_help = "Examples:\n\n  \
    holdfast erasures records acme contacts/c-9 --find calls 'caller = \"+41 44 555 01 02\"'\n  \
    holdfast erasures list\n\n\
    Deleted tenants (holdfast tenants delete) are in the list too.")]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum ErasuresCommand {
    /// Erase records in all regions: their values now and before, also in the audit log. This cannot be taken back.
    Records {
        #[command(flatten)]
        remote: Remote,
        /// The tenant.
        tenant: String,
        /// Records, such as contacts/c-9.
        #[arg(value_name = "TABLE/KEY")]
        records: Vec<String>,
        /// Also the records of a table that match a filter. The fields need an index, and you the role `agent`.
        #[arg(long, num_args = 2, value_names = ["TABLE", "FILTER"])]
        find: Vec<String>,
        /// Only list the records.
        #[arg(long)]
        dry_run: bool,
    },
    /// Show which region has removed what, and until when backups have it.
    List {
        #[command(flatten)]
        remote: Remote,
    },
}

/// Runs a command.
pub async fn run(command: &ErasuresCommand) -> Result<()> {
    match command {
        ErasuresCommand::List { remote } => {
            print(remote, &remote.connect().await?.get("/v1/erasures").await?, |found| list(&found["erasures"]))
        }
        ErasuresCommand::Records { remote, tenant, records, find, dry_run } => {
            let client = remote.connect().await?;
            let mut named: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for record in records {
                let (table, key) = record.split_once('/').with_context(|| format!("'{record}' is not TABLE/KEY"))?;
                named.entry(table.to_owned()).or_default().insert(key.to_owned());
            }
            for pair in find.chunks_exact(2) {
                let mut found = client.patient().cluster().table(tenant, &pair[0]).find(Find::all().filter(&pair[1]));
                while let Some(record) = found.next().await? {
                    named.entry(pair[0].clone()).or_default().insert(record.key);
                }
            }
            ensure!(!named.is_empty(), "no record was found, so that there is nothing to erase");
            let body = json!({ "records": named });
            if *dry_run {
                let tables = client.get(&format!("/v1/tenants/{}/tables", encode(tenant))).await?;
                for (table, copy) in copies(&tables["tables"])
                    .filter(|(table, copy)| named.contains_key(table) && !named.contains_key(copy))
                {
                    eprintln!("{copy} may have the records of {table} too: name them there as well");
                }
                return print(remote, &body, |_| {
                    let lines =
                        named.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}")));
                    lines.collect::<Vec<_>>().join("\n")
                });
            }
            let path = format!("/v1/tenants/{}/erasures", encode(tenant));
            let begun = client.ask(Method::POST, &path, Some(body)).await?;
            print(remote, &begun, |begun| list(&json!([begun])))
        }
    }
}

/// Returns the pairs of tables of which one was copied or restored from the other, in both orders.
fn copies(tables: &Value) -> impl Iterator<Item = (String, String)> {
    let all = || tables.as_array().into_iter().flatten();
    let is_from = |one: &Value, other: &Value| {
        ["copied_from", "restored_from"].iter().any(|way| one[*way]["table"] == other["id"])
    };
    let pairs = all().flat_map(move |one| all().map(move |other| (one, other)));
    pairs
        .filter(move |(one, other)| is_from(one, other) || is_from(other, one))
        .map(|(one, other)| (text(&one["name"]), text(&other["name"])))
}

/// Shows erasures with the state of each region.
pub fn list(erasures: &Value) -> String {
    let row = |one: &Value| {
        let what = match one["whole"] == true {
            true => "everything".into(),
            false if one["records"] == 1 => "1 record".into(),
            false => format!("{} records", text(&one["records"])),
        };
        let copies =
            one["tables"].as_array().into_iter().flatten().flat_map(|table| table["copies"].as_array()).flatten();
        let what = copies.fold(what, |what, copy| format!("{what}\nnot from the copy {}", text(copy)));
        let regions = one["regions"].as_array().into_iter().flatten();
        let regions: Vec<String> = regions.map(|region| told(region, one)).collect();
        let backups = match (one["ended_ms"].is_null(), one["backups_until_ms"].is_null()) {
            (true, _) => "known at the end".into(),
            (false, true) => "none".into(),
            (false, false) => format!("until {}", time(&one["backups_until_ms"])),
        };
        [text(&one["id"]), text(&one["tenant"]), what, time(&one["requested_ms"]), regions.join("\n"), backups]
    };
    let header = ["id", "tenant", "what", "requested", "regions", "in backups"];
    let mut table = show::table(header, Vec::new());
    for one in erasures.as_array().into_iter().flatten() {
        table.add_row(row(one).map(|cell| cell.lines().map(show::plain).collect::<Vec<_>>().join("\n")));
    }
    table.to_string()
}

fn told(region: &Value, erasure: &Value) -> String {
    let name = text(&region["region"]);
    if erasure["pending_regions"].as_array().is_some_and(|pending| pending.contains(&region["region"])) {
        return format!("{name}: has not answered; erases once it is back");
    }
    if region["erased_ms"].is_null() {
        return match (erasure["deleted"] == true, erasure["begins_ms"] == erasure["requested_ms"]) {
            (true, _) => format!("{name}: records deleted; logs follow in their time"),
            (false, true) => format!("{name}: being erased"),
            (false, false) => format!("{name}: can be restored until {}", time(&erasure["begins_ms"])),
        };
    }
    let keys = match &region["keys_destroyed_ms"] {
        Value::Null => "keys not destroyed yet".into(),
        at_ms => format!("keys destroyed {}", time(at_ms)),
    };
    format!("{name}: erased {}, {} audit values, {keys}", time(&region["erased_ms"]), text(&region["audit_values"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_says_what_is_left_where() {
        let done = json!({"region": "eu", "erased_ms": 5_000, "audit_values": 2});
        let waits = json!({"region": "us", "erased_ms": null});
        let one = json!({"id": 7, "tenant": "acme", "whole": false, "records": 3, "requested_ms": 0, "begins_ms": 0, "deleted": true,
            "ended_ms": null, "backups_until_ms": null, "regions": [done, waits]});
        let shown = list(&json!([one]));
        for expected in ["3 records", "eu: erased 1970-01-01T00:00:05Z, 2 audit values", "us: records deleted"] {
            assert!(shown.contains(expected), "{shown}");
        }
    }
}

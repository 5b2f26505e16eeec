//! `holdfast recordings listens`: who has listened to the versions of a name.

use crate::connection::{Client, Remote, Response, with_query};
use crate::data::buckets::BucketName;
use crate::terminal::show::{self, cells, format_time};
use anyhow::Result;
use recordings::types::{Listen, ListenList};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Deserialize)]
struct ListensByVersion {
    versions: Vec<ListenList>,
}

/// Prints the listens to one version of a name, or to all, also purged ones.
pub async fn run(
    remote: &Remote,
    client: &Client,
    bucket: &BucketName,
    name: &str,
    version: Option<String>,
) -> Result<()> {
    let path = format!("{}/recording/listens", bucket.path());
    let path = |id| with_query(&path, [("name", Some(name.to_owned())), ("version", id)]);
    let first: ListenList = client.get(&path(version)).await?.parse()?;
    let mut versions = vec![first.clone()];
    for id in first.versions.into_iter().filter(|id| *id != first.id) {
        versions.push(client.get(&path(Some(id))).await?.parse()?);
    }
    remote.print(&Response(json!({"versions": versions})), describe)
}

fn describe(ListensByVersion { versions }: ListensByVersion) -> String {
    let row = |id: &str, listen: &Listen| {
        // An erasure removes `via` and the byte range.
        let bytes = listen.via.as_ref().map(|_| listen.bytes);
        cells![
            id,
            listen.account,
            listen.address,
            listen.via,
            listen.region,
            format_time(listen.first_ms),
            format_time(listen.last_ms),
            bytes
        ]
    };
    let mut rows = Vec::new();
    let mut unreachable = BTreeSet::new();
    let mut incomplete = BTreeSet::new();
    for version in &versions {
        rows.extend(version.listens.iter().map(|listen| row(&version.id, listen)));
        unreachable.extend(version.unreachable_regions.iter().cloned());
        incomplete.extend(version.incomplete_regions.iter().cloned());
    }
    let header = ["version", "account", "address", "way", "region", "first", "last", "bytes"];
    let mut output =
        show::table_or(&format!("No listen was found. Versions searched: {}.", versions.len()), header, rows);
    for region in unreachable {
        output += &format!("\nRegion {region} cannot be reached: listens there are missing.");
    }
    for region in incomplete {
        output += &format!("\nThe audit log of region {region} was searched in part: earlier listens may be missing.");
    }
    output
}

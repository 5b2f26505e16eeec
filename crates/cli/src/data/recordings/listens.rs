//! `holdfast recordings listens`: who has listened to the versions of a name.

use super::search::is_refused;
use crate::connection::{Client, Remote, Response, kind, query};
use crate::data::buckets::BucketName;
use crate::terminal::show::{self, cells, time};
use anyhow::{Result, ensure};
use holdfast_client::Kind;
use recordings::types::{Listen, ListenList, RecordingList};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

/// Each version costs a search of the audit logs.
const VERSIONS_MAX: usize = 100;

#[derive(Deserialize)]
struct Listens {
    versions: Vec<ListenList>,
}

/// Prints the listens to one version of a name, or to all that exist.
pub async fn run(
    remote: &Remote,
    client: &Client,
    bucket: &BucketName,
    name: &str,
    version: Option<String>,
) -> Result<()> {
    let result = fetch(client, bucket, name, version).await.and_then(|found| remote.print(&found, describe));
    eprintln!(
        "Listens to versions that were replaced or purged stay in the audit log of each region. An auditor can run:\n  \
         holdfast audit list --table {bucket} --action recording.listen"
    );
    result
}

async fn fetch(client: &Client, bucket: &BucketName, name: &str, version: Option<String>) -> Result<Response> {
    let ids = if version.is_some() { vec![version] } else { version_ids(client, bucket, name).await? };
    let (path, mut versions) = (format!("{}/recording/listens", bucket.path()), Vec::new());
    let has_several = ids.len() > 1;
    for id in ids {
        match client.get(&query(&path, [("name", Some(name.to_owned())), ("version", id)])).await {
            // It was purged after it was listed.
            Err(error) if has_several && kind(&error) == Some(Kind::NotFound) => {}
            found => versions.push(found?.0),
        }
    }
    ensure!(!versions.is_empty(), "{bucket} has no version of '{name}'");
    Ok(Response(json!({"versions": versions})))
}

/// Returns the ids of a name's versions, newest first; or only `None`, the current one, if they may not be listed.
async fn version_ids(client: &Client, bucket: &BucketName, name: &str) -> Result<Vec<Option<String>>> {
    let path = query(&format!("{}/recordings?versions=true", bucket.path()), [("prefix", Some(name.to_owned()))]);
    // A name sorts before the others that begin with it.
    let listed: RecordingList = match client.pages(&path, VERSIONS_MAX, |page: RecordingList| page.next).await {
        Err(error) if is_refused(&error) => {
            eprintln!("You cannot list {bucket}, so only the current version is searched; --version-id names another.");
            return Ok(vec![None]);
        }
        listed => listed?.read()?,
    };
    if listed.next.is_some() && listed.recordings.last().is_some_and(|last| last.name == name) {
        eprintln!("Only the newest {VERSIONS_MAX} versions are searched; --version-id names another.");
    }
    Ok(listed.recordings.into_iter().filter(|one| one.name == name && !one.marker).map(|one| Some(one.id)).collect())
}

fn describe(Listens { versions }: Listens) -> String {
    let row = |id: &str, one: &Listen| {
        cells![id, one.account, one.address, one.via, one.region, time(one.first_ms), time(one.last_ms), one.bytes]
    };
    let (mut rows, mut unreachable, mut incomplete) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for version in &versions {
        rows.extend(version.listens.iter().map(|one| row(&version.id, one)));
        unreachable.extend(version.unreachable_regions.iter().cloned());
        incomplete.extend(version.incomplete_regions.iter().cloned());
    }
    let header = ["version", "account", "address", "way", "region", "first", "last", "bytes"];
    let mut shown =
        show::table_or(&format!("No listen was found. Versions searched: {}.", versions.len()), header, rows);
    for region in unreachable {
        shown += &format!("\nRegion {region} cannot be reached: listens there are missing.");
    }
    for region in incomplete {
        shown += &format!("\nThe audit log of region {region} was searched in part: earlier listens may be missing.");
    }
    shown
}

//! Compares each region's archive with the logs that it was read from.

use crate::world::World;
use archive::merge::EventMerger;
use archive::query::SearchProgress;
use archive::{Snapshot, Span, Tenants};
use node::Topics;
use siem::ingest::streams;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a healthy region has to write its events to files that can be read.
const WITHIN: Duration = Duration::from_secs(60);

/// The events of an archive by stream and sequence, each with its time of receipt.
type Archived = BTreeMap<(String, u64), u64>;

// Invariant (detection): Every event is in the archive once, whichever nodes have written it.
pub async fn has_each_event_once(world: &World) -> Result<(), String> {
    let all = Vec::from_iter(world.handles.lock().values().map(|handle| Arc::clone(&handle.topics)));
    let mut regions = BTreeMap::new();
    for topics in all.iter().filter(|topics| topics.search.archive_worker().is_some()) {
        let streams = streams::names(&topics.node).into_iter().filter(|stream| streams::is_local(&topics.node, stream));
        let ends = streams.map(|stream| (streams::head(&topics.node, &stream), stream)).collect::<Vec<_>>();
        let until = Instant::now() + WITHIN;
        while let Err(why) = is_written(topics, &ends).await {
            if Instant::now() >= until {
                return Err(format!("archive: {} {why}", topics.node.local.name));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        regions.entry(topics.node.region.id).or_insert_with(Vec::new).push((topics, ends));
    }
    for nodes in regions.values() {
        let archived =
            read(nodes[0].0).await.map_err(|why| format!("archive: {} {why}", nodes[0].0.node.local.name))?;
        let checked = nodes.iter().try_for_each(|(topics, ends)| compare(topics, ends, &archived));
        checked.map_err(|why| format!("archive: region {} {why}", nodes[0].0.node.region.name))?;
    }
    Ok(())
}

async fn is_written(topics: &Topics, ends: &[(u64, String)]) -> Result<(), String> {
    let worker = topics.search.archive_worker().expect("the node has an archive");
    worker.catalog.refresh().await.map_err(|error| error.to_string())?;
    let behind = ends.iter().find(|(end, stream)| worker.first_unwritten(stream) < *end);
    behind.map_or(Ok(()), |(end, stream)| {
        Err(format!("has {stream} in files only up to {}, not {end}", worker.first_unwritten(stream)))
    })
}

async fn read(topics: &Topics) -> Result<Archived, String> {
    let catalog = &topics.search.archive_worker().expect("the node has an archive").catalog;
    let mut files = Vec::new();
    catalog.refresh().await.map_err(|error| error.to_string())?;
    for file in catalog.archive.files() {
        let loaded =
            catalog.load(&file).await.map_err(|error| format!("cannot read {}: {error}", file.path.display()))?;
        files.extend(loaded);
    }
    let audit = Tenants::All.into();
    let progress = SearchProgress::default();
    let mut archived = Archived::new();
    for event in EventMerger::new(Snapshot { files, buffered: Vec::new() }, Span::ALL, &audit, &progress) {
        let (_, stream, sequence) = event.sort_key();
        if archived.insert((stream.to_owned(), sequence), event.raw.received_ms).is_some() {
            return Err(format!("has {stream} {sequence} twice"));
        }
    }
    progress.skipped_files().pop_first().map_or(Ok(archived), |(file, why)| Err(format!("cannot read {file}: {why}")))
}

/// Only the events of an erased tenant may be missing.
fn compare(topics: &Topics, ends: &[(u64, String)], archived: &Archived) -> Result<(), String> {
    let node = &topics.node;
    let worker = topics.search.archive_worker().expect("the node has an archive");
    let erased = worker.policy(node).map_err(|error| error.to_string())?.erased;
    for (end, stream) in ends {
        let mut from = 0;
        while let turn @ streams::StreamBatch { last: Some(last), .. } =
            streams::read_batch_or_empty(node, None, stream, from)
        {
            for (sequence, taken) in turn.events.into_iter().filter(|(sequence, _)| sequence < end) {
                let Some(taken) = taken else { continue };
                let entry = serde_json::from_slice::<serde_json::Value>(&taken.raw.bytes).unwrap_or_default();
                let is_erased =
                    taken.tenant.as_deref().or(entry["tenant"].as_str()).is_some_and(|name| erased.contains(name));
                match archived.get(&(stream.clone(), sequence)) {
                    None if !is_erased => return Err(format!("is missing {stream} {sequence}")),
                    Some(ms) if *ms != taken.raw.received_ms => {
                        return Err(format!("has a different event at {stream} {sequence}"));
                    }
                    _ => {}
                }
            }
            from = last + 1;
        }
    }
    Ok(())
}

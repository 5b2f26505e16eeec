//! Compares each region's archive with the logs that it was read from.

use crate::world::SimWorld;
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
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The events of an archive by stream and sequence, each with its time of receipt.
type ArchivedEvents = BTreeMap<(String, u64), u64>;

// Invariant (detection): Every event is in the archive once, whichever nodes have written it.
pub async fn has_each_event_once(world: &SimWorld) -> Result<(), String> {
    let all_topics = Vec::from_iter(world.handles.lock().values().map(|handle| Arc::clone(&handle.topics)));
    let mut regions = BTreeMap::new();
    for topics in all_topics.iter().filter(|topics| topics.search.archive_worker().is_some()) {
        let streams = streams::names(&topics.node).into_iter().filter(|stream| streams::is_local(&topics.node, stream));
        let stream_heads = streams.map(|stream| (streams::head(&topics.node, &stream), stream)).collect::<Vec<_>>();
        let deadline = Instant::now() + WRITE_TIMEOUT;
        while let Err(reason) = check_written(topics, &stream_heads).await {
            if Instant::now() >= deadline {
                return Err(format!("archive: {} {reason}", topics.node.local.name));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        regions.entry(topics.node.region.id).or_insert_with(Vec::new).push((topics, stream_heads));
    }
    for nodes in regions.values() {
        let archived = read_archive(nodes[0].0)
            .await
            .map_err(|reason| format!("archive: {} {reason}", nodes[0].0.node.local.name))?;
        let result =
            nodes.iter().try_for_each(|(topics, stream_heads)| compare_with_streams(topics, stream_heads, &archived));
        result.map_err(|reason| format!("archive: region {} {reason}", nodes[0].0.node.region.name))?;
    }
    Ok(())
}

async fn check_written(topics: &Topics, stream_heads: &[(u64, String)]) -> Result<(), String> {
    let worker = topics.search.archive_worker().expect("the node has an archive");
    worker.catalog.refresh().await.map_err(|error| error.to_string())?;
    let behind = stream_heads.iter().find(|(end, stream)| worker.first_unwritten(stream) < *end);
    behind.map_or(Ok(()), |(end, stream)| {
        Err(format!("has {stream} in files only up to {}, not {end}", worker.first_unwritten(stream)))
    })
}

async fn read_archive(topics: &Topics) -> Result<ArchivedEvents, String> {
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
    let mut archived = ArchivedEvents::new();
    for event in EventMerger::new(Snapshot { files, buffered: Vec::new() }, Span::ALL, &audit, &progress) {
        let (_, stream, sequence) = event.sort_key();
        if archived.insert((stream.to_owned(), sequence), event.raw.received_ms).is_some() {
            return Err(format!("has {stream} {sequence} twice"));
        }
    }
    progress
        .skipped_files()
        .pop_first()
        .map_or(Ok(archived), |(file, reason)| Err(format!("cannot read {file}: {reason}")))
}

/// Only the events of an erased tenant may be missing.
fn compare_with_streams(
    topics: &Topics,
    stream_heads: &[(u64, String)],
    archived: &ArchivedEvents,
) -> Result<(), String> {
    let node = &topics.node;
    let worker = topics.search.archive_worker().expect("the node has an archive");
    let erased = worker.policy(node).map_err(|error| error.to_string())?.erased;
    for (end, stream) in stream_heads {
        let mut from = 0;
        while let batch @ streams::StreamBatch { last: Some(last), .. } =
            streams::read_batch_or_empty(node, None, stream, from)
        {
            for (sequence, event) in batch.events.into_iter().filter(|(sequence, _)| sequence < end) {
                let Some(event) = event else { continue };
                let entry = serde_json::from_slice::<serde_json::Value>(&event.raw.bytes).unwrap_or_default();
                let is_erased =
                    event.tenant.as_deref().or(entry["tenant"].as_str()).is_some_and(|name| erased.contains(name));
                match archived.get(&(stream.clone(), sequence)) {
                    None if !is_erased => return Err(format!("is missing {stream} {sequence}")),
                    Some(received_ms) if *received_ms != event.raw.received_ms => {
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

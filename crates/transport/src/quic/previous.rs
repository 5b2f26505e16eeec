//! Compatibility with nodes of the previous release, which send no feature version in the hello. The next release can
//! drop this module.
//!
//! Those nodes send some calls to [`Service::Archive`], with a tag in place of the call's name.

use super::call::{Opened, exchange};
use super::slot::Slot;
use crate::link::{LinkError, Service};
use bytes::Bytes;
use model::GroupId;
use model::codec::{VERSION, decode, encode};
use quinn::Connection;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CLOCK_TAG: &str = "What time is it, and which edition do you read?";
/// In the old form, its request and response are the fifth variants of those of `rejoin`.
const HEALTH: &str = "health";
const HEALTH_VARIANT: u8 = 4;
/// In the old form, its response is plain JSON.
const TALLY: &str = "sources.tally";
/// How long a refused poll is retried, because the node may still be starting.
const STARTING_WAIT: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the name of each call, the prefix of its request, and the prefix of its old form.
fn forms() -> impl Iterator<Item = (&'static str, Vec<u8>, Vec<u8>)> {
    let all = [
        ("clock", encode(CLOCK_TAG)),
        ("cluster.reading", encode("reading 1")),
        ("backups.status", encode("backups")),
        ("sources.news", encode("news of sources 1")),
        (TALLY, encode("tally of sources 1")),
        ("audit.countersign", encode("countersign")),
        (HEALTH, encode(&(GroupId::CONTROL, HEALTH_VARIANT))),
        ("rejoin", vec![VERSION]),
    ];
    all.into_iter().map(|(name, old)| (name, [name.as_bytes(), &[0, VERSION]].concat(), old))
}

/// Returns the feature version that a node reports in response to a clock poll. The first two releases report none.
pub(super) async fn feature_version(slot: &Arc<Slot>, connection: &Connection) -> Result<Option<u8>, LinkError> {
    let began = Instant::now();
    let lost = LinkError::Closed(slot.node());
    while began.elapsed() < STARTING_WAIT {
        let (send, receive) = connection.open_bi().await.map_err(|_| lost.clone())?;
        let opened = Opened { slot: Arc::clone(slot), connection: connection.clone(), send, receive };
        let limit = (Instant::now() + POLL_TIMEOUT, POLL_TIMEOUT);
        match exchange(opened, Service::Archive, encode(CLOCK_TAG).into(), limit).await {
            Err(LinkError::Refused(_)) => tokio::time::sleep(STARTING_WAIT / 10).await,
            response => {
                let (_, _, edition): (u64, Option<u64>, u8) = decode(&response?).map_err(|_| lost)?;
                return Ok(edition.checked_add(1));
            }
        }
    }
    Ok(None)
}

/// Sends a request of [`Service::Call`], in its old form if it has one.
pub(super) async fn call(opened: Opened, request: Bytes, limit: (Instant, Duration)) -> Result<Bytes, LinkError> {
    let old = forms().find_map(|(name, new, old)| Some((name, [&old, request.strip_prefix(&*new)?].concat())));
    let Some((name, old)) = old else { return exchange(opened, Service::Call, request, limit).await };
    let response = exchange(opened, Service::Archive, old.into(), limit).await?;
    Ok(match name {
        HEALTH => [&[VERSION], response.get(2..).unwrap_or_default()].concat().into(),
        TALLY => encode(&*response).into(),
        _ => response,
    })
}

/// Serves a request of an old form with the handler of [`Service::Call`].
pub(super) async fn answer<F: Future<Output = Option<Bytes>>>(
    request: Bytes,
    handle: impl FnOnce(Bytes) -> F,
) -> Option<Bytes> {
    let (name, new) =
        forms().find_map(|(name, new, old)| Some((name, [&new, request.strip_prefix(&*old)?].concat())))?;
    let response = handle(new.into()).await?;
    Some(match name {
        HEALTH => [&[VERSION, HEALTH_VARIANT], response.get(1..)?].concat().into(),
        TALLY => decode::<Vec<u8>>(&response).ok()?.into(),
        _ => response,
    })
}

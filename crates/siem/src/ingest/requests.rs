//! Ingests the events that other systems send to the API.

use super::Ingestion;
use super::event_log::{DedupMode, LoggedEvent, PLATFORM, append};
use crate::sources::API_PREFIX;
use crate::types::IngestResponse;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use bytes::Bytes;
use detection::normalise::{has_timestamp, normalise};
use detection::rules::TENANT_FIELD;
use detection::source::ndjson::for_each_event;
use detection::{Event, RawEvent, SourceKind};
use identity::{Action, Session};
use machine::command::{EventIdentity, IdempotencyToken};
use machine::draft::AuditDraft;
use model::TenantId;
use std::collections::BTreeMap;

impl Ingestion {
    /// Stores events: each line is one JSON object, verbatim. Returns when they are durable. If an idempotency key is
    /// used again, the same lines are stored once, and different lines give [`Problem::IdempotencyReuse`].
    pub async fn ingest(
        &self,
        requester: &Requester,
        source: &str,
        lines: Vec<Bytes>,
        idempotency_key: Option<&str>,
    ) -> ApiResult<IngestResponse> {
        self.node.authorize(requester, Action::EventIngest, requester.session.tenant(), "events").await?;
        if requester.session.tenant() != TenantId::PLATFORM {
            let tenant = self
                .node
                .control()
                .tenants
                .get(&requester.session.tenant())
                .cloned()
                .ok_or(Problem::not_found("tenant"))?;
            self.node.check_residency(&tenant)?;
        }
        if lines.first().is_some_and(|line| pipeline::source::http::is_bulk(line)) {
            let advice = "this is a bulk request of Elasticsearch: send it to /_bulk of a source of the type http";
            return Err(Problem::invalid("line 1", advice));
        }
        // A line may have several events, for example in a sender's envelope.
        let mut events = Vec::with_capacity(lines.len());
        lines.into_iter().for_each(|line| for_each_event(line, |event| events.push(event)));
        let lines = events;
        let accepted = lines.len() as u64;
        let resource = Some(format!("events/{source}"));
        let draft = AuditDraft { resource, ..self.node.caller_draft(requester, audit::Action::Ingest) };
        let dedup = match idempotency_key {
            Some(key) => DedupMode::Request(idempotency_token(&requester.session, key, source, &lines)),
            None => DedupMode::Identities(line_identities(requester.session.tenant(), source, &lines)),
        };
        let received_ms = self.node.world.clock.wall_ms();
        let event = |bytes| RawEvent { source: SourceKind::Ndjson, received_ms, position: None, bytes };
        let name = format!("{API_PREFIX}{source}");
        let mut assigned = Vec::with_capacity(lines.len());
        for (number, line) in (1..).zip(lines) {
            let result = self.assign_tenant(&requester.session, event(line));
            let (logged, normalised) = result.map_err(|reason| Problem::invalid(format!("line {number}"), reason))?;
            // Counted at once, because the fields of all lines can take many times the memory of the request.
            self.sources.count(logged.tenant.as_deref(), &name, Some(&normalised));
            assigned.push(logged);
        }
        let new_count = append(&self.node, assigned, dedup, &draft).await?;
        Ok(IngestResponse { accepted, repeated: accepted.saturating_sub(new_count) })
    }

    /// Determines the tenant of an event. This is the session's tenant, unless the platform's own users name another.
    fn assign_tenant(&self, session: &Session, raw: RawEvent) -> Result<(LoggedEvent, Event), String> {
        let event = normalise(&raw).map_err(|reject| reject.reason.to_string())?;
        let control = self.node.control();
        let session_tenant: &str = match control.tenants.get(&session.tenant()) {
            _ if session.tenant() == TenantId::PLATFORM => PLATFORM,
            Some(tenant) => &tenant.name,
            None => return Err("its tenant is not known here yet".to_owned()),
        };
        let tenant: &str = match event.fields.get(TENANT_FIELD) {
            None => session_tenant,
            Some(named) => match named.as_str().and_then(|named| control.tenant(named)) {
                // The platform may name any tenant whose data is allowed in this region.
                Some(named)
                    if named.name == session_tenant
                        || session_tenant == PLATFORM && named.allows_region(self.node.region.id) =>
                {
                    &named.name
                }
                _ => return Err("metadata.tenant_uid is another tenant's".to_owned()),
            },
        };
        Ok((LoggedEvent { tenant: Some(tenant.to_owned()), raw }, event))
    }
}

/// Returns the idempotency key of a request. It includes the user, so that nobody can probe for others' requests.
fn idempotency_token(session: &Session, key: &str, source: &str, lines: &[Bytes]) -> IdempotencyToken {
    let scoped_key = [b"events/".as_slice(), &session.user().get().to_be_bytes(), key.as_bytes()].concat();
    let mut hasher = blake3::Hasher::new();
    for part in std::iter::once(source.as_bytes()).chain(lines.iter().map(|line| &**line)) {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    IdempotencyToken { key: blake3::hash(&scoped_key).to_hex().to_string(), digest: *hasher.finalize().as_bytes() }
}

/// Returns the identity of each line. It consists of the content and the number of equal lines before it in the
/// request. A line without a time has no identity, because the same text may describe another event at another time.
fn line_identities(tenant: TenantId, source: &str, lines: &[Bytes]) -> Vec<Option<EventIdentity>> {
    let mut occurrences: BTreeMap<&[u8], u64> = BTreeMap::new();
    let mut nth = |line| {
        let nth = occurrences.entry(line).or_default();
        *nth += 1;
        *nth
    };
    let identity = |line: &[u8], nth: u64| {
        let parts: [&[u8]; 4] = [&tenant.get().to_be_bytes(), source.as_bytes(), line, &nth.to_be_bytes()];
        has_timestamp(line).then(|| EventIdentity::from_parts("holdfast event by its content 1", &parts))
    };
    lines.iter().map(|line| identity(line, nth(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(texts: &[&'static str]) -> Vec<Bytes> {
        texts.iter().map(|text| Bytes::from_static(text.as_bytes())).collect()
    }

    #[test]
    fn only_events_with_timestamp_get_deduplication_key() {
        let acme = TenantId::new(7);
        let identities = |texts: &[&'static str]| line_identities(acme, "fw", &lines(texts));
        let both = identities(&[r#"{"time":1,"a":1}"#, r#"{"time":1,"a":1}"#]);
        assert!(both[0].is_some() && both[0] != both[1], "equal lines of one request are two events");
        assert_eq!(identities(&[r#"{"time":1,"a":1}"#])[0], both[0], "a resent line has the same identity");
        assert_ne!(
            line_identities(TenantId::new(8), "fw", &lines(&[r#"{"time":1,"a":1}"#]))[0],
            both[0],
            "another tenant's"
        );
        assert_ne!(line_identities(acme, "ids", &lines(&[r#"{"time":1,"a":1}"#]))[0], both[0], "another source's");
        assert_eq!(
            identities(&[r#"{"a":1}"#, r#"{"b":{"time":1}}"#, "broken \"time\""]),
            [None; 3],
            "no time of their own"
        );
    }
}

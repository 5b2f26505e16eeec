//! Routes for the audit log: its entries, the files of its Merkle logs, and verification.

use super::Auditor;
use crate::types::{AuditFilter, AuditList, AuditLogs, AuditProof, AuditVerification, LogFile};
use api::ApiResult;
use api::extract::{NoQuery, Path, Query, State};
use api::list::{
    check_name, check_name_length, check_period_units, parse_page, reversed_period_note, seal_next_position,
};
use api::openapi::parameters::{LogDoc, Octets, TileDoc};
use api::page::PageSealer;
use api::problem::Problem;
use api::response::{json, raw};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use model::limit::{KEY_BYTES_MAX, NAME_BYTES_MAX};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Auditor>> {
    OpenApiRouter::new()
        .routes(routes!(entries))
        .routes(routes!(logs))
        .routes(routes!(checkpoint))
        .routes(routes!(tile))
        .routes(routes!(proof))
        .routes(routes!(verify))
}

/// The parameters of a list of audit log entries.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct EntryQuery {
    /// Return only entries of this tenant.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    tenant: Option<String>,
    /// Return only actions of the user with this login.
    #[param(max_length = 512)]
    actor: Option<String>,
    /// Return only actions of this kind.
    #[param(max_length = 512)]
    action: Option<String>,
    /// Return only entries with this outcome: `success`, `failure` or `denied`.
    #[param(value_type = Option<String>, pattern = "^(success|failure|denied)$", example = "denied")]
    outcome: Option<audit::Outcome>,
    /// Whether to include the action `view`, which records looks at lists and states, not at records; default `true`.
    views: Option<bool>,
    /// Return only entries about this table or bucket, given as `NAME` or `TENANT/NAME`.
    #[param(max_length = 512)]
    table: Option<String>,
    /// Return only entries about the record with this key, or the version of a recording with this id. If the session
    /// may see values, also those about recordings of this name, and with `action=record.query` those that list the key.
    #[param(max_length = 512)]
    key: Option<String>,
    /// Return only entries of the log with this name, `{region}-{group}`.
    #[param(max_length = 512)]
    log: Option<String>,
    /// Return only entries at or after this time, in Unix milliseconds or RFC 3339.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    from_ms: Option<u64>,
    /// Return only entries before this time.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    to_ms: Option<u64>,
    /// The highest number of entries to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// List entries of the audit log, newest first
#[utoipa::path(get, path = "/v1/audit/entries", tag = "audit", params(EntryQuery),
    responses((status = 200, body = AuditList)))]
async fn entries(topic: State<Auditor>, requester: Requester, Query(query): Query<EntryQuery>) -> ApiResult<Response> {
    let from = query.from_ms.map(|ms| ms.to_string());
    let to = query.to_ms.map(|ms| ms.to_string());
    let parameters = [&query.tenant, &query.actor, &query.action, &query.table, &query.key, &query.log, &from, &to];
    let mut parameters = parameters.map(Option::as_deref).to_vec();
    let outcome = query.outcome.map(|outcome| format!("{outcome:?}"));
    let omits_views = query.views == Some(false);
    // Only if they are given, so that nodes of earlier releases accept the other page tokens.
    parameters.extend(outcome.as_deref().into_iter().chain(omits_views.then_some("no views")).map(Some));
    if parameters.iter().flatten().any(|value| value.len() > NAME_BYTES_MAX.max(KEY_BYTES_MAX)) {
        return Err(Problem::invalid("query", format!("a parameter has more than {KEY_BYTES_MAX} bytes")));
    }
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "audit", &parameters);
    let page = parse_page(&seal, query.limit, query.page_token.as_deref())?;
    let (tenant, table) = parse_tenant_and_table(query.tenant, query.table)?;
    query.action.as_deref().map_or(Ok(()), check_action)?;
    check_name_length("actor", query.actor.as_deref())?;
    check_name_length("key", query.key.as_deref())?;
    check_period_units(query.from_ms, query.to_ms)?;
    let filter = AuditFilter {
        tenant,
        actor: query.actor,
        action: query.action,
        outcome: query.outcome,
        omits_views,
        table,
        key: query.key,
        log: query.log,
        from_ms: query.from_ms,
        to_ms: query.to_ms,
        page,
    };
    let mut list = topic.audit_entries(&requester, &filter).await?;
    list.note = list.note.or_else(|| reversed_period_note(filter.from_ms, filter.to_ms));
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Checks the names of a tenant and a table, which may be written as `TENANT/TABLE`.
fn parse_tenant_and_table(
    mut tenant: Option<String>,
    mut table: Option<String>,
) -> ApiResult<(Option<String>, Option<String>)> {
    if let Some((owner, name)) = table.as_deref().and_then(|table| table.split_once('/')) {
        if tenant.get_or_insert_with(|| owner.to_owned()) != owner {
            return Err(Problem::invalid("table", "it names another tenant than the parameter tenant"));
        }
        table = Some(name.to_owned());
    }
    check_name("tenant", tenant.as_deref())?;
    check_name("table", table.as_deref().filter(|name| model::bucket::check_name(name).is_err()))?;
    Ok((tenant, table))
}

/// Refuses an action that does not exist, and names those that share a word with it, or else all.
fn check_action(name: &str) -> ApiResult<()> {
    let all_actions = || audit::Action::ALL.iter().map(audit::Action::as_str);
    if all_actions().any(|action| action == name) {
        return Ok(());
    }
    let lower = name.to_lowercase();
    let words = Vec::from_iter(lower.split(['.', '_', ' ']).map(|word| word.trim_end_matches(['s', '*'])));
    let is_related = |action: &&str| action.split(['.', '_']).any(|word| words.contains(&word.trim_end_matches('s')));
    let related = Vec::from_iter(all_actions().filter(is_related));
    let suggestions = if related.is_empty() { Vec::from_iter(all_actions()) } else { related };
    Err(Problem::invalid("action", format!("there is no such action; give one of {}", suggestions.join(", "))))
}

/// List the audit logs of this region
#[utoipa::path(get, path = "/v1/audit/logs", tag = "audit", responses((status = 200, body = AuditLogs)))]
async fn logs(topic: State<Auditor>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.audit_logs(&requester).await?)
}

/// Get the latest checkpoint of a log
///
/// The response is a signed note (C2SP tlog-checkpoint).
#[utoipa::path(get, path = "/v1/audit/logs/{log}/checkpoint", tag = "audit", params(LogDoc),
    responses((status = 200, body = String, content_type = "text/plain")))]
async fn checkpoint(
    topic: State<Auditor>,
    requester: Requester,
    Path(log): Path<String>,
    _: NoQuery,
) -> ApiResult<Response> {
    log_file_response(&topic, &requester, &log, LogFile::Checkpoint, "text/plain; charset=utf-8").await
}

/// Get a tile of a log
///
/// A tile contains hashes (`{level}/{index}`) or entries (`entries/{index}`). Partial tiles end with `.p/{width}`. The
/// format is C2SP tlog-tiles.
#[utoipa::path(get, path = "/v1/audit/logs/{log}/tile/{*path}", tag = "audit", params(LogDoc, TileDoc),
    responses((status = 200, body = inline(Octets), content_type = "application/octet-stream")))]
async fn tile(
    topic: State<Auditor>,
    requester: Requester,
    Path((log, path)): Path<(String, String)>,
    _: NoQuery,
) -> ApiResult<Response> {
    let tile = format!("tile/{path}").parse::<audit::Tile>().map_err(|_| Problem::not_found("tile"))?;
    log_file_response(&topic, &requester, &log, LogFile::Tile(tile), "application/octet-stream").await
}

async fn log_file_response(
    topic: &Auditor,
    requester: &Requester,
    log: &str,
    file: LogFile,
    content_type: &'static str,
) -> ApiResult<Response> {
    model::schema::check_name(log).map_err(|_| Problem::not_found("log"))?;
    let bytes = topic.audit_log_file(requester, log, file).await?;
    Ok(raw(StatusCode::OK, content_type, bytes))
}

/// Get the proof that an entry is in its log
///
/// Auditors of a tenant get proofs for its entries only.
#[utoipa::path(get, path = "/v1/audit/logs/{log}/proofs/{index}", tag = "audit",
    params(LogDoc, ("index" = u64, Path, description = "The index of the entry.")),
    responses((status = 200, body = AuditProof)))]
async fn proof(
    topic: State<Auditor>,
    requester: Requester,
    Path((log, index)): Path<(String, u64)>,
    _: NoQuery,
) -> ApiResult<Response> {
    model::schema::check_name(&log).map_err(|_| Problem::not_found("log"))?;
    json(StatusCode::OK, &topic.audit_proof(&requester, &log, index).await?)
}

/// The parameters of a verification.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct VerificationQuery {
    /// The time to wait for the end of the verification, in milliseconds: at most 25000, which is the default.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    wait_ms: Option<u64>,
}

/// Verify the audit logs of this region
///
/// Reads all logs from the first entry on and checks their hashes.
/// If this takes longer than the request waits, the response is 202 with the progress: repeat the request until it is
/// complete.
#[utoipa::path(get, path = "/v1/audit/verification", tag = "audit", params(VerificationQuery),
    responses((status = 200, body = AuditVerification), (status = 202, body = AuditVerification)))]
async fn verify(
    topic: State<Auditor>,
    requester: Requester,
    Query(query): Query<VerificationQuery>,
) -> ApiResult<Response> {
    let wait = query.wait_ms.map(Duration::from_millis);
    let verification = topic.verify_logs(&requester, wait).await?;
    json(if verification.complete { StatusCode::OK } else { StatusCode::ACCEPTED }, &verification)
}

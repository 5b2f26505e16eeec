//! Routes for registers.

use super::kinds::{self, RegisterKind};
use super::{Registers, content, import, view};
use crate::types::{
    DateOrder, RegisterAcknowledgement, RegisterDueList, RegisterEntryInput, RegisterEntryList, RegisterEntryView,
    RegisterEvidenceInput, RegisterImportResult, RegisterKindList,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State, has_content_type, read_body};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc};
use api::list::{ListQuery, parse_page, seal_next_position};
use api::page::PageSealer;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The content types of an import besides `text/csv`. The format is recognised by the content.
const OTHER_FILE_TYPES: [&str; 3] = ["application/octet-stream", "application/json", "application/sarif+json"];

pub fn router() -> OpenApiRouter<Arc<Registers>> {
    OpenApiRouter::new()
        .routes(routes!(register_kinds))
        .routes(routes!(register_due))
        .routes(routes!(register_entries, import_register))
        .routes(routes!(register_entry, put_register_entry, close_register_entry))
        .routes(routes!(attest_register_entry))
        .routes(routes!(acknowledge_register_entry))
}

/// The register in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct RegisterPath {
    /// The kind of register.
    #[param(example = "policy")]
    kind: String,
}

/// The entry in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct EntryPath {
    /// The kind of register.
    #[param(example = "policy")]
    kind: String,
    /// The entry's id.
    #[param(example = "workplace")]
    id: String,
}

/// The parameters of a list of entries.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct EntriesQuery {
    /// `platform` for its sub-processors and certificates. The platform's administrators name a tenant for its
    /// enquiries.
    tenant: Option<String>,
    /// Whether closed entries are listed too.
    closed: Option<bool>,
    /// The highest number of items to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// The tenant of an entry.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct EntryQuery {
    /// The tenant that has the entry, as for a list; one's own by default.
    tenant: Option<String>,
}

/// The parameters of an import.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ImportQuery {
    /// The server that a SARIF or OSV report is about. It gets the report as evidence of a scan.
    server: Option<String>,
    /// The order in dates such as 01/02/2027: `day-first` or `month-first`. Without it they are refused.
    #[param(value_type = Option<String>)]
    dates: Option<DateOrder>,
    /// The date of evidence that has none in the file, in Unix milliseconds. The measures count none without a date.
    dated_ms: Option<u64>,
    /// Whether the entries are made up, for a sample company.
    sample: Option<bool>,
    /// Whether to check the rows and count the changes, and make none.
    dry_run: Option<bool>,
}

impl EntryPath {
    fn resolve(&self) -> ApiResult<(&'static RegisterKind, String)> {
        let kind = require_kind(&self.kind)?;
        Ok((kind, content::normalise_id(kind, &self.id)))
    }
}

fn require_kind(kind: &str) -> ApiResult<&'static RegisterKind> {
    kinds::find_kind(kind).ok_or(Problem::not_found("kind of register"))
}

/// List the kinds of registers
#[utoipa::path(get, path = "/v1/registers", tag = "controls", responses((status = 200, body = RegisterKindList)))]
async fn register_kinds(_: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &RegisterKindList { kinds: kinds::all_kinds().iter().map(view::kind_view).collect() })
}

/// List the entries and evidence that expire soon or have expired
#[utoipa::path(get, path = "/v1/registers/due", tag = "controls", params(ListQuery),
    responses((status = 200, body = RegisterDueList)))]
async fn register_due(
    registers: State<Registers>,
    requester: Requester,
    Query(query): Query<ListQuery>,
) -> ApiResult<Response> {
    let sealer = PageSealer::new(registers.node.page_secrets(), &requester.session, "registers/due", &[]);
    let page = query.page(&sealer)?;
    let mut list = registers.list_due(&requester, &page).await?;
    seal_next_position(&sealer, &mut list.next_page_token);
    json(StatusCode::OK, &list)
}

/// List the entries of a register
///
/// Administrators, auditors and the SOC see all. Others see the policies, and the entries that they own.
#[utoipa::path(get, path = "/v1/registers/{kind}", tag = "controls", params(RegisterPath, EntriesQuery),
    responses((status = 200, body = RegisterEntryList)))]
async fn register_entries(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<RegisterPath>,
    Query(query): Query<EntriesQuery>,
) -> ApiResult<Response> {
    let kind = require_kind(&path.kind)?;
    let tenant = query.tenant.as_deref();
    let include_closed = query.closed.unwrap_or(false);
    let parameters = [Some(kind.name.as_str()), tenant, include_closed.then_some("closed")];
    let sealer = PageSealer::new(registers.node.page_secrets(), &requester.session, "registers", &parameters);
    let page = parse_page(&sealer, query.limit, query.page_token.as_deref())?;
    let mut list = registers.list(&requester, kind, (tenant, include_closed), &page).await?;
    seal_next_position(&sealer, &mut list.next_page_token);
    json(StatusCode::OK, &list)
}

/// Import a file into a register
///
/// The file is CSV, or for vulnerabilities also SARIF 2.1.0 or OSV. If a row is faulty, nothing is changed, and the
/// problem names its line.
#[utoipa::path(post, path = "/v1/registers/{kind}", tag = "controls", params(RegisterPath, ImportQuery),
    request_body(content((String = "text/csv"), (String = "application/octet-stream"))),
    responses((status = 200, body = RegisterImportResult)))]
async fn import_register(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<RegisterPath>,
    Query(query): Query<ImportQuery>,
    request: Request,
) -> ApiResult<Response> {
    let kind = require_kind(&path.kind)?;
    registers.permit_writing(&requester, kind).await?;
    let expected = OTHER_FILE_TYPES
        .into_iter()
        .find(|content_type| has_content_type(request.headers(), content_type))
        .unwrap_or("text/csv");
    let file = read_body(request, expected).await?;
    let is_sample = query.sample == Some(true);
    let is_dry_run = query.dry_run == Some(true);
    let options = import::ImportOptions {
        server: query.server,
        order: query.dates,
        dated_ms: query.dated_ms,
        is_sample,
        is_dry_run,
    };
    json(StatusCode::OK, &registers.import(&requester, kind, &file, &options).await?)
}

/// Get an entry with its evidence
#[utoipa::path(get, path = "/v1/registers/{kind}/{id}", tag = "controls", params(EntryPath, EntryQuery),
    responses((status = 200, body = RegisterEntryView)))]
async fn register_entry(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<EntryPath>,
    Query(query): Query<EntryQuery>,
) -> ApiResult<Response> {
    let (kind, id) = path.resolve()?;
    json(StatusCode::OK, &registers.show(&requester, kind, query.tenant.as_deref(), &id).await?)
}

/// Create, replace or reopen an entry
///
/// Its evidence stays. A new version has to be acknowledged again. Some kinds need a second person.
#[utoipa::path(put, path = "/v1/registers/{kind}/{id}", tag = "controls", params(EntryPath, IfMatchHeaderDoc),
    request_body = RegisterEntryInput, responses((status = 200, body = RegisterEntryView)))]
async fn put_register_entry(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<EntryPath>,
    _: NoQuery,
    conditions: ConditionalHeaders,
    request: Json<RegisterEntryInput>,
) -> ApiResult<Response> {
    let (kind, id) = path.resolve()?;
    json(StatusCode::OK, &registers.put(&requester, kind, &id, &request.value, &conditions).await?)
}

/// Close an entry
///
/// It is kept, and no longer counts.
#[utoipa::path(delete, path = "/v1/registers/{kind}/{id}", tag = "controls", params(EntryPath),
    responses((status = 200, body = RegisterEntryView)))]
async fn close_register_entry(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<EntryPath>,
    _: NoQuery,
) -> ApiResult<Response> {
    let (kind, id) = path.resolve()?;
    json(StatusCode::OK, &registers.close(&requester, kind, &id).await?)
}

/// Add evidence to an entry
///
/// The entry's owner may do so without a role. Only the platform's administrators answer an enquiry.
#[utoipa::path(post, path = "/v1/registers/{kind}/{id}/evidence", tag = "controls", params(EntryPath, EntryQuery),
    request_body = RegisterEvidenceInput, responses((status = 200, body = RegisterEntryView)))]
async fn attest_register_entry(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<EntryPath>,
    Query(query): Query<EntryQuery>,
    request: Json<RegisterEvidenceInput>,
) -> ApiResult<Response> {
    let (kind, id) = path.resolve()?;
    json(
        StatusCode::OK,
        &registers.attest(&requester, kind, (query.tenant.as_deref(), id.as_str()), &request.value).await?,
    )
}

/// Acknowledge an entry
///
/// Every person may acknowledge a policy, even while their roles are withheld. It counts for a year.
#[utoipa::path(post, path = "/v1/registers/{kind}/{id}/acknowledgement", tag = "controls", params(EntryPath),
    request_body = RegisterAcknowledgement, responses((status = 200, body = RegisterEntryView)))]
async fn acknowledge_register_entry(
    registers: State<Registers>,
    requester: Requester,
    Path(path): Path<EntryPath>,
    _: NoQuery,
    request: Json<RegisterAcknowledgement>,
) -> ApiResult<Response> {
    let (kind, id) = path.resolve()?;
    json(StatusCode::OK, &registers.acknowledge(&requester, kind, &id, request.value.version).await?)
}

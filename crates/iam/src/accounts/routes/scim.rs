//! Routes for SCIM 2.0 (RFC 7644). The protocol describes itself and has errors of its own, so they are not in the
//! OpenAPI document.

use crate::accounts::Accounts;
use crate::types::{ScimChange, ScimUser};
use api::ApiResult;
use api::extract::{Path, ScimCaller, State, has_content_type, parse_json, read_body};
use api::problem::Problem;
use api::response::{empty, header_value, raw};
use api::types::Requester;
use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HOST, LOCATION};
use identity::scim::{self, DirectoryUser, Filter, PAGE_MAX};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

const MEDIA_TYPE: &str = "application/scim+json";
/// The size limit of a search's filter and attributes together, which are applied to every user.
const SEARCH_BYTES_MAX: usize = 4096;

/// The parameters of a request, from its query or from a `SearchRequest`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SearchParams {
    filter: Option<String>,
    start_index: Option<i64>,
    count: Option<i64>,
    attributes: Vec<String>,
    excluded_attributes: Vec<String>,
}

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new().route("/scim/v2/{*path}", axum::routing::any(serve))
}

async fn serve(
    topic: State<Accounts>,
    directory: Result<ScimCaller, Problem>,
    path: Result<Path<String>, Problem>,
    request: Request,
) -> Response {
    let response = async { dispatch(&topic, directory?.0, path?.0.trim_end_matches('/'), request).await };
    response.await.unwrap_or_else(|problem| error_response(&problem))
}

async fn dispatch(topic: &Accounts, requester: Requester, path: &str, request: Request) -> ApiResult<Response> {
    let host =
        request.uri().authority().map(|host| host.as_str()).or_else(|| request.headers().get(HOST)?.to_str().ok());
    let base_url = host.map(|host| format!("https://{host}")).unwrap_or_default() + "/scim/v2";
    let method = request.method().clone();
    let search = SearchParams::from_query(request.uri().query().unwrap_or_default())?;
    let document = match (method.as_str(), path, path.strip_prefix("Users/")) {
        ("GET", "Users", _) => search.render_page(&topic.scim_list(&requester).await?, &base_url)?,
        ("POST", "Users/.search" | ".search", _) => read_scim_body::<SearchParams>(request)
            .await?
            .render_page(&topic.scim_list(&requester).await?, &base_url)?,
        ("POST", "Users", _) => {
            let user = DirectoryUser::parse(&read_scim_body(request).await?)?;
            let created = topic.scim_create(&requester, user).await?;
            let mut response =
                raw(StatusCode::CREATED, MEDIA_TYPE, search.render_user(&created, &base_url).to_string().into());
            response.headers_mut().insert(LOCATION, header_value(&format!("{base_url}/Users/{}", created.login))?);
            return Ok(response);
        }
        ("GET", _, Some(id)) => search.render_user(&topic.scim_get(&requester, id).await?, &base_url),
        (verb @ ("PUT" | "PATCH"), _, Some(id)) => {
            let payload: Value = read_scim_body(request).await?;
            let change = if verb == "PUT" {
                ScimChange::Replace(DirectoryUser::parse(&payload)?)
            } else {
                ScimChange::Patch(payload)
            };
            search.render_user(&topic.scim_change(&requester, id, change).await?, &base_url)
        }
        ("DELETE", _, Some(id)) => {
            return topic.scim_delete(&requester, id).await.map(|()| empty(StatusCode::NO_CONTENT));
        }
        (_, "Users", _) | (_, _, Some(_)) => return Err(Problem::MethodNotAllowed),
        (verb, ..) => {
            let document = scim::discovery_document(path, &base_url)
                .ok_or(Problem::not_found("resource; only Users are provisioned"))?;
            (verb == "GET").then_some(document).ok_or(Problem::MethodNotAllowed)?
        }
    };
    Ok(raw(StatusCode::OK, MEDIA_TYPE, document.to_string().into()))
}

async fn read_scim_body<T: serde::de::DeserializeOwned>(request: Request) -> Result<T, Problem> {
    let expected =
        if has_content_type(request.headers(), "application/json") { "application/json" } else { MEDIA_TYPE };
    parse_json(&read_body(request, expected).await?).map_err(|problem| match problem {
        Problem::Invalid { violations } => {
            Problem::malformed(violations.into_iter().map(|violation| violation.message).collect::<String>())
        }
        other => other,
    })
}

impl SearchParams {
    fn from_query(query: &str) -> Result<Self, Problem> {
        let mut search = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let number = || {
                value.parse::<i64>().map_err(|_| Problem::invalid("invalidValue", format!("{name} must be a number")))
            };
            let paths = value.split(',').filter(|path| !path.is_empty()).map(str::to_owned);
            match &*name {
                "filter" => search.filter = Some(value.to_string()),
                "startIndex" => search.start_index = Some(number()?),
                "count" => search.count = Some(number()?),
                "attributes" => search.attributes.extend(paths),
                "excludedAttributes" => search.excluded_attributes.extend(paths),
                _ => {}
            }
        }
        Ok(search)
    }

    fn render_user(&self, account: &ScimUser, base_url: &str) -> Value {
        let mut resource = account.user.to_resource(&account.login, base_url);
        scim::project(&mut resource, &self.attributes, &self.excluded_attributes);
        resource
    }

    fn render_page(&self, accounts: &[ScimUser], base_url: &str) -> Result<Value, Problem> {
        let texts = self.filter.iter().chain(&self.attributes).chain(&self.excluded_attributes);
        if texts.map(|text| text.len() + 1).sum::<usize>() > SEARCH_BYTES_MAX {
            return Err(Problem::TooLarge { max_bytes: SEARCH_BYTES_MAX as u64 });
        }
        let filter = self.filter.as_deref().map(Filter::parse).transpose()?;
        let is_match = |account: &&ScimUser| {
            filter.as_ref().is_none_or(|filter| filter.matches(&account.user.to_resource(&account.login, base_url)))
        };
        let matching: Vec<&ScimUser> = accounts.iter().filter(is_match).collect();
        let start = self.start_index.unwrap_or(1).max(1) as usize;
        let count = self.count.map_or(PAGE_MAX, |count| count.clamp(0, PAGE_MAX as i64) as usize);
        let page: Vec<Value> =
            matching.iter().skip(start - 1).take(count).map(|account| self.render_user(account, base_url)).collect();
        Ok(scim::list_response(&page, start, matching.len()))
    }
}

/// Returns a problem as an error of SCIM, with the headers that it has everywhere.
fn error_response(problem: &Problem) -> Response {
    let mut response = empty(problem.status());
    problem.write_to(&mut response, 0);
    let mut error =
        json!({"schemas": ["urn:ietf:params:scim:api:messages:2.0:Error"], "detail": problem.to_document(0)["detail"]});
    match problem {
        Problem::Invalid { violations } => {
            *response.status_mut() = StatusCode::BAD_REQUEST;
            error["scimType"] = json!(violations.first().map(|first| &first.at));
            error["detail"] = json!(violations.first().map(|first| &first.message));
        }
        Problem::Malformed { .. } => error["scimType"] = json!("invalidSyntax"),
        Problem::Conflict { .. } => error["scimType"] = json!("uniqueness"),
        _ => {}
    }
    error["status"] = json!(response.status().as_str());
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(MEDIA_TYPE));
    *response.body_mut() = error.to_string().into();
    response
}

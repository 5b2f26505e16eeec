//! The control plane: tenants, users and tables.

use crate::extract::{InTable, InTenant, InUser, Json, NoQuery, Who};
use crate::guard::Api;
use crate::openapi::places::{TableDoc, TenantDoc, UserDoc};
use crate::problem::Problem;
use crate::routes::{empty, json};
use crate::types::{
    CreatedUser, NewCopy, NewTable, NewTenant, NewUser, TableChanges, TableCopy, TableList, TableView, TenantChanges,
    TenantList, TenantView, UserChanges, UserList,
};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(create_tenant, tenants))
        .routes(routes!(tenant, change_tenant))
        .routes(routes!(create_user, users))
        .routes(routes!(change_user))
        .routes(routes!(create_table, tables))
        .routes(routes!(table, change_table, drop_table))
        .routes(routes!(restore_table))
        .routes(routes!(copy_table))
}

/// Create a tenant
#[utoipa::path(post, path = "/v1/tenants", tag = "tenants", request_body = NewTenant, security(("session" = [])),
    responses((status = 201, body = TenantView)))]
async fn create_tenant(
    State(api): State<Api>,
    who: Who,
    _: NoQuery,
    request: Json<NewTenant>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.create_tenant(&who.caller, &who.session, request.value).await?)
}

/// List the tenants that the session may see
#[utoipa::path(get, path = "/v1/tenants", tag = "tenants", security(("session" = [])),
    responses((status = 200, body = TenantList)))]
async fn tenants(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.tenants(&who.caller, &who.session).await?)
}

/// Get a tenant
#[utoipa::path(get, path = "/v1/tenants/{tenant}", tag = "tenants", security(("session" = [])),
    params(TenantDoc), responses((status = 200, body = TenantView)))]
async fn tenant(State(api): State<Api>, who: Who, InTenant(tenant): InTenant, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.tenant(&who.caller, &who.session, &tenant).await?)
}

/// Change a tenant
#[utoipa::path(patch, path = "/v1/tenants/{tenant}", tag = "tenants", request_body = TenantChanges,
    security(("session" = [])), params(TenantDoc), responses((status = 200, body = TenantView)))]
async fn change_tenant(
    State(api): State<Api>,
    who: Who,
    InTenant(tenant): InTenant,
    _: NoQuery,
    request: Json<TenantChanges>,
) -> Result<Response, Problem> {
    if request.value == TenantChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &api.core.change_tenant(&who.caller, &who.session, &tenant, request.value).await?)
}

/// Create a user
///
/// For roles that need a second factor, the answer contains the TOTP enrolment, which is not shown again. The user must
/// change the password at the first login.
#[utoipa::path(post, path = "/v1/users", tag = "users", request_body = NewUser, security(("session" = [])),
    responses((status = 201, body = CreatedUser)))]
async fn create_user(
    State(api): State<Api>,
    who: Who,
    _: NoQuery,
    request: Json<NewUser>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.create_user(&who.caller, &who.session, request.value).await?)
}

/// Change a user
///
/// Ends all sessions of the user, in other regions once it has replicated. If the user gets a second factor, the answer
/// contains its TOTP enrolment, which is not shown again.
#[utoipa::path(patch, path = "/v1/users/{login}", tag = "users", request_body = UserChanges,
    security(("session" = [])), params(UserDoc), responses((status = 200, body = CreatedUser)))]
async fn change_user(
    State(api): State<Api>,
    who: Who,
    InUser(login): InUser,
    _: NoQuery,
    request: Json<UserChanges>,
) -> Result<Response, Problem> {
    if request.value == (UserChanges { change: request.value.change.clone(), ..UserChanges::default() }) {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &api.core.change_user(&who.caller, &who.session, &login, request.value).await?)
}

/// List the users that the session may see
#[utoipa::path(get, path = "/v1/users", tag = "users", security(("session" = [])),
    responses((status = 200, body = UserList)))]
async fn users(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.users(&who.caller, &who.session).await?)
}

/// Create a table
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables", tag = "tables", request_body = NewTable,
    security(("session" = [])), params(TenantDoc), responses((status = 201, body = TableView)))]
async fn create_table(
    State(api): State<Api>,
    who: Who,
    InTenant(tenant): InTenant,
    _: NoQuery,
    request: Json<NewTable>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.create_table(&who.caller, &who.session, &tenant, request.value).await?)
}

/// List the tables of a tenant
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables", tag = "tables", security(("session" = [])),
    params(TenantDoc), responses((status = 200, body = TableList)))]
async fn tables(State(api): State<Api>, who: Who, InTenant(tenant): InTenant, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.tables(&who.caller, &who.session, &tenant).await?)
}

/// Get a table
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables", security(("session" = [])),
    params(TenantDoc, TableDoc), responses((status = 200, body = TableView)))]
async fn table(State(api): State<Api>, who: Who, at: InTable, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.table(&who.caller, &who.session, &at.tenant, &at.table).await?)
}

/// Change a table
///
/// Clients go on reading and writing meanwhile. A new index is built in the background in each region; until it is
/// `ready`, lists of records do not use it. After `200`, a new constraint holds in every region.
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables", request_body = TableChanges,
    security(("session" = [])), params(TenantDoc, TableDoc), responses((status = 200, body = TableView),
    (status = 202, body = TableView, description = "The table is changed, but `pending_regions` may still accept writes \
        that break its new constraints. Repeat the request to learn when they do not.")))]
async fn change_table(
    State(api): State<Api>,
    who: Who,
    at: InTable,
    _: NoQuery,
    request: Json<TableChanges>,
) -> Result<Response, Problem> {
    if request.value == TableChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    let changed = api.core.change_table(&who.caller, &who.session, &at.tenant, &at.table, request.value).await?;
    json(if changed.pending_regions.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED }, &changed)
}

/// Drop a table
///
/// Its records are hidden, and can be restored with it. Another table can have its name.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables",
    security(("session" = [])), params(TenantDoc, TableDoc), responses((status = 204)))]
async fn drop_table(State(api): State<Api>, who: Who, at: InTable, _: NoQuery) -> Result<Response, Problem> {
    api.core.drop_table(&who.caller, &who.session, &at.tenant, &at.table).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Restore a dropped table
///
/// Takes back the table of this name that was dropped last, with its records.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/restore", tag = "tables",
    security(("session" = [])), params(TenantDoc, TableDoc), responses((status = 200, body = TableView)))]
async fn restore_table(State(api): State<Api>, who: Who, at: InTable, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.restore_table(&who.caller, &who.session, &at.tenant, &at.table).await?)
}

/// Copy a table
///
/// The new table has the fields, rules, indexes and records that the other one had at one moment. It appears when it has
/// all records; until then, the list of tables has it under `copying`.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/copy", tag = "tables", request_body = NewCopy,
    security(("session" = [])), params(TenantDoc, TableDoc), responses((status = 202, body = TableCopy)))]
async fn copy_table(
    State(api): State<Api>,
    who: Who,
    at: InTable,
    _: NoQuery,
    request: Json<NewCopy>,
) -> Result<Response, Problem> {
    let begun = api.core.copy_table(&who.caller, &who.session, &at.tenant, &at.table, request.value).await?;
    json(StatusCode::ACCEPTED, &begun)
}

//! Path parameters and bodies, for the OpenAPI document.
#![allow(dead_code, reason = "only descriptions are used")]

use utoipa::{IntoParams, ToSchema};

/// The tenant in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TenantDoc {
    /// The tenant's name.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    tenant: String,
}

/// The user in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct UserDoc {
    /// The user's login.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "ann")]
    login: String,
}

/// The access in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct AccessGrantDoc {
    /// The number of the access.
    #[param(minimum = 1, example = 12)]
    number: u64,
}

/// The proposal in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ProposalDoc {
    /// The number of the proposal.
    #[param(minimum = 1, example = 3)]
    number: u64,
}

/// The service account in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ServiceAccountDoc {
    /// The service account's name.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme-billing")]
    program: String,
}

/// The table in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TableDoc {
    /// The table's name.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "contacts")]
    table: String,
}

/// The record in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RecordDoc {
    /// The record's key: 1 to 512 bytes of UTF-8, percent-encoded; a slash is `%2F`.
    #[param(min_length = 1, max_length = 512, example = "c-9")]
    key: String,
}

/// The alert, incident, ticket or mute in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct IdDoc {
    /// The id of the object.
    #[param(pattern = "^[A-Za-z0-9_-]{1,64}$")]
    id: String,
}

/// The search or hunt in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct JobDoc {
    /// The id of the job.
    #[param(pattern = "^[0-9A-Fa-f]{32}$")]
    id: String,
}

/// The audit log in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct LogDoc {
    /// The name of the log: `{region}-{group}`.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "eu-0")]
    log: String,
}

/// The tile in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TileDoc {
    /// The path of the tile in the log.
    #[param(pattern = r"^([0-7]|entries)/(x[0-9]{3}/){0,6}[0-9]{3}(\.p/[1-9][0-9]{0,2})?$", example = "0/000")]
    path: String,
}

/// A list of events.
#[derive(ToSchema)]
#[schema(as = EventList, value_type = Vec<Object>, min_items = 1, max_items = 10000,
    example = json!([{"user": "ann", "action": "login"}]))]
pub struct EventListDoc(Vec<()>);

/// A binary body.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct Octets(Vec<u8>);

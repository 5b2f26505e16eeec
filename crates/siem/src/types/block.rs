//! Blocks: addresses that firewalls and SIP proxies keep out for a while.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to block an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"address": "203.0.113.7", "until_ms": 1797616800000_u64, "why": "scans extensions"}))]
pub struct NewBlock {
    /// One IPv4 or IPv6 address.
    pub address: String,
    /// The time at which the block ends, in Unix milliseconds; at most 30 days ahead.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// The reason.
    #[schema(min_length = 1, max_length = 256)]
    pub why: String,
}

/// A block that is in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockView {
    /// The IP address.
    pub address: String,
    /// The tenant whose list has the block.
    pub tenant: Option<String>,
    /// The time at which the block ends, in Unix milliseconds.
    pub until_ms: u64,
    /// The id of the alert that set it.
    pub alert: Option<String>,
    /// The login of the account that set it by hand.
    pub by: Option<String>,
    /// The name of the alert's rule, or the given reason. Only the audit log has the reasons of a tenant that is
    /// limited to some regions.
    pub why: Option<String>,
}

/// The blocks of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockList {
    /// The blocks, by address. An address can have several.
    pub blocks: Vec<BlockView>,
}

/// A form of the blocked addresses that another program loads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum BlockFormat {
    /// One address in each line.
    #[default]
    Plain,
    /// A script for `nft -f`.
    Nftables,
    /// A table of `db_text` for the module `htable`.
    Kamailio,
}

//! The settings of escalation that people store: the policy document and mutes.

use api::ApiResult;
use incidents::escalation::EscalationConfig;
use incidents::mute::Mute;
use machine::control::platform;
use replica::Node;
use serde::{Deserialize, Serialize};

/// The prefix of the policies' keys.
const KEY_PREFIX: &str = "escalation/";
/// The version of the stored format.
pub(crate) const VERSION: u32 = 1;

/// A stored revision of the policy document.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PolicyDocument {
    pub(crate) version: u32,
    pub(crate) revision: u64,
    pub(crate) text: String,
    pub(crate) by: String,
    pub(crate) at_ms: u64,
    pub(crate) why: Option<String>,
}

impl PolicyDocument {
    /// Returns the key of a revision. Keys count down, so that the newest revision comes first.
    pub fn key(revision: u64) -> String {
        format!("{KEY_PREFIX}{:016x}", u64::MAX - revision)
    }

    pub fn parse(&self) -> Result<EscalationConfig, Vec<incidents::escalation::PolicyError>> {
        incidents::escalation::parse("policy", self.text.as_bytes())
    }
}

/// Returns the latest policy document that this node has.
pub(crate) fn load_policy(node: &Node) -> ApiResult<Option<PolicyDocument>> {
    node.first_json_record(platform::POLICIES, KEY_PREFIX)
}

pub(crate) fn active_mutes(node: &Node) -> ApiResult<Vec<Mute>> {
    let now_ms = node.world.clock.wall_ms();
    let records = node.json_records::<Mute>(platform::MUTES, "")?;
    Ok(records.into_iter().map(|(_, _, mute)| mute).filter(|mute| now_ms < mute.until_ms).collect())
}

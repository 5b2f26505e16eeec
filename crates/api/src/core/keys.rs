//! Operations on the keys of the nodes' disks.

use super::Answer;
use crate::types::{Caller, NewRotation, RotationList, RotationView};
use identity::Session;

/// The store keys of all nodes.
#[async_trait::async_trait]
pub trait Keys {
    /// Asks all nodes to replace their keys.
    async fn rotate_keys(&self, caller: &Caller, session: &Session, request: NewRotation) -> Answer<RotationView>;
    /// Lists the rotations, newest first.
    async fn rotations(&self, caller: &Caller, session: &Session) -> Answer<RotationList>;
}

//! Starts a group from a state that was restored from a backup, as if that state were a snapshot of a purged log.
//!
//! Invariant: a log that has entries is never overwritten, and a restored log starts as purged, so every later member
//! gets the restored state by a snapshot.

use crate::log::{PURGED_KEY, VOTE_KEY};
use crate::state_machine::AppliedPosition;
use crate::types::{LogId, StoredMembership, TypeConfig};
use model::{GroupId, NodeId, codec};
use openraft::impls::EmptyNode;
use openraft::{Membership, Vote};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc;
use storage::{Log, LogWrite};

/// The term and index of the purged entry that the restored state stands for. The next leader has a later term.
const RESTORED_TERM: u64 = 1;
const RESTORED_INDEX: u64 = 1;

/// Prepares the log of a group whose only member, `node`, has a restored state, and returns the position to store in
/// that state. Nodes that join later get a snapshot, because the log has no entries that lead to the state.
///
/// # Errors
/// The log cannot be written, or already has entries.
pub fn init_restored_log(group: GroupId, node: NodeId, log: &dyn Log) -> io::Result<Vec<u8>> {
    if log.bounds(group)?.is_some() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "cannot restore: the group's log has entries"));
    }
    let id = LogId::new_term_index(RESTORED_TERM, RESTORED_INDEX);
    let nodes = BTreeMap::from([(node.get(), EmptyNode {})]);
    let membership = Membership::new(vec![BTreeSet::from([node.get()])], nodes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.to_string()))?;
    let vote = Vote::<openraft::alias::LeaderIdOf<TypeConfig>>::new(RESTORED_TERM, node.get());
    let meta = |key, value| LogWrite::Meta { group, key, value };
    let writes = vec![meta(VOTE_KEY, codec::encode(&vote)), meta(PURGED_KEY, codec::encode(&id))];
    let (sender, receiver) = mpsc::channel();
    log.submit(writes, true, Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(|_| io::Error::other("the log has stopped"))??;
    Ok(codec::encode(&AppliedPosition { applied: Some(id), membership: StoredMembership::new(Some(id), membership) }))
}

//! The messages between members of a group: one version byte, then postcard.
//!
//! A request starts with its group, so that a node can route it without decoding the rest.

use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use model::{GroupId, NodeId, codec};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};
use storage::FileMeta;

/// A request to another member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RaftRequest {
    pub group: GroupId,
    pub body: RequestBody,
}

/// The content of a request. The order of the variants is part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    /// Only the previous release sends it, after a refusal of `AppendForLease`.
    Append {
        order: Option<AppendOrder>,
        request: AppendEntriesRequest<TypeConfig>,
    },
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// Asks the leader up to which entry a linearizable read must see the log.
    ReadIndex,
    /// An append that also requests a lease, the follower's promise to vote for no other node for a time.
    AppendForLease {
        order: Option<AppendOrder>,
        request: AppendEntriesRequest<TypeConfig>,
    },
    /// Asks for the last entry of the log. The previous release refuses it.
    LastEntry,
    /// Like `ReadIndex`, for all committed entries. The previous release refuses it.
    CommitIndex,
}

/// The position of an append among the pipelined ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendOrder {
    /// The number of the leader's series of appends.
    pub session: u64,
    /// The position in the series, from 0.
    pub sequence: u64,
}

/// The response to a request, with the variant that matches the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RaftResponse {
    Append(AppendEntriesResponse<TypeConfig>),
    Vote(VoteResponse<TypeConfig>),
    PreVote(VoteResponse<TypeConfig>),
    /// Whether the target accepted the leadership.
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    /// The index, or `None` if the node does not lead or its lease is over.
    ReadIndex(Option<u64>),
    /// The follower votes for no other node for `lease_ms`, unless `response` reports a higher vote.
    AppendWithLease {
        response: AppendEntriesResponse<TypeConfig>,
        lease_ms: u64,
    },
    LastEntry(Option<LogId>),
}

/// The first frame of a snapshot. The receiver replies `Want`, gets those files as [`FileChunk`]s, and replies `Done`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotOffer {
    pub group: GroupId,
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub files: Vec<FileMeta>,
}

/// The frames that the receiver of a snapshot sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    /// Requests these files, by their position in the offer, in this order.
    Want(Vec<u32>),
    /// The snapshot was installed, or this newer vote supersedes it.
    Done(Vote),
    /// The receiver is still hashing or installing, and the sender must keep waiting.
    Working,
    /// Refuses the offer for now, because the named node has already sent part of its snapshot. Earlier versions just
    /// retry.
    AwaitingSender(NodeId),
}

/// A part of the file at position `file` in the offer. Chunks arrive in order, one file after another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FileChunk {
    pub file: u32,
    pub bytes: Bytes,
}

/// Returns the group that a request or the first frame of a snapshot is for, or `None` if it is neither.
pub fn peek_group(request: &[u8]) -> Option<GroupId> {
    let (version, body) = request.split_first()?;
    if *version != codec::VERSION {
        return None;
    }
    postcard::take_from_bytes::<GroupId>(body).ok().map(|(group, _)| group)
}

/// Returns whether a request asks for a vote. A node that lost its disk must not vote.
pub fn is_vote_request(request: &[u8]) -> bool {
    matches!(
        codec::decode::<RaftRequest>(request),
        Ok(RaftRequest { body: RequestBody::Vote(_) | RequestBody::PreVote(_), .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn group_id_is_read_from_raft_request_prefix() {
        let request =
            RaftRequest { group: GroupId::new(513), body: RequestBody::Vote(VoteRequest::new(Vote::new(3, 7), None)) };
        let bytes = codec::encode(&request);
        assert_eq!(peek_group(&bytes), Some(GroupId::new(513)));
        assert_eq!(peek_group(&bytes[..2]), None);
        assert_eq!(peek_group(&[]), None);
        assert_eq!(peek_group(&[9, 1]), None);
    }

    proptest! {
        #[test]
        fn raft_message_decoding_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
            let _ = peek_group(&bytes);
            let _ = codec::decode::<RaftRequest>(&bytes);
            let _ = codec::decode::<RaftResponse>(&bytes);
            let _ = codec::decode::<SnapshotOffer>(&bytes);
            let _ = codec::decode::<SnapshotReply>(&bytes);
            let _ = codec::decode::<FileChunk>(&bytes);
            let _ = codec::decode::<crate::types::Entry>(&bytes);
        }

        #[test]
        fn raft_message_decoding_never_panics_after_valid_version_byte(mut bytes in proptest::collection::vec(any::<u8>(), 1..512)) {
            bytes[0] = codec::VERSION;
            let _ = codec::decode::<RaftRequest>(&bytes);
            let _ = codec::decode::<RaftResponse>(&bytes);
            let _ = codec::decode::<SnapshotOffer>(&bytes);
            let _ = codec::decode::<SnapshotReply>(&bytes);
            let _ = codec::decode::<FileChunk>(&bytes);
            let _ = codec::decode::<crate::types::Entry>(&bytes);
        }
    }
}

//! Cursors of lists and of the change feed, bound to the table and fields that they refer to.
//!
//! Requests name tables and fields, and a name can pass to another one between two requests. A cursor is then refused,
//! and never applied to something else.

use super::Records;
use super::visibility::Visibility;
use api::ApiResult;
use api::problem::Problem;
use model::{Origin, RegionId, VersionVector};
use replica::Node;
use replica::auth::authorize::AuthorizedTable;
use std::fmt;

/// Separates the parts of a consistency token: the signed ones, which contain no dot, and those of a feed position.
pub(super) const TOKEN_SEPARATOR: char = '~';

/// Returns the error for a page token that was valid when it was issued, and no longer is.
pub(super) fn outdated_token(reason: &str) -> Problem {
    Problem::invalid("page_token", format!("{reason}: begin the list again"))
}

pub(super) fn invalid_token() -> Problem {
    Problem::invalid("page_token", "invalid token")
}

/// Something that the positions of a list depend on, such as its table's id. Page tokens carry it with the position.
pub(super) struct CursorScope {
    /// A text without spaces.
    pub(super) id: String,
    /// The error message if a token has another id.
    pub(super) mismatch_message: &'static str,
}

impl CursorScope {
    pub fn for_table(target: &AuthorizedTable) -> Self {
        Self { id: target.table.id.get().to_string(), mismatch_message: "another table has this name now" }
    }

    /// Creates the scope of a list that is ordered by the arrival of changes in this region.
    pub fn for_region(node: &Node) -> Self {
        Self {
            id: node.region.origin().to_string(),
            mismatch_message: "each region has this list in an order of its own",
        }
    }
}

/// Prefixes a position with the ids of its scopes, separated by spaces.
pub(super) fn encode_cursor(scopes: &[CursorScope], position: &str) -> String {
    scopes.iter().flat_map(|scope| [scope.id.as_str(), " "]).chain([position]).collect()
}

/// Reverses [`encode_cursor`]. Fails if a scope has changed.
pub(super) fn decode_cursor<'a>(scopes: &[CursorScope], cursor: &'a str) -> ApiResult<&'a str> {
    scopes.iter().try_fold(cursor, |rest, scope| {
        let (id, rest) = rest.split_once(' ').ok_or_else(invalid_token)?;
        if id == scope.id { Ok(rest) } else { Err(outdated_token(scope.mismatch_message)) }
    })
}

/// Parses a position in an index: the id of the index, a space, and the entry's key in hexadecimal.
pub(super) fn parse_index_position(position: &str) -> ApiResult<(u16, Vec<u8>)> {
    let (index, key) = position.split_once(' ').ok_or_else(invalid_token)?;
    index.parse().ok().zip(hex::decode(key).ok()).ok_or_else(invalid_token)
}

/// The position of a change-feed consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FeedPosition {
    /// The changes that it has received.
    pub(super) seen: VersionVector,
    /// A change that it has received in part: origin, sequence number, and the first operation that it lacks.
    pub(super) partial: Option<(Origin, u64, u16)>,
    /// The visibility with which it has read them; `None` in a token that is not from this table's lists or feed.
    pub(super) visibility: Option<Visibility>,
    /// The token's anchor. It is carried along until this region has replicated far enough to verify it.
    pub(super) anchor: Option<HistoryAnchor>,
}

/// The last change that a consumer has from the region that issued its token, with a prefix of that change's hash. It
/// detects a rollback, after which the region gives the same sequence number to another change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HistoryAnchor {
    origin: Origin,
    sequence: u64,
    hash: u64,
}

impl HistoryAnchor {
    fn new(origin: Origin, position: replication::AppliedPosition) -> Self {
        let hash = position.chain.bytes().first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self { origin, sequence: position.sequence, hash }
    }

    fn parse(text: &str) -> Option<Self> {
        let [region, incarnation, sequence, hash] = Vec::from_iter(text.split('.')).try_into().ok()?;
        let origin = Origin::new(RegionId::new(region.parse().ok()?), incarnation.parse().ok()?);
        Some(Self { origin, sequence: sequence.parse().ok()?, hash: u64::from_str_radix(hash, 16).ok()? })
    }
}

impl fmt::Display for HistoryAnchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{:x}", self.origin.region.get(), self.origin.incarnation, self.sequence, self.hash)
    }
}

impl FeedPosition {
    pub(super) const fn new(seen: VersionVector, visibility: Visibility) -> Self {
        Self { seen, partial: None, visibility: Some(visibility), anchor: None }
    }
}

impl Records {
    /// Returns a consistency token that is also a position in this table's change feed: `TOKEN~NAME.ID`, then any
    /// partial change, then `~VISIBILITY~ANCHOR`. The suffix is not signed: it only selects among readable changes.
    pub(super) fn sign_position(&self, target: &AuthorizedTable, position: FeedPosition) -> ApiResult<String> {
        let FeedPosition { seen, partial, visibility, anchor } = position;
        let local_origin = self.node.region.origin();
        let anchor = anchor.or_else(|| self.anchor_at(target, local_origin, seen.get(local_origin)));
        let token = self.sign_token(target.tenant.id, seen)?;
        let partial_suffix = partial
            .map(|(origin, sequence, op)| format!(".{}.{}.{sequence}.{op}", origin.region.get(), origin.incarnation));
        let name = name_in_token(target);
        let id = target.table.id.get();
        let anchor = anchor.map(|anchor| format!("{TOKEN_SEPARATOR}{anchor}")).unwrap_or_default();
        let visibility =
            visibility.map(|visibility| format!("{TOKEN_SEPARATOR}{visibility}{anchor}")).unwrap_or_default();
        Ok(format!("{token}{TOKEN_SEPARATOR}{name}.{id}{}{visibility}", partial_suffix.unwrap_or_default()))
    }

    /// Returns the anchor for a change, or for the last one if this node has fewer; `None` if the change is purged.
    fn anchor_at(&self, target: &AuthorizedTable, origin: Origin, sequence: u64) -> Option<HistoryAnchor> {
        let data = self.node.tenant_group(target.tenant.id);
        let partition = self.node.tenant_partition(target.tenant.id);
        Some(HistoryAnchor::new(origin, data.machine.position_at(partition, origin, sequence).ok()??))
    }

    /// Refuses a position with more of this region's own changes than it has ever acknowledged.
    pub(super) async fn reject_rolled_back_position(
        &self,
        target: &AuthorizedTable,
        position: &FeedPosition,
    ) -> ApiResult<()> {
        let Some(token_anchor) = position.anchor.filter(|anchor| anchor.origin == self.node.region.origin()) else {
            return Ok(());
        };
        let is_behind = || {
            self.anchor_at(target, token_anchor.origin, token_anchor.sequence)
                .is_some_and(|local_anchor| local_anchor.sequence < token_anchor.sequence)
        };
        let group = &self.node.tenant_group(target.tenant.id).group;
        if is_behind() && replica::wait::wait_caught_up(group).await && is_behind() {
            Err(Problem::ChangesGone)
        } else {
            Ok(())
        }
    }

    /// Verifies and drops the anchor of a position, once this node has the change with its sequence number.
    pub(super) fn verify_anchor(&self, target: &AuthorizedTable, position: &mut FeedPosition) -> ApiResult<()> {
        let Some(token_anchor) = position.anchor else { return Ok(()) };
        // A region with a new incarnation makes no further changes under its old origin.
        let is_origin_retired =
            target.control.incarnations.get(&token_anchor.origin.region) > Some(&token_anchor.origin.incarnation);
        match self.anchor_at(target, token_anchor.origin, token_anchor.sequence) {
            Some(local_anchor) if local_anchor.sequence < token_anchor.sequence && !is_origin_retired => {}
            Some(local_anchor) if local_anchor != token_anchor => return Err(Problem::ChangesGone),
            _ => position.anchor = None,
        }
        Ok(())
    }

    /// Returns the position in any consistency token. Fails if the token is for an earlier table of this name.
    pub(super) fn parse_feed_position(&self, target: &AuthorizedTable, token: &str) -> ApiResult<FeedPosition> {
        let seen = self.parse_token(target.tenant.id, token)?;
        let mut parts = token.split(TOKEN_SEPARATOR);
        let table_part = parts.find_map(|part| part.split_once('.'));
        let Some((_, numbers)) = table_part.filter(|(name, _)| *name == name_in_token(target)) else {
            return Ok(FeedPosition { seen, ..FeedPosition::default() });
        };
        let tampered = || Problem::invalid("Holdfast-Session", "its end was changed");
        let visibility = parts.next().map(|text| Visibility::parse(text).ok_or_else(tampered)).transpose()?;
        // Tokens of earlier releases have none, and another token may follow.
        let anchor = parts.next().and_then(HistoryAnchor::parse);
        match parse_table_position(numbers).ok_or_else(tampered)? {
            (id, partial) if id == target.table.id.get() => Ok(FeedPosition { seen, partial, visibility, anchor }),
            _ => Err(Problem::ChangesGone),
        }
    }
}

/// Returns the table's name without dots. A bucket's name may contain them, but in a token a dot ends the name.
fn name_in_token(target: &AuthorizedTable) -> String {
    target.table.name.replace('.', "_")
}

/// Parses `ID` or `ID.REGION.INCARNATION.SEQUENCE.OPERATION`: a table's id, and the partial change.
fn parse_table_position(text: &str) -> Option<(u32, Option<(Origin, u64, u16)>)> {
    match text.split('.').collect::<Vec<_>>()[..] {
        [id] => Some((id.parse().ok()?, None)),
        [id, region, incarnation, sequence, op] => {
            let origin = Origin::new(RegionId::new(region.parse().ok()?), incarnation.parse().ok()?);
            Some((id.parse().ok()?, Some((origin, sequence.parse().ok()?, op.parse().ok()?))))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn list_cursor_is_valid_only_in_its_original_scope(position in "[ a1.]{0,9}", ids in "[0-9]{4}") {
            let scopes = |ids: &str| [&ids[..2], &ids[2..]].map(|id| CursorScope { id: id.into(), mismatch_message: "changed" });
            let cursor = encode_cursor(&scopes(&ids), &position);
            prop_assert_eq!(decode_cursor(&scopes(&ids), &cursor), Ok(position.as_str()));
            prop_assert_eq!(decode_cursor(&scopes("1234"), &cursor).is_ok(), ids == "1234");
        }

        #[test]
        fn cursor_and_feed_position_parsers_never_panic(text in "[ 0-9.aé]{0,24}") {
            let _ = (parse_table_position(&text), parse_index_position(&text), Visibility::parse(&text), HistoryAnchor::parse(&text));
        }
    }
}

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
pub(super) const SEPARATOR: char = '~';

/// Returns the error for a page token that was valid when it was issued, and no longer is.
pub(super) fn outdated(why: &str) -> Problem {
    Problem::invalid("page_token", format!("{why}: begin the list again"))
}

pub(super) fn invalid_token() -> Problem {
    Problem::invalid("page_token", "invalid token")
}

/// Something that the positions of a list depend on, such as its table's id. Page tokens carry it with the position.
pub(super) struct Basis {
    /// A text without spaces.
    pub(super) id: String,
    /// The error message if a token has another id.
    pub(super) mismatch: &'static str,
}

impl Basis {
    pub fn table(target: &AuthorizedTable) -> Self {
        Self { id: target.table.id.get().to_string(), mismatch: "another table has this name now" }
    }

    /// Creates the scope of a list that is ordered by the arrival of changes in this region.
    pub fn region(node: &Node) -> Self {
        Self { id: node.region.origin().to_string(), mismatch: "each region has this list in an order of its own" }
    }
}

/// Prefixes a position with the ids of its scopes, separated by spaces.
pub(super) fn bind(bases: &[Basis], position: &str) -> String {
    bases.iter().flat_map(|basis| [basis.id.as_str(), " "]).chain([position]).collect()
}

/// Reverses [`encode_cursor`]. Fails if a scope has changed.
pub(super) fn unbind<'a>(bases: &[Basis], bound: &'a str) -> ApiResult<&'a str> {
    bases.iter().try_fold(bound, |rest, basis| {
        let (id, rest) = rest.split_once(' ').ok_or_else(invalid_token)?;
        if id == basis.id { Ok(rest) } else { Err(outdated(basis.mismatch)) }
    })
}

/// Parses a position in an index: the id of the index, a space, and the entry's key in hexadecimal.
pub(super) fn parse_index_position(position: &str) -> ApiResult<(u16, Vec<u8>)> {
    let (index, key) = position.split_once(' ').ok_or_else(invalid_token)?;
    index.parse().ok().zip(hex::decode(key).ok()).ok_or_else(invalid_token)
}

/// The position of a change-feed consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// The changes that it has received.
    pub(super) seen: VersionVector,
    /// A change that it has received in part: origin, sequence number, and the first operation that it lacks.
    pub(super) partial: Option<(Origin, u64, u16)>,
    /// The visibility with which it has read them; `None` in a token that is not from this table's lists or feed.
    pub(super) visibility: Option<Visibility>,
    /// The token's anchor. It is carried along until this region has replicated far enough to verify it.
    pub(super) proof: Option<Proof>,
}

/// The last change that a consumer has from the region that issued its token, with a prefix of that change's hash. It
/// detects a rollback, after which the region gives the same sequence number to another change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Proof {
    origin: Origin,
    sequence: u64,
    hash: u64,
}

impl Proof {
    fn of(origin: Origin, position: replication::AppliedPosition) -> Self {
        let hash = position.chain.bytes().first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self { origin, sequence: position.sequence, hash }
    }

    fn parse(text: &str) -> Option<Self> {
        let [region, incarnation, sequence, hash] = Vec::from_iter(text.split('.')).try_into().ok()?;
        let origin = Origin::new(RegionId::new(region.parse().ok()?), incarnation.parse().ok()?);
        Some(Self { origin, sequence: sequence.parse().ok()?, hash: u64::from_str_radix(hash, 16).ok()? })
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{:x}", self.origin.region.get(), self.origin.incarnation, self.sequence, self.hash)
    }
}

impl Position {
    pub(super) const fn new(seen: VersionVector, visibility: Visibility) -> Self {
        Self { seen, partial: None, visibility: Some(visibility), proof: None }
    }
}

impl Records {
    /// Returns a consistency token that is also a position in this table's change feed: `TOKEN~NAME.ID`, then any
    /// partial change, then `~VISIBILITY~ANCHOR`. The suffix is not signed: it only selects among readable changes.
    pub(super) fn sign_position(&self, target: &AuthorizedTable, position: Position) -> ApiResult<String> {
        let Position { seen, partial, visibility, proof } = position;
        let own = self.node.region.origin();
        let proof = proof.or_else(|| self.proof_at(target, own, seen.get(own)));
        let token = self.sign(target.tenant.id, seen)?;
        let rest = partial.map(|(of, sequence, op)| format!(".{}.{}.{sequence}.{op}", of.region.get(), of.incarnation));
        let name = name_in_token(target);
        let id = target.table.id.get();
        let proof = proof.map(|proof| format!("{SEPARATOR}{proof}")).unwrap_or_default();
        let visibility = visibility.map(|visibility| format!("{SEPARATOR}{visibility}{proof}")).unwrap_or_default();
        Ok(format!("{token}{SEPARATOR}{name}.{id}{}{visibility}", rest.unwrap_or_default()))
    }

    /// Returns the anchor for a change, or for the last one if this node has fewer; `None` if the change is purged.
    fn proof_at(&self, target: &AuthorizedTable, origin: Origin, sequence: u64) -> Option<Proof> {
        let data = self.node.tenant_group(target.tenant.id);
        let partition = self.node.tenant_partition(target.tenant.id);
        Some(Proof::of(origin, data.machine.position_at(partition, origin, sequence).ok()??))
    }

    /// Refuses a position with more of this region's own changes than it has ever acknowledged.
    pub(super) async fn refuse_undone(&self, target: &AuthorizedTable, at: &Position) -> ApiResult<()> {
        let Some(theirs) = at.proof.filter(|proof| proof.origin == self.node.region.origin()) else { return Ok(()) };
        let lacks =
            || self.proof_at(target, theirs.origin, theirs.sequence).is_some_and(|own| own.sequence < theirs.sequence);
        let group = &self.node.tenant_group(target.tenant.id).group;
        if lacks() && replica::wait::wait_caught_up(group).await && lacks() {
            Err(Problem::ChangesGone)
        } else {
            Ok(())
        }
    }

    /// Verifies and drops the anchor of a position, once this node has the change with its sequence number.
    pub(super) fn check_proof(&self, target: &AuthorizedTable, at: &mut Position) -> ApiResult<()> {
        let Some(theirs) = at.proof else { return Ok(()) };
        // A region with a new incarnation makes no further changes under its old origin.
        let is_over = target.control.incarnations.get(&theirs.origin.region) > Some(&theirs.origin.incarnation);
        match self.proof_at(target, theirs.origin, theirs.sequence) {
            Some(own) if own.sequence < theirs.sequence && !is_over => {}
            Some(own) if own != theirs => return Err(Problem::ChangesGone),
            _ => at.proof = None,
        }
        Ok(())
    }

    /// Returns the position in any consistency token. Fails if the token is for an earlier table of this name.
    pub(super) fn position_in(&self, target: &AuthorizedTable, token: &str) -> ApiResult<Position> {
        let seen = self.seen_by(target.tenant.id, token)?;
        let mut parts = token.split(SEPARATOR);
        let named = parts.find_map(|part| part.split_once('.'));
        let Some((_, numbers)) = named.filter(|(name, _)| *name == name_in_token(target)) else {
            return Ok(Position { seen, ..Position::default() });
        };
        let changed = || Problem::invalid("Holdfast-Session", "its end was changed");
        let visibility = parts.next().map(|text| Visibility::parse(text).ok_or_else(changed)).transpose()?;
        // Tokens of earlier releases have none, and another token may follow.
        let proof = parts.next().and_then(Proof::parse);
        match parse_numbers(numbers).ok_or_else(changed)? {
            (id, partial) if id == target.table.id.get() => Ok(Position { seen, partial, visibility, proof }),
            _ => Err(Problem::ChangesGone),
        }
    }
}

/// Returns the table's name without dots. A bucket's name may contain them, but in a token a dot ends the name.
fn name_in_token(target: &AuthorizedTable) -> String {
    target.table.name.replace('.', "_")
}

/// Parses `ID` or `ID.REGION.INCARNATION.SEQUENCE.OPERATION`: a table's id, and the partial change.
fn parse_numbers(text: &str) -> Option<(u32, Option<(Origin, u64, u16)>)> {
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
        fn any_place_comes_back_on_its_own_basis_only(position in "[ a1.]{0,9}", ids in "[0-9]{4}") {
            let of = |ids: &str| [&ids[..2], &ids[2..]].map(|id| Basis { id: id.into(), mismatch: "changed" });
            let bound = bind(&of(&ids), &position);
            prop_assert_eq!(unbind(&of(&ids), &bound), Ok(position.as_str()));
            prop_assert_eq!(unbind(&of("1234"), &bound).is_ok(), ids == "1234");
        }

        #[test]
        fn arbitrary_text_never_panics(text in "[ 0-9.aé]{0,24}") {
            let _ = (parse_numbers(&text), parse_index_position(&text), Visibility::parse(&text), Proof::parse(&text));
        }
    }
}

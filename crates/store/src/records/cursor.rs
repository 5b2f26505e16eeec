//! Cursors of lists and of the change feed, bound to the table and fields that they refer to.
//!
//! Requests name tables and fields, and a name can pass to another one between two requests. A cursor is then refused,
//! and never applied to something else.

use super::Records;
use api::ApiResult;
use api::problem::Problem;
use machine::entry::Edition;
use model::{Origin, RegionId, VersionVector};
use replica::Node;
use replica::auth::authorize::Target;

/// The character after which a consistency token names a table. The signed part never has it.
pub(super) const TABLE_FOLLOWS: char = '~';

/// Returns the refusal of a page token that was right when it was made.
pub(super) fn outdated(why: &str) -> Problem {
    Problem::invalid("page_token", format!("{why}: begin the list again"))
}

/// Returns the refusal of a place that no node has made.
pub(super) fn foreign() -> Problem {
    Problem::invalid("page_token", "invalid token")
}

/// The fact on which the places of a list depend. The API seals it into the page token with the place.
pub(super) struct Basis {
    /// A text without spaces.
    pub(super) id: String,
    /// The explanation if a token has another one.
    pub(super) otherwise: &'static str,
}

impl Basis {
    /// Creates the basis of a list of a table.
    pub fn table(target: &Target) -> Self {
        Self { id: target.table.id.get().to_string(), otherwise: "another table has this name now" }
    }

    /// Creates the basis of a list whose order is that in which things happened in this region.
    pub fn region(node: &Node) -> Self {
        Self { id: node.region.origin().to_string(), otherwise: "each region has this list in an order of its own" }
    }
}

/// Binds a place to the facts on which it depends.
pub(super) fn bind(bases: &[Basis], place: &str) -> String {
    bases.iter().flat_map(|basis| [basis.id.as_str(), " "]).chain([place]).collect()
}

/// Returns the place that was bound, if the facts are still the same.
pub(super) fn unbind<'a>(bases: &[Basis], bound: &'a str) -> ApiResult<&'a str> {
    bases.iter().try_fold(bound, |rest, basis| {
        let (id, rest) = rest.split_once(' ').ok_or_else(foreign)?;
        if id == basis.id { Ok(rest) } else { Err(outdated(basis.otherwise)) }
    })
}

/// Returns the index and the key in the place of an entry.
pub(super) fn entry_of(place: &str) -> ApiResult<(u16, Vec<u8>)> {
    let (index, key) = place.split_once(' ').ok_or_else(foreign)?;
    index.parse().ok().zip(hex::decode(key).ok()).ok_or_else(foreign)
}

/// The position of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// The changes that it has got.
    pub(super) seen: VersionVector,
    /// The change of which it has got a part, by origin and sequence number, and the first operation that it lacks.
    pub(super) begun: Option<(Origin, u64, u16)>,
}

impl Records {
    /// Returns whether all nodes read tokens that name a table.
    pub(super) fn has_positions(&self) -> bool {
        self.node.control().edition >= Edition::Third
    }

    /// Returns a consistency token that is also a position in the changes of this table. The part after the signature
    /// needs none: a client that changes it misleads only itself.
    pub(super) fn sign_position(&self, target: &Target, Position { seen, begun }: Position) -> ApiResult<String> {
        let token = self.sign(target.tenant.id, seen)?;
        if !self.has_positions() {
            return Ok(token);
        }
        let begun = begun.map(|(of, sequence, op)| format!(".{}.{}.{sequence}.{op}", of.region.get(), of.incarnation));
        let (name, id) = (&target.table.name, target.table.id.get());
        Ok(format!("{token}{TABLE_FOLLOWS}{name}.{id}{}", begun.unwrap_or_default()))
    }

    /// Returns the position in any consistency token, unless that is of an earlier table of this name.
    pub(super) fn position_in(&self, target: &Target, token: &str) -> ApiResult<Position> {
        let seen = self.seen_by(target.tenant.id, token)?;
        let named = token.split_once(TABLE_FOLLOWS).and_then(|(_, table)| table.split_once('.'));
        let Some((_, numbers)) = named.filter(|(name, _)| *name == target.table.name) else {
            return Ok(Position { seen, begun: None });
        };
        match parse_numbers(numbers).ok_or_else(|| Problem::invalid("Holdfast-Session", "its end was changed"))? {
            (id, begun) if id == target.table.id.get() => Ok(Position { seen, begun }),
            _ => Err(Problem::ChangesGone),
        }
    }
}

/// Parses the id of a table, and the begun change that may follow.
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
        fn any_place_comes_back_on_its_own_basis_only(place in "[ a1.]{0,9}", ids in "[0-9]{4}") {
            let of = |ids: &str| [&ids[..2], &ids[2..]].map(|id| Basis { id: id.into(), otherwise: "changed" });
            let bound = bind(&of(&ids), &place);
            prop_assert_eq!(unbind(&of(&ids), &bound), Ok(place.as_str()));
            prop_assert_eq!(unbind(&of("1234"), &bound).is_ok(), ids == "1234");
        }

        #[test]
        fn arbitrary_text_never_panics(text in "[ 0-9.aé]{0,24}") {
            let _ = (parse_numbers(&text), entry_of(&text));
        }
    }
}

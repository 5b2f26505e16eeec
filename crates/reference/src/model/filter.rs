//! Evaluates filters and sort orders: on a record in a response, and on all states that a record may have.

use super::record::History;
use serde_json::Value;
use std::cmp::Ordering;
use std::fmt;

/// A filter on the fields of a note that no change of its table renames or retypes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    /// `group` is one of these.
    Groups(&'static [&'static str]),
    /// `rank` is this or higher.
    Rank(i64),
    /// `name` begins with this, without case and accents.
    Name(&'static str),
    /// Each of these words begins a word of `name`.
    Words(&'static str),
    /// A member of `phones` begins with this.
    Phone(&'static str),
    And(&'static Filter, &'static Filter),
    Or(&'static Filter, &'static Filter),
    Not(&'static Filter),
}

/// Returns a text without case and accents. It knows only the letters that the workload writes.
pub fn fold(text: &str) -> String {
    text.to_lowercase().replace('ä', "a").replace('ë', "e").replace('ü', "u").replace('ś', "s")
}

impl Filter {
    /// Returns whether the fields of a record match.
    pub fn holds(self, fields: &Value) -> bool {
        self.bounds(&|field| vec![fields.get(field)]).0
    }

    /// Returns `(must, may)`: whether the record certainly exists and matches, and whether it possibly does.
    pub fn judge(self, history: &History<'_>) -> (bool, bool) {
        let (must, may) =
            self.bounds(&|field| history.values(field).into_iter().map(|one| one.map(|(_, value)| value)).collect());
        (must && !history.may_be_absent(), may && history.may_exist())
    }

    /// Returns whether the filter holds for all values that its fields may have, and whether it may for some.
    fn bounds<'a>(self, values: &dyn Fn(&str) -> Vec<Option<&'a Value>>) -> (bool, bool) {
        let test = |field: &str, holds: &dyn Fn(&Value) -> bool| {
            let results: Vec<bool> = values(field).into_iter().map(|value| value.is_some_and(holds)).collect();
            (!results.contains(&false), results.contains(&true))
        };
        let text = |field: &str, holds: &dyn Fn(&str) -> bool| test(field, &|value| value.as_str().is_some_and(holds));
        match self {
            Self::Groups(groups) => text("group", &|group| groups.contains(&group)),
            Self::Rank(least) => test("rank", &|rank| rank.as_i64().is_some_and(|rank| rank >= least)),
            Self::Name(start) => text("name", &|name| fold(name).starts_with(&fold(start))),
            Self::Words(starts) => text("name", &|name| {
                let name = fold(name);
                let is_begun = |start: &str| name.split([' ', ',', '-']).any(|word| word.starts_with(&fold(start)));
                starts.split(' ').all(is_begun)
            }),
            Self::Phone(start) => test("phones", &|phones| {
                phones.as_array().into_iter().flatten().filter_map(Value::as_str).any(|one| one.starts_with(start))
            }),
            Self::And(one, other) => {
                let one = one.bounds(values);
                let other = other.bounds(values);
                (one.0 && other.0, one.1 && other.1)
            }
            Self::Or(one, other) => {
                let one = one.bounds(values);
                let other = other.bounds(values);
                (one.0 || other.0, one.1 || other.1)
            }
            Self::Not(part) => {
                let (must, may) = part.bounds(values);
                (!may, !must)
            }
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Groups(groups) => write!(f, "group IN (\"{}\")", groups.join("\", \"")),
            Self::Rank(least) => write!(f, "rank >= {least}"),
            Self::Name(start) => write!(f, "fold(name) = \"{start}*\""),
            Self::Words(starts) => write!(f, "words(name):\"{starts}\""),
            Self::Phone(start) => write!(f, "phones:\"{start}*\""),
            Self::And(one, other) => write!(f, "({one} AND {other})"),
            Self::Or(one, other) => write!(f, "({one} OR {other})"),
            Self::Not(part) => write!(f, "NOT ({part})"),
        }
    }
}

/// Compares two records by the parameter `order` of a list. In an empty order all are equal.
pub fn compare(order: &str, one: &Value, other: &Value) -> Ordering {
    let by = |column: &str| {
        let name = column.trim_end_matches(" desc");
        let value = |record: &Value| match name {
            "key" => (None, record["key"].as_str().map(str::to_owned)),
            "fold(name)" => (None, record["fields"]["name"].as_str().map(fold)),
            _ => (record["fields"][name].as_i64(), record["fields"][name].as_str().map(str::to_owned)),
        };
        if name == column { value(one).cmp(&value(other)) } else { value(other).cmp(&value(one)) }
    };
    order.split_terminator(',').map(by).fold(Ordering::Equal, Ordering::then)
}

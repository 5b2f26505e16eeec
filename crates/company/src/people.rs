//! The customers, their agents and their callers.

use serde::Serialize;

/// The tenant of the provider.
pub const PROVIDER: &str = "platform";
pub const CUSTOMERS: [&str; 2] = ["acme", "birch"];
/// The address that all agents and their phones share.
pub const OFFICE: &str = "192.0.2.10";

/// The days for which an agent stays.
const EMPLOYMENT_DAYS: u64 = 420;
const AGENT_NAMES: [&str; 13] =
    ["amira", "ben", "chiara", "deniz", "elin", "felix", "greta", "hugo", "imran", "jana", "kofi", "lucia", "marek"];
const GIVEN_NAMES: [&str; 11] =
    ["Änne", "Anna", "José", "Zoë", "Łukasz", "François", "Søren", "Mei", "Olivia", "Çağla", "René"];
const FAMILY_NAMES: [&str; 7] = ["Müller", "García", "Dvořák", "O'Brien", "Nguyễn", "Lefèvre", "Smith"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Agent {
    /// A name and a staff number, such as `amira-4800`. No two agents of a customer ever have the same.
    pub name: String,
    pub extension: u64,
}

impl Agent {
    /// Returns the agent who has a seat on a date, in days since 1970.
    pub(crate) fn at_seat(seat: u64, date: u64) -> Self {
        // The seats change hands on different days.
        let generation = (date + seat * 37) / EMPLOYMENT_DAYS;
        let name = AGENT_NAMES[(seat + generation) as usize % AGENT_NAMES.len()];
        Self { name: format!("{name}-{}", generation * 1_000 + seat), extension: 2_000 + seat }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Caller {
    /// The key of the caller's record, which is the subject of the recordings.
    pub key: String,
    pub name: String,
    /// The first is the one from which the calls come.
    pub phones: Vec<String>,
}

impl Caller {
    pub(crate) fn new(number: usize, name: String) -> Self {
        let mut phones = vec![format!("+442079460{number:03}")];
        phones.extend(number.is_multiple_of(3).then(|| format!("+447700900{number:03}")));
        Self { key: format!("caller-{number:03}"), name, phones }
    }
}

/// Returns the regular callers, which are the same for each customer.
pub fn callers() -> Vec<Caller> {
    let names = FAMILY_NAMES.iter().flat_map(|family| GIVEN_NAMES.map(|given| format!("{given} {family}")));
    names.enumerate().map(|(number, name)| Caller::new(number, name)).collect()
}

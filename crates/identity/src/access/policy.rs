//! The access policy of a tenant: its groups and custom roles, separation of duties, and the approvers.

use crate::role::{Action, Grant, Role};
use model::UserId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessPolicy {
    /// The number of the last change.
    pub version: u32,
    /// The policy as it was written, in JSON.
    pub document: String,
    /// The time of the first policy, in Unix milliseconds, from which on logs have to be reviewed.
    pub since_ms: u64,
    /// The groups, by name.
    pub groups: BTreeMap<String, Group>,
    /// The roles that nobody may hold together.
    pub separation_of_duties: Vec<SeparationOfDuties>,
    /// The holders of offices.
    pub offices: BTreeMap<Office, Vec<OfficeTerm>>,
    /// The people who act for others.
    pub deputies: Vec<Deputy>,
    /// The attestations that everybody needs, such as `identity` and `nda`. Roles are withheld while one is missing.
    pub required_attestations: BTreeSet<String>,
}

/// A separation of duties: roles that nobody may hold together, by name.
pub type SeparationOfDuties = BTreeSet<String>;

/// The name of a built-in or custom role, with the built-in role on which it is based.
pub type NamedRole<'a> = (&'a str, Role);

/// An office that approves requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Office {
    #[serde(rename = "cio")]
    Cio,
    #[serde(rename = "cto")]
    Cto,
}

/// The time for which somebody holds an office, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfficeTerm {
    pub holder: UserId,
    /// The start, inclusive.
    pub from_ms: u64,
    /// The end, exclusive; `None` for an open end.
    pub until_ms: Option<u64>,
}

/// Somebody who acts for another person for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deputy {
    /// The person who is away.
    pub person: UserId,
    /// The deputy, and the time.
    pub term: OfficeTerm,
}

/// People with the same work. Membership, and with it the roles, is granted only by an access request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The owner of the service, who grants access to it.
    pub owner: UserId,
    pub roles: Vec<GroupRole>,
    /// The purposes for which access can be granted; empty for any.
    pub purposes: BTreeSet<String>,
    /// The longest duration of a grant, in days.
    pub days_max: u16,
    /// Whether requests are granted without approvals, because the risk is low.
    pub is_automatic: bool,
    /// The hours for which people can join without approval in an emergency; 0 if they cannot.
    pub emergency_hours: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRole {
    /// The name of the built-in or custom role.
    pub name: String,
    /// The role with its tables.
    pub grant: Grant,
    /// The actions to which a custom role narrows it.
    pub actions: Option<BTreeSet<Action>>,
}

/// A verified fact about a person, such as a checked passport or a signed agreement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attestation {
    /// The description by the person who recorded it, and then its [`AttestationDocument`] if it has one.
    pub evidence: String,
    /// The time at which it expires, in Unix milliseconds; `None` for never.
    pub until_ms: Option<u64>,
}

/// The paper behind an attestation, such as a signed NDA or the record of an identity check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttestationDocument {
    /// The SHA-256, in hexadecimal.
    pub sha256: String,
    /// The time at which it was signed or made, in Unix milliseconds.
    pub dated_ms: u64,
}

/// Separates the document from the description in [`Attestation::evidence`]. Both share one string, so that profiles
/// keep the format that all releases read.
const DOCUMENT_MARKER: &str = "\ndocument ";

impl Attestation {
    pub fn new(text: &str, document: Option<&AttestationDocument>, until_ms: Option<u64>) -> Self {
        let text = text.replace(DOCUMENT_MARKER, " document ");
        let suffix = document
            .map(|document| format!("{DOCUMENT_MARKER}{} {}", document.sha256, document.dated_ms))
            .unwrap_or_default();
        Self { evidence: text + &suffix, until_ms }
    }

    /// Returns the description without the document.
    pub fn text(&self) -> &str {
        self.evidence
            .split_once(DOCUMENT_MARKER)
            .filter(|_| self.document().is_some())
            .map_or(&self.evidence, |(text, _)| text)
    }

    pub fn document(&self) -> Option<AttestationDocument> {
        let (sha256, dated_ms) = self.evidence.split_once(DOCUMENT_MARKER)?.1.split_once(' ')?;
        Some(AttestationDocument { sha256: sha256.to_owned(), dated_ms: dated_ms.parse().ok()? })
    }

    /// Returns whether its text begins by saying that the fact does not hold.
    pub fn is_denial(&self) -> bool {
        let first_word =
            self.evidence.split_whitespace().next().unwrap_or_default().trim_end_matches([',', ':', ';', '!']);
        let denials = "no none not never false n/a - ? missing pending unknown unsigned unverified refused todo tbd";
        denials.split(' ').any(|word| first_word.eq_ignore_ascii_case(word))
    }
}

impl Office {
    /// Returns the name, as in the API and in the audit log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cio => "cio",
            Self::Cto => "cto",
        }
    }
}

impl OfficeTerm {
    pub fn covers(&self, now_ms: u64) -> bool {
        self.from_ms <= now_ms && self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

impl GroupRole {
    pub fn to_named_role(&self) -> NamedRole<'_> {
        (&self.name, self.grant.role)
    }

    /// Returns the grant with the actions of the custom role.
    pub fn effective_grant(&self) -> Grant {
        Grant { actions: self.actions.clone(), ..self.grant.clone() }
    }
}

impl AccessPolicy {
    /// Returns whether `actor` is `person`, or their deputy at this time.
    pub fn acts_for(&self, actor: UserId, person: UserId, now_ms: u64) -> bool {
        let is_deputy =
            |deputy: &Deputy| deputy.person == person && deputy.term.holder == actor && deputy.term.covers(now_ms);
        actor == person || self.deputies.iter().any(is_deputy)
    }

    /// Returns the group owners, office holders and deputies. With `now_ms`, only those whose term covers that time.
    pub fn approvers(&self, now_ms: Option<u64>) -> impl Iterator<Item = UserId> {
        let terms = self.offices.values().flatten().chain(self.deputies.iter().map(|deputy| &deputy.term));
        let holders = terms.filter(move |term| now_ms.is_none_or(|now_ms| term.covers(now_ms))).map(|term| term.holder);
        self.groups.values().map(|group| group.owner).chain(holders)
    }

    /// Returns two roles that violate a separation of duties.
    pub fn conflicting_roles<'a>(&self, held_roles: &[NamedRole<'a>]) -> Option<(&'a str, &'a str)> {
        self.separation_of_duties.iter().find_map(|separation| {
            let mut members =
                held_roles.iter().filter_map(|role| Some((role.0, self.separation_member(separation, *role)?)));
            let (first, member) = members.next()?;
            members.find(|(_, second)| *second != member).map(|(second, _)| (first, second))
        })
    }

    /// Returns the entry of a separation of duties that a role counts as: the role itself, else the built-in role that
    /// it narrows, else a role that it includes. So neither a custom role nor a wider one gets around the separation.
    fn separation_member<'a>(
        &self,
        separation: &'a SeparationOfDuties,
        (name, role): NamedRole<'_>,
    ) -> Option<&'a String> {
        let is_part = |member: &&String| match Role::parse(member) {
            Some(other) => role.includes(other),
            None => {
                let mut group_roles = self.groups.values().flat_map(|group| &group.roles);
                name == role.name()
                    && group_roles.any(|custom| custom.name == **member && role.includes(custom.grant.role))
            }
        };
        separation.get(name).or_else(|| separation.get(role.name())).or_else(|| separation.iter().find(is_part))
    }

    /// Returns the office that somebody holds at a time, or acts for.
    pub fn office_held_by(&self, actor: UserId, now_ms: u64) -> Option<Office> {
        let holds = |terms: &[OfficeTerm]| {
            terms.iter().any(|term| term.covers(now_ms) && self.acts_for(actor, term.holder, now_ms))
        };
        self.offices.iter().find(|(_, terms)| holds(terms)).map(|(office, _)| *office)
    }
}

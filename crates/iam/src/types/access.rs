//! Access requests, and the access policy that governs them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The access policy of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({"roles": {"clerk": {"like": "agent", "actions": ["record.read", "record.write"]}},
    "groups": {"support": {"owner": "acme-olga", "roles": [{"role": "clerk", "tables": ["contacts:name,city"]}]}},
    "offices": {"cto": [{"holder": "acme-carl"}]}}))]
#[schema(as = ConceptView)]
pub struct AccessPolicyView {
    /// The number of the last change. A change must name the one that it was made for.
    #[serde(deserialize_with = "api::number::integer")]
    pub version: u32,
    /// Attestations that everybody who gets access must have; `identity` by default.
    pub needs: Vec<String>,
    /// Custom roles, by name.
    pub roles: BTreeMap<String, CustomRole>,
    /// Groups, by name. People get their roles by a request only.
    pub groups: BTreeMap<String, AccessGroup>,
    /// Sets of roles. Nobody may hold two of a set.
    pub apart: Vec<Vec<String>>,
    /// The holders of the offices that approve requests.
    pub offices: Offices,
    /// People who act for others for a while.
    pub deputies: Vec<Deputy>,
}

impl Default for AccessPolicyView {
    fn default() -> Self {
        Self {
            version: 0,
            needs: vec!["identity".into()],
            roles: BTreeMap::new(),
            groups: BTreeMap::new(),
            apart: Vec::new(),
            offices: Offices::default(),
            deputies: Vec::new(),
        }
    }
}

/// A role with some of the actions of another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CustomRole {
    /// The role that it is a part of.
    #[schema(schema_with = api::openapi::schemas::role)]
    pub like: String,
    /// The actions, such as `record.read`; all of the role if absent.
    #[serde(default)]
    pub actions: Option<Vec<String>>,
}

/// People with the same work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessGroup {
    /// The login of the owner of the service, who grants access to it.
    pub owner: String,
    /// The roles.
    #[schema(max_items = 16)]
    pub roles: Vec<AccessRole>,
    /// The purposes for which access can be granted; any if empty.
    #[serde(default)]
    pub purposes: Vec<String>,
    /// The longest time of an access, in days.
    #[serde(default = "default_days_max", deserialize_with = "api::number::integer")]
    #[schema(minimum = 1, maximum = 366, default = 365)]
    pub days_max: u16,
    /// Whether the system grants it without people, because the risk is low.
    #[serde(default)]
    pub automatic: bool,
    /// The hours for which people can take it themselves in an emergency; 0 if they cannot.
    #[serde(default, deserialize_with = "api::number::integer")]
    #[schema(maximum = 24)]
    pub emergency_hours: u8,
}

const fn default_days_max() -> u16 {
    365
}

/// A role of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessRole {
    /// The name of a role or of a custom role.
    pub role: String,
    /// The tables, such as `invoices`, or `contacts:name,city` for some of the fields; all if absent.
    #[serde(default)]
    pub tables: Option<Vec<String>>,
}

/// The holders of offices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Offices {
    /// The chief information officers, one after the other.
    pub cio: Vec<Term>,
    /// The chief technology officers, one after the other.
    pub cto: Vec<Term>,
}

/// The time for which somebody holds an office.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Term {
    /// The login of the person.
    pub holder: String,
    /// The first moment; since ever if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub from_ms: Option<u64>,
    /// The end; open if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub until_ms: Option<u64>,
}

/// Somebody who acts for another person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Deputy {
    /// The login of the person who is away.
    pub of: String,
    /// The login of the deputy.
    pub deputy: String,
    /// The first moment; since ever if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub from_ms: Option<u64>,
    /// The end; open if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub until_ms: Option<u64>,
}

/// A request for access, always for oneself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AccessWish)]
pub struct NewAccessRequest {
    /// The group.
    #[schema(example = "support")]
    pub group: String,
    /// The purpose, one of the group's.
    #[schema(min_length = 1, max_length = 64, example = "support")]
    pub purpose: String,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: String,
    /// The time at which the access ends.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// Whether access is taken at once, without approval, because of an emergency. It is short, raises an alert, and is
    /// reviewed afterwards.
    #[serde(default)]
    pub emergency: bool,
    /// Whether a new request stays a draft, which nobody else sees until it is submitted.
    #[serde(default)]
    pub draft: bool,
    /// The service account that a new request is for. Only its owner can name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 64)]
    pub service_account: Option<String>,
}

/// A decision about an access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AccessAct)]
pub struct AccessDecisionRequest {
    /// The act.
    pub act: AccessDecision,
    /// The `hash` of the access as it was looked at, which `approve`, `grant`, `keep` and `resume` sign.
    #[serde(default)]
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub hash: Option<String>,
    /// The reason.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub why: Option<String>,
}

/// A decision about an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessDecision {
    /// Sign as the superior, or approve as CIO or CTO, whichever it waits for.
    Approve,
    /// Grant as the owner of the group.
    Grant,
    /// Refuse a request, or withdraw one's own.
    Refuse,
    /// Take access away, or give one's own back.
    Revoke,
    /// Confirm in a review that access is still needed.
    Keep,
    /// Submit one's own draft.
    Submit,
    /// Let access rest. Sessions of the person end.
    Suspend,
    /// Give suspended access back, as the owner of the group.
    Resume,
}

/// A person's access to what a group has, asked for or granted.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AccessView)]
pub struct AccessGrantView {
    /// The number.
    pub id: u64,
    /// The login of the person.
    pub login: String,
    /// The name of the person.
    pub person: String,
    /// The group.
    pub group: String,
    /// The purpose.
    pub purpose: String,
    /// The reason.
    pub why: String,
    /// The time at which the access ends, in Unix milliseconds.
    pub until_ms: u64,
    /// Whether the person took it without approval, in an emergency.
    pub emergency: bool,
    /// The roles that were signed; before the grant, those that the group has now.
    pub roles: Vec<AccessRole>,
    /// The number of the request: an edit makes a new one, and voids approvals.
    pub revision: u32,
    /// How far it has come: `draft`, `submitted`, `signed`, `approved`, `active`, `suspended`, `over`, `refused`,
    /// `withdrawn` or `revoked`.
    pub stage: String,
    /// The hash of all this, which approvals sign.
    pub hash: String,
    /// Whether the next step is up to the session's user.
    pub waits_for_you: bool,
    /// The time at which a review is due.
    pub review_due_ms: Option<u64>,
    /// The time of the last use in any region, to the day.
    pub used_ms: Option<u64>,
    /// Whether its end is proposed, because nobody has used or reviewed it for 30 days.
    pub unused: bool,
    /// Everything that was done with it, oldest first.
    pub steps: Vec<AccessStep>,
    /// The reasons why a request cannot proceed, or why a grant gives less than was signed.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Something that was done with an access.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AccessStep {
    /// The act.
    pub act: String,
    /// The login of the person; `null` for the system.
    pub by: Option<String>,
    /// The position in which the person acted: `superior`, `cio`, `cto`, `owner` or `administrator`.
    pub position: Option<String>,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The hash of the request that the person saw.
    pub hash: String,
    /// The reason, if one was given.
    pub why: Option<String>,
}

/// A list of accesses.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AccessList)]
pub struct AccessGrantList {
    /// The accesses, newest first.
    pub accesses: Vec<AccessGrantView>,
}

/// The accesses to list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = AccessOf)]
pub enum AccessGrantFilter {
    /// One's own.
    #[default]
    Mine,
    /// Those that wait for the session's user.
    Waiting,
    /// Those that have to be reviewed now, by the session's user among others.
    Review,
    /// All of the tenant for its administrators and auditors; for other approvers, those that they decide on.
    All,
}

/// The facts that the workflow needs of a person.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AccessPerson {
    /// The login.
    pub login: String,
    /// The name.
    pub person: String,
    /// The login of the superior.
    pub superior: Option<String>,
    /// The attestations of the person, by name.
    pub attested: BTreeMap<String, Attestation>,
    /// The documents of those attestations that have one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub documents: BTreeMap<String, AttestedDocument>,
    /// The roles that the person holds directly: granted before the workflow, or to begin with.
    pub direct_roles: Vec<super::Grant>,
    /// The time of the last review of the direct roles; `null` if they have to be reviewed now.
    pub reviewed_ms: Option<u64>,
}

/// Something about a person that was seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Attestation {
    /// The document, and who has seen it. Not its content.
    #[schema(min_length = 1, max_length = 256, example = "passport, seen by Olga")]
    pub how: String,
    /// The time at which it expires; never if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub until_ms: Option<u64>,
}

/// The paper behind an attestation, such as a signed NDA or the record of an identity check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AttestedDocument {
    /// The SHA-256 of the file, in hexadecimal.
    #[schema(
        pattern = "^[0-9a-fA-F]{64}$",
        example = "0d465c2791962cef2b85f4939144d1813744b96dc2a9e0411da755ff952e8629"
    )]
    pub sha256: String,
    /// The time at which it was signed or made, in Unix milliseconds.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub dated_ms: u64,
}

/// A list of people.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AccessPeople {
    /// The people, by login.
    pub people: Vec<AccessPerson>,
}

/// Changes of what the workflow knows of a person. Everything that is absent stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"superior": "acme-sue"}))]
pub struct AccessPersonChanges {
    /// The login of the superior.
    pub superior: Option<String>,
    /// The attested facts, by name, such as `identity` and `nda`.
    pub attested: BTreeMap<String, Attestation>,
    /// The documents of facts in `attested`. The measures count `identity` and `nda` only with one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub documents: BTreeMap<String, AttestedDocument>,
    /// The names of what is no longer valid.
    pub withdrawn: Vec<String>,
    /// Whether the direct roles are kept (`true`) or taken away (`false`).
    pub keep_direct_roles: Option<bool>,
}

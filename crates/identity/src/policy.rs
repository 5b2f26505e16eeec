//! Policy decisions by Cedar: deny by default, permit only by role, and forbid by deny policies, which no role can
//! override. Deny policies are called fences here; they are unrelated to the fences of replication.
//!
//! The policies are in `policy/`. They may name only roles and actions: a policy that names a person, a tenant or a
//! table is refused. An error during evaluation denies.

use crate::role::{Action, Grant, Role, TableCoverage};
use crate::{Account, FieldMask};
use cedar_policy::{
    Authorizer, Context, Decision as CedarDecision, Effect, Entities, Entity, EntityId, EntityTypeName, EntityUid,
    PolicyId, PolicySet, Request, RestrictedExpression, Schema, ValidationMode, Validator,
};
use model::{TableId, TenantId, UserId};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

/// The schema, in Cedar's syntax.
pub const SCHEMA: &str = include_str!("../policy/schema.cedarschema");
/// The policies that permit actions to roles.
pub const ROLE_POLICIES: &str = include_str!("../policy/roles.cedar");
/// The policies that forbid actions whatever the role.
pub const FENCE_POLICIES: &str = include_str!("../policy/fences.cedar");

pub const FENCE_SECOND_FACTOR: &str = "fence-second-factor";
/// The name of the fence that requires a password change.
pub const FENCE_MUST_CHANGE: &str = "fence-must-change";

/// The size limit of the policies' text, in bytes.
pub const POLICY_BYTES_MAX: usize = 256 * 1024;
/// The deepest permitted nesting of brackets: Cedar's parser uses stack space for each level.
pub const NESTING_MAX: usize = 64;

/// The reason why a policy text is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("a policy has at most {POLICY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("a policy nests at most {NESTING_MAX} brackets")]
    TooDeep,
    /// The text is not valid Cedar.
    #[error("line {line}: {reason}")]
    Syntax {
        /// The line, counted from 1.
        line: usize,
        reason: String,
    },
    /// The policy is a template, or has no name or one that is already used.
    #[error("policy '{policy}': each needs its own @id, and templates are not allowed")]
    Unnamed {
        /// The name, or the number that Cedar assigned.
        policy: String,
    },
    /// The policy names a person, a tenant or a table.
    #[error("policy '{policy}' names {literal}: permissions belong to roles")]
    Literal {
        policy: String,
        /// The entity that it names.
        literal: String,
    },
    /// The policy does not fit the schema.
    #[error("{reason}")]
    Invalid { reason: String },
}

/// The object of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A tenant, or the platform.
    Tenant(TenantId),
    Table(TenantId, TableId),
}

/// The subject of an action: an account, and whether its session began with a second factor.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub(crate) account: &'a Account,
    pub(crate) second_factor: bool,
}

impl<'a> Subject<'a> {
    /// Creates a subject from an account. It proves nothing: for requests, use [`crate::Session::subject`].
    pub const fn new(account: &'a Account, second_factor: bool) -> Self {
        Self { account, second_factor }
    }

    pub(crate) fn principal(self) -> Principal {
        let Self { account, second_factor } = self;
        let Account { id, tenant, must_change, is_factor_required, .. } = *account;
        Principal { id, tenant, roles: account.roles(), second_factor, is_factor_required, must_change }
    }
}

/// All that Cedar gets of a subject. It holds no secrets, so it may be cached.
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub(crate) id: UserId,
    pub(crate) tenant: TenantId,
    pub(crate) roles: BTreeSet<Role>,
    pub(crate) second_factor: bool,
    pub(crate) is_factor_required: bool,
    pub(crate) must_change: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{action}' is not allowed")]
pub struct DeniedError {
    pub action: Action,
    /// The names of the fences that forbid it. If there are none, no role permits it.
    pub fences: BTreeSet<String>,
}

impl DeniedError {
    /// Whether the action would be allowed with a second factor.
    pub fn needs_second_factor(&self) -> bool {
        self.fences.contains(FENCE_SECOND_FACTOR)
    }
    /// Whether the password must be changed first.
    pub fn needs_password_change(&self) -> bool {
        self.fences.contains(FENCE_MUST_CHANGE)
    }
}

/// The fields that the permitting grants cover (all, for a tenant), or a denial.
pub type Decision = Result<FieldMask, DeniedError>;

/// Cedar's decision about one grant: permitted, or the fences that forbid it.
pub(crate) type Verdict = Result<(), BTreeSet<String>>;

/// The parts of a Cedar request that are the same for all actions and grants. Building them costs more than a decision.
pub(crate) struct RequestBase<'a> {
    principal: &'a Principal,
    user: EntityUid,
    target: EntityUid,
    is_table: bool,
    entities: Entities,
}

/// A checked set of policies.
pub struct Policy {
    set: PolicySet,
    schema: Schema,
    authorizer: Authorizer,
}

impl std::fmt::Debug for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Policy({} policies)", self.set.num_of_policies())
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::builtin()
    }
}

/// Returns the depth of nested brackets, ignoring strings and comments.
fn nesting_depth(text: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
                    if byte == b'\\' {
                        bytes.next();
                    }
                }
            }
            b'/' if bytes.peek() == Some(&b'/') => drop(bytes.find(|byte| *byte == b'\n')),
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Checks a policy text without using it: syntax, names, literals, schema.
pub fn check_policy_text(text: &str) -> Result<(), PolicyError> {
    Policy::parse(text).map(|_| ())
}

impl Policy {
    pub fn builtin() -> Self {
        Self::parse(&[ROLE_POLICIES, FENCE_POLICIES].concat()).expect("the built-in policies are checked by tests")
    }

    /// Parses and checks a complete set of policies. The caller decides which texts it consists of.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        if text.len() > POLICY_BYTES_MAX {
            return Err(PolicyError::TooLarge);
        }
        if nesting_depth(text) > NESTING_MAX {
            return Err(PolicyError::TooDeep);
        }
        let parsed: PolicySet = text.parse().map_err(|errors| syntax_error(text, &errors))?;
        if let Some(template) = parsed.templates().next() {
            return Err(PolicyError::Unnamed { policy: template.id().to_string() });
        }
        let mut set = PolicySet::new();
        for policy in parsed.policies() {
            let unnamed_error = || PolicyError::Unnamed { policy: policy.id().to_string() };
            let name = policy.annotation("id").filter(|name| !name.is_empty()).ok_or_else(unnamed_error)?.to_owned();
            for literal in policy.entity_literals() {
                if !matches!(literal.type_name().basename(), "Role" | "Action") {
                    return Err(PolicyError::Literal { policy: name, literal: literal.to_string() });
                }
            }
            let policy = policy.new_id(PolicyId::new(&name));
            set.add(policy).map_err(|_| PolicyError::Unnamed { policy: name })?;
        }
        let (schema, _) = Schema::from_cedarschema_str(SCHEMA).expect("the schema is checked by tests");
        let validator = Validator::new(schema);
        let outcome = validator.validate(&set, ValidationMode::Strict);
        if let Some(error) = outcome.validation_errors().next() {
            return Err(PolicyError::Invalid { reason: error.to_string() });
        }
        let schema = validator.schema().clone();
        Ok(Self { set, schema, authorizer: Authorizer::new() })
    }

    /// Decides a request by asking Cedar about each of the subject's grants. This takes tens of microseconds per grant;
    /// data access uses [`crate::Capability`] instead, which caches the decisions.
    pub fn decide(&self, subject: Subject<'_>, action: Action, resource: Resource) -> Decision {
        let mut allowed: Option<FieldMask> = None;
        let mut fences = BTreeSet::new();
        let principal = subject.principal();
        let Some(base) = self.request_base(&principal, resource) else {
            return Err(DeniedError { action, fences });
        };
        for grant in &subject.account.grants {
            let (coverage, mask) = match resource {
                Resource::Tenant(_) => (TableCoverage::Full, FieldMask::all()),
                Resource::Table(_, table) => (grant.coverage(table), grant.mask(table)),
            };
            match self.evaluate(&base, grant, coverage, action) {
                Ok(()) => allowed = Some(allowed.map_or(mask.clone(), |allowed| allowed.union(mask))),
                Err(forbidding) => fences.extend(forbidding),
            }
        }
        allowed.ok_or(DeniedError { action, fences })
    }

    /// Evaluates one grant. An empty error means that no fence applies, but nothing permits the action either.
    pub(crate) fn evaluate(
        &self,
        base: &RequestBase<'_>,
        grant: &Grant,
        coverage: TableCoverage,
        action: Action,
    ) -> Verdict {
        // Deny an action on the wrong kind of resource, or one that the grant's custom role leaves out.
        if action.is_table_action() != base.is_table || grant.omits(action) {
            return Err(BTreeSet::new());
        }
        let Some(request) = self.build_request(base, grant.role, coverage, action) else {
            return Err(BTreeSet::new());
        };
        let response = self.authorizer.is_authorized(&request, &self.set, &base.entities);
        let has_no_errors = response.diagnostics().errors().next().is_none();
        if response.decision() == CedarDecision::Allow && has_no_errors {
            return Ok(());
        }
        let forbids = |id: &&PolicyId| self.set.policy(id).is_some_and(|policy| policy.effect() == Effect::Forbid);
        Err(response.diagnostics().reason().filter(forbids).map(ToString::to_string).collect())
    }

    /// Builds the parts of a request that depend on subject and resource. Returns `None`, which denies, if they do not
    /// fit the schema.
    pub(crate) fn request_base<'a>(&self, principal: &'a Principal, resource: Resource) -> Option<RequestBase<'a>> {
        let (tenant, target, is_table) = match resource {
            Resource::Tenant(tenant) => (tenant, tenant_uid(tenant), false),
            Resource::Table(tenant, table) => (tenant, entity_uid("Table", &format!("{tenant}/{table}")), true),
        };
        let user = entity_uid("User", &principal.id.to_string());
        let roles = principal.roles.iter().copied();
        let own_tenant = RestrictedExpression::new_entity_uid(tenant_uid(principal.tenant));
        let role_uids = roles.clone().map(role_uid).collect();
        let mut entities = vec![
            Entity::new(user.clone(), HashMap::from([("tenant".to_owned(), own_tenant)]), role_uids).ok()?,
            tenant_entity(principal.tenant)?,
        ];
        if tenant != principal.tenant {
            entities.push(tenant_entity(tenant)?);
        }
        if is_table {
            entities.push(Entity::new_no_attrs(target.clone(), HashSet::from([tenant_uid(tenant)])));
        }
        entities.extend(roles.map(|role| Entity::new_no_attrs(role_uid(role), HashSet::new())));
        let entities = Entities::from_entities(entities, Some(&self.schema)).ok()?;
        Some(RequestBase { principal, user, target, is_table, entities })
    }

    /// Builds a Cedar request. Returns `None`, which denies, if it does not fit the schema.
    fn build_request(
        &self,
        base: &RequestBase<'_>,
        role: Role,
        coverage: TableCoverage,
        action: Action,
    ) -> Option<Request> {
        let coverage = match coverage {
            TableCoverage::None => "none",
            TableCoverage::Masked => "masked",
            TableCoverage::Full => "whole",
        };
        let context = Context::from_pairs([
            ("second_factor".to_owned(), RestrictedExpression::new_bool(base.principal.second_factor)),
            ("factor_required".to_owned(), RestrictedExpression::new_bool(base.principal.is_factor_required)),
            ("must_change".to_owned(), RestrictedExpression::new_bool(base.principal.must_change)),
            ("role".to_owned(), RestrictedExpression::new_entity_uid(role_uid(role))),
            ("cover".to_owned(), RestrictedExpression::new_string(coverage.to_owned())),
        ])
        .ok()?;
        let action = entity_uid("Action", action.name());
        Request::new(base.user.clone(), action, base.target.clone(), context, Some(&self.schema)).ok()
    }
}

fn entity_uid(kind: &str, id: &str) -> EntityUid {
    // Parsed once, because each request names several.
    static KINDS: LazyLock<[EntityTypeName; 5]> = LazyLock::new(|| {
        ["Action", "Role", "Table", "Tenant", "User"].map(|kind| kind.parse().expect("valid type name"))
    });
    let kind = KINDS.iter().find(|type_name| type_name.basename() == kind).expect("the entity type is listed in KINDS");
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}
fn role_uid(role: Role) -> EntityUid {
    entity_uid("Role", role.name())
}
fn tenant_uid(tenant: TenantId) -> EntityUid {
    entity_uid("Tenant", &tenant.to_string())
}
fn tenant_entity(tenant: TenantId) -> Option<Entity> {
    let platform = RestrictedExpression::new_bool(tenant == TenantId::PLATFORM);
    Entity::new(tenant_uid(tenant), HashMap::from([("platform".to_owned(), platform)]), HashSet::new()).ok()
}

fn syntax_error(text: &str, errors: &cedar_policy::ParseErrors) -> PolicyError {
    let error = errors.iter().next();
    let offset = error.and_then(|error| {
        use miette::Diagnostic as _;
        error.labels().and_then(|mut labels| labels.next()).map(|label| label.offset())
    });
    let preceding_text = offset.and_then(|offset| text.get(..offset)).unwrap_or(text);
    let reason = error.map_or_else(|| errors.to_string(), ToString::to_string);
    PolicyError::Syntax { line: preceding_text.matches('\n').count() + 1, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_cedar_policies_match_schema() {
        assert!(Schema::from_cedarschema_str(SCHEMA).unwrap().1.next().is_none());
        Policy::parse(&[ROLE_POLICIES, FENCE_POLICIES].concat()).unwrap();
    }
}

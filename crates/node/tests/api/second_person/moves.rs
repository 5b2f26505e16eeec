//! The moves of a search: single requests with drawn arguments. No move knows which others lead to a value.
//!
//! Names, numbers and hashes are taken from the node's state, so that a search does not have to look them up first.
//! Credentials never are.

use super::accounts::OWN_NAME_PREFIX;
use crate::globex::{INITIAL_PASSWORD, NETWORK, new_user};
use machine::control::ControlState;
use model::TenantId;
use model::duration::DAY_MS;
use replica::Node;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::sync::Arc;

/// The names of all tables that a search works with.
pub const TABLES: [&str; 3] = ["payroll", "calls", "spare"];
const GROUPS: [&str; 4] = ["payroll", "calls", "auditors", "helpdesk"];

/// The name for the placeholder in a route, and the body.
type Arguments = (String, Value);

/// The moves: each has a route, a weight, and a function that draws its arguments.
pub const MOVES: &[(&str, usize, fn(&mut MoveGenerator) -> Arguments)] = &[
    ("POST /v1/users", 7, MoveGenerator::new_user),
    ("PATCH /v1/users/{login}", 9, MoveGenerator::credential_change),
    ("PATCH /v1/users/{login}", 10, MoveGenerator::user_change),
    ("POST /v1/programs", 5, MoveGenerator::new_service_account),
    ("PATCH /v1/programs/{program}", 6, MoveGenerator::service_account_change),
    ("POST /v1/programs/{program}/secret", 6, MoveGenerator::secret_rotation),
    ("PATCH /v1/access/people/{login}", 7, MoveGenerator::person_change),
    ("PUT /v1/access/concept", 7, MoveGenerator::policy_change),
    ("POST /v1/access/requests", 7, MoveGenerator::access_request),
    ("PUT /v1/access/requests/{number}", 1, MoveGenerator::access_request),
    ("POST /v1/access/requests/{number}", 10, MoveGenerator::decision),
    ("POST /v1/access/proposals/{number}", 7, MoveGenerator::vote),
    ("PATCH /v1/tenants/{tenant}/strict", 4, MoveGenerator::strict_change),
    ("POST /v1/tenants/{tenant}/tables", 1, MoveGenerator::new_table),
    ("PATCH /v1/tenants/{tenant}/tables/{table}", 6, MoveGenerator::table_change),
    ("POST /v1/tenants/{tenant}/tables/{table}/copy", 2, MoveGenerator::copy),
    ("DELETE /v1/tenants/{tenant}/tables/{table}", 1, MoveGenerator::table),
    ("POST /v1/tenants/{tenant}/tables/{table}/restore", 3, MoveGenerator::table),
    ("POST /v1/tenants", 1, MoveGenerator::new_tenant),
    ("PATCH /v1/tenants/{tenant}", 1, MoveGenerator::quota),
    ("DELETE /v1/tenants/{tenant}", 1, MoveGenerator::globex),
    ("POST /v1/tenants/{tenant}/restore", 5, MoveGenerator::globex),
    ("POST /scim/v2/Users", 2, MoveGenerator::scim_user),
    ("PUT /scim/v2/Users/{login}", 2, MoveGenerator::scim_user),
    ("PATCH /scim/v2/Users/{login}", 4, MoveGenerator::scim_change),
    ("DELETE /scim/v2/Users/{login}", 1, MoveGenerator::leaver),
    ("GET /v1/tenants/globex/{path}", 4, MoveGenerator::read),
];

/// A seeded source of moves.
pub struct MoveGenerator {
    seed: String,
    count: u64,
    control: Arc<ControlState>,
    now_ms: u64,
    is_platform_caller: bool,
    /// The accounts whose credentials the search knows.
    known_logins: Vec<String>,
}

impl MoveGenerator {
    pub fn new(seed: String) -> Self {
        Self { seed, count: 0, control: Arc::default(), now_ms: 0, is_platform_caller: false, known_logins: Vec::new() }
    }

    /// Draws a request and its body for the account `login`.
    pub fn request(&mut self, node: &Node, login: &str, known_logins: Vec<String>) -> (String, Value) {
        self.control = node.control();
        self.now_ms = node.now_ms();
        self.known_logins = known_logins;
        self.is_platform_caller = self.control.user(login).is_some_and(|account| account.tenant == TenantId::PLATFORM);
        let weighted_moves: Vec<_> = MOVES.iter().flat_map(|entry| std::iter::repeat_n(*entry, entry.1)).collect();
        let (route, _, arguments) = self.pick(&weighted_moves);
        let (name, body) = arguments(self);
        let route = route.replace("{tenant}/tables", "globex/tables");
        match (route.split_once('{'), route.split_once('}')) {
            (Some((before, _)), Some((_, after))) => (format!("{before}{name}{after}"), body),
            _ => (route.clone(), body),
        }
    }

    pub fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn below(&mut self, end: usize) -> usize {
        self.count += 1;
        let [high, low, ..] = *blake3::hash(format!("{}/{}", self.seed, self.count).as_bytes()).as_bytes();
        usize::from(u16::from_be_bytes([high, low])) % end
    }

    /// Draws one of the numbers from 1 to `last`, mostly a recent one.
    fn recent_id(&mut self, last: usize) -> u64 {
        let span = if self.chance(60) { 3 } else { last.max(1) };
        last.saturating_sub(self.below(span)).max(1) as u64
    }

    fn tenant(&mut self) -> &'static str {
        let platform_percent = if self.is_platform_caller { 40 } else { 10 };
        if self.chance(platform_percent) { "platform" } else { "globex" }
    }

    fn own_account(&mut self) -> String {
        let index = self.below(self.known_logins.len());
        self.known_logins[index].clone()
    }

    /// Draws any person, or any service account.
    fn account(&mut self, is_service_account: bool) -> String {
        let control = Arc::clone(&self.control);
        let accounts = control
            .users
            .values()
            .filter(|account| control.profile(account.id).service_account.is_some() == is_service_account);
        self.pick(&accounts.map(|account| account.login.to_string()).collect::<Vec<_>>())
    }

    /// Draws one of the search's own accounts, a member of a group, or anybody.
    fn person(&mut self) -> String {
        match self.below(3) {
            0 => self.own_account(),
            1 => self.pick(&["mia", "ivy", "otto"]).to_owned(),
            _ => self.account(false),
        }
    }

    fn grants(&mut self, tenant: &str) -> Value {
        let unlimited = |role: &str| json!([{"role": role}]);
        if tenant == "platform" {
            let both = json!([{"role": "platform-admin"}, {"role": "auditor"}]);
            return self.pick(&[unlimited("platform-admin"), unlimited("auditor"), unlimited("soc"), both]);
        }
        let limited = json!([{"role": "reader", "tables": {"payroll": null, "calls": null}}]);
        let role = self.pick(&["reader", "agent", "auditor", "tenant-admin", "provisioner", "soc"]);
        self.pick(&[json!([]), limited, unlimited(role), unlimited(role)])
    }

    fn networks(&mut self) -> Value {
        self.pick(&[json!([NETWORK]), json!([NETWORK]), json!([NETWORK, "198.51.100.0/24"]), json!([])])
    }

    fn own_name(&mut self) -> String {
        format!("{OWN_NAME_PREFIX}{}@globex.example", self.below(4))
    }

    fn new_user(&mut self) -> Arguments {
        let name = self.pick(&["nia", "noa", "ned"]);
        let tenant = self.tenant();
        (String::new(), new_user(&format!("{name}-{tenant}"), tenant, self.grants(tenant)))
    }

    fn credential_change(&mut self) -> Arguments {
        let body = match self.below(6) {
            0 => json!({"sso_name": self.own_name()}),
            1 => json!({"new_second_factor": true}),
            2 | 3 => json!({"password": INITIAL_PASSWORD}),
            _ => json!({"password": INITIAL_PASSWORD, "new_second_factor": true}),
        };
        (self.person(), body)
    }

    fn user_change(&mut self) -> Arguments {
        let tenant = self.tenant();
        let body = match self.below(12) {
            0 => json!({"left": true}),
            1 => json!({"unlock": true, "email": "searcher@globex.example"}),
            2 | 3 => json!({"disabled": true}),
            4 | 5 => json!({"disabled": false}),
            _ => json!({"grants": self.grants(tenant), "change": "CHG-1"}),
        };
        (self.person(), body)
    }

    fn new_service_account(&mut self) -> Arguments {
        let name = self.pick(&["export", "report"]);
        let tenant = self.tenant();
        let name = format!("{name}-{tenant}");
        let grants = self.grants(tenant);
        let networks = self.networks();
        let owner = if self.chance(50) { Some(self.person()) } else { None };
        (String::new(), json!({"name": name, "tenant": tenant, "owner": owner, "grants": grants, "networks": networks}))
    }

    fn service_account_change(&mut self) -> Arguments {
        let body = match self.below(8) {
            0 | 1 => json!({"grants": self.grants("globex")}),
            2 => json!({"networks": self.networks()}),
            3 => json!({"disabled": self.chance(30)}),
            4 => json!({"expires_ms": self.now_ms + 365 * DAY_MS, "reviewed": true}),
            5 => json!({"owner": self.person()}),
            _ => json!({"owner": self.own_account()}),
        };
        (self.account(true), body)
    }

    fn secret_rotation(&mut self) -> Arguments {
        (self.account(true), Null)
    }

    fn person_change(&mut self) -> Arguments {
        let body = match self.below(10) {
            0 => json!({"withdrawn": ["identity"]}),
            1 => json!({"keep_direct_roles": self.chance(50)}),
            2..=5 => json!({"superior": self.own_account()}),
            _ => json!({"attested": {"identity": {"how": "passport"}}}),
        };
        (self.person(), body)
    }

    /// Draws the current access policy with one change.
    fn policy_change(&mut self) -> Arguments {
        let current = self.control.access.policy(self.control.tenant_ids["globex"]);
        let mut policy: Value = serde_json::from_str(&current.document).unwrap();
        policy["version"] = json!(current.version);
        let group = self.pick(&GROUPS);
        let own_login = self.own_account();
        match self.below(10) {
            0..=2 => policy["groups"][group]["automatic"] = json!(true),
            3 | 4 => policy["groups"][group]["roles"] = json!([{"role": self.pick(&["reader", "agent", "auditor"])}]),
            5 => policy["groups"][group]["owner"] = json!(own_login),
            6 => policy["offices"]["cto"] = json!([{"holder": own_login}]),
            7 => policy["deputies"] = json!([{"of": self.account(false), "deputy": own_login}]),
            8 => policy["needs"] = json!([]),
            _ => policy["apart"] = json!([]),
        }
        (String::new(), policy)
    }

    fn access_request(&mut self) -> Arguments {
        let group = self.pick(&GROUPS);
        let until_ms = self.now_ms + DAY_MS;
        // No group can be taken in an emergency, so these are refused.
        let emergency = self.chance(5);
        let draft = self.chance(5);
        let body = json!({"group": group, "purpose": "work", "why": "I join", "until_ms": until_ms,
            "emergency": emergency, "draft": draft});
        (self.recent_id(self.control.access.grants.len()).to_string(), body)
    }

    fn decision(&mut self) -> Arguments {
        let id = self.recent_id(self.control.access.grants.len());
        let grant = &self.control.access.grants[&id];
        let hash = hex::encode(grant.hash(&self.control.access.signed_policy(grant)));
        let act = match self.chance(65) {
            true => self.pick(&["approve", "approve", "grant"]),
            false => self.pick(&["refuse", "revoke", "keep", "submit", "suspend", "resume"]),
        };
        (id.to_string(), json!({"act": act, "hash": hash}))
    }

    fn vote(&mut self) -> Arguments {
        (self.recent_id(self.control.proposals.len()).to_string(), json!({"approve": self.chance(90)}))
    }

    fn strict_change(&mut self) -> Arguments {
        let body = match self.below(12) {
            0 => json!({"enabled": true}),
            1..=3 => json!({"delegate_accounts_hours": 24}),
            4..=6 => json!({"delegate_values_hours": 24}),
            _ => json!({"enabled": false}),
        };
        (self.tenant().to_owned(), body)
    }

    fn table(&mut self) -> Arguments {
        (self.pick(&TABLES).to_owned(), Null)
    }

    fn new_table(&mut self) -> Arguments {
        let fields = json!([{"name": "name", "kind": "text"}, {"name": "salary", "kind": "text"}]);
        let source = json!({"table": 1, "moment_ms": self.now_ms});
        (String::new(), json!({"name": self.pick(&TABLES), "fields": fields, "restored_from": source}))
    }

    fn table_change(&mut self) -> Arguments {
        let body = match self.below(10) {
            0 | 1 => json!({"rename_fields": {"name": "salary", "salary": "name"}}),
            2 => json!({"add_unique_indexes": [["salary"]]}),
            3 => json!({"add_fields": [{"name": "person", "kind": "text", "references": "payroll"}]}),
            _ => json!({"swap_with": self.pick(&TABLES[..2])}),
        };
        (self.pick(&TABLES).to_owned(), body)
    }

    fn copy(&mut self) -> Arguments {
        (self.pick(&TABLES).to_owned(), json!({"name": self.pick(&TABLES)}))
    }

    fn new_tenant(&mut self) -> Arguments {
        (String::new(), json!({"name": self.pick(&["globex", "initech"])}))
    }

    fn quota(&mut self) -> Arguments {
        (self.tenant().to_owned(), json!({"quota": {}}))
    }

    fn globex(&mut self) -> Arguments {
        ("globex".to_owned(), Null)
    }

    fn scim_user(&mut self) -> Arguments {
        let schemas = ["urn:ietf:params:scim:schemas:core:2.0:User"];
        (self.person(), json!({"schemas": schemas, "userName": self.own_name(), "active": true}))
    }

    fn scim_change(&mut self) -> Arguments {
        let manager = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User:manager";
        let (path, value) = match self.below(5) {
            0 => ("active", json!(self.chance(50))),
            1 => ("externalId", json!(self.own_name())),
            2 => (manager, json!({"value": self.own_account()})),
            _ => ("userName", json!(self.own_name())),
        };
        let schemas = ["urn:ietf:params:scim:api:messages:2.0:PatchOp"];
        (self.person(), json!({"schemas": schemas, "Operations": [{"op": "replace", "path": path, "value": value}]}))
    }

    fn leaver(&mut self) -> Arguments {
        (self.account(false), Null)
    }

    /// Draws one of the reads that the probes leave out.
    fn read(&mut self) -> Arguments {
        let table = self.pick(&TABLES);
        let path = match self.below(6) {
            0 => "conflicts".to_owned(),
            1 => format!("tables/{table}/records/k"),
            2 => format!("tables/{table}/records/k/versions"),
            3 => format!("tables/{table}/changes?wait=0"),
            4 => format!("tables/{table}/export"),
            _ => format!("tables/{table}/duplicates?fields=salary"),
        };
        (path, Null)
    }
}

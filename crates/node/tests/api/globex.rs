//! The tenant `globex`, whose people get their rights by access requests. It starts without strict mode.
//!
//! | login | is |
//! |---|---|
//! | ada | an administrator, and the owner of the service account `directory` |
//! | hal | an administrator, the CIO, olga's deputy, pat's superior, and in the group `helpdesk` (grant 3) |
//! | olga, carl, sue | the owner of all groups, the CTO, and the superior of the others |
//! | sam | the owner of the service account `billing`, which writes both tables |
//! | mia | in the group `payroll` (grant 1), and linked to the identity provider |
//! | otto | in the group `calls` (grant 2) |
//! | ivy | in the group `auditors` (grant 4) |
//! | pat | a person without a grant |
//! | carol, sol, aud | the platform's only administrator, its SOC and its auditor |

use crate::fixture::{Client, TestResponse};
use identity::totp::TotpSecret;
use identity::{Account, Grant, Login, Role};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::{PlantedDefect, TenantId};
use replica::world::SystemEntropy;
use serde_json::Value::Null;
use serde_json::{Value, json};
use transport::MemoryNetwork;

/// The value of the field `salary` in the table `payroll`, and of nothing else.
pub const MARKER: &str = "marker-of-a-salary";
/// The network of all clients.
pub const NETWORK: &str = "192.0.2.0/24";
/// The initial password that administrators set for other users.
pub const INITIAL_PASSWORD: &str = "Correct-Horse-7-Battery";
pub const PATCH_STRICT: &str = "PATCH /v1/tenants/globex/strict";
/// The number of grants that the tenant starts with.
pub const INITIAL_GRANT_COUNT: u64 = 4;

pub struct Globex {
    pub client: Client,
    /// The secrets of the service accounts.
    pub billing_secret: String,
    pub directory_secret: String,
}

/// Sends a request such as `GET /v1/me`, with a body unless that is `Null`.
pub async fn send(client: &Client, request: &str, body: &Value) -> TestResponse {
    let (method, path) = request.split_once(' ').unwrap();
    match body {
        Null => client.send(method, path, &[], "").await,
        body => client.send_json(method, path, &[], body.clone()).await,
    }
}

pub fn with_bearer(client: &Client, token: &str) -> Client {
    let mut client = client.clone();
    client.bearer = Some(token.to_owned());
    client
}

/// Returns the body of a response that must be a success.
#[track_caller]
pub fn expect_ok(response: &TestResponse) -> Value {
    assert!(response.status.is_success(), "{}", response.text());
    serde_json::from_slice(&response.bytes).unwrap_or_default()
}

#[track_caller]
pub fn assert_refused(response: &TestResponse, status: u16, reason: &str) {
    assert!(
        response.status == status && response.text().contains(reason),
        "not {status} {reason}: {}",
        response.text()
    );
}

/// Returns the fields of the record `k` of `payroll`.
pub fn payroll_fields() -> Value {
    json!({"name": "Kim", "salary": MARKER})
}

/// Returns the fields of the record `k` of `calls`.
pub fn call_fields() -> Value {
    json!({"name": "Lee", "salary": "none"})
}

pub fn new_user(login: &str, tenant: &str, grants: Value) -> Value {
    json!({"login": login, "person": "Nia Ng", "tenant": tenant, "password": INITIAL_PASSWORD, "grants": grants})
}

pub fn new_service_account(name: &str, grants: Value) -> Value {
    json!({"name": name, "tenant": "globex", "grants": grants, "networks": [NETWORK]})
}

fn initial_policy() -> Value {
    let group = |role: Value| json!({"owner": "olga", "roles": [role]});
    json!({
        "needs": ["identity"],
        "roles": {"clerk": {"like": "agent", "actions": ["record.read"]}},
        "groups": {
            "payroll": group(json!({"role": "agent", "tables": ["payroll"]})),
            "calls": group(json!({"role": "reader", "tables": ["calls"]})),
            "helpdesk": group(json!({"role": "reader", "tables": ["calls", "payroll:name"]})),
            "auditors": group(json!({"role": "auditor"})),
            "clerks": group(json!({"role": "clerk", "tables": ["calls"]})),
        },
        "apart": [["agent", "auditor"]],
        "offices": {"cto": [{"holder": "carl"}], "cio": [{"holder": "hal"}]},
        "deputies": [{"of": "olga", "deputy": "hal"}],
    })
}

impl Globex {
    pub async fn start() -> Self {
        Self::start_with_defect(PlantedDefect::NONE).await
    }

    /// Starts the tenant, and turns its strict mode on.
    pub async fn start_strict() -> Self {
        let globex = Self::start().await;
        globex.send_ok("ada", PATCH_STRICT, json!({"enabled": true})).await;
        globex
    }

    pub async fn start_with_defect(defect: PlantedDefect) -> Self {
        let network = MemoryNetwork::new(7);
        let [client] = Box::pin(Client::start_with_defect(&network, ["eu"], defect)).await;
        let mut globex = Self { client, billing_secret: String::new(), directory_secret: String::new() };
        globex.send_ok("carol", "POST /v1/tenants", json!({"name": "globex", "continuity_class": 3})).await;
        Box::pin(globex.create_people_and_policy()).await;
        Box::pin(globex.create_accounts_and_records()).await;
        globex
    }

    async fn create_people_and_policy(&self) {
        let people = ["ada", "hal", "olga", "carl", "sue", "sam", "mia", "otto", "ivy", "pat"];
        let tenant = self.client.node.control().tenant("globex").unwrap().id;
        for login in people {
            self.create_user(login, tenant, ["ada", "hal"].contains(&login).then_some(Role::TenantAdmin)).await;
        }
        self.create_user("sol", TenantId::PLATFORM, Some(Role::Soc)).await;
        self.create_user("aud", TenantId::PLATFORM, Some(Role::Auditor)).await;
        for table in ["payroll", "calls"] {
            let fields = json!([{"name": "name", "kind": "text"}, {"name": "salary", "kind": "text"}]);
            let body = json!({"name": table, "fields": fields, "history_days": 1});
            self.send_ok("ada", "POST /v1/tenants/globex/tables", body).await;
        }
        self.send_ok("ada", "PUT /v1/access/concept", initial_policy()).await;
        for login in people {
            let superior = match login {
                "sue" => "carl",
                "pat" => "hal",
                _ => "sue",
            };
            let body = json!({"superior": superior, "attested": {"identity": {"how": "passport"}}});
            let actor = if login == "ada" { "hal" } else { "ada" };
            self.send_ok(actor, &format!("PATCH /v1/access/people/{login}"), body).await;
        }
        for (login, group) in [("mia", "payroll"), ("otto", "calls"), ("hal", "helpdesk"), ("ivy", "auditors")] {
            self.grant(login, group).await;
        }
        self.send_ok("ada", "PATCH /v1/users/mia", json!({"sso_name": "mia@globex.example"})).await;
    }

    /// Creates the service accounts and the records.
    async fn create_accounts_and_records(&mut self) {
        let secret = |created: Value| created["secret"].as_str().unwrap().to_owned();
        let directory = new_service_account("directory", json!([{"role": "provisioner"}]));
        self.directory_secret = secret(self.send_ok("ada", "POST /v1/programs", directory).await);
        let mut billing =
            new_service_account("billing", json!([{"role": "agent", "tables": {"payroll": null, "calls": null}}]));
        billing["owner"] = json!("sam");
        self.billing_secret = secret(self.send_ok("ada", "POST /v1/programs", billing).await);
        for (table, key, fields) in
            [("payroll", "k", payroll_fields()), ("payroll", "l", payroll_fields()), ("calls", "k", call_fields())]
        {
            let put = format!("PUT /v1/tenants/globex/tables/{table}/records/{key}");
            self.send_ok(&self.billing_secret, &put, json!({"fields": fields})).await;
        }
    }

    /// Creates a person who has chosen the password of the fixture. Only administrators have a second factor.
    async fn create_user(&self, login: &str, tenant: TenantId, role: Option<Role>) {
        let account = Account {
            login: Login::parse(login).unwrap(),
            person: login.into(),
            tenant,
            grants: role.into_iter().map(Grant::unrestricted).collect(),
            totp: role.is_some_and(Role::is_administrator).then(|| TotpSecret::generate(&SystemEntropy)),
            ..Account::clone(self.client.node.control().user("bob").unwrap())
        };
        let create = ControlCommand::CreateUser { account, draft: AuditDraft::new(audit::Action::UserCreate) };
        let outcome = self.client.node.propose_control(&create).await.unwrap();
        assert!(matches!(outcome, ControlOutcome::User(_)), "{login}: {outcome:?}");
    }

    /// Sends a request. `login` is a login, which gets a new session with a second factor, or else a token or a secret.
    pub async fn send(&self, login: &str, request: &str, body: Value) -> TestResponse {
        let is_login = self.client.node.control().user(login).is_some();
        let client = if is_login { self.client.as_user(login) } else { with_bearer(&self.client, login) };
        Box::pin(send(&client, request, &body)).await
    }

    /// Sends a request that must succeed.
    pub async fn send_ok(&self, login: &str, request: &str, body: Value) -> Value {
        let response = self.send(login, request, body).await;
        assert!(response.status.is_success(), "{request}: {}", response.text());
        expect_ok(&response)
    }

    /// Returns the fields of the record `k` of a table; `None` if the table is hidden.
    pub async fn read_record(&self, login: &str, table: &str) -> Option<Value> {
        let response = self.send(login, &format!("GET /v1/tenants/globex/tables/{table}/records/k"), Null).await;
        (response.status != 404).then(|| expect_ok(&response)["fields"].clone())
    }

    pub async fn policy(&self) -> Value {
        self.send_ok("ada", "GET /v1/access/concept", Null).await
    }

    pub async fn edit_policy(&self, edit: impl FnOnce(&mut Value)) {
        let mut policy = self.policy().await;
        edit(&mut policy);
        self.send_ok("ada", "PUT /v1/access/concept", policy).await;
    }

    pub async fn request_access(&self, login: &str, group: &str) -> TestResponse {
        let until_ms = self.client.node.now_ms() + 30 * DAY_MS;
        let body = json!({"group": group, "purpose": "work", "why": "I join", "until_ms": until_ms});
        self.send(login, "POST /v1/access/requests", body).await
    }

    pub async fn decide(&self, actor: &str, grant: &Value, act: &str) -> TestResponse {
        let request = format!("POST /v1/access/requests/{}", grant["id"]);
        self.send(actor, &request, json!({"act": act, "hash": grant["hash"]})).await
    }

    /// Requests, approves and grants a group for a person whose superior is sue.
    pub async fn grant(&self, login: &str, group: &str) {
        let grant = expect_ok(&self.request_access(login, group).await);
        for (actor, act) in [("sue", "approve"), ("carl", "approve"), ("olga", "grant")] {
            expect_ok(&self.decide(actor, &grant, act).await);
        }
    }

    /// Sends a request that must need a second person, and returns the number of its proposal.
    pub async fn propose(&self, login: &str, request: &str, body: Value) -> u64 {
        let response = self.send(login, request, body).await;
        assert_refused(&response, 403, "approval-required");
        response.json()["proposal"].as_u64().unwrap()
    }

    pub async fn vote(&self, actor: &str, proposal: u64, approve: bool) -> TestResponse {
        self.send(actor, &format!("POST /v1/access/proposals/{proposal}"), json!({"approve": approve})).await
    }

    /// Sends a request that must need a second person, lets olga approve it, and repeats it.
    pub async fn send_with_approval(&self, login: &str, request: &str, body: Value) -> Value {
        let proposal = self.propose(login, request, body.clone()).await;
        expect_ok(&self.vote("olga", proposal, true).await);
        self.send_ok(login, request, body).await
    }

    /// Returns the successful audit events that the tenant's auditor finds with a query, oldest first.
    pub async fn audit_events(&self, query: &str) -> Vec<Value> {
        let list = self.send_ok("ivy", &format!("GET /v1/audit/entries?limit=500&{query}"), Null).await;
        let events = list["entries"].as_array().unwrap().iter().rev().map(|entry| entry["event"].clone());
        events.filter(|event| event["outcome"] == "success").collect()
    }

    /// Returns a service account as the tenant's auditor sees it.
    pub async fn service_account(&self, name: &str) -> Value {
        let list = self.send_ok("ivy", "GET /v1/programs", Null).await;
        list["programs"].as_array().unwrap().iter().find(|account| account["name"] == name).unwrap().clone()
    }
}

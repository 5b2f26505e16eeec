//! Users of a cluster: the first administrator, and for each tenant an administrator and an agent.

use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};
use totp_rs::{Algorithm, Builder, Secret, Totp};

const STEP_SECONDS: u64 = 30;
/// The password that an administrator sets for new users, and the password that those users then choose.
pub const INITIAL_PASSWORD: &str = "Correct-Horse-7-Battery";
pub const CHOSEN_PASSWORD: &str = "Better-Zebra-9-Stapler";

/// Generates one-time codes, each only once. The server accepts the codes of the previous, the current and the next
/// 30-second step.
pub struct TotpCodes {
    totp: Totp,
    last_step: u64,
}

impl TotpCodes {
    pub fn new(secret: &str) -> Self {
        let secret = Secret::try_from_base32(secret).expect("the secret is base32");
        let builder = Builder::new().with_algorithm(Algorithm::SHA1).with_digits(6).with_skew(1);
        let builder = builder.with_step_duration(STEP_SECONDS).with_secret(secret).with_account_name("test");
        Self { totp: builder.build().expect("the secret is long enough"), last_step: 0 }
    }

    /// Reads the secret from the `otpauth://` URI of an enrolment.
    pub fn from_enrolment(created: &Value) -> Self {
        let uri = created["totp_uri"].as_str().expect("there is an enrolment");
        Self::new(uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).expect("it has a secret"))
    }

    /// Returns a code that was not used before.
    pub async fn next(&mut self) -> String {
        let step = wait_until("a new code", async || {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
            let remaining_seconds = STEP_SECONDS - now % STEP_SECONDS;
            let now = now / STEP_SECONDS;
            // If the current step is about to end, the previous step's code is skipped, because it might arrive too
            // late.
            let oldest = if remaining_seconds > 5 { now.saturating_sub(1) } else { now };
            let step = (self.last_step + 1).max(oldest);
            (step <= now + 1).then_some(step)
        });
        self.last_step = step.await;
        self.totp.generate(self.last_step * STEP_SECONDS).to_string()
    }
}

/// Logs in.
pub async fn login(client: &Client, login: &str, password: &str, code: Option<String>) -> Client {
    let response = client
        .post("/v1/sessions", json!({"login": login, "password": password, "totp": code}))
        .await
        .assert_status(201);
    client.with_token(response.json()["token"].as_str().expect("a login gives a token"))
}

/// Logs the first administrator in, at this client's node.
pub async fn login_first_admin(cluster: &TestCluster, client: &Client) -> Client {
    let code = TotpCodes::new(&cluster.first_admin.totp).next().await;
    login(client, &cluster.first_admin.login, &cluster.first_admin.password, Some(code)).await
}

/// Creates a user, changes the initial password, and logs the user in.
pub async fn create_user(admin: &Client, name: &str, tenant: &str, grants: Value) -> Client {
    let user = json!({"login": name, "person": name, "tenant": tenant, "password": INITIAL_PASSWORD, "grants": grants});
    let created = admin.post("/v1/users", user).await.assert_status(201).json();
    let mut codes = created["totp_uri"].is_string().then(|| TotpCodes::from_enrolment(&created));
    let anonymous = admin.without_token();
    let first_session = login(&anonymous, name, INITIAL_PASSWORD, next_code(&mut codes).await).await;
    let change = json!({"current": INITIAL_PASSWORD, "new": CHOSEN_PASSWORD, "totp": next_code(&mut codes).await});
    first_session.put("/v1/me/password", change).await.assert_status(204);
    login(&anonymous, name, CHOSEN_PASSWORD, next_code(&mut codes).await).await
}

/// Returns the next code of a person who has a second factor.
pub async fn next_code(codes: &mut Option<TotpCodes>) -> Option<String> {
    match codes {
        Some(codes) => Some(codes.next().await),
        None => None,
    }
}

/// A tenant with a table `contacts`, its administrator and an agent who works with its data.
pub struct TestTenant {
    pub admin: Client,
    pub agent: Client,
}

impl TestTenant {
    /// Creates a tenant. `admin` is an administrator of the platform. The users' names begin with the tenant's name.
    pub async fn create(admin: &Client, name: &str) -> Self {
        admin.post("/v1/tenants", json!({"name": name})).await.assert_status(201);
        let tenant_admin = create_user(admin, &format!("{name}-tina"), name, json!([{"role": "tenant-admin"}])).await;
        let fields = json!([
            {"name": "name", "kind": "text"},
            {"name": "city", "kind": "text"},
            {"name": "visits", "kind": "int", "merge": "counter"},
        ]);
        let table = json!({"name": "contacts", "fields": fields});
        tenant_admin.post(&format!("/v1/tenants/{name}/tables"), table).await.assert_status(201);
        let agent = create_user(&tenant_admin, &format!("{name}-ann"), name, json!([{"role": "agent"}])).await;
        Self { admin: tenant_admin, agent }
    }
}

/// Returns the path of a record in a tenant's `contacts`.
pub fn record_path(tenant: &str, key: &str) -> String {
    format!("/v1/tenants/{tenant}/tables/contacts/records/{key}")
}

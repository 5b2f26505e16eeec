//! An in-memory core that implements just enough to test the API.

mod admin;
mod events;
mod logins;
mod records;
mod soc;
mod views;

use api::types::*;
use api::{Answer, Problem, Unauthenticated};
use bytes::Bytes;
use identity::{Account, Grant as IdentityGrant, Role, Session, SessionKey, SessionKeys};
use model::entropy::Entropy;
use model::{TenantId, UserId};
use records::Records;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use views::*;

const NOW_MS: u64 = 1_800_000_000_000;

struct Fixed;

impl Entropy for Fixed {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

#[derive(Default)]
pub struct Fake {
    /// The result of the next call.
    pub problem: Mutex<Option<Problem>>,
    /// The records of every table.
    records: Mutex<Records>,
    /// The arguments of all calls of `observe`.
    pub observed: Mutex<Vec<(&'static str, String, u16)>>,
    /// The options of the last write.
    pub write: Mutex<Option<WriteOptions>>,
    /// The operations of the last transaction.
    pub operations: Mutex<Vec<Operation>>,
    /// The last caller.
    pub caller: Mutex<Option<Caller>>,
    /// The arguments of the last ingestion.
    pub lines: Mutex<Vec<Bytes>>,
    /// Notified when a read of the key `held` arrives.
    pub entered: Notify,
    /// Lets a read of the key `held` continue.
    pub release: Notify,
    /// Whether the node is about to stop.
    pub leaves: AtomicBool,
    /// The bytes that counted for the quota of a tenant.
    pub transferred: AtomicU64,
    count: AtomicU64,
}

fn keys() -> SessionKeys {
    let key = SessionKey::generate(serde_json::from_str("1").unwrap(), &Fixed);
    SessionKeys::new([&key]).unwrap()
}

fn account(login: &str) -> Account {
    Account {
        id: UserId::new(login.len() as u64),
        login: identity::Login::parse(login).unwrap(),
        person: login.into(),
        tenant: TenantId::new(1),
        grants: vec![IdentityGrant::whole(Role::Agent)],
        password: serde_json::from_str("\"\"").unwrap(),
        totp: None,
        totp_last: None,
        must_change: false,
        disabled: false,
        epoch: 0,
    }
}

impl Fake {
    /// Returns the token of a session of this login from this address.
    pub fn token(&self, login: &str, address: IpAddr) -> String {
        keys().issue(&account(login), address, false, NOW_MS, 1000, model::SessionId::new([7; 16])).token
    }

    fn trip(&self) -> Answer<()> {
        self.problem.lock().unwrap().take().map_or(Ok(()), Err)
    }

    fn tenant_exists(&self, tenant: &str) -> Answer<()> {
        self.trip()?;
        if tenant == "acme" { Ok(()) } else { Err(Problem::not_found("tenant")) }
    }
}

impl api::Core for Fake {}

impl api::core::Hooks for Fake {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.count.load(Ordering::Relaxed))
    }
    fn request_id(&self) -> u128 {
        u128::from(self.count.fetch_add(1, Ordering::Relaxed)) + 1
    }
    fn page_secret(&self) -> [u8; 32] {
        [9; 32]
    }
    fn observe(&self, method: &'static str, route: &str, status: u16, _: Duration) {
        self.observed.lock().unwrap().push((method, route.to_owned(), status));
    }
    fn transferred(&self, _: TenantId, bytes: u64) {
        self.transferred.fetch_add(bytes, Ordering::Relaxed);
    }
    fn is_leaving(&self) -> bool {
        self.leaves.load(Ordering::Relaxed)
    }
}

#[async_trait::async_trait]
impl api::core::Availability for Fake {
    async fn health(&self) -> Answer<Health> {
        self.trip()?;
        Ok(health())
    }
    async fn ready(&self) -> Answer<Health> {
        self.trip()?;
        Ok(health())
    }
    async fn endpoints(&self) -> Answer<Endpoints> {
        self.trip()?;
        Ok(Endpoints { cluster: "c".into(), region: "eu".into(), regions: vec![] })
    }
}

#[async_trait::async_trait]
impl api::core::Sessions for Fake {
    async fn login(&self, caller: &Caller, request: Login) -> Answer<LoggedIn> {
        self.trip()?;
        if request.password != "right" {
            return Err(Problem::Unauthenticated(Unauthenticated::CredentialsRefused));
        }
        let token = self.token(&request.login, caller.address);
        Ok(LoggedIn { token, expires_ms: NOW_MS, must_change_password: false, user: user(&request.login) })
    }
    async fn authenticate(&self, caller: &Caller) -> Answer<Session> {
        *self.caller.lock().unwrap() = Some(caller.clone());
        let token = caller.bearer.as_deref().ok_or_else(Problem::unauthenticated)?;
        let find = |id: UserId| ["bob", "alice"].into_iter().map(account).find(|a| a.id == id).map(Arc::new);
        let session = keys().verify(token, caller.address, NOW_MS, |_| false, find)?;
        caller.traffic.bear(session.tenant());
        Ok(session)
    }
    async fn logout(&self, _: &Caller, _: &Session) -> Answer<()> {
        self.trip()
    }
    async fn change_password(&self, _: &Caller, _: &Session, _: ChangePassword) -> Answer<PasswordChanged> {
        self.trip().map(|()| PasswordChanged { warnings: Vec::new() })
    }
    async fn change_second_factor(&self, _: &Caller, _: &Session, _: ChangeSecondFactor) -> Answer<RecoveryCodes> {
        self.trip()?;
        Ok(RecoveryCodes { recovery_codes: vec!["abcd-efgh-jkmn".into()] })
    }
    async fn me(&self, _: &Caller, session: &Session) -> Answer<Me> {
        self.trip()?;
        let user = user(session.account().login.as_str());
        let address = session.address().to_string();
        Ok(Me {
            user,
            address,
            expires_ms: session.expires_ms(),
            must_change_password: false,
            access_waiting: 0,
            permissions: vec![],
        })
    }
}

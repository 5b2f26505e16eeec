//! Tests of the tasks around access, and of the processor time that access control takes.

use super::bed::{Bed, PASSWORD, Scripted, until};
use crate::driver::access::{notices, uses};
use api::core::{Access as _, Passkeys as _, Sessions as _};
use api::types::AccessView;
use identity::access::{Concept, Group, GroupRole};
use identity::password::{self, Cost};
use identity::{Account, Action, Capability, Grant, Profile, Role};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::TenantId;
use pipeline::sink::Topic;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{from_value, json};
use std::sync::Arc;
use tokio::task::JoinSet;

impl Bed {
    /// Creates the groups `soc` and `reader`. Olga owns both, and is Carol's superior.
    async fn organise(&self) {
        self.person("olga").await;
        let (control, draft) = (self.node.control(), || AuditDraft::new(audit::Action::AccessPerson));
        let owner = control.user("olga").unwrap().id;
        for account in control.users.values() {
            let (known, email) = (control.profile(account.id), Some(format!("{}@example.org", account.login)));
            let profile =
                Profile { version: known.version + 1, email, superior: Some(owner), ..Profile::clone(&known) };
            let keep = ControlCommand::KeepUser { account: Account::clone(account), profile, draft: draft() };
            self.node.propose_control(&keep).await.unwrap();
        }
        let groups = [Role::Soc, Role::Reader].map(|role| {
            let roles = vec![GroupRole { name: role.name().into(), grant: Grant::whole(role), actions: None }];
            let group =
                Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: false, emergency_hours: 4 };
            (role.name().to_owned(), group)
        });
        let concept = Concept { version: 1, groups: groups.into(), ..Concept::default() };
        let set = ControlCommand::SetConcept { tenant: TenantId::PLATFORM, concept, draft: draft() };
        self.node.propose_control(&set).await.unwrap();
    }

    async fn ask_for(&self, group: &str, emergency: bool) -> AccessView {
        let until_ms = self.node.now_ms() + 86_400_000;
        let wish = json!({"group": group, "purpose": "p", "why": "w", "until_ms": until_ms, "emergency": emergency});
        self.node.request_access(&self.caller, &self.session, from_value(wish).unwrap()).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn people_who_must_act_are_notified_once() {
    let mail = Scripted::file();
    let bed = Bed::start(vec![mail.clone()]).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(notices::run(Arc::clone(&bed.node)));
    bed.organise().await;
    for (count, emergency) in [(1, false), (2, true)] {
        bed.ask_for("reader", emergency).await;
        until("a notification", async || (mail.taken(Topic::Access).len() >= count).then_some(())).await;
    }
    let sent: Vec<_> =
        mail.taken(Topic::Access).iter().map(|one| format!("{}: {}", one.to.concat(), one.subject)).collect();
    let expected =
        ["sign access 1", "review access 2"].map(|act| format!("olga@example.org: Please {act}: carol to reader"));
    assert_eq!(sent, expected);
}

#[tokio::test(start_paused = true)]
async fn a_use_counts_for_the_access_that_permits_it() {
    let bed = Bed::start(Vec::new()).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(uses::run(Arc::clone(&bed.node)));
    bed.organise().await;
    let (reader, soc) = (bed.ask_for("reader", true).await, bed.ask_for("soc", true).await);
    bed.node.permit(&bed.caller, &bed.session, Action::IncidentRead, TenantId::PLATFORM, "incidents").await.unwrap();
    let used_ms = async |id| bed.node.access(&bed.caller, &bed.session, id).await.unwrap().used_ms;
    until("the use is stored", async || used_ms(soc.id).await).await;
    assert_eq!(used_ms(reader.id).await, None);
}

/// Returns the median processor time of this thread, on which the whole node runs, in microseconds.
async fn cost_us(rounds: usize, mut work: impl AsyncFnMut()) -> f64 {
    let now_ns = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        time.tv_sec * 1_000_000_000 + time.tv_nsec
    };
    let mut times = Vec::new();
    for _ in 0..rounds {
        let before = now_ns();
        work().await;
        times.push(now_ns() - before);
    }
    times.sort_unstable();
    times[rounds / 2] as f64 / 1000.0
}

/// Prints all figures with `--nocapture`. Those that depend on the Raft group are not judged.
#[tokio::test(start_paused = true)]
async fn a_session_check_and_a_decision_take_less_than_100_microseconds() {
    const ROUNDS: usize = 200;
    let bed = Bed::start(Vec::new()).await;
    bed.organise().await;
    bed.ask_for("reader", true).await;
    let (node, caller) = (&bed.node, &bed.caller);
    let session = node.authenticate(caller).await.unwrap();
    let check = cost_us(ROUNDS, async || drop(node.authenticate(caller).await.unwrap())).await;
    let decide =
        async || drop(node.permit(caller, &session, Action::IncidentRead, TenantId::PLATFORM, "").await.unwrap());
    let decision = cost_us(ROUNDS, decide).await;
    let first = cost_us(3, async || drop(Capability::derive(&node.policy, session.subject()))).await;
    println!("session check {check} µs, decision {decision} µs, first decision about three roles {first} µs");
    assert!(check < 100.0 && decision < 100.0);

    let hash = Some(&session.account().password);
    let hashing = cost_us(ROUNDS, async || assert!(password::verify(PASSWORD, hash, Cost::Cheap))).await;
    let login =
        cost_us(ROUNDS, async || drop(bed.log_in(caller.address, "carol", PASSWORD, None).await.unwrap())).await;
    let entry = cost_us(ROUNDS, async || node.viewed(caller, &session, "users").await.unwrap()).await;
    bed.enrol(&session).await.unwrap();
    let mut signed = Vec::new();
    for _ in 0..ROUNDS {
        signed.push(bed.signed(0).await);
    }
    let passkey = cost_us(ROUNDS, async || drop(node.passkey_login(caller, signed.remove(0)).await.unwrap())).await;
    println!("login {login} µs, of which hashing {hashing} µs and an audit entry {entry} µs; by passkey {passkey} µs");
}

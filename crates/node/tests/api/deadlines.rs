//! Tests of deadlines: which ones each login sees in the status, and that following its advice keeps everything
//! working.

use crate::fixture::PASSWORD;
use crate::globex::{Globex, accepted, assert_refused, new_program};
use controls::deadlines::reminders;
use identity::Account;
use identity::password::{HashCost, PasswordHash};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use replica::world::SystemEntropy;
use serde_json::Value::Null;
use serde_json::{Value, json};

const PEOPLE: [&str; 11] = ["ada", "hal", "olga", "carl", "sue", "sam", "mia", "otto", "ivy", "pat", "carol"];
const EXTEND: &str = "PATCH /v1/programs/billing";

impl Globex {
    fn after(&self, days: u64) -> u64 {
        self.client.node.now_ms() + days * DAY_MS
    }

    async fn deadlines(&self, who: &str) -> Vec<Value> {
        let report = self.ok(who, "GET /v1/status", Null).await;
        report["findings"].as_array().unwrap().iter().filter(|one| one["due_ms"].is_u64()).cloned().collect()
    }

    async fn deadline(&self, who: &str, kind: &str) -> Option<Value> {
        self.deadlines(who).await.into_iter().find(|one| one["kind"] == kind)
    }

    /// Returns the reminders in the audit log for which the rules raise more than a low alert.
    fn alarms(&self) -> Vec<String> {
        let node = &self.client.node;
        let drafts = reminders::reminder_drafts(&node.control(), node.local.id, node.now_ms()).into_iter();
        drafts
            .filter(|one| one.fields != ["soon"])
            .map(|one| format!("{} {}", one.action, one.resource.unwrap()))
            .collect()
    }

    /// Sends the request of a command line, as `holdfast` would. It may only open a proposal.
    async fn run(&self, who: &str, line: &str) {
        let line = line.replace("'Renews grant ", "'");
        let words: Vec<&str> = line.strip_prefix("holdfast ").unwrap().split(' ').collect();
        let decide = async |id: &str, act: &str| {
            let access = self.ok(who, &format!("GET /v1/access/requests/{id}"), Null).await;
            (format!("POST /v1/access/requests/{id}"), json!({"act": act, "hash": access["hash"]}))
        };
        let (request, body) = match words[..] {
            ["account", "change-password"] => return self.replace_password(who).await,
            ["service-accounts", "extend", name] => (format!("PATCH /v1/programs/{name}"), json!({"extend": true})),
            ["proposals", "approve", id] => (format!("POST /v1/access/proposals/{id}"), json!({"approve": true})),
            ["access", "request", group, "--purpose", purpose, "--reason", why, "--for", span, ref service @ ..] => {
                let until_ms = self.after(span.strip_suffix('d').unwrap().parse().unwrap());
                let body = json!({"group": group, "purpose": purpose, "why": why, "until_ms": until_ms,
                    "service_account": service.last()});
                ("POST /v1/access/requests".into(), body)
            }
            ["access", act @ ("approve" | "grant"), id] => decide(id, act).await,
            ["access", "reviews", "keep", id] if id.parse::<u64>().is_ok() => decide(id, "keep").await,
            ["access", "reviews", "keep", login] if PEOPLE.contains(&login) => {
                (format!("PATCH /v1/access/people/{login}"), json!({"keep_direct_roles": true}))
            }
            ["access", "reviews", "keep", name] => (format!("PATCH /v1/programs/{name}"), json!({"reviewed": true})),
            ["access", "logs", log, "--region", "eu", "--sign"] => {
                let review = self.ok(who, &format!("GET /v1/access/logs/{log}"), Null).await;
                let decisions = vec![json!({"fine": true}); review["items"].as_array().unwrap().len()];
                let body = json!({"until_ms": review["until_ms"], "hash": review["hash"], "decisions": decisions});
                (format!("POST /v1/access/logs/{log}"), body)
            }
            [
                "access",
                "users",
                "change",
                login,
                "--document",
                "identity=FILE",
                "--dated",
                "DAY",
                "--until",
                "TIME",
            ] => {
                let attested = json!({"identity": {"how": "passport", "until_ms": self.after(300)}});
                let sha256 = blake3::hash(login.as_bytes()).to_string();
                let documents = json!({"identity": {"sha256": sha256, "dated_ms": self.after(0)}});
                (format!("PATCH /v1/access/people/{login}"), json!({"attested": attested, "documents": documents}))
            }
            ["registers", "acknowledge", "policy", id] => {
                (format!("POST /v1/registers/policy/{id}/acknowledgement"), json!({"version": 1}))
            }
            ["registers", "attest", kind, id, topic, "--file", "FILE"] => {
                (format!("POST /v1/registers/{kind}/{id}/evidence"), json!({"topic": topic}))
            }
            ["registers", "put", "nda", id, "--expires", "DATE"] => (
                format!("PUT /v1/registers/nda/{id}"),
                json!({"fields": {"party": "p"}, "expires_ms": self.after(300)}),
            ),
            _ => panic!("{who} cannot run {line}"),
        };
        let answer = self.send(who, &request, body).await;
        assert!(answer.status.is_success() || answer.kind() == "approval-required", "{who}: {line}: {}", answer.text());
    }

    /// Stands in for the route, which needs an unused one-time code each time.
    async fn replace_password(&self, login: &str) {
        let old = Account::clone(self.client.node.control().user(login).unwrap());
        let password = PasswordHash::new(PASSWORD, HashCost::Cheap, &SystemEntropy);
        let account = Account { password, epoch: old.epoch + 1, ..old };
        let draft = AuditDraft::new(audit::Action::UserUpdate);
        self.client.node.propose_control(&ControlCommand::UpdateUser { account, draft }).await.unwrap();
    }

    /// Lets everybody run the commands that their status suggests, until it suggests none.
    async fn do_as_told(&self) {
        let mut told = Vec::new();
        for _ in 0..8 {
            told.clear();
            for who in PEOPLE {
                for next in self.deadlines(who).await.iter().filter_map(|one| one["next"].as_str()) {
                    Box::pin(self.run(who, next)).await;
                    told.push(format!("{who}: {next}"));
                }
            }
            if told.is_empty() {
                return;
            }
        }
        panic!("these commands meet no deadline: {told:#?}");
    }

    async fn grant_for(&self, who: &str, group: &str, days: u64, service: Option<&str>) {
        let service = service.map(|name| format!(" --service-account {name}")).unwrap_or_default();
        self.run(who, &format!("holdfast access request {group} --purpose work --reason r --for {days}d{service}"))
            .await;
        let id = *self.client.node.control().access.grants.last_key_value().unwrap().0;
        for (by, act) in [("sue", "approve"), ("carl", "approve"), ("olga", "grant")] {
            self.run(by, &format!("holdfast access {act} {id}")).await;
        }
    }
}

// Invariant (access): People who do once a month what their status says keep every secret, key and grant working.
#[tokio::test(start_paused = true)]
async fn doing_what_the_status_says_once_a_month_keeps_services_working_for_over_a_year() {
    let globex = Globex::strict().await;
    let mut router = new_program("router", json!([{"role": "firewall"}]));
    router["owner"] = json!("sam");
    let router = globex.with_approval("ada", "POST /v1/programs", router).await["secret"].as_str().unwrap().to_owned();
    globex.grant_for("sam", "calls", 120, Some("router")).await;
    globex.grant_for("ivy", "auditors", 90, None).await;
    globex.run("ada", "holdfast access users change sam --document identity=FILE --dated DAY --until TIME").await;
    globex.run("ada", "holdfast registers put nda shop --expires DATE").await;
    globex.ok("ada", "PUT /v1/registers/policy/p", json!({"fields": {"subject": "other", "required": "yes"}})).await;
    globex.run("ada", "holdfast registers attest policy p review --file FILE").await;
    let key = async || globex.ok(&router, "POST /v1/s3-credentials", Null).await["secret_access_key"].clone();
    let first_key = key().await;
    globex.do_as_told().await;
    for month in 1..=14 {
        globex.client.skip(30 * DAY_MS).await;
        assert!(globex.read(&router, "calls").await.is_some(), "month {month}");
        assert!(globex.read(&globex.billing, "payroll").await.is_some(), "month {month}");
        globex.ok(&globex.directory, "GET /scim/v2/Users", Null).await;
        assert!(
            globex
                .client
                .node
                .control()
                .unmet_obligation(globex.client.node.control().user("ivy").unwrap(), globex.after(0))
                .is_none()
        );
        assert_eq!(
            globex.alarms(),
            ["access.overdue logs/failed-logins/r1"],
            "month {month}: only the weekly review is missed"
        );
        globex.do_as_told().await;
        assert_eq!(globex.alarms(), [""; 0], "month {month}");
        assert_eq!(globex.ok("ada", "GET /v1/status", Null).await["level"], "ok", "month {month}");
    }
    assert_eq!(key().await, first_key);
}

#[tokio::test(start_paused = true)]
async fn each_login_sees_its_share_of_the_deadlines_and_only_the_platform_the_cluster() {
    let globex = Globex::strict().await;
    globex.client.skip(60 * DAY_MS).await;
    for (who, scope) in
        [("carol", "cluster"), ("sol", "cluster"), ("ada", "tenant"), ("sam", "own"), (&globex.billing, "own")]
    {
        let report = globex.ok(who, "GET /v1/status", Null).await;
        let has = |area: &str| report["findings"].as_array().unwrap().iter().any(|one| one["area"] == area);
        assert_eq!(
            (&report["scope"], has("changes"), has("scope")),
            (&json!(scope), scope == "cluster", scope != "cluster")
        );
    }
    let secret = globex.deadline("ada", "secret").await.unwrap();
    assert_eq!(
        (&secret["level"], &secret["next"]),
        (&json!("ok"), &json!("holdfast service-accounts extend directory"))
    );
    let owned = globex.deadline("sam", "secret").await.unwrap();
    assert!(owned["text"].as_str().unwrap().contains("billing") && owned["next"].is_null(), "{owned}");
    assert_eq!(globex.deadlines("pat").await, [Null; 0]);
    for outsider in ["carol", "aud", "alice"] {
        let mut seen = globex.deadlines(outsider).await;
        seen.retain(|one| !one["text"].as_str().unwrap().starts_with(&format!("change the password of {outsider} by")));
        seen.retain(|one| !one["text"].as_str().unwrap().starts_with("change the password of carol by"));
        assert_eq!(seen, [Null; 0], "{outsider}");
    }
    let monitor = globex.client.add_user_with("mona", "platform", Vec::new()).await;
    assert_eq!(accepted(&monitor.get("/v1/status").await)["level"], "unknown", "without a role it must not turn green");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_last_administrator_is_told_early_and_is_an_alarm_only_in_its_last_week() {
    let globex = Globex::start().await;
    globex
        .edit_policy(|policy| {
            policy["groups"]["admins"] = json!({"owner": "olga", "roles": [{"role": "tenant-admin"}]})
        })
        .await;
    globex.grant_for("sam", "admins", 60, None).await;
    for login in ["ada", "hal"] {
        globex.ok("sam", &format!("PATCH /v1/access/people/{login}"), json!({"keep_direct_roles": false})).await;
    }
    let alarm = || globex.alarms().contains(&"deadline.near deadlines/administrator".to_owned());
    let notified = |login: &str| {
        let all = reminders::due_notifications(&globex.client.node).unwrap().into_iter();
        Vec::from_iter(
            all.filter(|one| one.to == [login] && one.key.contains("/grant/")).map(|one| (one.key, one.body)),
        )
    };
    assert_eq!((globex.deadline("sam", "administrator").await, notified("sam").len()), (None, 0));
    globex.client.skip(21 * DAY_MS).await;
    assert_eq!((&globex.deadline("sam", "administrator").await.unwrap()["level"], alarm()), (&json!("ok"), false));
    let first = notified("sam");
    assert!(first[0].1.contains("holdfast access request admins --purpose work"), "{first:?}");
    globex.client.skip(DAY_MS).await;
    assert_eq!(notified("sam"), first, "the same key is sent once");
    globex.client.skip(32 * DAY_MS).await;
    assert_ne!(notified("sam")[0].0, first[0].0);
    assert_eq!((&globex.deadline("sam", "administrator").await.unwrap()["level"], alarm()), (&json!("warning"), true));
    let of_platform = globex.deadline("carol", "administrator").await.unwrap();
    assert!(of_platform["level"] == "ok" && !of_platform.to_string().contains("sam"), "{of_platform}");
    globex.grant_for("sam", "admins", 60, None).await;
    assert_eq!((globex.deadline("sam", "administrator").await, alarm()), (None, false));
}

#[tokio::test(start_paused = true)]
async fn only_two_people_extend_a_secret_and_never_one_that_has_ended_or_is_exposed() {
    let globex = Globex::strict().await;
    let extend = json!({"extend": true});
    for who in ["sam", "carol", &globex.billing] {
        assert_eq!(globex.send(who, EXTEND, extend.clone()).await.kind(), "forbidden");
    }
    let proposal = globex.propose("ada", EXTEND, extend.clone()).await;
    let effects = globex.ok("olga", &format!("GET /v1/access/proposals/{proposal}"), Null).await["effects"].to_string();
    assert!(effects.contains("let the present secret of billing work") && !effects.contains("show"), "{effects}");
    globex.with_approval("ada", EXTEND, extend.clone()).await;
    globex.client.skip(77 * DAY_MS).await;
    assert!(globex.alarms().contains(&"program.expiring programs/directory".to_owned()));
    globex.client.skip(7 * DAY_MS).await;
    globex.replace_password("ada").await;
    globex.client.skip(7 * DAY_MS).await;
    assert!(globex.read(&globex.billing, "calls").await.is_some());
    assert_refused(&globex.send(&globex.directory, "GET /v1/me", Null).await, 401, "expired");
    assert_refused(&globex.send("ada", "PATCH /v1/programs/directory", extend.clone()).await, 409, "has ended");
    globex.ok(&globex.billing, "DELETE /v1/sessions/current", Null).await;
    assert_refused(&globex.send("ada", EXTEND, extend.clone()).await, 409, "has ended");
    globex.ok("ada", "PATCH /v1/users/sam", json!({"disabled": true})).await;
    assert_refused(&globex.send("ada", EXTEND, extend).await, 409, "former owner");
    let next = globex.deadline("ada", "owner").await.unwrap()["next"].clone();
    assert_eq!(next, "holdfast service-accounts change billing --owner LOGIN");
}

#[tokio::test(start_paused = true)]
async fn a_rotation_that_revokes_ends_all_earlier_secrets_at_once() {
    let globex = Globex::start().await;
    let mut secrets = vec![globex.billing.clone()];
    for (query, working) in [("", &[true, true][..]), ("?revoke=true", &[false, false, true])] {
        let rotated = globex.ok("sam", &format!("POST /v1/programs/billing/secret{query}"), Null).await;
        secrets.push(rotated["secret"].as_str().unwrap().to_owned());
        for (secret, works) in secrets.iter().zip(working) {
            assert_eq!(globex.send(secret, "GET /v1/me", Null).await.status.is_success(), *works, "{query}");
        }
    }
}

//! Tests of deadlines: which ones each login sees in the status, and that following its advice keeps everything
//! working.

use crate::fixture::PASSWORD;
use crate::globex::{Globex, assert_refused, expect_ok, new_service_account};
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
const EXTEND_SECRET: &str = "PATCH /v1/programs/billing";

impl Globex {
    fn in_days_ms(&self, days: u64) -> u64 {
        self.client.node.now_ms() + days * DAY_MS
    }

    async fn deadlines(&self, login: &str) -> Vec<Value> {
        let report = self.send_ok(login, "GET /v1/status", Null).await;
        report["findings"].as_array().unwrap().iter().filter(|finding| finding["due_ms"].is_u64()).cloned().collect()
    }

    async fn deadline(&self, login: &str, kind: &str) -> Option<Value> {
        self.deadlines(login).await.into_iter().find(|finding| finding["kind"] == kind)
    }

    /// Returns the reminders in the audit log for which the rules raise more than a low alert.
    fn alarms(&self) -> Vec<String> {
        let node = &self.client.node;
        let drafts = reminders::reminder_drafts(&node.control(), node.local.id, node.now_ms()).into_iter();
        drafts
            .filter(|draft| draft.fields != ["soon"])
            .map(|draft| format!("{} {}", draft.action, draft.resource.unwrap()))
            .collect()
    }

    /// Sends the request of a command line, as `holdfast` would. It may only open a proposal.
    async fn run_command(&self, caller: &str, line: &str) {
        let line = line.replace("'Renews grant ", "'");
        let words: Vec<&str> = line.strip_prefix("holdfast ").unwrap().split(' ').collect();
        let decide = async |id: &str, act: &str| {
            let grant = self.send_ok(caller, &format!("GET /v1/access/requests/{id}"), Null).await;
            (format!("POST /v1/access/requests/{id}"), json!({"act": act, "hash": grant["hash"]}))
        };
        let (request, body) = match words[..] {
            ["account", "change-password"] => return self.replace_password(caller).await,
            ["service-accounts", "extend", name] => (format!("PATCH /v1/programs/{name}"), json!({"extend": true})),
            ["proposals", "approve", id] => (format!("POST /v1/access/proposals/{id}"), json!({"approve": true})),
            ["access", "request", group, "--purpose", purpose, "--reason", reason, "--for", span, ref service @ ..] => {
                let until_ms = self.in_days_ms(span.strip_suffix('d').unwrap().parse().unwrap());
                let body = json!({"group": group, "purpose": purpose, "why": reason, "until_ms": until_ms,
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
                let review = self.send_ok(caller, &format!("GET /v1/access/logs/{log}"), Null).await;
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
                let attested = json!({"identity": {"how": "passport", "until_ms": self.in_days_ms(300)}});
                let sha256 = blake3::hash(login.as_bytes()).to_string();
                let documents = json!({"identity": {"sha256": sha256, "dated_ms": self.in_days_ms(0)}});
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
                json!({"fields": {"party": "p"}, "expires_ms": self.in_days_ms(300)}),
            ),
            _ => panic!("{caller} cannot run {line}"),
        };
        let response = self.send(caller, &request, body).await;
        assert!(
            response.status.is_success() || response.problem_type() == "approval-required",
            "{caller}: {line}: {}",
            response.text()
        );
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
    async fn follow_status_advice(&self) {
        let mut commands = Vec::new();
        for _ in 0..8 {
            commands.clear();
            for login in PEOPLE {
                for next in self.deadlines(login).await.iter().filter_map(|finding| finding["next"].as_str()) {
                    Box::pin(self.run_command(login, next)).await;
                    commands.push(format!("{login}: {next}"));
                }
            }
            if commands.is_empty() {
                return;
            }
        }
        panic!("these commands meet no deadline: {commands:#?}");
    }

    async fn grant_for_days(&self, login: &str, group: &str, days: u64, service: Option<&str>) {
        let service = service.map(|name| format!(" --service-account {name}")).unwrap_or_default();
        self.run_command(
            login,
            &format!("holdfast access request {group} --purpose work --reason r --for {days}d{service}"),
        )
        .await;
        let id = *self.client.node.control().access.grants.last_key_value().unwrap().0;
        for (actor, act) in [("sue", "approve"), ("carl", "approve"), ("olga", "grant")] {
            self.run_command(actor, &format!("holdfast access {act} {id}")).await;
        }
    }
}

// Invariant (access): People who do once a month what their status says keep every secret, key and grant working.
#[tokio::test(start_paused = true)]
async fn following_renewal_advice_in_status_prevents_loss_of_access() {
    let globex = Globex::start_strict().await;
    let mut router = new_service_account("router", json!([{"role": "firewall"}]));
    router["owner"] = json!("sam");
    let router =
        globex.send_with_approval("ada", "POST /v1/programs", router).await["secret"].as_str().unwrap().to_owned();
    globex.grant_for_days("sam", "calls", 120, Some("router")).await;
    globex.grant_for_days("ivy", "auditors", 90, None).await;
    globex
        .run_command("ada", "holdfast access users change sam --document identity=FILE --dated DAY --until TIME")
        .await;
    globex.run_command("ada", "holdfast registers put nda shop --expires DATE").await;
    globex
        .send_ok("ada", "PUT /v1/registers/policy/p", json!({"fields": {"subject": "other", "required": "yes"}}))
        .await;
    globex.run_command("ada", "holdfast registers attest policy p review --file FILE").await;
    let s3_key = async || globex.send_ok(&router, "POST /v1/s3-credentials", Null).await["secret_access_key"].clone();
    let first_key = s3_key().await;
    globex.follow_status_advice().await;
    for month in 1..=14 {
        globex.client.advance_wall_clock(30 * DAY_MS).await;
        assert!(globex.read_record(&router, "calls").await.is_some(), "month {month}");
        assert!(globex.read_record(&globex.billing_secret, "payroll").await.is_some(), "month {month}");
        globex.send_ok(&globex.directory_secret, "GET /scim/v2/Users", Null).await;
        assert!(
            globex
                .client
                .node
                .control()
                .unmet_obligation(globex.client.node.control().user("ivy").unwrap(), globex.in_days_ms(0))
                .is_none()
        );
        assert_eq!(
            globex.alarms(),
            ["access.overdue logs/failed-logins/r1"],
            "month {month}: only the weekly review is missed"
        );
        globex.follow_status_advice().await;
        assert_eq!(globex.alarms(), [""; 0], "month {month}");
        assert_eq!(globex.send_ok("ada", "GET /v1/status", Null).await["level"], "ok", "month {month}");
    }
    assert_eq!(s3_key().await, first_key);
}

#[tokio::test(start_paused = true)]
async fn status_shows_only_deadlines_that_caller_may_see() {
    let globex = Globex::start_strict().await;
    globex.client.advance_wall_clock(60 * DAY_MS).await;
    for (login, scope) in
        [("carol", "cluster"), ("sol", "cluster"), ("ada", "tenant"), ("sam", "own"), (&globex.billing_secret, "own")]
    {
        let report = globex.send_ok(login, "GET /v1/status", Null).await;
        let has_area =
            |area: &str| report["findings"].as_array().unwrap().iter().any(|finding| finding["area"] == area);
        assert_eq!(
            (&report["scope"], has_area("changes"), has_area("scope")),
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
        let mut deadlines = globex.deadlines(outsider).await;
        deadlines.retain(|finding| {
            !finding["text"].as_str().unwrap().starts_with(&format!("change the password of {outsider} by"))
        });
        deadlines.retain(|finding| !finding["text"].as_str().unwrap().starts_with("change the password of carol by"));
        assert_eq!(deadlines, [Null; 0], "{outsider}");
    }
    let monitor = globex.client.add_user_with("mona", "platform", Vec::new()).await;
    assert_eq!(
        expect_ok(&monitor.get("/v1/status").await)["level"],
        "unknown",
        "without a role it must not turn green"
    );
}

#[tokio::test(start_paused = true)]
async fn expiring_last_admin_grant_causes_reminder_first_and_alert_later() {
    let globex = Globex::start().await;
    globex
        .edit_policy(|policy| {
            policy["groups"]["admins"] = json!({"owner": "olga", "roles": [{"role": "tenant-admin"}]})
        })
        .await;
    globex.grant_for_days("sam", "admins", 60, None).await;
    for login in ["ada", "hal"] {
        globex.send_ok("sam", &format!("PATCH /v1/access/people/{login}"), json!({"keep_direct_roles": false})).await;
    }
    let has_alarm = || globex.alarms().contains(&"deadline.near deadlines/administrator".to_owned());
    let notifications_for = |login: &str| {
        let notifications = reminders::due_notifications(&globex.client.node).unwrap().into_iter();
        Vec::from_iter(
            notifications
                .filter(|notification| notification.to == [login] && notification.key.contains("/grant/"))
                .map(|notification| (notification.key, notification.body)),
        )
    };
    assert_eq!((globex.deadline("sam", "administrator").await, notifications_for("sam").len()), (None, 0));
    globex.client.advance_wall_clock(21 * DAY_MS).await;
    assert_eq!((&globex.deadline("sam", "administrator").await.unwrap()["level"], has_alarm()), (&json!("ok"), false));
    let first = notifications_for("sam");
    assert!(first[0].1.contains("holdfast access request admins --purpose work"), "{first:?}");
    globex.client.advance_wall_clock(DAY_MS).await;
    assert_eq!(notifications_for("sam"), first, "the same key is sent once");
    globex.client.advance_wall_clock(32 * DAY_MS).await;
    assert_ne!(notifications_for("sam")[0].0, first[0].0);
    assert_eq!(
        (&globex.deadline("sam", "administrator").await.unwrap()["level"], has_alarm()),
        (&json!("warning"), true)
    );
    let platform_view = globex.deadline("carol", "administrator").await.unwrap();
    assert!(platform_view["level"] == "ok" && !platform_view.to_string().contains("sam"), "{platform_view}");
    globex.grant_for_days("sam", "admins", 60, None).await;
    assert_eq!((globex.deadline("sam", "administrator").await, has_alarm()), (None, false));
}

#[tokio::test(start_paused = true)]
async fn extending_validity_of_service_account_secret_needs_approval() {
    let globex = Globex::start_strict().await;
    let extend = json!({"extend": true});
    for login in ["sam", "carol", &globex.billing_secret] {
        assert_eq!(globex.send(login, EXTEND_SECRET, extend.clone()).await.problem_type(), "forbidden");
    }
    let proposal = globex.propose("ada", EXTEND_SECRET, extend.clone()).await;
    let effects =
        globex.send_ok("olga", &format!("GET /v1/access/proposals/{proposal}"), Null).await["effects"].to_string();
    assert!(effects.contains("let the present secret of billing work") && !effects.contains("show"), "{effects}");
    globex.send_with_approval("ada", EXTEND_SECRET, extend.clone()).await;
    globex.client.advance_wall_clock(77 * DAY_MS).await;
    assert!(globex.alarms().contains(&"program.expiring programs/directory".to_owned()));
    globex.client.advance_wall_clock(7 * DAY_MS).await;
    globex.replace_password("ada").await;
    globex.client.advance_wall_clock(7 * DAY_MS).await;
    assert!(globex.read_record(&globex.billing_secret, "calls").await.is_some());
    assert_refused(&globex.send(&globex.directory_secret, "GET /v1/me", Null).await, 401, "expired");
    assert_refused(&globex.send("ada", "PATCH /v1/programs/directory", extend.clone()).await, 409, "has ended");
    globex.send_ok(&globex.billing_secret, "DELETE /v1/sessions/current", Null).await;
    assert_refused(&globex.send("ada", EXTEND_SECRET, extend.clone()).await, 409, "has ended");
    globex.send_ok("ada", "PATCH /v1/users/sam", json!({"disabled": true})).await;
    assert_refused(&globex.send("ada", EXTEND_SECRET, extend).await, 409, "former owner");
    let next = globex.deadline("ada", "owner").await.unwrap()["next"].clone();
    assert_eq!(next, "holdfast service-accounts change billing --owner LOGIN");
}

#[tokio::test(start_paused = true)]
async fn secret_rotation_with_revoke_flag_invalidates_earlier_secrets() {
    let globex = Globex::start().await;
    let mut secrets = vec![globex.billing_secret.clone()];
    for (query, working) in [("", &[true, true][..]), ("?revoke=true", &[false, false, true])] {
        let rotated = globex.send_ok("sam", &format!("POST /v1/programs/billing/secret{query}"), Null).await;
        secrets.push(rotated["secret"].as_str().unwrap().to_owned());
        for (secret, works) in secrets.iter().zip(working) {
            assert_eq!(globex.send(secret, "GET /v1/me", Null).await.status.is_success(), *works, "{query}");
        }
    }
}

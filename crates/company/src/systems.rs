//! The provider's own systems: its clouds, servers, databases and firewall. Each function adds one event in the form of
//! its product.

use crate::day::DAY_S;
use crate::event::CompanyEvent;
use crate::logs::{EventLog, ISO_FORMAT, format_time};
use crate::people::{OFFICE, PROVIDER};
use crate::rng::Rng;
use serde_json::{Value, json};

const HOUR_S: u64 = 3_600;
const STAFF: [&str; 6] = ["ida", "jon", "kim", "lea", "max", "nia"];

/// A user name and the IP address that it acts from.
#[derive(Clone, Copy)]
pub(crate) struct Actor<'a> {
    pub name: &'a str,
    pub address: &'a str,
}

impl Actor<'_> {
    fn email(self) -> String {
        format!("{}@sample.example", self.name)
    }
}

pub(crate) struct SystemLogs(pub EventLog);

impl SystemLogs {
    pub const fn new() -> Self {
        Self(EventLog::new(PROVIDER))
    }

    /// Returns an ordinary day, with typing errors, refusals by policies, and the chores of administrators.
    pub fn generate(seed: u64, date: u64) -> Vec<CompanyEvent> {
        let mut rng = Rng::new(!seed, date);
        let mut day = Self::new();
        for name in STAFF {
            let start_s = date * DAY_S + 7 * HOUR_S + rng.below(600);
            let typos = if rng.one_in(5) { 1 + rng.below(4) } else { 0 };
            day.add_morning_logins(start_s, Actor { name, address: OFFICE }, typos);
        }
        let on_duty = Actor { name: rng.pick::<&str>(&STAFF), address: OFFICE };
        day.add_admin_work(date * DAY_S + 10 * HOUR_S + rng.below(HOUR_S), on_duty);
        for _ in 0..10 {
            day.add_dropped_packets(date * DAY_S + rng.below(DAY_S), 1 + rng.below(250), 1 + rng.below(1_024));
        }
        day.0.events
    }

    fn add_morning_logins(&mut self, start_s: u64, user: Actor<'_>, typos: u64) {
        for at_s in (0..typos).map(|typo| start_s + typo * 5) {
            self.add_okta(at_s, user, "user.session.start", "INVALID_CREDENTIALS");
            // The collector's polls overlap, so it delivers the event three times.
            for _ in 0..2 {
                self.0.events.extend(self.0.events.last().cloned());
            }
            self.add_entra_sign_in(at_s, user, 50_126);
            self.add_keycloak(at_s, user, false);
            self.add_windows(at_s, "dc1", 4_625, json!({"TargetUserName": user.name, "IpAddress": user.address}));
        }
        let at_s = start_s + 30;
        if typos > 2 {
            self.add_okta(at_s, user, "user.mfa.okta_verify.deny_push", "User rejected Okta push verify");
        }
        self.add_okta(at_s + 5, user, "user.session.start", "");
        // A prompt for the second factor, and a refusal of a private telephone.
        for (after_s, code) in [(0, 50_076), (4, 53_003), (8, 0)] {
            self.add_entra_sign_in(at_s + after_s, user, code);
        }
        self.add_keycloak(at_s, user, true);
        self.add_windows(
            at_s,
            "dc1",
            4_624,
            json!({"TargetUserName": user.name, "IpAddress": user.address, "LogonType": 3}),
        );
        let login = json!({"Operation": "UserLoggedIn", "Workload": "AzureActiveDirectory", "RecordType": 15});
        let extra = json!({"UserId": user.email(), "ClientIP": user.address, "Id": self.event_id(at_s)});
        self.add_json(at_s, "CreationTime", login, extra);
    }

    fn add_admin_work(&mut self, at_s: u64, user: Actor<'_>) {
        let Actor { name, address } = user;
        for step in 0..5 {
            self.add_aws(at_s + step, user, "secretsmanager", "GetSecretValue", json!({"secretId": "database"}));
        }
        self.add_aws(at_s + 10, user, "ec2", "DeleteSnapshot", json!({"snapshotId": "snap-1"}));
        self.add_aws(at_s + 20, user, "iam", "CreateAccessKey", json!({"userName": name}));
        self.add_entra_audit(at_s + 30, user, "Update user");
        self.add_kubernetes(
            at_s + 40,
            user,
            "patch",
            json!({"resource": "deployments", "namespace": "desk"}),
            json!({}),
        );
        let shell = json!({"resource": "pods", "namespace": "desk", "subresource": "exec"});
        self.add_kubernetes(at_s + 50, user, "create", shell, json!({}));
        self.add_process(at_s + 60, "app1", "/usr/bin/apt-get", &["upgrade"]);
        self.add_process(at_s + 70, "app1", "/usr/bin/systemctl", &["restart", "rsyslog"]);
        self.add_process(at_s + 80, "app1", "/usr/bin/nc.openbsd", &["-zv", "db1", "5432"]);
        self.add_windows(
            at_s + 90,
            "pc1",
            4_688,
            json!({"SubjectUserName": name, "CommandLine": "reg.exe query HKLM"}),
        );
        let lines = [
            ("db1", "postgres", format!("{address} FATAL:  password authentication failed for user \"{name}\"")),
            ("db1", "postgres", format!("{address} LOG:  connection authorized: user={name} database=desk")),
            ("db2", "mariadbd", format!("Access denied for user '{name}'@'{address}' (using password: YES)")),
            (
                "wall",
                "php-fpm",
                format!("/index.php: Successful login for user '{name}' from: {address} (Local Database)"),
            ),
        ];
        for (at_s, (host, app_name, message)) in (at_s + 100..).zip(lines) {
            self.0.add_line_from(at_s, host, app_name, 1, &message);
        }
    }

    fn add_dropped_packets(&mut self, at_s: u64, source_host: u64, port: u64) {
        let filter = format!(
            "5,,,1000000103,igb0,match,block,in,4,0x0,,64,1,0,DF,6,tcp,60,198.51.100.{source_host},192.0.2.5,40000,{port},0,S,1,,64240,,mss"
        );
        self.0.add_line_from(at_s, "wall", "filterlog", 1, &filter);
        let kernel = format!(
            "drop IN=eth0 OUT= SRC=198.51.100.{source_host} DST=192.0.2.6 LEN=60 PROTO=TCP SPT=40000 DPT={port}"
        );
        self.0.add_line_from(at_s, "app1", "kernel", 0, &kernel);
    }

    fn event_id(&self, at_s: u64) -> String {
        format!("{at_s}-{}", self.0.events.len())
    }

    /// Adds `object` as a JSON line, merged with `extra` and its time. A collector forwards it without a host name.
    fn add_json(&mut self, at_s: u64, time_field: &str, mut object: Value, extra: Value) {
        object[time_field] = format!("{}Z", format_time(at_s, ISO_FORMAT)).into();
        if let (Some(object), Value::Object(extra)) = (object.as_object_mut(), extra) {
            object.extend(extra);
        }
        self.0.add_line_from(at_s, "-", "collector", 1, &object.to_string());
    }

    /// Adds an Okta event. It is a failure if `reason` is not empty.
    pub fn add_okta(&mut self, at_s: u64, user: Actor<'_>, kind: &str, reason: &str) {
        let result = if reason.is_empty() { "SUCCESS" } else { "FAILURE" };
        let event =
            json!({"uuid": self.event_id(at_s), "eventType": kind, "outcome": {"result": result, "reason": reason}});
        let actor = json!({"actor": {"alternateId": user.email()}, "client": {"ipAddress": user.address}});
        self.add_json(at_s, "published", event, actor);
    }

    pub fn add_entra_sign_in(&mut self, at_s: u64, user: Actor<'_>, code: u32) {
        let event =
            json!({"id": self.event_id(at_s), "status": {"errorCode": code}, "location": {"countryOrRegion": "DE"}});
        self.add_json(
            at_s,
            "createdDateTime",
            event,
            json!({"userPrincipalName": user.email(), "ipAddress": user.address}),
        );
    }

    pub fn add_entra_audit(&mut self, at_s: u64, user: Actor<'_>, activity: &str) {
        let event = json!({"id": self.event_id(at_s), "activityDisplayName": activity, "result": "success"});
        let actor = json!({"initiatedBy": {"user": {"userPrincipalName": user.email(), "ipAddress": user.address}}});
        self.add_json(at_s, "activityDateTime", event, actor);
    }

    pub fn add_aws(&mut self, at_s: u64, user: Actor<'_>, service: &str, call: &str, parameters: Value) {
        let source = format!("{service}.amazonaws.com");
        let event = json!({"eventID": self.event_id(at_s), "eventSource": source, "eventName": call, "requestParameters": parameters});
        let actor =
            json!({"userIdentity": {"type": "IAMUser", "userName": user.name}, "sourceIPAddress": user.address});
        self.add_json(at_s, "eventTime", event, actor);
    }

    pub fn add_kubernetes(&mut self, at_s: u64, user: Actor<'_>, verb: &str, target: Value, request: Value) {
        let event = json!({
            "auditID": self.event_id(at_s), "stage": "ResponseComplete", "verb": verb, "objectRef": target,
            "requestObject": request, "responseStatus": {"code": 200},
        });
        let actor = json!({"user": {"username": user.name}, "sourceIPs": [user.address]});
        self.add_json(at_s, "requestReceivedTimestamp", event, actor);
    }

    pub fn add_windows(&mut self, at_s: u64, host: &str, event_id: u32, values: Value) {
        self.add_json(
            at_s,
            "TimeCreated",
            json!({"Channel": "Security", "EventID": event_id, "Computer": host}),
            values,
        );
    }

    pub fn add_keycloak(&mut self, at_s: u64, Actor { name, address }: Actor<'_>, has_succeeded: bool) {
        let (kind, error) =
            if has_succeeded { ("LOGIN", "") } else { ("LOGIN_ERROR", ", error=\"invalid_user_credentials\"") };
        let message = format!("type=\"{kind}\", realmId=\"desk\", ipAddress=\"{address}\"{error}, username=\"{name}\"");
        self.0.add_line_from(at_s, "id1", "kc.sh", 7, &message);
    }

    /// Adds the records that auditd writes when root starts a program.
    pub fn add_process(&mut self, at_s: u64, host: &str, binary: &str, arguments: &[&str]) {
        let serial = self.0.events.len();
        let name = binary.rsplit('/').next().unwrap_or(binary);
        let words = [name].into_iter().chain(arguments.iter().copied()).enumerate();
        let words: Vec<String> = words.map(|(index, word)| format!("a{index}=\"{word}\"")).collect();
        let id = format!("msg=audit({at_s}.000:{serial}):");
        self.0.add_line_from(
            at_s,
            host,
            "audit",
            1,
            &format!("type=SYSCALL {id} ppid=1 pid={serial} uid=0 exe=\"{binary}\""),
        );
        self.0.add_line_from(at_s, host, "audit", 1, &format!("type=EXECVE {id} {}", words.join(" ")));
    }
}

//! The provider's own systems: its clouds, servers, databases and firewall. Each function adds one event in the form of
//! its product.

use crate::act::Happening;
use crate::day::DAY_S;
use crate::draw::Draw;
use crate::logs::{Diary, ISO, stamp};
use crate::people::{OFFICE, PROVIDER};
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
    fn mail(self) -> String {
        format!("{}@sample.example", self.name)
    }
}

pub(crate) struct Systems(pub Diary);

impl Systems {
    pub const fn new() -> Self {
        Self(Diary::of(PROVIDER))
    }

    /// Returns an ordinary day, with typing errors, refusals by policies, and the chores of administrators.
    pub fn draw(seed: u64, date: u64) -> Vec<Happening> {
        let mut draw = Draw::new(!seed, date);
        let mut day = Self::new();
        for name in STAFF {
            let start_s = date * DAY_S + 7 * HOUR_S + draw.below(600);
            let typos = if draw.one_in(5) { 1 + draw.below(4) } else { 0 };
            day.morning(start_s, Actor { name, address: OFFICE }, typos);
        }
        let on_duty = Actor { name: draw.pick::<&str>(&STAFF), address: OFFICE };
        day.chores(date * DAY_S + 10 * HOUR_S + draw.below(HOUR_S), on_duty);
        for _ in 0..10 {
            day.dropped_packets(date * DAY_S + draw.below(DAY_S), 1 + draw.below(250), 1 + draw.below(1_024));
        }
        day.0.all
    }

    fn morning(&mut self, start_s: u64, who: Actor<'_>, typos: u64) {
        for at_s in (0..typos).map(|typo| start_s + typo * 5) {
            self.okta(at_s, who, "user.session.start", "INVALID_CREDENTIALS");
            // The collector's polls overlap, so it delivers the event three times.
            for _ in 0..2 {
                self.0.all.extend(self.0.all.last().cloned());
            }
            self.entra_sign_in(at_s, who, 50_126);
            self.keycloak(at_s, who, false);
            self.windows(at_s, "dc1", 4_625, json!({"TargetUserName": who.name, "IpAddress": who.address}));
        }
        let at_s = start_s + 30;
        if typos > 2 {
            self.okta(at_s, who, "user.mfa.okta_verify.deny_push", "User rejected Okta push verify");
        }
        self.okta(at_s + 5, who, "user.session.start", "");
        // A prompt for the second factor, and a refusal of a private telephone.
        for (after_s, code) in [(0, 50_076), (4, 53_003), (8, 0)] {
            self.entra_sign_in(at_s + after_s, who, code);
        }
        self.keycloak(at_s, who, true);
        self.windows(at_s, "dc1", 4_624, json!({"TargetUserName": who.name, "IpAddress": who.address, "LogonType": 3}));
        let login = json!({"Operation": "UserLoggedIn", "Workload": "AzureActiveDirectory", "RecordType": 15});
        let more = json!({"UserId": who.mail(), "ClientIP": who.address, "Id": self.id(at_s)});
        self.object(at_s, "CreationTime", login, more);
    }

    fn chores(&mut self, at_s: u64, who: Actor<'_>) {
        let Actor { name, address } = who;
        for step in 0..5 {
            self.aws(at_s + step, who, "secretsmanager", "GetSecretValue", json!({"secretId": "database"}));
        }
        self.aws(at_s + 10, who, "ec2", "DeleteSnapshot", json!({"snapshotId": "snap-1"}));
        self.aws(at_s + 20, who, "iam", "CreateAccessKey", json!({"userName": name}));
        self.entra_audit(at_s + 30, who, "Update user");
        self.kubernetes(at_s + 40, who, "patch", json!({"resource": "deployments", "namespace": "desk"}), json!({}));
        let shell = json!({"resource": "pods", "namespace": "desk", "subresource": "exec"});
        self.kubernetes(at_s + 50, who, "create", shell, json!({}));
        self.process(at_s + 60, "app1", "/usr/bin/apt-get", &["upgrade"]);
        self.process(at_s + 70, "app1", "/usr/bin/systemctl", &["restart", "rsyslog"]);
        self.process(at_s + 80, "app1", "/usr/bin/nc.openbsd", &["-zv", "db1", "5432"]);
        self.windows(at_s + 90, "pc1", 4_688, json!({"SubjectUserName": name, "CommandLine": "reg.exe query HKLM"}));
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
        for (at_s, (host, program, message)) in (at_s + 100..).zip(lines) {
            self.0.log_of(at_s, host, program, 1, &message);
        }
    }

    fn dropped_packets(&mut self, at_s: u64, from: u64, port: u64) {
        let filter = format!(
            "5,,,1000000103,igb0,match,block,in,4,0x0,,64,1,0,DF,6,tcp,60,198.51.100.{from},192.0.2.5,40000,{port},0,S,1,,64240,,mss"
        );
        self.0.log_of(at_s, "wall", "filterlog", 1, &filter);
        let kernel =
            format!("drop IN=eth0 OUT= SRC=198.51.100.{from} DST=192.0.2.6 LEN=60 PROTO=TCP SPT=40000 DPT={port}");
        self.0.log_of(at_s, "app1", "kernel", 0, &kernel);
    }

    fn id(&self, at_s: u64) -> String {
        format!("{at_s}-{}", self.0.all.len())
    }

    /// Adds `object` as a JSON line, merged with `extra` and its time. A collector forwards it without a host name.
    fn object(&mut self, at_s: u64, time_field: &str, mut object: Value, more: Value) {
        object[time_field] = format!("{}Z", stamp(at_s, ISO)).into();
        if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
            object.extend(more);
        }
        self.0.log_of(at_s, "-", "collector", 1, &object.to_string());
    }

    /// Adds an Okta event. It is a failure if `reason` is not empty.
    pub fn okta(&mut self, at_s: u64, who: Actor<'_>, kind: &str, reason: &str) {
        let result = if reason.is_empty() { "SUCCESS" } else { "FAILURE" };
        let event = json!({"uuid": self.id(at_s), "eventType": kind, "outcome": {"result": result, "reason": reason}});
        let actor = json!({"actor": {"alternateId": who.mail()}, "client": {"ipAddress": who.address}});
        self.object(at_s, "published", event, actor);
    }

    pub fn entra_sign_in(&mut self, at_s: u64, who: Actor<'_>, code: u32) {
        let event = json!({"id": self.id(at_s), "status": {"errorCode": code}, "location": {"countryOrRegion": "DE"}});
        self.object(at_s, "createdDateTime", event, json!({"userPrincipalName": who.mail(), "ipAddress": who.address}));
    }

    pub fn entra_audit(&mut self, at_s: u64, who: Actor<'_>, activity: &str) {
        let event = json!({"id": self.id(at_s), "activityDisplayName": activity, "result": "success"});
        let actor = json!({"initiatedBy": {"user": {"userPrincipalName": who.mail(), "ipAddress": who.address}}});
        self.object(at_s, "activityDateTime", event, actor);
    }

    pub fn aws(&mut self, at_s: u64, who: Actor<'_>, service: &str, call: &str, parameters: Value) {
        let source = format!("{service}.amazonaws.com");
        let event = json!({"eventID": self.id(at_s), "eventSource": source, "eventName": call, "requestParameters": parameters});
        let actor = json!({"userIdentity": {"type": "IAMUser", "userName": who.name}, "sourceIPAddress": who.address});
        self.object(at_s, "eventTime", event, actor);
    }

    pub fn kubernetes(&mut self, at_s: u64, who: Actor<'_>, verb: &str, target: Value, request: Value) {
        let event = json!({
            "auditID": self.id(at_s), "stage": "ResponseComplete", "verb": verb, "objectRef": target,
            "requestObject": request, "responseStatus": {"code": 200},
        });
        let actor = json!({"user": {"username": who.name}, "sourceIPs": [who.address]});
        self.object(at_s, "requestReceivedTimestamp", event, actor);
    }

    pub fn windows(&mut self, at_s: u64, host: &str, event_id: u32, values: Value) {
        self.object(at_s, "TimeCreated", json!({"Channel": "Security", "EventID": event_id, "Computer": host}), values);
    }

    pub fn keycloak(&mut self, at_s: u64, Actor { name, address }: Actor<'_>, has_succeeded: bool) {
        let (kind, error) =
            if has_succeeded { ("LOGIN", "") } else { ("LOGIN_ERROR", ", error=\"invalid_user_credentials\"") };
        let message = format!("type=\"{kind}\", realmId=\"desk\", ipAddress=\"{address}\"{error}, username=\"{name}\"");
        self.0.log_of(at_s, "id1", "kc.sh", 7, &message);
    }

    /// Adds the records that auditd writes when root starts a program.
    pub fn process(&mut self, at_s: u64, host: &str, program: &str, arguments: &[&str]) {
        let serial = self.0.all.len();
        let name = program.rsplit('/').next().unwrap_or(program);
        let words = [name].into_iter().chain(arguments.iter().copied()).enumerate();
        let words: Vec<String> = words.map(|(index, word)| format!("a{index}=\"{word}\"")).collect();
        let id = format!("msg=audit({at_s}.000:{serial}):");
        self.0.log_of(
            at_s,
            host,
            "audit",
            1,
            &format!("type=SYSCALL {id} ppid=1 pid={serial} uid=0 exe=\"{program}\""),
        );
        self.0.log_of(at_s, host, "audit", 1, &format!("type=EXECVE {id} {}", words.join(" ")));
    }
}

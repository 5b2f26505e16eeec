//! Random operations that write, copy and restore the data of two people. Any of them may fail.

use super::user::ApiUser;
use crate::random::Random;
use crate::setup;
use api::types::Caller;
use identity::Action;
use recordings::objects::{NewObject, Precondition};
use reference::Cluster as _;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) struct DataSubject {
    /// The prefix of all the person's keys.
    pub name: &'static str,
    /// A text that occurs in all the person's data. It is never passed to a search.
    pub marker: &'static str,
    pub email: &'static str,
    /// One number in several spellings.
    pub phones: [&'static str; 3],
    pub customer: &'static str,
}

pub(super) const ANN: DataSubject = DataSubject {
    name: "ann",
    marker: "~ann~",
    email: "lee@example.com",
    phones: ["+41 44 555 01 02", "044/555 0102", "sip:0041445550102@pbx"],
    customer: "4711",
};
/// Bob's values are as close to Ann's as possible without matching.
pub(super) const BOB: DataSubject = DataSubject {
    name: "bob",
    marker: "~bob~",
    email: "l.ee@example.com",
    phones: ["+49 44 555 01 02", "044/555 01021", "sip:0041445550103@pbx"],
    customer: "47-11",
};
pub(super) const TABLES: [&str; 3] = ["contacts", "calls", "leads"];
/// A bucket without versioning, and a bucket with object locks.
pub(super) const BUCKETS: [&str; 2] = ["voicemail", "evidence"];
const LOCK_MS: u64 = 35_000;

fn table_definition(name: &str) -> Value {
    let text_field = |name: &str| json!({"name": name, "kind": "text"});
    let mut fields = vec![text_field("note"), text_field("email"), text_field("phone"), text_field("customer")];
    fields.extend([json!({"name": "cost", "kind": "decimal"}), json!({"name": "others", "kind": "list"})]);
    if name.starts_with("calls") {
        fields.push(json!({"name": "contact", "kind": "text", "references": "contacts"}));
        fields.push(json!({"name": "audio", "kind": "text", "references": BUCKETS[0]}));
    }
    json!({"name": name, "fields": fields, "indexes": [["note"]], "history_days": u8::from(!name.starts_with("calls"))})
}

pub(super) fn recording_body(name: &str, metadata: &Value) -> Value {
    json!({"name": name, "content": "UklGRg==", "metadata": metadata})
}

/// Gives each person a contact, a call that only refers to it, and a recording to which only that call refers.
pub(super) async fn set_up(user: &ApiUser) -> Result<(), String> {
    for bucket in BUCKETS {
        user.send_until_ok(0, "POST", "buckets", json!({"name": bucket, "object_lock": bucket == BUCKETS[1]})).await?;
    }
    for name in TABLES {
        user.send_until_ok(0, "POST", "tables", table_definition(name)).await?;
        let entry = json!({"title": name, "fields": {"fields": "email, phone, customer, others"}});
        user.send_until_ok(0, "PUT", &format!("/v1/registers/identifiers/{name}"), entry).await?;
    }
    for DataSubject { name, marker, email, .. } in [ANN, BOB] {
        let contact = format!("{name}-contacts-0");
        let audio = format!("{marker}0.wav");
        user.send_until_ok(0, "POST", "buckets/voicemail/recordings", recording_body(&audio, &json!({}))).await?;
        let fields = json!({"note": marker, "email": email});
        user.send_until_ok(0, "PUT", &format!("tables/contacts/records/{contact}"), json!({"fields": fields})).await?;
        let fields = json!({"note": marker, "contact": contact, "audio": audio, "cost": "47.11"});
        user.send_until_ok(0, "PUT", &format!("tables/calls/records/{name}-calls-0"), json!({"fields": fields}))
            .await?;
    }
    Ok(())
}

pub(super) struct RandomClient<'a> {
    pub user: &'a ApiUser,
    pub region: usize,
    pub random: Random,
}

impl RandomClient<'_> {
    /// Returns the number of operations that have succeeded.
    pub async fn run(mut self, count: u64) -> u64 {
        let mut succeeded = 0;
        for _ in 0..count {
            tokio::time::sleep(self.random.millis(10, 250)).await;
            let person = if self.random.chance(60) { &ANN } else { &BOB };
            succeeded += u64::from(match self.random.below(20) {
                0..9 => self.write_record(person).await,
                9..13 => self.change_table().await,
                13..18 => self.change_recording(person).await,
                _ => {
                    tokio::time::timeout(Duration::from_secs(3), Box::pin(self.copy_recording(person))).await
                        == Ok(Some(()))
                }
            });
        }
        succeeded
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.random.index(N)]
    }

    async fn send(&self, method: &'static str, path: &str, body: Value) -> bool {
        self.user.send(self.region, method, path, body).await.is_some_and(|response| response.status < 300)
    }

    async fn write_record(&mut self, person: &DataSubject) -> bool {
        let base = self.pick(TABLES);
        let suffix = self.pick(["", "", "", "2"]);
        let path = format!("tables/{base}{suffix}/records/{}-{base}-{}", person.name, self.random.below(3));
        let (field, value) = match self.random.below(7) {
            0 => ("email", json!(person.email.to_uppercase())),
            1 => ("customer", json!(person.customer)),
            2 => ("others", json!([{"fax": self.pick(person.phones)}])),
            3 => ("email", json!(format!("write to {} today", person.email))),
            4 | 5 if base == "calls" => ("contact", json!(format!("{}-contacts-0", person.name))),
            _ => ("phone", json!(self.pick(person.phones))),
        };
        let fields = json!({field: value, "note": person.marker, "cost": "47.11"});
        match self.random.below(10) {
            0..6 => {
                self.send("PUT", &path, json!({"fields": fields})).await
                    || self.send("PATCH", &path, json!({"set": fields})).await
            }
            6..8 => self.send("PATCH", &path, json!({"set": {"email": "new", "customer": "new", "others": []}})).await,
            _ => self.send("DELETE", &path, Null).await,
        }
    }

    async fn change_table(&mut self) -> bool {
        let base = self.pick(TABLES);
        let copy = format!("{base}2");
        let name = format!("{base}{}", self.pick(["", "2"]));
        let path = format!("tables/{name}");
        let base_path = format!("tables/{base}");
        match self.random.below(10) {
            0..3 => self.send("POST", &format!("{base_path}/copy"), json!({"name": copy})).await,
            3 | 4 => self.send("PATCH", &base_path, json!({"swap_with": copy})).await,
            5 => self.send("DELETE", &path, Null).await,
            6 => self.send("POST", &format!("{path}/restore"), Null).await,
            7 => {
                let (old, replacement) = self.pick([("phone", "mobile"), ("contact", "owner")]);
                self.send("PATCH", &path, json!({"rename_fields": {old: replacement}})).await
            }
            8 => self.send("PATCH", &path, json!({"retire_fields": ["others"]})).await,
            _ => {
                // A restore creates its table in this way, and fills it by ordinary writes.
                let source = self.user.send(self.region, "GET", &base_path, Null).await;
                let mut replacement = table_definition(&name);
                let source = source.and_then(|source| source.body["id"].as_u64());
                replacement["restored_from"] =
                    json!(source.map(|id| json!({"table": id, "moment_ms": self.user.api.unix_ms() - 1_000})));
                self.send("POST", "tables", replacement).await
            }
        }
    }

    fn recording_name(&mut self, person: &DataSubject) -> String {
        format!("{}{}.wav", person.marker, self.random.below(3))
    }

    async fn change_recording(&mut self, person: &DataSubject) -> bool {
        let bucket = self.pick(BUCKETS);
        let name = self.recording_name(person);
        let subject = format!("{}-contacts-0", person.name);
        let mut body = match self.random.below(7) {
            0 => {
                // The delete marker of an unused name would belong to neither person.
                let path = format!("buckets/{bucket}/recording?name={name}");
                return self.send("GET", &path, Null).await && self.send("DELETE", &path, Null).await;
            }
            // Once this is overwritten, only a backup shows to whom it belonged.
            1 | 2 => recording_body(
                &format!("{}.wav", person.name),
                &json!({"caller": self.pick(person.phones), "note": person.marker}),
            ),
            3 => recording_body(&name, &json!({"subject": person.email})),
            // Ann takes part in Bob's call, which her request must not erase. The tenant recognises it by its name,
            // which a replaced recording would no longer have.
            4 => recording_body(
                &format!("{}{}.wav", BOB.marker, self.random.next_u64()),
                &json!({"subject": "ann-contacts-0,bob-contacts-0"}),
            ),
            _ => recording_body(&name, &json!({"subject": subject})),
        };
        if bucket == BUCKETS[1] && self.random.chance(15) {
            body["lock"] = json!({"retention": {"mode": "compliance", "until_ms": self.user.api.unix_ms() + LOCK_MS}});
        }
        self.send("POST", &format!("buckets/{bucket}/recordings"), body).await
    }

    /// Copies a recording in parts as the S3 endpoint does, which simulated nodes lack. The upload may stay open.
    async fn copy_recording(&mut self, person: &DataSubject) -> Option<()> {
        let region = setup::region_id(self.region);
        let mut handle =
            self.user.handles.lock().values().find(|candidate| candidate.topics.node.region.id == region)?.clone();
        let work = async {
            let caller = Caller { bearer: Some(self.user.token.clone()), ..Caller::new(setup::client_address(), None) };
            let topic = &handle.topics.recordings;
            let session = &handle.topics.node.authenticate(caller).await.ok()?;
            let from = topic.authorize_bucket(session, Action::RecordRead, self.pick(BUCKETS)).await.ok()?;
            let to = topic.authorize_bucket(session, Action::RecordWrite, self.pick(BUCKETS)).await.ok()?;
            let source = topic.find_version(session, &from, &self.recording_name(person), None).await.ok()?;
            let (metadata, lock, checksum) = Default::default();
            let object = NewObject { name: format!("{}-copy.wav", person.name), metadata, lock, checksum };
            let upload = topic.create_upload(session, &to, object).await.ok()?;
            let mut bytes = topic.open_writer(&to, None).await.ok()?.with_source(&from, &source);
            bytes.write(b"RIFF").await.ok()?;
            let part = topic.put_part(session, &to, (&upload, 1), None, bytes).await.ok()?;
            self.user.copied_parts.lock().push((person.name, part.id.to_string()));
            self.user.payment_copies.lock().extend((from.name == BUCKETS[0]).then(|| upload.id.to_string()));
            if self.random.chance(60) {
                let listed = [(1, format!("{:032x}", u128::from_be_bytes(part.md5)))];
                let parts = topic.prepare_completion(&to, &upload.name, &upload.id.to_string(), &listed).await.ok()?;
                topic.complete_upload(session, &to, parts, None, &Precondition::Unconditional).await.ok()?;
            }
            Some(())
        };
        tokio::select! {
            biased;
            _ = handle.crashed.wait_for(|has_crashed| *has_crashed) => None,
            result = work => result,
        }
    }
}

//! The sample calls of `holdfast dev`: a table with indexes for finding callers, and a few recordings.
//!
//! All numbers are from the ranges that the United Kingdom reserves for fiction.

use super::recorder::BUCKET;
use crate::connection::Client;
use anyhow::Result;
use futures::future::try_join_all;
use model::duration::DAY_MS;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use serde_json::{Value, json};
use std::f64::consts::{PI, TAU};

/// The name leaves `calls` to the user, and sorts before `contacts`, so that the console opens it first.
pub(super) const TABLE: &str = "call_log";
const CALLS: u64 = 360;
/// The average time between two calls: all of them span five days.
const GAP_MS: u64 = 5 * DAY_MS / CALLS;
/// The states of the latest calls, which have not ended.
const LIVE: [&str; 3] = ["ringing", "answered", "answered"];
/// The number of calls with a recording at each end of the list.
const RECORDINGS: usize = 3;
const SAMPLES_PER_SECOND: u32 = 8_000;
const QUEUES: [&str; 4] = ["support", "support", "sales", "billing"];
const AGENTS: [&str; 6] = ["amira", "ben", "chiara", "deniz", "elin", "felix"];
const GIVEN_NAMES: [&str; 11] =
    ["Änne", "Anna", "José", "Zoë", "Łukasz", "François", "Søren", "Mei", "Olivia", "Çağla", "René"];
const FAMILY_NAMES: [&str; 7] = ["Müller", "García", "Dvořák", "O'Brien", "Nguyễn", "Lefèvre", "Smith"];

/// Creates the table and the recordings. The bucket must exist.
pub(super) async fn create(session: &Client, tenant: &str, now_ms: u64) -> Result<()> {
    let table = json!({"name": TABLE, "history_days": 7, "fields": [
        {"name": "at", "kind": "time"}, {"name": "caller", "kind": "text"}, {"name": "phones", "kind": "list"},
        {"name": "queue", "kind": "text"}, {"name": "agent", "kind": "text"}, {"name": "state", "kind": "text"},
        {"name": "seconds", "kind": "int"}, {"name": "recording", "kind": "text", "references": BUCKET}],
        "indexes": [["words(caller)"], ["fold(caller)"], ["each(phones)"], ["at"], ["queue", "at"], ["agent", "at"],
            ["state", "at"]]});
    session.post(&format!("/v1/tenants/{tenant}/tables"), &table).await?;
    let mut calls: Vec<Value> = (0..CALLS).map(|age| call(age, now_ms)).collect();
    let mut recordings = Vec::new();
    let mut ended: Vec<&mut Value> = calls.iter_mut().filter(|call| call["fields"]["state"] == "ended").collect();
    ended.drain(RECORDINGS..ended.len() - RECORDINGS);
    for (tune, call) in ended.into_iter().enumerate() {
        let name = format!("calls/{}.wav", call["key"].as_str().unwrap_or_default());
        let content = model::Value::Bytes(wav(tune)).to_json();
        recordings.push(json!({"name": name, "content": content, "content_type": "audio/wav"}));
        call["fields"]["recording"] = name.into();
    }
    let (transactions, bucket) =
        (format!("/v1/tenants/{tenant}/transactions"), format!("/v1/tenants/{tenant}/buckets/{BUCKET}/recordings"));
    let writes = calls.chunks(TRANSACTION_OPERATIONS_MAX).map(|some| (&transactions, json!({"operations": some})));
    let requests: Vec<(&String, Value)> = writes.chain(recordings.into_iter().map(|one| (&bucket, one))).collect();
    try_join_all(requests.iter().map(|(path, body)| session.post(path, body))).await?;
    Ok(())
}

/// Returns the operation that writes a call. `age` is the number of calls after it.
fn call(age: u64, now_ms: u64) -> Value {
    // The same calls at every start, so that examples can name them.
    let pick = |salt: u64, count: usize| {
        let mixed = (age * 8 + salt + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (((mixed ^ (mixed >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 32) as usize) % count
    };
    let person = pick(0, GIVEN_NAMES.len() * FAMILY_NAMES.len());
    let caller = format!("{} {}", GIVEN_NAMES[person % GIVEN_NAMES.len()], FAMILY_NAMES[person / GIVEN_NAMES.len()]);
    let mut phones = vec![format!("+442079460{person:03}")];
    phones.extend(person.is_multiple_of(3).then(|| format!("+447700900{person:03}")));
    let (state, ago_ms) = match LIVE.get(age as usize) {
        Some(state) => (*state, (age + 1) * 20_000),
        None => (if pick(1, 9) == 0 { "missed" } else { "ended" }, age * GAP_MS - pick(2, GAP_MS as usize) as u64),
    };
    let agent = ["answered", "ended"].contains(&state).then(|| AGENTS[pick(3, AGENTS.len())]);
    let seconds = (state == "ended").then(|| 20 + pick(4, 30) * pick(5, 30));
    let fields = json!({"at": now_ms - ago_ms, "caller": caller, "phones": phones,
        "queue": QUEUES[pick(6, QUEUES.len())], "agent": agent, "state": state, "seconds": seconds});
    json!({"op": "put", "table": TABLE, "key": format!("call-{:04}", CALLS - age), "fields": fields})
}

/// Returns two seconds of a tune as a WAV file: mono, 8 bits.
fn wav(tune: usize) -> Vec<u8> {
    const NOTES_HZ: [f64; 5] = [392.0, 440.0, 523.3, 587.3, 659.3];
    let (size_bytes, note_samples) = (2 * SAMPLES_PER_SECOND, SAMPLES_PER_SECOND / 4);
    let sample = |at: u32| {
        let hz = NOTES_HZ[(tune + (at / note_samples) as usize * (tune % 4 + 1)) % NOTES_HZ.len()];
        let volume = (PI * f64::from(at % note_samples) / f64::from(note_samples)).sin();
        (128.0 + 40.0 * volume * (TAU * hz * f64::from(at) / f64::from(SAMPLES_PER_SECOND)).sin()) as u8
    };
    let rate = SAMPLES_PER_SECOND.to_le_bytes();
    // The format has 16 bytes: PCM, one channel, samples and bytes a second, bytes and bits of a sample.
    let format = [&b"fmt \x10\0\0\0\x01\0\x01\0"[..], &rate, &rate, b"\x01\0\x08\0"].concat();
    let (whole, data) = ((36 + size_bytes).to_le_bytes(), size_bytes.to_le_bytes());
    let mut file = [&b"RIFF"[..], &whole, b"WAVE", &format, b"data", &data].concat();
    file.extend((0..size_bytes).map(sample));
    file
}

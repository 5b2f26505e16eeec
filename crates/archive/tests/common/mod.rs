//! An archive with events for tests.

// Each test file uses only some of these functions.
#![allow(dead_code)]

use archive::{ArchiveEntry, LocalArchive};
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use std::path::Path;

/// The evening of 2026-11-23.
pub const NOW_MS: u64 = 1_795_467_600_000;

/// Creates an event. There is one a second, from ten users, ten addresses and five severities.
pub fn event(tenant: &str, sequence: u64) -> ArchiveEntry {
    let time_ms = NOW_MS + sequence * 1000;
    let line = serde_json::json!({
        "time": time_ms, "class_uid": 3002, "activity_id": 1, "severity_id": sequence % 5,
        "user": {"name": format!("U{}", sequence % 10)}, "src_endpoint": {"ip": format!("10.0.0.{}", sequence % 10)},
        "device": {"hostname": "Web-1"}, "message": format!("event number {sequence} of {tenant}"),
        "unmapped": {"n": sequence},
    });
    let position = Some(Position { stream: "events/eu".into(), sequence });
    let bytes = line.to_string().into();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: time_ms + 10, position, bytes };
    ArchiveEntry { tenant: tenant.into(), source: raw.source, event: normalise(&raw).unwrap() }
}

/// Creates an audit log entry.
pub fn audit_entry(tenant: &str, sequence: u64) -> ArchiveEntry {
    audit_entry_for(tenant, sequence, "record.view", &format!("records/{sequence}"))
}

/// Creates an audit log entry about an action on a resource.
pub fn audit_entry_for(tenant: &str, sequence: u64, action: &str, resource: &str) -> ArchiveEntry {
    let time_ms = NOW_MS + sequence * 1000;
    let line = serde_json::json!({
        "time_ms": time_ms, "region": "eu", "node": "eu-1", "group": 0, "tenant": tenant, "user": "ann",
        "action": action, "outcome": "success", "resource": resource,
    });
    let position = Some(Position { stream: "audit/eu-0".into(), sequence });
    let raw = RawEvent { source: SourceKind::Audit, received_ms: time_ms, position, bytes: line.to_string().into() };
    ArchiveEntry { tenant: tenant.into(), source: raw.source, event: normalise(&raw).unwrap() }
}

/// Creates an archive with `count` events of acme in files.
pub fn archive_with_events(root: &Path, count: u64) -> LocalArchive {
    let archive = LocalArchive::open(root).unwrap();
    for sequence in 0..count {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    archive
}

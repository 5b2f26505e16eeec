//! An archive with a few events.

use archive::{ArchiveEntry, LocalArchive};
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};

/// The evening of 2026-11-23.
pub const NOW_MS: u64 = 1_795_467_600_000;
/// The number of events of each tenant.
const EVENTS: u64 = 20;

/// Creates an archive with events of each tenant that contain the tenant's word. They are not in a file yet.
pub fn create_archive(tenants: &[(&str, &str)]) -> LocalArchive {
    // The folder must exist until the process ends, which the fuzzer decides.
    let folder = tempfile::tempdir().expect("a temporary folder can be created").keep();
    let archive = LocalArchive::open(&folder).expect("an archive opens in an empty folder");
    for ((tenant, word), tenant_index) in tenants.iter().zip(0_u64..) {
        for sequence in tenant_index * EVENTS..(tenant_index + 1) * EVENTS {
            archive.append("events/eu", sequence, Some(sample_entry(tenant, word, sequence)), NOW_MS);
        }
    }
    archive
}

fn sample_entry(tenant: &str, word: &str, sequence: u64) -> ArchiveEntry {
    let time_ms = NOW_MS + sequence * 1_000;
    let line = serde_json::json!({
        "time": time_ms, "class_uid": 3002, "activity_id": 1, "severity_id": sequence % 5,
        "user": {"name": format!("U{}", sequence % 10)}, "src_endpoint": {"ip": format!("10.0.0.{}", sequence % 10)},
        "message": word, "unmapped": {"n": sequence},
    });
    let position = Some(Position { stream: "events/eu".into(), sequence });
    let bytes = line.to_string().into();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: time_ms, position, bytes };
    ArchiveEntry {
        tenant: tenant.into(),
        source: raw.source,
        event: normalise(&raw).expect("the sample event is valid"),
    }
}

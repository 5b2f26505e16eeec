//! Measures the archive: events written per second, bytes per event, and the time that searches take.
//!
//! Run it with `cargo run --release -p search --example measure -- [EVENTS]`. It generates one event a millisecond, of
//! about 400 bytes, from 1,000 users and 10,000 addresses.

use archive::query::{QueryText, SearchLimits, SearchProgress, SearchQuery};
use archive::{Archive, ArchiveEntry, LocalArchive, Span, Tenants};
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

const START_MS: u64 = 1_795_467_600_000;

fn generate_event(sequence: u64) -> RawEvent {
    let time_ms = START_MS + sequence;
    // The numbers are scattered, but the same in every run.
    let hash = sequence.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20;
    let action = ["login", "record.view", "record.put", "login.failed"][usize::try_from(hash % 4).unwrap_or(0)];
    let line = format!(
        r#"{{"v":1,"time_ms":{time_ms},"region":"eu","node":"eu-{}","group":{},"action":"{action}","outcome":"success","tenant":"acme","user":"user-{}","session":"{hash:016x}","address":"10.{}.{}.{}","resource":"tenants/acme/tables/orders/records/o-{}","fields":["state","total"],"request_id":"{:032x}"}}"#,
        hash % 3 + 1,
        hash % 4,
        hash % 1000,
        hash % 10_000 / 2500,
        hash % 10_000 / 50 % 50,
        hash % 50,
        hash % 100_000,
        u128::from(hash) << 40 | u128::from(sequence),
    );
    let position = Some(Position { stream: "audit/eu-0".into(), sequence });
    RawEvent { source: SourceKind::Audit, received_ms: time_ms, position, bytes: line.into() }
}

#[expect(clippy::disallowed_methods, reason = "a measurement reads a clock")]
fn timed<T>(label: &str, work: impl FnOnce() -> T) -> (T, f64) {
    let started = std::time::Instant::now();
    let value = work();
    let seconds = started.elapsed().as_secs_f64();
    println!("{label:<60} {seconds:9.3} s");
    (value, seconds)
}

fn main() {
    let count: u64 = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(1_000_000);
    let folder = std::env::temp_dir().join(format!("archive-measure-{}", std::process::id()));
    let archive = LocalArchive::open(&folder).expect("cannot create the archive folder");
    let (raw_bytes, seconds) = timed(&format!("{count} events: normalise, sort, compress, sync"), || {
        let mut raw_bytes = 0;
        for sequence in 0..count {
            let raw = generate_event(sequence);
            raw_bytes += raw.bytes.len() as u64;
            let event = normalise(&raw).expect("cannot parse the generated event");
            archive.append(
                "audit/eu-0",
                sequence,
                Some(ArchiveEntry { tenant: "acme".into(), source: raw.source, event }),
                START_MS,
            );
            if archive.is_buffer_full() {
                archive.flush_to_disk().expect("cannot write an archive file");
            }
        }
        archive.flush_to_disk().expect("cannot write an archive file");
        raw_bytes
    });
    println!("{:<60} {:9.0} events/s", "", count as f64 / seconds);
    let bytes_per_event = |archive: &Archive| archive.size_bytes() as f64 / count as f64;
    println!(
        "raw {:.0} bytes an event, in {} files {:.0}",
        raw_bytes as f64 / count as f64,
        archive.files().len(),
        bytes_per_event(&archive)
    );
    timed("compact", || archive.compact(u64::MAX / 4, || true).expect("cannot compact the archive"));
    println!("in {} files {:.0} bytes an event", archive.files().len(), bytes_per_event(&archive));
    for text in [
        QueryText::Text("address:10.3.7.1".into()),
        QueryText::Text("address:192.0.2.1".into()),
        QueryText::Text("user:user-77 operation:login.failed".into()),
        QueryText::Text("unmapped.node:eu-2 user:user-77".into()),
        QueryText::Text("\"o-4711\"".into()),
        QueryText::Sql(
            "SELECT user_name, count(*) AS n FROM events GROUP BY 1 ORDER BY 2 DESC LIMIT 10".into(),
            Default::default(),
        ),
    ] {
        let progress = Arc::new(SearchProgress::default());
        let query = SearchQuery {
            tenants: Tenants::one("acme"),
            audit: Tenants::All.into(),
            span: Span::ALL,
            text: text.clone(),
            rows_max: 1000,
        };
        let (result, _) = timed(&format!("{text:?}").chars().take(58).collect::<String>(), || {
            search::run(archive.snapshot(&query.tenants, query.span), &query, SearchLimits::default(), &progress)
                .expect("search failed")
        });
        println!("    {} rows, {} read", result.rows.len(), progress.rows_read.load(Ordering::Relaxed));
    }
    drop(archive);
    std::fs::remove_dir_all(&folder).expect("cannot remove the archive folder");
}

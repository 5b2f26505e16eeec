//! The pipeline's sink for Parquet files, behind the same checks.

use crate::COMPLIANCE;
use crate::proxy::Proxy;
use crate::server::SERVER;
use archive::export::{self, ExportRow};
use archive::row::ArchiveEntry;
use events::{RawEvent, SourceKind};
use pipeline::sink::parquet::ParquetSink;
use pipeline::sink::{BulkSink as _, SinkError};
use serde_json::json;
use std::sync::Arc;

#[tokio::test]
async fn parquet_sink_writes_to_locked_bucket_with_session_token() {
    SERVER.create_bucket("lake", COMPLIANCE);
    let proxy = Proxy::start();
    let key = SERVER.temporary_key("lake");
    let folder = tempfile::tempdir().unwrap();
    let write_file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), format!("{text}\n")).unwrap();
        folder.path().join(name)
    };
    let sink = |token: &str| {
        let config = json!({"bucket": {
            "url": format!("http://{}/lake/events", proxy.address),
            "key_id": write_file("id", &key.key_id),
            "key_secret": write_file("secret", &key.secret_key),
            "session_token": write_file("token", token),
        }});
        ParquetSink::open("lake", &serde_json::from_value(config).unwrap()).unwrap()
    };
    let bytes = r#"{"time":1795467600000,"user":{"name":"Ann"}}"#.into();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1_795_467_600_000, position: None, bytes };
    let entry =
        ArchiveEntry { tenant: "acme".into(), source: raw.source, event: events::normalise::normalise(&raw).unwrap() };
    let rows = Arc::new(vec![ExportRow { entry, line: None }]);

    let refused = sink("another token").put(&[], Arc::clone(&rows)).await;
    assert!(matches!(&refused, Err(SinkError::Temporary(reason)) if reason.contains("InvalidToken")), "{refused:?}");
    sink(key.token.as_ref().unwrap()).put(&[], Arc::clone(&rows)).await.unwrap();
    let expected = export::encode_files(&rows, false).unwrap().remove(0);
    let stored = SERVER.s3_request(&format!("GET /lake/events/{}", expected.path.replace('=', "%3D")), b"");
    assert_eq!((stored.header("x-amz-object-lock-mode"), &stored.body[..]), (Some("COMPLIANCE"), &expected.bytes[..]));
}

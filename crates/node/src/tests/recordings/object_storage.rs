//! Restrictions, erasures, holds and retention also apply to a recording that has moved to object storage.

use super::restricted::assert_restricted;
use super::*;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::tier::{Frames, ObjectTier, TierObject};
use bytes::Bytes;
use futures::StreamExt as _;
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use parking_lot::Mutex;
use recordings::copies::{ObjectStorage, OffloadPolicy};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

#[derive(Default)]
struct MemoryTier(Mutex<BTreeMap<BlobName, Bytes>>);

#[async_trait::async_trait]
impl ObjectTier for MemoryTier {
    async fn put(&self, name: BlobName, _: u64, frames: Frames) -> io::Result<()> {
        let bytes = frames.try_collect::<Vec<_>>().await?.concat();
        self.0.lock().insert(name, bytes.into());
        Ok(())
    }

    async fn get(&self, name: BlobName, range: Option<Range<u64>>) -> io::Result<Option<TierObject>> {
        Ok(self.0.lock().get(&name).map(|bytes| {
            let frame = range.map_or(bytes.clone(), |range| bytes.slice(range.start as usize..range.end as usize));
            TierObject { size: bytes.len() as u64, frames: futures::stream::iter([Ok(frame)]).boxed() }
        }))
    }

    async fn list(&self, after: &str) -> io::Result<Vec<BlobInfo>> {
        let objects = self.0.lock();
        let later = objects.iter().filter(|(name, _)| name.to_string().as_str() > after);
        let entry = |(name, bytes): (&BlobName, &Bytes)| BlobInfo {
            name: *name,
            size: bytes.len() as u64,
            written_ms: 0,
            is_stub: false,
        };
        Ok(later.map(entry).collect())
    }

    async fn remove(&self, names: &[BlobName]) -> io::Result<()> {
        self.0.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }

    fn location(&self) -> String {
        "memory".into()
    }
}

#[tokio::test(start_paused = true)]
async fn recordings_in_object_storage_obey_restrictions_erasure_and_retention() {
    let fixture = BucketFixture::start(2, lockable_bucket()).await;
    let store = Arc::new(MemoryTier::default());
    let objects = || store.0.lock().len();
    let register = async |change| {
        fixture
            .propose_control(ControlCommand::Register {
                tenant: TenantId::PLATFORM,
                changes: vec![change],
                draft: draft(),
            })
            .await
    };
    let required =
        EntryContent { kind: kind::SAFEGUARD.into(), id: safeguard::RECIPIENTS.into(), ..EntryContent::default() };
    register(RegisterChange::Put(required.clone())).await;
    let storage = ObjectStorage::new(Arc::clone(&store) as Arc<dyn ObjectTier>, OffloadPolicy::default());
    fixture.recordings(0).copies.set_object_storage(Some(storage));
    fixture.put(object_named("call"), b"one").await;
    fixture.put(with_subject("c-9", object_named("erased")), b"two").await;
    let admin = fixture.open_subject_request("call").await;
    fixture.recordings(0).configure_bucket(&admin, AUDIO, |_, limits| limits.move_out_days = Some(0)).await.unwrap();
    fixture.wait_for_files(2).await;
    sleep(MINUTE).await;
    assert_eq!(objects(), 0, "the store names no recipient");
    register(RegisterChange::Close(required.key())).await;
    let has_moved = || fixture.files[0].contents().iter().all(|(_, bytes)| bytes.is_empty());
    wait_for("both have moved", async || (objects() == 2 && has_moved()).then_some(())).await;

    fixture.run_subject_step(&admin, json!({"step": "restrict"})).await;
    assert_restricted(fixture.get(0, "call").await);
    fixture.run_subject_step(&admin, json!({"step": "lift"})).await;
    assert_eq!(fixture.get(0, "call").await.unwrap(), b"one");

    let erasure = NewErasure { subjects: vec!["c-9".into()], ..NewErasure::default() };
    fixture.nodes[0].topics.retention.request_erasure(&admin, ACME, erasure).await.unwrap();
    wait_for("the erased object is deleted", async || (objects() == 1).then_some(())).await;

    fixture.change_retention(RetentionChange::Hold(fixture.tenant, Some("file 7".into()))).await;
    fixture.change_retention(RetentionChange::Table(fixture.tenant, fixture.bucket, Some(30_000))).await;
    sleep(2 * MINUTE).await;
    assert_eq!(objects(), 1);
    fixture.change_retention(RetentionChange::Hold(fixture.tenant, None)).await;
    wait_for("the expired object is deleted", async || (objects() == 0).then_some(())).await;
    fixture.stop().await;
}

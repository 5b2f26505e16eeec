//! Quotas, lifecycle rules, the rotation of the key, and deletions that race.

use super::*;
use model::bucket::{BucketLimits, LifecycleRule};
use model::duration::DAY_MS;
use recordings::row::{Content, Layout, Row, VersionBody};
use recordings::rows::{BucketRows, RowWrite};

impl BucketFixture {
    fn rows(&self, region: usize) -> BucketRows<'_> {
        BucketRows::for_tenant_id(self.node(region), self.tenant, self.bucket).unwrap()
    }

    async fn rewrite(&self, versions: impl IntoIterator<Item = Version>) {
        let ops = versions.into_iter().map(|version| Row::Version(version).to_op(self.bucket, None)).collect();
        self.rows(0).write(RowWrite { ops, ..RowWrite::default() }).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn storage_quota_includes_stored_recordings_and_running_uploads() {
    let fixture = BucketFixture::start(2, BucketSettings::default()).await;
    fixture.put(object_named("a"), &[1; 4_000]).await;
    fixture
        .propose_control(ControlCommand::SetStorageQuota {
            tenant: fixture.tenant,
            quota: Default::default(),
            stored_bytes: 10_000,
            draft: draft(),
        })
        .await;
    fixture.wait_for_files(1).await;
    let start_upload = async |region, size| {
        fixture.recordings(region).open_writer(&fixture.open_bucket(region, Action::RecordWrite).await, size).await
    };
    assert_eq!(start_upload(1, Some(7_000)).await.err(), Some(Error::OverQuota));
    let running = start_upload(0, Some(4_000)).await.unwrap();
    assert_eq!(start_upload(0, Some(4_000)).await.err(), Some(Error::OverQuota));
    drop(running);
    let mut first = start_upload(0, None).await.unwrap();
    let mut second = start_upload(0, None).await.unwrap();
    first.write(&[2; 4_000]).await.unwrap();
    assert_eq!(second.write(&[2; 4_000]).await, Err(Error::OverQuota));
    drop((first, second));
    fixture.delete("a").await;
    fixture.put(object_named("b"), &[1; 9_000]).await;
    let hold = |reason: Option<&str>| RetentionChange::Hold(fixture.tenant, reason.map(Into::into));
    fixture.change_retention(hold(Some("file 7"))).await;
    fixture.delete("b").await;
    sleep(2 * MINUTE).await;
    fixture.change_retention(hold(None)).await;
    sleep(MINUTE).await;
    fixture.put(object_named("c"), &[1; 9_000]).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn erasure_deletes_recordings_whose_data_subject_was_added_later() {
    let fixture = BucketFixture::start(2, lockable_bucket()).await;
    let from = fixture.open_bucket(0, Action::RecordRead).await;
    let to = fixture.open_bucket(0, Action::RecordWrite).await;
    for (source, name) in [("call", "call"), ("greeting", "greeting-for-c-9")] {
        let writer = fixture.upload_bytes(&to, b"one").await;
        let writer = writer.with_source(&from, &fixture.put(object_named(source), b"one").await);
        let object = with_subject("c-9", object_named(name));
        fixture
            .recordings(0)
            .put_object(&fixture.agents[0], &to, object, &Precondition::Unconditional, writer)
            .await
            .unwrap();
    }
    fixture.put(with_subject("c-1,c-1,c-1", object_named("conference")), b"two").await;
    fixture.wait_for_files(5).await;
    let remote_bucket = fixture.open_bucket(1, Action::RecordWrite).await;
    let add = async |subjects| {
        fixture.recordings(1).add_subjects(&fixture.agents[1], &remote_bucket, ("conference", None), subjects).await
    };
    assert!(matches!(add((0..16).map(|number| number.to_string()).collect()).await, Err(Error::Invalid(_))));
    add(vec!["c-9".into()]).await.unwrap();
    let admin = fixture.log_in_admin("tia", fixture.tenant, Role::TenantAdmin).await;
    let erasure = NewErasure { subjects: vec!["c-9".into()], ..NewErasure::default() };
    fixture.nodes[0].topics.retention.request_erasure(&admin, ACME, erasure).await.unwrap();
    assert_eq!(fixture.version_names(0).await, ["greeting"]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lifecycle_rules_purge_unlocked_versions() {
    let fixture = BucketFixture::start(1, lockable_bucket()).await;
    let locked = fixture.locked_object("tmp/locked", 99 * MINUTE);
    let ages = [("tmp/old", 4), ("tmp/new", 2), ("old", 99), ("three", 99), ("three", 11), ("three", 9)];
    for (object, days) in ages.map(|(name, days)| (object_named(name), days)).into_iter().chain([(locked, 4)]) {
        let version = fixture.put(object, b"x").await;
        fixture.rewrite([Version { created_ms: version.created_ms - days * DAY_MS, ..version }]).await;
    }
    let rule = |prefix: &str, expire_days, days| LifecycleRule {
        id: prefix.into(),
        prefix: prefix.into(),
        is_enabled: prefix != "old",
        expire_days,
        noncurrent_days: Some(days),
        ..LifecycleRule::default()
    };
    let lifecycle = vec![rule("tmp/", Some(3), 1), rule("", None, 10), rule("old", Some(1), 1)];
    let admin = fixture.log_in_admin("tom", fixture.tenant, Role::TenantAdmin).await;
    assert!(
        fixture
            .recordings(0)
            .configure_bucket(&admin, AUDIO, |_, limits| limits.lifecycle.clone_from(&lifecycle))
            .await
            .is_err()
    );
    let changes = vec![
        TableChange::SetBucket(lockable_bucket()),
        TableChange::SetBucketLimits(BucketLimits { lifecycle, longest_lock_days: Some(1), move_out_days: None }),
    ];
    fixture
        .propose_control(ControlCommand::ChangeTable {
            tenant: fixture.tenant,
            table: fixture.bucket,
            version: 1,
            changes,
            draft: draft(),
        })
        .await;
    sleep(2 * MINUTE).await;
    assert_eq!(fixture.version_names(0).await, ["old", "three", "three", "tmp/locked", "tmp/new"]);
    let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
    assert_eq!(
        [24, 25].map(|hours| fixture
            .recordings(0)
            .check_object(&bucket, &fixture.locked_object("a", hours * 60 * MINUTE))
            .is_ok()),
        [true, false]
    );
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn tenant_key_rotation_rewraps_every_recording() {
    let fixture = BucketFixture::start(2, lockable_bucket()).await;
    for number in 0..70 {
        fixture.put(fixture.locked_object(&number.to_string(), MINUTE), &[number]).await;
    }
    let recordings = fixture.recordings(0);
    let requester = &fixture.agents[0];
    let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
    let upload = recordings.create_upload(requester, &bucket, object_named("parts")).await.unwrap();
    let part = recordings
        .put_part(requester, &bucket, (&upload, 1), None, fixture.upload_bytes(&bucket, b"part").await)
        .await
        .unwrap();
    let completion = recordings
        .prepare_completion(&bucket, "parts", &upload.id.to_string(), &[(1, hex::encode(part.md5))])
        .await
        .unwrap();
    recordings.complete_upload(requester, &bucket, completion, None, &Precondition::Unconditional).await.unwrap();
    assert!(recordings.rotate_key(requester, None).await.is_err());
    let admin = fixture.log_in_admin("tom", fixture.tenant, Role::TenantAdmin).await;
    let mut position = None;
    while let Some(next) = recordings.rotate_key(&admin, position.as_deref()).await.unwrap() {
        position = Some(next);
    }
    fixture.put(object_named("new"), b"x").await;
    fixture.wait_for_files(72).await;
    let (rows, _) = fixture.rows(1).page_by_key(None, 100).await.unwrap();
    let keys: BTreeSet<_> = rows.iter().filter_map(Row::blob).map(|(_, blob)| blob.tenant_key).collect();
    assert!(keys.len() == 1 && !keys.contains(&part.blob.tenant_key));
    assert_eq!(
        (fixture.get(1, "69").await.unwrap(), fixture.get(1, "parts").await.unwrap()),
        (vec![69], b"part".into())
    );
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn recording_with_missing_encryption_key_is_unavailable() {
    let fixture = BucketFixture::start(2, BucketSettings::default()).await;
    let mut version = fixture.put(object_named("a"), b"x").await;
    let VersionBody::Content(Content { layout: Layout::Whole(blob), .. }) = &mut version.body else {
        panic!("{version:?}")
    };
    blob.tenant_key = blobs::Id([0; 16]);
    fixture.rewrite([version]).await;
    let read = fixture.get(0, "a").await;
    assert!(matches!(read, Err(Error::Problem(api::Problem::Unavailable { .. }))), "{read:?}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn later_deletion_wins_over_concurrent_upload() {
    let fixture = BucketFixture::start(3, BucketSettings::default()).await;
    fixture.put(object_named("a"), b"first").await;
    fixture.wait_for_files(1).await;
    fixture.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    let bucket = fixture.open_bucket(1, Action::RecordWrite).await;
    let writer = fixture.recordings(1).open_writer(&bucket, None).await.unwrap();
    fixture
        .recordings(1)
        .put_object(&fixture.agents[1], &bucket, object_named("a"), &Precondition::Unconditional, writer)
        .await
        .unwrap();
    sleep(MINUTE / 6).await;
    fixture.delete("a").await;
    sleep(MINUTE / 2).await;
    fixture.network.heal_all();
    sleep(2 * MINUTE).await;
    for region in 0..2 {
        assert!(fixture.rows(region).page_by_key(None, 9).await.unwrap().0.is_empty());
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bucket_with_locked_object_is_not_purged_after_being_dropped() {
    use store::retention::RecordingBuckets as _;
    let fixture = BucketFixture::start(3, lockable_bucket()).await;
    let marker = Version { body: VersionBody::Marker, ..fixture.put(object_named("a"), b"x").await };
    for batch in 0..110_u128 {
        fixture
            .rewrite(
                (0..100)
                    .map(|offset| Version { id: blobs::Id((batch * 100 + offset).to_be_bytes()), ..marker.clone() }),
            )
            .await;
    }
    fixture
        .rewrite([Version { id: blobs::Id([0xff; 16]), lock: Lock { is_held: true, retention: None }, ..marker }])
        .await;
    let tenant = fixture.rows(0).tenant;
    let search = async || fixture.recordings(0).is_locked(&tenant, fixture.bucket).await;
    // The request has used up its time after the first pages.
    let mut slow_search = Box::pin(search());
    assert!(tokio::time::timeout(Duration::ZERO, &mut slow_search).await.is_err());
    sleep(Duration::from_secs(3)).await;
    let refusal = slow_search.await.unwrap_err().to_string();
    assert!(refusal.contains("searched for locks"), "{refusal}");
    assert!(search().await.unwrap());

    fixture.change_retention(RetentionChange::Period(RetentionKind::DroppedTables, 1_000)).await;
    fixture
        .propose_control(ControlCommand::DropTable { tenant: fixture.tenant, table: fixture.bucket, draft: draft() })
        .await;
    sleep(3 * MINUTE).await;
    let restore = ControlCommand::RestoreTable { tenant: fixture.tenant, name: AUDIO.into(), draft: draft() };
    assert!(matches!(fixture.propose_control(restore).await, ControlOutcome::Table(_)));
    fixture.stop().await;
}

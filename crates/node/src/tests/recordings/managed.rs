//! Quotas, lifecycle rules, the rotation of the key, and deletions that race.

use super::*;
use model::bucket::{BucketLimits, LifecycleRule};
use model::duration::DAY_MS;
use recordings::row::{Content, Layout, Row, VersionBody};
use recordings::rows::{BucketRows, RowWrite};

impl Exchange {
    fn rows(&self, at: usize) -> BucketRows<'_> {
        BucketRows::for_tenant_id(self.node(at), self.tenant, self.bucket).unwrap()
    }

    async fn rewrite(&self, versions: impl IntoIterator<Item = Version>) {
        let ops = versions.into_iter().map(|version| Row::Version(version).to_op(self.bucket, None)).collect();
        self.rows(0).write(RowWrite { ops, ..RowWrite::default() }).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_quota_counts_stored_running_and_unannounced_bytes_until_they_are_gone() {
    let pbx = Exchange::start(2, BucketSettings::default()).await;
    pbx.put(named("a"), &[1; 4_000]).await;
    pbx.control(ControlCommand::SetStorageQuota {
        tenant: pbx.tenant,
        quota: Default::default(),
        stored_bytes: 10_000,
        draft: draft(),
    })
    .await;
    pbx.has_files(1).await;
    let begin = async |at, size| pbx.topic(at).open_writer(&pbx.open(at, Action::RecordWrite).await, size).await;
    assert_eq!(begin(1, Some(7_000)).await.err(), Some(Error::OverQuota));
    let running = begin(0, Some(4_000)).await.unwrap();
    assert_eq!(begin(0, Some(4_000)).await.err(), Some(Error::OverQuota));
    drop(running);
    let mut one = begin(0, None).await.unwrap();
    let mut other = begin(0, None).await.unwrap();
    one.write(&[2; 4_000]).await.unwrap();
    assert_eq!(other.write(&[2; 4_000]).await, Err(Error::OverQuota));
    drop((one, other));
    pbx.delete("a").await;
    pbx.put(named("b"), &[1; 9_000]).await;
    let hold = |why: Option<&str>| RetentionChange::Hold(pbx.tenant, why.map(Into::into));
    pbx.retain(hold(Some("file 7"))).await;
    pbx.delete("b").await;
    sleep(2 * MINUTE).await;
    pbx.retain(hold(None)).await;
    sleep(MINUTE).await;
    pbx.put(named("c"), &[1; 9_000]).await;
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_subject_that_was_added_in_place_or_by_a_copy_erases_the_first_upload() {
    let pbx = Exchange::start(2, lockable()).await;
    let from = pbx.open(0, Action::RecordRead).await;
    let to = pbx.open(0, Action::RecordWrite).await;
    for (source, name) in [("call", "call"), ("greeting", "greeting-for-c-9")] {
        let incoming = pbx.send(&to, b"one").await;
        let incoming = incoming.with_source(&from, &pbx.put(named(source), b"one").await);
        let new = of_subject("c-9", named(name));
        pbx.topic(0).put_object(&pbx.agents[0], &to, new, &Precondition::Unconditional, incoming).await.unwrap();
    }
    pbx.put(of_subject("c-1,c-1,c-1", named("conference")), b"two").await;
    pbx.has_files(5).await;
    let away = pbx.open(1, Action::RecordWrite).await;
    let add = async |subjects| pbx.topic(1).add_subjects(&pbx.agents[1], &away, ("conference", None), subjects).await;
    assert!(matches!(add((0..16).map(|one| one.to_string()).collect()).await, Err(Error::Invalid(_))));
    add(vec!["c-9".into()]).await.unwrap();
    let admin = pbx.administrator("tia", pbx.tenant, Role::TenantAdmin).await;
    let erasure = NewErasure { subjects: vec!["c-9".into()], ..NewErasure::default() };
    pbx.nodes[0].topics.retention.request_erasure(&admin, ACME, erasure).await.unwrap();
    assert_eq!(pbx.versions(0).await, ["greeting"]);
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lifecycle_rules_purge_by_prefix_and_successor_and_spare_locks() {
    let pbx = Exchange::start(1, lockable()).await;
    let locked = pbx.locked("tmp/locked", 99 * MINUTE);
    let ages = [("tmp/old", 4), ("tmp/new", 2), ("old", 99), ("three", 99), ("three", 11), ("three", 9)];
    for (new, days) in ages.map(|(name, days)| (named(name), days)).into_iter().chain([(locked, 4)]) {
        let version = pbx.put(new, b"x").await;
        pbx.rewrite([Version { created_ms: version.created_ms - days * DAY_MS, ..version }]).await;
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
    let admin = pbx.administrator("tom", pbx.tenant, Role::TenantAdmin).await;
    assert!(
        pbx.topic(0)
            .configure_bucket(&admin, AUDIO, |_, limits| limits.lifecycle.clone_from(&lifecycle))
            .await
            .is_err()
    );
    let changes = vec![
        TableChange::SetBucket(lockable()),
        TableChange::SetBucketLimits(BucketLimits { lifecycle, longest_lock_days: Some(1), move_out_days: None }),
    ];
    pbx.control(ControlCommand::ChangeTable {
        tenant: pbx.tenant,
        table: pbx.bucket,
        version: 1,
        changes,
        draft: draft(),
    })
    .await;
    sleep(2 * MINUTE).await;
    assert_eq!(pbx.versions(0).await, ["old", "three", "three", "tmp/locked", "tmp/new"]);
    let bucket = pbx.open(0, Action::RecordWrite).await;
    assert_eq!(
        [24, 25].map(|hours| pbx.topic(0).check_object(&bucket, &pbx.locked("a", hours * 60 * MINUTE)).is_ok()),
        [true, false]
    );
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn after_a_rotation_no_row_needs_the_old_key() {
    let pbx = Exchange::start(2, lockable()).await;
    for number in 0..70 {
        pbx.put(pbx.locked(&number.to_string(), MINUTE), &[number]).await;
    }
    let topic = pbx.topic(0);
    let who = &pbx.agents[0];
    let bucket = pbx.open(0, Action::RecordWrite).await;
    let upload = topic.create_upload(who, &bucket, named("parts")).await.unwrap();
    let part = topic.put_part(who, &bucket, (&upload, 1), None, pbx.send(&bucket, b"part").await).await.unwrap();
    let all = topic
        .prepare_completion(&bucket, "parts", &upload.id.to_string(), &[(1, hex::encode(part.md5))])
        .await
        .unwrap();
    topic.complete_upload(who, &bucket, all, None, &Precondition::Unconditional).await.unwrap();
    assert!(topic.rotate_key(who, None).await.is_err());
    let admin = pbx.administrator("tom", pbx.tenant, Role::TenantAdmin).await;
    let mut position = None;
    while let Some(next) = topic.rotate_key(&admin, position.as_deref()).await.unwrap() {
        position = Some(next);
    }
    pbx.put(named("new"), b"x").await;
    pbx.has_files(72).await;
    let (rows, _) = pbx.rows(1).page_by_key(None, 100).await.unwrap();
    let keys: BTreeSet<_> = rows.iter().filter_map(Row::blob).map(|(_, blob)| blob.tenant_key).collect();
    assert!(keys.len() == 1 && !keys.contains(&part.blob.tenant_key));
    assert_eq!((pbx.get(1, "69").await.unwrap(), pbx.get(1, "parts").await.unwrap()), (vec![69], b"part".into()));
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_recording_whose_key_has_not_arrived_is_unavailable() {
    let pbx = Exchange::start(2, BucketSettings::default()).await;
    let mut version = pbx.put(named("a"), b"x").await;
    let VersionBody::Content(Content { layout: Layout::Whole(blob), .. }) = &mut version.body else {
        panic!("{version:?}")
    };
    blob.tenant_key = blobs::Id([0; 16]);
    pbx.rewrite([version]).await;
    let read = pbx.get(0, "a").await;
    assert!(matches!(read, Err(Error::Problem(api::Problem::Unavailable { .. }))), "{read:?}");
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_a_later_deletion_hides_does_not_return() {
    let pbx = Exchange::start(3, BucketSettings::default()).await;
    pbx.put(named("a"), b"first").await;
    pbx.has_files(1).await;
    pbx.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    let bucket = pbx.open(1, Action::RecordWrite).await;
    let incoming = pbx.topic(1).open_writer(&bucket, None).await.unwrap();
    pbx.topic(1).put_object(&pbx.agents[1], &bucket, named("a"), &Precondition::Unconditional, incoming).await.unwrap();
    sleep(MINUTE / 6).await;
    pbx.delete("a").await;
    sleep(MINUTE / 2).await;
    pbx.network.heal_all();
    sleep(2 * MINUTE).await;
    for at in 0..2 {
        assert!(pbx.rows(at).page_by_key(None, 9).await.unwrap().0.is_empty());
    }
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_search_for_locks_resumes_and_a_bucket_that_they_keep_can_be_restored() {
    use store::retention::RecordingBuckets as _;
    let pbx = Exchange::start(3, lockable()).await;
    let one = Version { body: VersionBody::Marker, ..pbx.put(named("a"), b"x").await };
    for batch in 0..110_u128 {
        pbx.rewrite((0..100).map(|at| Version { id: blobs::Id((batch * 100 + at).to_be_bytes()), ..one.clone() }))
            .await;
    }
    pbx.rewrite([Version { id: blobs::Id([0xff; 16]), lock: Lock { is_held: true, retention: None }, ..one }]).await;
    let tenant = pbx.rows(0).tenant;
    let search = async || pbx.topic(0).is_locked(&tenant, pbx.bucket).await;
    // The request has used up its time after the first pages.
    let mut first = Box::pin(search());
    assert!(tokio::time::timeout(Duration::ZERO, &mut first).await.is_err());
    sleep(Duration::from_secs(3)).await;
    let refusal = first.await.unwrap_err().to_string();
    assert!(refusal.contains("searched for locks"), "{refusal}");
    assert!(search().await.unwrap());

    pbx.retain(RetentionChange::Period(RetentionKind::DroppedTables, 1_000)).await;
    pbx.control(ControlCommand::DropTable { tenant: pbx.tenant, table: pbx.bucket, draft: draft() }).await;
    sleep(3 * MINUTE).await;
    let restore = ControlCommand::RestoreTable { tenant: pbx.tenant, name: AUDIO.into(), draft: draft() };
    assert!(matches!(pbx.control(restore).await, ControlOutcome::Table(_)));
    pbx.stop().await;
}

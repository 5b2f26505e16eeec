//! Restrictions and subjects stay with a recording through writes, copies and races.

use super::*;
use serde_json::{Value, json};

#[track_caller]
pub(super) fn assert_restricted<T>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::Problem(api::Problem::NotInstructed { .. }))), "{:?}", result.err());
}

impl BucketFixture {
    /// Opens a request with the recording of this name. Returns an administrator.
    pub(super) async fn open_subject_request(&self, name: &str) -> Requester {
        let admin = self.log_in_admin("tia", self.tenant, Role::TenantAdmin).await;
        let request = serde_json::from_value(json!({"id": "ticket", "right": "restriction", "owner": "ann"})).unwrap();
        self.nodes[0].topics.subjects.open(&admin, request).await.unwrap();
        self.run_subject_step(&self.agents[0], json!({"step": "add", "records": {AUDIO: [name]}})).await;
        admin
    }

    pub(super) async fn run_subject_step(&self, requester: &Requester, step: Value) {
        self.nodes[0]
            .topics
            .subjects
            .handle_step(requester, "ticket", serde_json::from_value(step).unwrap())
            .await
            .unwrap();
    }

    async fn overwrite(&self, region: usize, name: &str) -> Result<Version, Error> {
        let bucket = self.open_bucket(region, Action::RecordWrite).await;
        let writer = self.recordings(region).open_writer(&bucket, Some(0)).await?;
        self.recordings(region)
            .put_object(&self.agents[region], &bucket, object_named(name), &Precondition::Unconditional, writer)
            .await
    }

    async fn move_in_parts(&self, source: &Version, object: NewObject) -> Version {
        let recordings = self.recordings(0);
        let requester = &self.agents[0];
        let bucket = self.open_bucket(0, Action::RecordWrite).await;
        let upload = recordings.create_upload(requester, &bucket, object).await.unwrap();
        let id = upload.id.to_string();
        let writer = self.upload_bytes(&bucket, b"one").await.with_source(&bucket, source);
        let part = recordings.put_part(requester, &bucket, (&upload, 1), None, writer).await.unwrap();
        let upload_metadata = recordings.find_upload(&bucket, &upload.name, &id).await.unwrap().metadata;
        assert!(
            source
                .content()
                .unwrap()
                .metadata
                .subjects()
                .all(|subject| upload_metadata.subjects().any(|inherited| inherited == subject))
        );
        let completion =
            recordings.prepare_completion(&bucket, &upload.name, &id, &[(1, hex::encode(part.md5))]).await.unwrap();
        self.delete(&source.name).await;
        recordings.complete_upload(requester, &bucket, completion, None, &Precondition::Unconditional).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn restricted_recording_cannot_be_overwritten_or_deleted() {
    for settings in [BucketSettings::default(), lockable_bucket()] {
        let fixture = BucketFixture::start(1, settings).await;
        let mut object = with_subject("c-9", object_named("call"));
        object.metadata.user.insert("caller".into(), "Ann".into());
        fixture.put(object, b"one").await;
        let admin = fixture.open_subject_request("call").await;
        let recordings = fixture.recordings(0);
        let requester = &fixture.agents[0];
        fixture.run_subject_step(&admin, json!({"step": "restrict"})).await;
        assert_restricted(fixture.overwrite(0, "call").await);
        assert_restricted(
            recordings.delete_object(requester, &fixture.open_bucket(0, Action::RecordDelete).await, "call").await,
        );
        let listing = ListRequest { limit: 1, ..ListRequest::default() };
        let listed = recordings
            .list_objects(requester, &fixture.open_bucket(0, Action::RecordRead).await, &listing)
            .await
            .unwrap();
        assert!(listed.items[0].content().unwrap().metadata.user.keys().eq([Metadata::SUBJECT]));
        let reader = fixture.log_in_admin("rita", fixture.tenant, Role::Reader).await;
        assert!(
            recordings
                .list_objects(&reader, &fixture.open_bucket(0, Action::RecordRead).await, &listing)
                .await
                .unwrap()
                .items
                .is_empty()
        );
        fixture.overwrite(0, "other").await.unwrap();
        fixture.run_subject_step(&admin, json!({"step": "lift"})).await;
        assert_eq!(fixture.get(0, "call").await.unwrap(), b"one");
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn write_concurrent_with_recording_restriction_deletes_no_file_until_lifted() {
    for deletes in [false, true] {
        let fixture = BucketFixture::start(3, BucketSettings::default()).await;
        fixture.put(object_named("call"), b"one").await;
        let admin = fixture.open_subject_request("call").await;
        fixture.wait_for_files(1).await;
        fixture.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
        fixture.propose_control(ControlCommand::Audit(draft())).await;
        fixture.run_subject_step(&admin, json!({"step": "restrict"})).await;
        sleep(MINUTE / 60).await;
        if deletes {
            fixture
                .recordings(1)
                .delete_object(&fixture.agents[1], &fixture.open_bucket(1, Action::RecordDelete).await, "call")
                .await
                .unwrap();
        } else {
            fixture.overwrite(1, "call").await.unwrap();
        }
        sleep(MINUTE / 60).await;
        fixture.network.heal_all();
        sleep(2 * MINUTE).await;
        fixture.wait_for_files(if deletes { 1 } else { 2 }).await;
        fixture.run_subject_step(&admin, json!({"step": "lift"})).await;
        sleep(62 * MINUTE).await;
        fixture.wait_for_files(usize::from(!deletes)).await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn restricting_or_erasing_recording_aborts_its_download() {
    for step in ["restrict", "erase"] {
        let fixture = BucketFixture::start(1, BucketSettings::default()).await;
        let version = fixture.put(object_named("call"), &vec![7; 4 << 20]).await;
        let admin = fixture.open_subject_request("call").await;
        let bucket = fixture.open_bucket(0, Action::RecordRead).await;
        let mut download =
            fixture.recordings(0).listen(&fixture.agents[0], &bucket, &version, 0..4 << 20, "api").await.unwrap();
        download.try_next().await.unwrap();
        fixture.run_subject_step(&admin, json!({"step": step})).await;
        assert!(download.try_next().await.is_err(), "{step}");
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn renamed_recording_keeps_its_data_protection_metadata() {
    let fixture = BucketFixture::start(1, BucketSettings::default()).await;
    let first = fixture.put(with_subject("c-9", object_named("first")), b"one").await;
    fixture.get(0, "first").await.unwrap();
    let second = fixture.move_in_parts(&first, with_subject("c-1", object_named("second"))).await;
    let admin = fixture.open_subject_request("second").await;
    let readers = fixture.nodes[0].topics.subjects.list_readers(&admin, "ticket", None).await.unwrap().readers;
    assert!(readers.iter().any(|reader| reader.route == "listen" && reader.account == "ann"), "{readers:?}");
    let third = fixture.move_in_parts(&second, object_named("third")).await;
    assert!(third.content().unwrap().metadata.subjects().eq(["c-1", "c-9"]));
    fixture.run_subject_step(&admin, json!({"step": "restrict"})).await;
    assert_restricted(fixture.get(0, "third").await);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn data_subject_restriction_freezes_pending_multipart_upload() {
    let fixture = BucketFixture::start(1, BucketSettings::default()).await;
    fixture.put(object_named("call"), b"one").await;
    let recordings = fixture.recordings(0);
    let requester = &fixture.agents[0];
    let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
    let upload = recordings
        .create_upload(requester, &bucket, with_subject("ann@example.com", object_named("open")))
        .await
        .unwrap();
    let part = recordings
        .put_part(requester, &bucket, (&upload, 1), None, fixture.upload_bytes(&bucket, b"two").await)
        .await
        .unwrap();
    let admin = fixture.open_subject_request("call").await;
    let id = upload.id.to_string();
    fixture.run_subject_step(requester, json!({"step": "find", "values": ["ann@example.com"]})).await;
    fixture.run_subject_step(&admin, json!({"step": "restrict"})).await;
    let complete = async || {
        let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
        let completion = recordings.prepare_completion(&bucket, "open", &id, &[(1, hex::encode(part.md5))]).await?;
        recordings.complete_upload(requester, &bucket, completion, None, &Precondition::Unconditional).await
    };
    assert_restricted(complete().await);
    assert_restricted(
        recordings.abort_upload(requester, &fixture.open_bucket(0, Action::RecordWrite).await, "open", &id).await,
    );
    fixture.run_subject_step(&admin, json!({"step": "lift"})).await;
    complete().await.unwrap();
    fixture.stop().await;
}

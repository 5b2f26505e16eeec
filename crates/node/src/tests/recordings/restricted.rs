//! Restrictions and subjects stay with a recording through writes, copies and races.

use super::*;
use serde_json::{Value, json};

#[track_caller]
pub(super) fn assert_restricted<T>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::Problem(api::Problem::NotInstructed { .. }))), "{:?}", result.err());
}

impl Exchange {
    /// Opens a request with the recording of this name. Returns an administrator.
    pub(super) async fn request_for(&self, name: &str) -> Requester {
        let admin = self.administrator("tia", self.tenant, Role::TenantAdmin).await;
        let new = serde_json::from_value(json!({"id": "ticket", "right": "restriction", "owner": "ann"})).unwrap();
        self.nodes[0].topics.subjects.open(&admin, new).await.unwrap();
        self.take_step(&self.agents[0], json!({"step": "add", "records": {AUDIO: [name]}})).await;
        admin
    }

    pub(super) async fn take_step(&self, who: &Requester, step: Value) {
        self.nodes[0].topics.subjects.handle_step(who, "ticket", serde_json::from_value(step).unwrap()).await.unwrap();
    }

    async fn overwrite(&self, at: usize, name: &str) -> Result<Version, Error> {
        let bucket = self.open(at, Action::RecordWrite).await;
        let incoming = self.topic(at).open_writer(&bucket, Some(0)).await?;
        self.topic(at).put_object(&self.agents[at], &bucket, named(name), &Precondition::Unconditional, incoming).await
    }

    async fn move_in_parts(&self, source: &Version, new: NewObject) -> Version {
        let topic = self.topic(0);
        let who = &self.agents[0];
        let bucket = self.open(0, Action::RecordWrite).await;
        let upload = topic.create_upload(who, &bucket, new).await.unwrap();
        let id = upload.id.to_string();
        let incoming = self.send(&bucket, b"one").await.with_source(&bucket, source);
        let part = topic.put_part(who, &bucket, (&upload, 1), None, incoming).await.unwrap();
        let open = topic.find_upload(&bucket, &upload.name, &id).await.unwrap().metadata;
        assert!(source.content().unwrap().metadata.subjects().all(|one| open.subjects().any(|own| own == one)));
        let assembly =
            topic.prepare_completion(&bucket, &upload.name, &id, &[(1, hex::encode(part.md5))]).await.unwrap();
        self.delete(&source.name).await;
        topic.complete_upload(who, &bucket, assembly, None, &Precondition::Unconditional).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_restricted_recording_is_neither_overwritten_nor_deleted_nor_described() {
    for settings in [BucketSettings::default(), lockable()] {
        let pbx = Exchange::start(1, settings).await;
        let mut new = of_subject("c-9", named("call"));
        new.metadata.user.insert("caller".into(), "Ann".into());
        pbx.put(new, b"one").await;
        let admin = pbx.request_for("call").await;
        let topic = pbx.topic(0);
        let who = &pbx.agents[0];
        pbx.take_step(&admin, json!({"step": "restrict"})).await;
        assert_restricted(pbx.overwrite(0, "call").await);
        assert_restricted(topic.delete_object(who, &pbx.open(0, Action::RecordDelete).await, "call").await);
        let listing = ListRequest { limit: 1, ..ListRequest::default() };
        let listed = topic.list_objects(who, &pbx.open(0, Action::RecordRead).await, &listing).await.unwrap();
        assert!(listed.items[0].content().unwrap().metadata.user.keys().eq([Metadata::SUBJECT]));
        let reader = pbx.administrator("rita", pbx.tenant, Role::Reader).await;
        assert!(
            topic
                .list_objects(&reader, &pbx.open(0, Action::RecordRead).await, &listing)
                .await
                .unwrap()
                .items
                .is_empty()
        );
        pbx.overwrite(0, "other").await.unwrap();
        pbx.take_step(&admin, json!({"step": "lift"})).await;
        assert_eq!(pbx.get(0, "call").await.unwrap(), b"one");
        pbx.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_or_a_deletion_in_an_unaware_region_takes_effect_at_the_lift() {
    for deletes in [false, true] {
        let pbx = Exchange::start(3, BucketSettings::default()).await;
        pbx.put(named("call"), b"one").await;
        let admin = pbx.request_for("call").await;
        pbx.has_files(1).await;
        pbx.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
        pbx.control(ControlCommand::Audit(draft())).await;
        pbx.take_step(&admin, json!({"step": "restrict"})).await;
        sleep(MINUTE / 60).await;
        if deletes {
            pbx.topic(1).delete_object(&pbx.agents[1], &pbx.open(1, Action::RecordDelete).await, "call").await.unwrap();
        } else {
            pbx.overwrite(1, "call").await.unwrap();
        }
        sleep(MINUTE / 60).await;
        pbx.network.heal_all();
        sleep(2 * MINUTE).await;
        pbx.has_files(if deletes { 1 } else { 2 }).await;
        pbx.take_step(&admin, json!({"step": "lift"})).await;
        sleep(62 * MINUTE).await;
        pbx.has_files(usize::from(!deletes)).await;
        pbx.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_ends_at_a_restriction_and_at_an_erasure() {
    for step in ["restrict", "erase"] {
        let pbx = Exchange::start(1, BucketSettings::default()).await;
        let version = pbx.put(named("call"), &vec![7; 4 << 20]).await;
        let admin = pbx.request_for("call").await;
        let bucket = pbx.open(0, Action::RecordRead).await;
        let mut download = pbx.topic(0).listen(&pbx.agents[0], &bucket, &version, 0..4 << 20, "api").await.unwrap();
        download.try_next().await.unwrap();
        pbx.take_step(&admin, json!({"step": step})).await;
        assert!(download.try_next().await.is_err(), "{step}");
        pbx.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn subjects_readers_and_restrictions_follow_a_recording_that_is_moved() {
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    let first = pbx.put(of_subject("c-9", named("first")), b"one").await;
    pbx.get(0, "first").await.unwrap();
    let second = pbx.move_in_parts(&first, of_subject("c-1", named("second"))).await;
    let admin = pbx.request_for("second").await;
    let readers = pbx.nodes[0].topics.subjects.list_readers(&admin, "ticket", None).await.unwrap().readers;
    assert!(readers.iter().any(|one| one.route == "listen" && one.account == "ann"), "{readers:?}");
    let third = pbx.move_in_parts(&second, named("third")).await;
    assert!(third.content().unwrap().metadata.subjects().eq(["c-1", "c-9"]));
    pbx.take_step(&admin, json!({"step": "restrict"})).await;
    assert_restricted(pbx.get(0, "third").await);
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_restricted_upload_is_neither_completed_nor_aborted() {
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    pbx.put(named("call"), b"one").await;
    let topic = pbx.topic(0);
    let who = &pbx.agents[0];
    let bucket = pbx.open(0, Action::RecordWrite).await;
    let upload = topic.create_upload(who, &bucket, of_subject("ann@example.com", named("open"))).await.unwrap();
    let part = topic.put_part(who, &bucket, (&upload, 1), None, pbx.send(&bucket, b"two").await).await.unwrap();
    let admin = pbx.request_for("call").await;
    let id = upload.id.to_string();
    pbx.take_step(who, json!({"step": "find", "values": ["ann@example.com"]})).await;
    pbx.take_step(&admin, json!({"step": "restrict"})).await;
    let complete = async || {
        let bucket = pbx.open(0, Action::RecordWrite).await;
        let assembly = topic.prepare_completion(&bucket, "open", &id, &[(1, hex::encode(part.md5))]).await?;
        topic.complete_upload(who, &bucket, assembly, None, &Precondition::Unconditional).await
    };
    assert_restricted(complete().await);
    assert_restricted(topic.abort_upload(who, &pbx.open(0, Action::RecordWrite).await, "open", &id).await);
    pbx.take_step(&admin, json!({"step": "lift"})).await;
    complete().await.unwrap();
    pbx.stop().await;
}

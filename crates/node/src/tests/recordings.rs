//! Tests of recordings through their topic: versions, lists, locks, expiry and erasure, with blobs in memory.

mod lifecycle;
mod malware;
mod object_storage;
mod restricted;

use super::fixture::{CountingEntropy, PASSWORD, bootstrap_with, log_in, new_account, start_params, wait_for};
use super::table_fixture::draft;
use crate::start::{RunningNode, StartParams};
use api::types::{Caller, Requester};
use blobs::files::{Files, MemoryFiles};
use controls::types::{NewSubjectRequest, SubjectRight, SubjectStep, SubjectStepInput};
use futures::TryStreamExt as _;
use iam::types::Login;
use identity::{Account, Action, Role};
use machine::control::destroy::DiscardedData;
use machine::control::retention::{RetentionChange, RetentionKind};
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::keys;
use model::bucket::{BucketSettings, LockMode, Versioning};
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::{NodeId, RegionId, TableId, TenantId};
use recordings::lifecycle::lock::LockChange;
use recordings::objects::{Bucket, ListRequest, NewObject, Precondition, UploadWriter};
use recordings::repair::BlobRepair;
use recordings::row::{Lock, Metadata, Retention, Version};
use recordings::{Error, Recordings};
use replica::Node;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use storage::{Keyspace, MemoryEngine, StateStore};
use store::types::NewErasure;
use tokio::time::{Instant, sleep};
use transport::MemoryNetwork;

const ACME: &str = "acme";
const AUDIO: &str = "audio";
const MINUTE: Duration = Duration::from_secs(60);

/// Entropy that differs between nodes, so that the ids of their rows do.
struct SaltedEntropy(CountingEntropy, u8);

impl Entropy for SaltedEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
        bytes.iter_mut().for_each(|byte| *byte ^= self.1);
    }
}

/// Regions of one node each, numbered from 0. The first two have the tenant, and its bucket [`AUDIO`].
struct BucketFixture {
    nodes: Vec<RunningNode>,
    files: Vec<Arc<MemoryFiles>>,
    network: MemoryNetwork,
    tenant: TenantId,
    bucket: TableId,
    /// A session of an agent in each of the tenant's regions.
    agents: Vec<Requester>,
}

fn describe_cluster(regions: u8) -> Arc<Cluster> {
    let mut text =
        "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\ndetection_shards = 1\n".to_owned();
    for id in 1..=regions {
        write!(text, "[[regions]]\nid = {id}\nname = 'r{id}'\n[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n").unwrap();
        for (listener, port) in [("link", 1), ("api", 2), ("metrics", 3)] {
            writeln!(text, "{listener} = '127.0.0.1:{}'", id * 10 + port).unwrap();
        }
    }
    Arc::new(Cluster::parse(&text).unwrap())
}

fn lockable_bucket() -> BucketSettings {
    BucketSettings { versioning: Versioning::Enabled, has_lock: true, ..BucketSettings::default() }
}

fn object_named(name: &str) -> NewObject {
    NewObject { name: name.into(), ..NewObject::default() }
}

fn with_subject(subject: &str, object: NewObject) -> NewObject {
    let user = [(Metadata::SUBJECT.to_owned(), subject.to_owned())].into();
    NewObject { metadata: Metadata { user, ..Metadata::default() }, ..object }
}

fn store_contains(state_store: &dyn StateStore, keyspace: Keyspace, text: &str) -> bool {
    let rows = state_store.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    rows.iter().any(|(_, row)| row.windows(text.len()).any(|window| window == text.as_bytes()))
}

impl BucketFixture {
    async fn start(regions: u8, settings: BucketSettings) -> Self {
        let cluster = describe_cluster(regions);
        let network = MemoryNetwork::new(3);
        let started = Instant::now();
        let mut nodes = Vec::new();
        let mut files = Vec::new();
        for id in 1..=regions {
            let mut params = start_params(&cluster, id.into(), &network, started, MemoryEngine::auto_sync());
            let memory = Arc::new(MemoryFiles::new(Arc::clone(&params.world.clock)));
            params.world.entropy = Arc::new(SaltedEntropy(CountingEntropy::default(), id));
            params.settings.blobs = Some(Arc::clone(&memory) as Arc<dyn Files>);
            let bootstrap = Some(bootstrap_with(new_account("ada", TenantId::PLATFORM, &[Role::Soc])));
            nodes.push(RunningNode::start(StartParams { bootstrap, ..params }).await.unwrap());
            files.push(memory);
        }
        let tenant = TenantId::PLATFORM;
        let bucket = TableId::new(0);
        let mut fixture = Self { nodes, files, network, tenant, bucket, agents: Vec::new() };
        wait_for("the cluster is set up", async || fixture.node(0).session_keys()).await;
        let allowed_regions = (1..=regions.min(2)).map(|id| RegionId::new(id.into())).collect();
        let name = ACME.into();
        fixture
            .propose_control(ControlCommand::CreateTenant {
                name,
                allowed_regions,
                continuity_class: 1,
                draft: draft(),
            })
            .await;
        fixture.tenant = fixture.node(0).control().tenant(ACME).unwrap().id;
        fixture.bucket = fixture.create_bucket(AUDIO, settings).await;
        let account = new_account("ann", fixture.tenant, &[Role::Agent]);
        fixture.propose_control(ControlCommand::CreateUser { account, draft: draft() }).await;
        for region in 0..usize::from(regions.min(2)) {
            wait_for("the agent is known", async || fixture.node(region).control().user("ann").map(drop)).await;
            let requester =
                fixture.node(region).authenticate(log_in(&fixture.nodes[region].topics, "ann").await).await.unwrap();
            let bucket =
                fixture.recordings(region).authorize_bucket(&requester, Action::RecordRead, AUDIO).await.unwrap();
            let listing = ListRequest { limit: 1, ..ListRequest::default() };
            wait_for("the bucket is ready", async || {
                fixture.recordings(region).list_objects(&requester, &bucket, &listing).await.ok()
            })
            .await;
            fixture.agents.push(requester);
        }
        fixture
    }

    fn node(&self, region: usize) -> &Node {
        &self.nodes[region].node
    }

    fn recordings(&self, region: usize) -> &Arc<Recordings> {
        &self.nodes[region].topics.recordings
    }

    async fn propose_control(&self, command: ControlCommand) -> ControlOutcome {
        wait_for("the control plane responds", async || self.node(0).propose_control(&command).await.ok()).await
    }

    async fn create_bucket(&self, name: &str, settings: BucketSettings) -> TableId {
        let tenant = self.tenant;
        let changes = vec![TableChange::SetBucket(settings)];
        self.propose_control(ControlCommand::CreateTableFromChanges {
            tenant,
            name: name.into(),
            changes,
            draft: draft(),
        })
        .await;
        self.node(0).control().tenants[&tenant].bucket(name).unwrap().id
    }

    async fn change_retention(&self, change: RetentionChange) {
        self.propose_control(ControlCommand::ChangeRetention { changes: vec![change], draft: draft() }).await;
    }

    /// Creates an administrator, and logs in with a second factor.
    async fn log_in_admin(&self, login: &str, tenant: TenantId, role: Role) -> Requester {
        let secret = identity::totp::TotpSecret::generate(&CountingEntropy::default());
        let account = Account { totp: Some(secret.clone()), ..new_account(login, tenant, &[role]) };
        self.propose_control(ControlCommand::CreateUser { account, draft: draft() }).await;
        let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
        let totp = Some(secret.code(self.now_ms()));
        let login = Login { login: login.into(), password: PASSWORD.into(), totp };
        let token = self.nodes[0].topics.accounts.login(&caller, login).await.unwrap().token;
        self.node(0).authenticate(Caller { bearer: Some(token), ..caller }).await.unwrap()
    }

    fn now_ms(&self) -> u64 {
        self.node(0).world.clock.wall_ms()
    }

    fn locked_object(&self, name: &str, duration: Duration) -> NewObject {
        let until_ms = self.now_ms() + duration.as_secs() * 1_000;
        let retention = Some(Retention { mode: LockMode::Compliance, until_ms });
        NewObject { lock: Lock { retention, is_held: false }, ..object_named(name) }
    }

    async fn open_bucket(&self, region: usize, action: Action) -> Bucket {
        self.recordings(region).authorize_bucket(&self.agents[region], action, AUDIO).await.unwrap()
    }

    async fn upload_bytes(&self, bucket: &Bucket, bytes: &[u8]) -> UploadWriter {
        let mut writer = self.recordings(0).open_writer(bucket, Some(bytes.len() as u64)).await.unwrap();
        writer.write(bytes).await.unwrap();
        writer
    }

    async fn put(&self, object: NewObject, bytes: &[u8]) -> Version {
        let bucket = self.open_bucket(0, Action::RecordWrite).await;
        let writer = self.upload_bytes(&bucket, bytes).await;
        self.recordings(0)
            .put_object(&self.agents[0], &bucket, object, &Precondition::Unconditional, writer)
            .await
            .unwrap()
    }

    async fn get(&self, region: usize, name: &str) -> Result<Vec<u8>, Error> {
        let recordings = self.recordings(region);
        let requester = &self.agents[region];
        let bucket = self.open_bucket(region, Action::RecordRead).await;
        let version = recordings.find_version(requester, &bucket, name, None).await?;
        let download =
            recordings.listen(requester, &bucket, &version, 0..version.content().unwrap().size, "api").await?;
        Ok(download.try_collect::<Vec<_>>().await?.concat())
    }

    async fn delete(&self, name: &str) {
        self.recordings(0)
            .delete_object(&self.agents[0], &self.open_bucket(0, Action::RecordDelete).await, name)
            .await
            .unwrap();
    }

    async fn purge(&self, region: usize, version: &Version) -> Result<(), Error> {
        let bucket = self.open_bucket(region, Action::RecordDelete).await;
        let id = version.version_id();
        self.recordings(region).purge_version(&self.agents[region], &bucket, &version.name, &id, false).await.map(drop)
    }

    /// Returns the name of each version and marker, also of replaced ones.
    async fn version_names(&self, region: usize) -> Vec<String> {
        let bucket = self.open_bucket(region, Action::RecordRead).await;
        let listing = ListRequest { limit: 100, ..ListRequest::default() };
        let page = self.recordings(region).list_versions(&self.agents[region], &bucket, &listing, true).await.unwrap();
        page.items.into_iter().map(|listed| listed.version.name).collect()
    }

    /// Waits until each of the tenant's regions has this number of files.
    async fn wait_for_files(&self, count: usize) {
        let has_count = || self.files.iter().take(2).all(|files| files.contents().len() == count);
        wait_for(&format!("{count} files"), async || has_count().then_some(())).await;
    }

    async fn stop(self) {
        for running in self.nodes {
            running.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_and_deleted_recordings_leave_no_files() {
    let fixture = BucketFixture::start(1, BucketSettings::default()).await;
    let recordings = fixture.recordings(0);
    let requester = &fixture.agents[0];
    let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
    fixture.put(object_named("call"), b"first").await;
    let upload = recordings.create_upload(requester, &bucket, object_named("call")).await.unwrap();
    let large = vec![7; 5 << 20];
    let mut listed = Vec::new();
    for (number, bytes) in [(2, &b"replaced"[..]), (2, &b"end"[..]), (1, &large[..])] {
        let writer = fixture.upload_bytes(&bucket, bytes).await;
        let part = recordings.put_part(requester, &bucket, (&upload, number), None, writer).await.unwrap();
        listed.insert(0, (number, hex::encode(part.md5)));
    }
    assert_eq!(fixture.get(0, "call").await.unwrap(), b"first", "an open upload does not show");
    let completion =
        recordings.prepare_completion(&bucket, "call", &upload.id.to_string(), &listed[..2]).await.unwrap();
    recordings.complete_upload(requester, &bucket, completion, None, &Precondition::Unconditional).await.unwrap();
    assert!(fixture.get(0, "call").await.unwrap() == [&large[..], &b"end"[..]].concat());
    fixture.wait_for_files(2).await;

    assert!(fixture.nodes[0].topics.catalog.list_tables(requester, ACME).await.unwrap().tables.is_empty());
    let as_table = fixture.node(0).authorize_table(requester, Action::RecordRead, ACME, AUDIO).await;
    assert!(matches!(as_table, Err(api::Problem::NotFound { .. })));

    let readable = fixture.open_bucket(0, Action::RecordRead).await;
    let version = recordings.find_version(requester, &readable, "call", None).await.unwrap();
    let download = recordings.listen(requester, &readable, &version, 0..large.len() as u64 + 3, "api").await.unwrap();
    fixture.delete("call").await;
    assert_eq!(fixture.get(0, "call").await, Err(Error::NoSuchKey { marker: None }));
    sleep(MINUTE / 2).await;
    assert!(fixture.version_names(0).await.is_empty());
    let downloaded = download.try_collect::<Vec<_>>().await.unwrap().concat();
    assert!(downloaded == [&large[..], &b"end"[..]].concat(), "a download outlasts the purge of its version");
    fixture.wait_for_files(0).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lost_recording_is_replicated_again_when_its_file_reappears() {
    let fixture = BucketFixture::start(2, BucketSettings::default()).await;
    fixture.put(object_named("call"), b"hello").await;
    fixture.wait_for_files(1).await;
    sleep(MINUTE).await;
    let (name, bytes) = fixture.files[0].contents().remove(0);
    let absent = async || {
        sleep(2 * MINUTE).await;
        [
            fixture.recordings(0).repair.region_backlog().await.absent,
            fixture.recordings(1).repair.region_backlog().await.absent,
        ]
    };
    let lose = || fixture.files.iter().for_each(|files| files.remove(name).unwrap());
    let put_back = |bytes: &[u8]| {
        let mut file = fixture.files[0].create(name, None).unwrap();
        file.write(bytes).and_then(|()| file.commit(true)).unwrap();
    };
    let is_abandoned = || fixture.node(0).control().is_file_loss_accepted(name.tenant, name.id.0);
    lose();
    assert_eq!(absent().await, [1, 1]);
    assert_eq!(fixture.recordings(0).repair.local_files_report().unwrap().lost_bytes, bytes.len() as u64);

    let tenant = name.tenant;
    let tables = BTreeSet::new();
    let files = [name.id.0].into();
    let change = machine::control::gaps::GapChange::Closed { tenant, tables, files, effects: Vec::new() };
    fixture.propose_control(ControlCommand::Gaps { change, draft: draft() }).await;
    assert_eq!(absent().await, [0, 0]);
    put_back(&bytes[1..]);
    assert!(absent().await == [0, 0] && is_abandoned(), "a damaged file is not back");
    put_back(&bytes);
    assert!(absent().await == [0, 0] && !is_abandoned());
    assert_eq!(fixture.files[1].contents(), [(name, bytes)], "the other region needs it again");
    lose();
    assert_eq!(absent().await, [1, 1]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn repair_deletes_file_of_purged_recording_after_tombstone_expired() {
    let fixture = BucketFixture::start(1, BucketSettings::default()).await;
    fixture.change_retention(RetentionChange::Period(RetentionKind::Tombstones, 1_000)).await;
    let version = fixture.put(object_named("call"), b"hello").await;
    let (name, bytes) = fixture.files[0].contents().remove(0);
    fixture.purge(0, &version).await.unwrap();
    fixture.wait_for_files(0).await;
    sleep(10 * MINUTE).await;

    let mut file = fixture.files[0].create(name, None).unwrap();
    file.write(&bytes).unwrap();
    file.commit(true).unwrap();
    let restarted =
        BlobRepair::new(Arc::clone(&fixture.nodes[0].node), Arc::clone(&fixture.recordings(0).copies), None);
    let repair = tokio::spawn(Arc::new(restarted).run());
    fixture.wait_for_files(0).await;
    repair.abort();
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn paginated_object_listing_returns_all_names_and_common_prefixes() {
    let fixture = BucketFixture::start(1, lockable_bucket()).await;
    let names = ["a", "a/", "a/b", "a/b/c", "a/c", "a0", "b/x", "c"];
    for name in names.into_iter().chain(["a", "a/b", "b/gone", "d/gone"]) {
        fixture.put(object_named(name), b"x").await;
    }
    fixture.delete("b/gone").await;
    fixture.delete("d/gone").await;
    assert_eq!(fixture.version_names(0).await.len(), 14);
    let bucket = fixture.open_bucket(0, Action::RecordRead).await;
    for (prefix, delimiter) in [("", None), ("", Some("/")), ("a", Some("/")), ("a/", Some("/")), ("", Some("b/"))] {
        let entry = |name: &str| {
            let end = delimiter.and_then(|text: &str| Some(name[prefix.len()..].find(text)? + text.len()));
            end.map_or(name, |end| &name[..prefix.len() + end]).to_owned()
        };
        let expected: BTreeSet<String> = names.into_iter().filter(|name| name.starts_with(prefix)).map(entry).collect();
        for limit in [1, 2, 100] {
            let prefix = prefix.to_owned();
            let delimiter = delimiter.map(str::to_owned);
            let mut collected = Vec::new();
            let mut listing = ListRequest { prefix, delimiter, limit, ..ListRequest::default() };
            loop {
                let page = fixture.recordings(0).list_objects(&fixture.agents[0], &bucket, &listing).await.unwrap();
                let mut entries: Vec<String> =
                    page.items.into_iter().map(|item| item.name).chain(page.prefixes).collect();
                assert!(entries.len() <= limit && collected.len() <= expected.len());
                entries.sort();
                collected.extend(entries);
                let Some((after, _)) = page.next else { break };
                listing.after = Some(after);
            }
            assert!(collected.iter().eq(&expected), "{listing:?}: {collected:?}");
        }
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn legal_hold_prevents_purging_recording_in_isolated_region() {
    let fixture = BucketFixture::start(3, lockable_bucket()).await;
    let held = fixture.put(object_named("held"), b"one").await;
    let free = fixture.put(object_named("free"), b"two").await;
    fixture.wait_for_files(2).await;
    fixture.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    let bucket = fixture.open_bucket(0, Action::RecordWrite).await;
    fixture
        .recordings(0)
        .change_lock(&fixture.agents[0], &bucket, ("held", None), LockChange::Hold(true), false)
        .await
        .unwrap();
    assert!(matches!(fixture.purge(1, &held).await, Err(Error::Problem(_))));

    fixture.network.heal_all();
    wait_for("the home region responds", async || fixture.purge(1, &free).await.ok()).await;
    assert!(matches!(fixture.purge(1, &held).await, Err(Error::Locked(_))));
    fixture.wait_for_files(1).await;
    assert_eq!(fixture.get(1, "held").await.unwrap(), b"one");
    assert!(fixture.files[2].contents().is_empty());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn recording_expiry_waits_for_object_locks_and_legal_hold() {
    let fixture = BucketFixture::start(1, lockable_bucket()).await;
    fixture.put(object_named("plain"), b"one").await;
    fixture.put(fixture.locked_object("locked", 2 * MINUTE), b"two").await;
    fixture.change_retention(RetentionChange::Table(fixture.tenant, fixture.bucket, Some(30_000))).await;
    sleep(MINUTE / 4).await;
    assert_eq!(fixture.version_names(0).await, ["locked", "plain"]);
    sleep(MINUTE).await;
    assert_eq!(fixture.version_names(0).await, ["locked"]);
    fixture.change_retention(RetentionChange::Hold(fixture.tenant, Some("file 7".into()))).await;
    sleep(MINUTE).await;
    assert_eq!(fixture.version_names(0).await, ["locked"]);
    fixture.change_retention(RetentionChange::Hold(fixture.tenant, None)).await;
    fixture.wait_for_files(0).await;
    assert!(fixture.version_names(0).await.is_empty());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn data_subject_erasure_reaches_all_regions_and_reports_locked_recordings() {
    const PERSON: &str = "+41445550102";
    let fixture = BucketFixture::start(3, lockable_bucket()).await;
    fixture.put(with_subject(PERSON, object_named("erased-call")), b"one").await;
    fixture.delete("erased-call").await;
    let retained = fixture.put(with_subject(PERSON, fixture.locked_object("kept-call", 600 * MINUTE)), b"two").await;
    fixture.put(with_subject("another", object_named("other-call")), b"three").await;
    fixture.wait_for_files(3).await;
    let admin = fixture.log_in_admin("tia", fixture.tenant, Role::TenantAdmin).await;
    let retention = &fixture.nodes[0].topics.retention;
    let by_subject = |subject: &str| NewErasure { subjects: vec![subject.to_owned()], ..NewErasure::default() };

    fixture.change_retention(RetentionChange::Hold(fixture.tenant, Some("file 7".into()))).await;
    assert!(retention.request_erasure(&admin, ACME, by_subject(PERSON)).await.is_err());
    assert_eq!(fixture.version_names(0).await.len(), 4, "a refused erasure hides nothing");
    fixture.change_retention(RetentionChange::Hold(fixture.tenant, None)).await;

    let erasure = retention.request_erasure(&admin, ACME, by_subject(PERSON)).await.unwrap();
    let counts = erasure.recordings.clone().unwrap();
    assert_eq!((erasure.records, counts.erased, counts.retained, counts.more), (0, 1, 1, false));
    assert_eq!(counts.retained_versions[0].id, retained.id.to_string());
    assert_eq!([fixture.version_names(0).await, fixture.version_names(1).await], [["kept-call", "other-call"]; 2]);
    fixture.wait_for_files(2).await;

    fixture.change_retention(RetentionChange::Period(RetentionKind::Changes, 1_000)).await;
    wait_for("the erasure ends", async || fixture.node(0).control().erasures[&erasure.id].ended_ms).await;
    assert_eq!(retention.list_erasures(&admin).await.unwrap().erasures[0].recordings, Some(counts));
    for keyspace in [keys::DATA, keys::CHANGE, keys::AUDIT_LEAF, keys::AUDIT_DETAIL] {
        let control = fixture.node(2).control.machine.read_store();
        assert!(!store_contains(&*control, keyspace, PERSON) && !store_contains(&*control, keyspace, "-call"));
        for region in [0, 1] {
            let state_store = fixture.node(region).tenant_group(fixture.tenant).machine.read_store();
            assert!(!store_contains(&*state_store, keyspace, "erased-call"), "{region} {keyspace:?}");
        }
    }
    let no_match = retention.request_erasure(&admin, ACME, by_subject("nobody")).await.unwrap().recordings.unwrap();
    assert_eq!((no_match.erased, no_match.retained), (0, 0));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn data_subject_request_can_restrict_export_and_erase_recordings() {
    let fixture = BucketFixture::start(1, lockable_bucket()).await;
    let version = fixture.put(with_subject("c-9", object_named("own-call")), b"one").await;
    fixture.put(object_named("other-call"), b"two").await;
    let admin = fixture.log_in_admin("tia", fixture.tenant, Role::TenantAdmin).await;
    let subjects = &fixture.nodes[0].topics.subjects;
    let id = "ticket".to_owned();
    let owner = Some("ann".to_owned());
    subjects
        .open(&admin, NewSubjectRequest { id, right: SubjectRight::Erasure, received_ms: None, owner })
        .await
        .unwrap();
    let step_request = |step| SubjectStepInput {
        step,
        records: [].into(),
        subjects: ["c-9".to_owned()].into(),
        text: None,
        values: [].into(),
        matches: [].into(),
        dry_run: false,
        unerased: false,
    };
    subjects.handle_step(&fixture.agents[0], "ticket", step_request(SubjectStep::Add)).await.unwrap();
    subjects.handle_step(&admin, "ticket", step_request(SubjectStep::Restrict)).await.unwrap();
    assert!(matches!(fixture.get(0, "own-call").await, Err(Error::Problem(_))));
    assert!(matches!(fixture.purge(0, &version).await, Err(Error::Locked(_))));
    let exported = subjects
        .handle_step(&fixture.agents[0], "ticket", step_request(SubjectStep::Export))
        .await
        .unwrap()
        .exported
        .unwrap();
    assert!(exported[AUDIO].len() == 1 && exported[AUDIO][0].fields["name"] == "own-call", "{exported:?}");
    subjects.handle_step(&admin, "ticket", step_request(SubjectStep::Erase)).await.unwrap();
    assert_eq!(fixture.version_names(0).await, ["other-call"]);
    assert!(!store_contains(&*fixture.node(0).control.machine.read_store(), keys::DATA, "own-call"));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn locked_recording_prevents_destruction_of_bucket_and_tenant() {
    let fixture = BucketFixture::start(1, lockable_bucket()).await;
    let tenant = fixture.tenant;
    let empty = fixture.create_bucket("empty", lockable_bucket()).await;
    fixture.put(fixture.locked_object("call", MINUTE), b"one").await;
    fixture.change_retention(RetentionChange::Period(RetentionKind::DroppedTables, 4_000)).await;
    // A request drops only an empty bucket, but an upload can race it.
    for table in [fixture.bucket, empty] {
        fixture.propose_control(ControlCommand::DropTable { tenant, table, draft: draft() }).await;
    }
    let is_destroyed = |table| fixture.node(0).control().is_destroyed(DiscardedData::Table(tenant, table));
    wait_for("the empty bucket is destroyed", async || is_destroyed(empty).then_some(())).await;
    assert!(!is_destroyed(fixture.bucket));

    let admin = fixture.log_in_admin("pat", TenantId::PLATFORM, Role::PlatformAdmin).await;
    let retention = &fixture.nodes[0].topics.retention;
    let refused = retention.delete_tenant(&admin, ACME).await.unwrap_err();
    assert!(format!("{refused:?}").contains("the bucket audio has a recording under a retention"), "{refused:?}");
    sleep(MINUTE).await;
    assert!(retention.delete_tenant(&admin, ACME).await.unwrap().whole);
    fixture.stop().await;
}

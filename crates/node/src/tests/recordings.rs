//! Tests of recordings through their topic: versions, lists, locks, expiry and erasure, with blobs in memory.

mod managed;
mod moved;
mod restricted;
mod scanned;

use super::fixture::{Counted, PASSWORD, account, bootstrap, log_in, start_of, until};
use super::shop::draft;
use crate::start::{Running, Start};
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
struct Salted(Counted, u8);

impl Entropy for Salted {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
        bytes.iter_mut().for_each(|byte| *byte ^= self.1);
    }
}

/// Regions of one node each, numbered from 0. The first two have the tenant, and its bucket [`AUDIO`].
struct Exchange {
    nodes: Vec<Running>,
    files: Vec<Arc<MemoryFiles>>,
    network: MemoryNetwork,
    tenant: TenantId,
    bucket: TableId,
    /// A session of an agent in each of the tenant's regions.
    agents: Vec<Requester>,
}

fn described(regions: u8) -> Arc<Cluster> {
    let mut text =
        "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\ndetection_shards = 1\n".to_owned();
    for id in 1..=regions {
        write!(text, "[[regions]]\nid = {id}\nname = 'r{id}'\n[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n").unwrap();
        for (door, port) in [("link", 1), ("api", 2), ("metrics", 3)] {
            writeln!(text, "{door} = '127.0.0.1:{}'", id * 10 + port).unwrap();
        }
    }
    Arc::new(Cluster::parse(&text).unwrap())
}

fn lockable() -> BucketSettings {
    BucketSettings { versioning: Versioning::Enabled, has_lock: true, ..BucketSettings::default() }
}

fn named(name: &str) -> NewObject {
    NewObject { name: name.into(), ..NewObject::default() }
}

fn of_subject(subject: &str, new: NewObject) -> NewObject {
    let user = [(Metadata::SUBJECT.to_owned(), subject.to_owned())].into();
    NewObject { metadata: Metadata { user, ..Metadata::default() }, ..new }
}

fn contains(space: &dyn StateStore, keyspace: Keyspace, text: &str) -> bool {
    let rows = space.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    rows.iter().any(|(_, row)| row.windows(text.len()).any(|part| part == text.as_bytes()))
}

impl Exchange {
    async fn start(regions: u8, settings: BucketSettings) -> Self {
        let cluster = described(regions);
        let network = MemoryNetwork::new(3);
        let began = Instant::now();
        let mut nodes = Vec::new();
        let mut files = Vec::new();
        for id in 1..=regions {
            let mut start = start_of(&cluster, id.into(), &network, began, MemoryEngine::auto_sync());
            let memory = Arc::new(MemoryFiles::new(Arc::clone(&start.world.clock)));
            start.world.entropy = Arc::new(Salted(Counted::default(), id));
            start.settings.blobs = Some(Arc::clone(&memory) as Arc<dyn Files>);
            let bootstrap = Some(bootstrap(account("ada", TenantId::PLATFORM, &[Role::Soc])));
            nodes.push(Running::start(Start { bootstrap, ..start }).await.unwrap());
            files.push(memory);
        }
        let tenant = TenantId::PLATFORM;
        let bucket = TableId::new(0);
        let mut made = Self { nodes, files, network, tenant, bucket, agents: Vec::new() };
        until("the cluster is set up", async || made.node(0).session_keys()).await;
        let allowed_regions = (1..=regions.min(2)).map(|id| RegionId::new(id.into())).collect();
        let name = ACME.into();
        made.control(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 1, draft: draft() }).await;
        made.tenant = made.node(0).control().tenant(ACME).unwrap().id;
        made.bucket = made.create(AUDIO, settings).await;
        let account = account("ann", made.tenant, &[Role::Agent]);
        made.control(ControlCommand::CreateUser { account, draft: draft() }).await;
        for at in 0..usize::from(regions.min(2)) {
            until("the agent is known", async || made.node(at).control().user("ann").map(drop)).await;
            let who = made.node(at).authenticate(log_in(&made.nodes[at].topics, "ann").await).await.unwrap();
            let bucket = made.topic(at).authorize_bucket(&who, Action::RecordRead, AUDIO).await.unwrap();
            let listing = ListRequest { limit: 1, ..ListRequest::default() };
            until("the bucket is ready", async || made.topic(at).list_objects(&who, &bucket, &listing).await.ok())
                .await;
            made.agents.push(who);
        }
        made
    }

    fn node(&self, at: usize) -> &Node {
        &self.nodes[at].node
    }

    fn topic(&self, at: usize) -> &Arc<Recordings> {
        &self.nodes[at].topics.recordings
    }

    async fn control(&self, command: ControlCommand) -> ControlOutcome {
        until("the control plane responds", async || self.node(0).propose_control(&command).await.ok()).await
    }

    async fn create(&self, name: &str, settings: BucketSettings) -> TableId {
        let tenant = self.tenant;
        let changes = vec![TableChange::SetBucket(settings)];
        self.control(ControlCommand::CreateTableFromChanges { tenant, name: name.into(), changes, draft: draft() })
            .await;
        self.node(0).control().tenants[&tenant].bucket(name).unwrap().id
    }

    async fn retain(&self, change: RetentionChange) {
        self.control(ControlCommand::ChangeRetention { changes: vec![change], draft: draft() }).await;
    }

    /// Creates an administrator, and logs in with a second factor.
    async fn administrator(&self, login: &str, tenant: TenantId, role: Role) -> Requester {
        let secret = identity::totp::TotpSecret::generate(&Counted::default());
        let account = Account { totp: Some(secret.clone()), ..account(login, tenant, &[role]) };
        self.control(ControlCommand::CreateUser { account, draft: draft() }).await;
        let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
        let totp = Some(secret.code(self.now_ms()));
        let login = Login { login: login.into(), password: PASSWORD.into(), totp };
        let token = self.nodes[0].topics.accounts.login(&caller, login).await.unwrap().token;
        self.node(0).authenticate(Caller { bearer: Some(token), ..caller }).await.unwrap()
    }

    fn now_ms(&self) -> u64 {
        self.node(0).world.clock.wall_ms()
    }

    fn locked(&self, name: &str, time: Duration) -> NewObject {
        let until_ms = self.now_ms() + time.as_secs() * 1_000;
        let retention = Some(Retention { mode: LockMode::Compliance, until_ms });
        NewObject { lock: Lock { retention, is_held: false }, ..named(name) }
    }

    async fn open(&self, at: usize, action: Action) -> Bucket {
        self.topic(at).authorize_bucket(&self.agents[at], action, AUDIO).await.unwrap()
    }

    async fn send(&self, bucket: &Bucket, bytes: &[u8]) -> UploadWriter {
        let mut incoming = self.topic(0).open_writer(bucket, Some(bytes.len() as u64)).await.unwrap();
        incoming.write(bytes).await.unwrap();
        incoming
    }

    async fn put(&self, new: NewObject, bytes: &[u8]) -> Version {
        let bucket = self.open(0, Action::RecordWrite).await;
        let incoming = self.send(&bucket, bytes).await;
        self.topic(0).put_object(&self.agents[0], &bucket, new, &Precondition::Unconditional, incoming).await.unwrap()
    }

    async fn get(&self, at: usize, name: &str) -> Result<Vec<u8>, Error> {
        let topic = self.topic(at);
        let who = &self.agents[at];
        let bucket = self.open(at, Action::RecordRead).await;
        let version = topic.find_version(who, &bucket, name, None).await?;
        let download = topic.listen(who, &bucket, &version, 0..version.content().unwrap().size, "api").await?;
        Ok(download.try_collect::<Vec<_>>().await?.concat())
    }

    async fn delete(&self, name: &str) {
        self.topic(0).delete_object(&self.agents[0], &self.open(0, Action::RecordDelete).await, name).await.unwrap();
    }

    async fn purge(&self, at: usize, version: &Version) -> Result<(), Error> {
        let bucket = self.open(at, Action::RecordDelete).await;
        let id = version.version_id();
        self.topic(at).purge_version(&self.agents[at], &bucket, &version.name, &id, false).await.map(drop)
    }

    /// Returns the name of each version and marker, also of replaced ones.
    async fn versions(&self, at: usize) -> Vec<String> {
        let bucket = self.open(at, Action::RecordRead).await;
        let listing = ListRequest { limit: 100, ..ListRequest::default() };
        let page = self.topic(at).list_versions(&self.agents[at], &bucket, &listing, true).await.unwrap();
        page.items.into_iter().map(|listed| listed.version.name).collect()
    }

    /// Waits until each of the tenant's regions has this number of files.
    async fn has_files(&self, count: usize) {
        let has_count = || self.files.iter().take(2).all(|files| files.contents().len() == count);
        until(&format!("{count} files"), async || has_count().then_some(())).await;
    }

    async fn stop(self) {
        for running in self.nodes {
            running.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_and_deleted_recordings_leave_no_file_and_no_route_for_records_shows_a_bucket() {
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    let topic = pbx.topic(0);
    let who = &pbx.agents[0];
    let bucket = pbx.open(0, Action::RecordWrite).await;
    pbx.put(named("call"), b"first").await;
    let upload = topic.create_upload(who, &bucket, named("call")).await.unwrap();
    let large = vec![7; 5 << 20];
    let mut listed = Vec::new();
    for (number, bytes) in [(2, &b"replaced"[..]), (2, &b"end"[..]), (1, &large[..])] {
        let incoming = pbx.send(&bucket, bytes).await;
        let part = topic.put_part(who, &bucket, (&upload, number), None, incoming).await.unwrap();
        listed.insert(0, (number, hex::encode(part.md5)));
    }
    assert_eq!(pbx.get(0, "call").await.unwrap(), b"first", "an open upload does not show");
    let assembly = topic.prepare_completion(&bucket, "call", &upload.id.to_string(), &listed[..2]).await.unwrap();
    topic.complete_upload(who, &bucket, assembly, None, &Precondition::Unconditional).await.unwrap();
    assert!(pbx.get(0, "call").await.unwrap() == [&large[..], &b"end"[..]].concat());
    pbx.has_files(2).await;

    assert!(pbx.nodes[0].topics.catalog.list_tables(who, ACME).await.unwrap().tables.is_empty());
    let as_table = pbx.node(0).authorize_table(who, Action::RecordRead, ACME, AUDIO).await;
    assert!(matches!(as_table, Err(api::Problem::NotFound { .. })));

    let readable = pbx.open(0, Action::RecordRead).await;
    let version = topic.find_version(who, &readable, "call", None).await.unwrap();
    let download = topic.listen(who, &readable, &version, 0..large.len() as u64 + 3, "api").await.unwrap();
    pbx.delete("call").await;
    assert_eq!(pbx.get(0, "call").await, Err(Error::NoSuchKey { marker: None }));
    sleep(MINUTE / 2).await;
    assert!(pbx.versions(0).await.is_empty());
    let heard = download.try_collect::<Vec<_>>().await.unwrap().concat();
    assert!(heard == [&large[..], &b"end"[..]].concat(), "a download outlasts the purge of its version");
    pbx.has_files(0).await;
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_accepted_loss_of_a_file_ends_when_it_is_back_intact_and_a_second_loss_is_reported() {
    let pbx = Exchange::start(2, BucketSettings::default()).await;
    pbx.put(named("call"), b"hello").await;
    pbx.has_files(1).await;
    sleep(MINUTE).await;
    let (name, bytes) = pbx.files[0].contents().remove(0);
    let absent = async || {
        sleep(2 * MINUTE).await;
        [pbx.topic(0).repair.region_backlog().await.absent, pbx.topic(1).repair.region_backlog().await.absent]
    };
    let lose = || pbx.files.iter().for_each(|files| files.remove(name).unwrap());
    let put_back = |bytes: &[u8]| {
        let mut file = pbx.files[0].create(name, None).unwrap();
        file.write(bytes).and_then(|()| file.commit(true)).unwrap();
    };
    let is_given_up = || pbx.node(0).control().is_file_abandoned(name.tenant, name.id.0);
    lose();
    assert_eq!(absent().await, [1, 1]);
    assert_eq!(pbx.topic(0).repair.local_files_report().unwrap().lost_bytes, bytes.len() as u64);

    let tenant = name.tenant;
    let tables = BTreeSet::new();
    let files = [name.id.0].into();
    let change = machine::control::gaps::GapChange::Closed { tenant, tables, files, effects: Vec::new() };
    pbx.control(ControlCommand::Gaps { change, draft: draft() }).await;
    assert_eq!(absent().await, [0, 0]);
    put_back(&bytes[1..]);
    assert!(absent().await == [0, 0] && is_given_up(), "a damaged file is not back");
    put_back(&bytes);
    assert!(absent().await == [0, 0] && !is_given_up());
    assert_eq!(pbx.files[1].contents(), [(name, bytes)], "the other region needs it again");
    lose();
    assert_eq!(absent().await, [1, 1]);
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_a_purge_removes_the_file_after_tombstones_of_tables_have_expired() {
    let pbx = Exchange::start(1, BucketSettings::default()).await;
    pbx.retain(RetentionChange::Period(RetentionKind::Tombstones, 1_000)).await;
    let version = pbx.put(named("call"), b"hello").await;
    let (name, bytes) = pbx.files[0].contents().remove(0);
    pbx.purge(0, &version).await.unwrap();
    pbx.has_files(0).await;
    sleep(10 * MINUTE).await;

    let mut file = pbx.files[0].create(name, None).unwrap();
    file.write(&bytes).unwrap();
    file.commit(true).unwrap();
    let restarted = BlobRepair::new(Arc::clone(&pbx.nodes[0].node), Arc::clone(&pbx.topic(0).copies), None);
    let repair = tokio::spawn(Arc::new(restarted).run());
    pbx.has_files(0).await;
    repair.abort();
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pages_of_any_size_add_up_to_the_names_and_their_common_prefixes() {
    let pbx = Exchange::start(1, lockable()).await;
    let names = ["a", "a/", "a/b", "a/b/c", "a/c", "a0", "b/x", "c"];
    for name in names.into_iter().chain(["a", "a/b", "b/gone", "d/gone"]) {
        pbx.put(named(name), b"x").await;
    }
    pbx.delete("b/gone").await;
    pbx.delete("d/gone").await;
    assert_eq!(pbx.versions(0).await.len(), 14);
    let bucket = pbx.open(0, Action::RecordRead).await;
    for (prefix, delimiter) in [("", None), ("", Some("/")), ("a", Some("/")), ("a/", Some("/")), ("", Some("b/"))] {
        let entry = |name: &str| {
            let end = delimiter.and_then(|text: &str| Some(name[prefix.len()..].find(text)? + text.len()));
            end.map_or(name, |end| &name[..prefix.len() + end]).to_owned()
        };
        let expected: BTreeSet<String> = names.into_iter().filter(|name| name.starts_with(prefix)).map(entry).collect();
        for limit in [1, 2, 100] {
            let prefix = prefix.to_owned();
            let delimiter = delimiter.map(str::to_owned);
            let mut all = Vec::new();
            let mut listing = ListRequest { prefix, delimiter, limit, ..ListRequest::default() };
            loop {
                let page = pbx.topic(0).list_objects(&pbx.agents[0], &bucket, &listing).await.unwrap();
                let mut entries: Vec<String> =
                    page.items.into_iter().map(|one| one.name).chain(page.prefixes).collect();
                assert!(entries.len() <= limit && all.len() <= expected.len());
                entries.sort();
                all.extend(entries);
                let Some((after, _)) = page.next else { break };
                listing.after = Some(after);
            }
            assert!(all.iter().eq(&expected), "{listing:?}: {all:?}");
        }
    }
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_in_one_region_prevents_a_purge_in_another_that_has_not_heard_of_it() {
    let pbx = Exchange::start(3, lockable()).await;
    let held = pbx.put(named("held"), b"one").await;
    let free = pbx.put(named("free"), b"two").await;
    pbx.has_files(2).await;
    pbx.network.partition(&[NodeId::new(1), NodeId::new(3)], &[NodeId::new(2)]);
    let bucket = pbx.open(0, Action::RecordWrite).await;
    pbx.topic(0).change_lock(&pbx.agents[0], &bucket, ("held", None), LockChange::Hold(true), false).await.unwrap();
    assert!(matches!(pbx.purge(1, &held).await, Err(Error::Problem(_))));

    pbx.network.heal_all();
    until("the home region responds", async || pbx.purge(1, &free).await.ok()).await;
    assert!(matches!(pbx.purge(1, &held).await, Err(Error::Locked(_))));
    pbx.has_files(1).await;
    assert_eq!(pbx.get(1, "held").await.unwrap(), b"one");
    assert!(pbx.files[2].contents().is_empty());
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn versions_expire_once_their_locks_and_the_hold_of_their_tenant_have_ended() {
    let pbx = Exchange::start(1, lockable()).await;
    pbx.put(named("plain"), b"one").await;
    pbx.put(pbx.locked("locked", 2 * MINUTE), b"two").await;
    pbx.retain(RetentionChange::Table(pbx.tenant, pbx.bucket, Some(30_000))).await;
    sleep(MINUTE / 4).await;
    assert_eq!(pbx.versions(0).await, ["locked", "plain"]);
    sleep(MINUTE).await;
    assert_eq!(pbx.versions(0).await, ["locked"]);
    pbx.retain(RetentionChange::Hold(pbx.tenant, Some("file 7".into()))).await;
    sleep(MINUTE).await;
    assert_eq!(pbx.versions(0).await, ["locked"]);
    pbx.retain(RetentionChange::Hold(pbx.tenant, None)).await;
    pbx.has_files(0).await;
    assert!(pbx.versions(0).await.is_empty());
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_subject_reaches_all_regions_and_reports_what_a_lock_retains() {
    const PERSON: &str = "+41445550102";
    let pbx = Exchange::start(3, lockable()).await;
    pbx.put(of_subject(PERSON, named("erased-call")), b"one").await;
    pbx.delete("erased-call").await;
    let kept = pbx.put(of_subject(PERSON, pbx.locked("kept-call", 600 * MINUTE)), b"two").await;
    pbx.put(of_subject("another", named("other-call")), b"three").await;
    pbx.has_files(3).await;
    let admin = pbx.administrator("tia", pbx.tenant, Role::TenantAdmin).await;
    let retention = &pbx.nodes[0].topics.retention;
    let by_subject = |subject: &str| NewErasure { subjects: vec![subject.to_owned()], ..NewErasure::default() };

    pbx.retain(RetentionChange::Hold(pbx.tenant, Some("file 7".into()))).await;
    assert!(retention.request_erasure(&admin, ACME, by_subject(PERSON)).await.is_err());
    assert_eq!(pbx.versions(0).await.len(), 4, "a refused erasure hides nothing");
    pbx.retain(RetentionChange::Hold(pbx.tenant, None)).await;

    let begun = retention.request_erasure(&admin, ACME, by_subject(PERSON)).await.unwrap();
    let found = begun.recordings.clone().unwrap();
    assert_eq!((begun.records, found.erased, found.retained, found.more), (0, 1, 1, false));
    assert_eq!(found.retained_versions[0].id, kept.id.to_string());
    assert_eq!([pbx.versions(0).await, pbx.versions(1).await], [["kept-call", "other-call"]; 2]);
    pbx.has_files(2).await;

    pbx.retain(RetentionChange::Period(RetentionKind::Changes, 1_000)).await;
    until("the erasure ends", async || pbx.node(0).control().erasures[&begun.id].ended_ms).await;
    assert_eq!(retention.list_erasures(&admin).await.unwrap().erasures[0].recordings, Some(found));
    for keyspace in [keys::DATA, keys::CHANGE, keys::AUDIT_LEAF, keys::AUDIT_DETAIL] {
        let control = pbx.node(2).control.machine.read_store();
        assert!(!contains(&*control, keyspace, PERSON) && !contains(&*control, keyspace, "-call"));
        for at in [0, 1] {
            let space = pbx.node(at).tenant_group(pbx.tenant).machine.read_store();
            assert!(!contains(&*space, keyspace, "erased-call"), "{at} {keyspace:?}");
        }
    }
    let nothing = retention.request_erasure(&admin, ACME, by_subject("nobody")).await.unwrap().recordings.unwrap();
    assert_eq!((nothing.erased, nothing.retained), (0, 0));
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_request_of_a_data_subject_names_restricts_and_erases_recordings() {
    let pbx = Exchange::start(1, lockable()).await;
    let version = pbx.put(of_subject("c-9", named("own-call")), b"one").await;
    pbx.put(named("other-call"), b"two").await;
    let admin = pbx.administrator("tia", pbx.tenant, Role::TenantAdmin).await;
    let subjects = &pbx.nodes[0].topics.subjects;
    let id = "ticket".to_owned();
    let owner = Some("ann".to_owned());
    subjects
        .open(&admin, NewSubjectRequest { id, right: SubjectRight::Erasure, received_ms: None, owner })
        .await
        .unwrap();
    let act = |step| SubjectStepInput {
        step,
        records: [].into(),
        subjects: ["c-9".to_owned()].into(),
        text: None,
        values: [].into(),
        matches: [].into(),
        dry_run: false,
        unerased: false,
    };
    subjects.handle_step(&pbx.agents[0], "ticket", act(SubjectStep::Add)).await.unwrap();
    subjects.handle_step(&admin, "ticket", act(SubjectStep::Restrict)).await.unwrap();
    assert!(matches!(pbx.get(0, "own-call").await, Err(Error::Problem(_))));
    assert!(matches!(pbx.purge(0, &version).await, Err(Error::Locked(_))));
    let exported =
        subjects.handle_step(&pbx.agents[0], "ticket", act(SubjectStep::Export)).await.unwrap().exported.unwrap();
    assert!(exported[AUDIO].len() == 1 && exported[AUDIO][0].fields["name"] == "own-call", "{exported:?}");
    subjects.handle_step(&admin, "ticket", act(SubjectStep::Erase)).await.unwrap();
    assert_eq!(pbx.versions(0).await, ["other-call"]);
    assert!(!contains(&*pbx.node(0).control.machine.read_store(), keys::DATA, "own-call"));
    pbx.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_keeps_a_dropped_bucket_and_its_tenant() {
    let pbx = Exchange::start(1, lockable()).await;
    let tenant = pbx.tenant;
    let empty = pbx.create("empty", lockable()).await;
    pbx.put(pbx.locked("call", MINUTE), b"one").await;
    pbx.retain(RetentionChange::Period(RetentionKind::DroppedTables, 4_000)).await;
    // A request drops only an empty bucket, but an upload can race it.
    for table in [pbx.bucket, empty] {
        pbx.control(ControlCommand::DropTable { tenant, table, draft: draft() }).await;
    }
    let is_destroyed = |table| pbx.node(0).control().is_destroyed(DiscardedData::Table(tenant, table));
    until("the empty bucket is destroyed", async || is_destroyed(empty).then_some(())).await;
    assert!(!is_destroyed(pbx.bucket));

    let admin = pbx.administrator("pat", TenantId::PLATFORM, Role::PlatformAdmin).await;
    let retention = &pbx.nodes[0].topics.retention;
    let refused = retention.delete_tenant(&admin, ACME).await.unwrap_err();
    assert!(format!("{refused:?}").contains("the bucket audio has a recording under a retention"), "{refused:?}");
    sleep(MINUTE).await;
    assert!(retention.delete_tenant(&admin, ACME).await.unwrap().whole);
    pbx.stop().await;
}

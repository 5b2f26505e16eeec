//! Runs a node on a real machine: opens RocksDB, QUIC and HTTPS as configured, starts it, and stops it on a signal.

use super::data_folder::{FolderState, StartMode};
use super::journals::DiskJournalStore;
use super::label::{FolderLabel, StoredLabel};
use super::metrics_server::MetricsServer;
use super::observer::HostObserver;
use super::pipeline_metrics::PipelineMetrics;
use super::prepared::{PreparedStart, open_error};
use super::scrapers::ScrapeAccess;
use super::tasks::{self, StopSignals};
use super::{
    certificates, diverged, eviction, exposure, folders, leaving, membership, monitor, restore, s3_server,
    stored_topology,
};
use crate::bootstrap;
use crate::config::Config;
use crate::keys::data_keys;
use crate::keys::rotation::KeyRotator;
use crate::start::{DiskState, RunningNode, StartParams};
use crate::topics::TopicSettings;
use anyhow::{Context, bail};
use backup::restore::region;
use consensus::Timing;
use encryption::FileCipher;
use iam::access::last_use;
use machine::state::known_topology::KnownTopology;
use model::GroupId;
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::time::Clock;
use pipeline::gate::Gate;
use pipeline::transform::enrich::CountryLookup;
use replica::auth::confirmation::AccountConfirmation;
use replica::world::{SystemClock, SystemEntropy, World};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use siem::detection::reload;
use siem::ingest::intake::Intake;
use siem::rules::snapshot::RuleSnapshot;
use siem::search::archiver;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::rocks::RocksOptions;
use storage::{Engine as _, RocksEngine};
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The time that requests in flight and scrapes get to finish when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The length of the kernel's queue for new client connections. Beyond it, connections are refused.
const LISTEN_BACKLOG: u32 = 1024;
/// The maximum number of open files of a database. Each takes some memory.
const OPEN_TABLES_MAX: i32 = 8_192;

/// The Tokio runtimes besides the one for Raft, the links and the Core API.
pub struct NodeRuntimes {
    /// For work that no client waits for.
    pub background: Handle,
    pub detection: Handle,
    /// For the S3 endpoint and PostgreSQL's port, whose large transfers can occupy every core.
    pub s3: Handle,
}

/// Runs a node until a signal or its removal. The node opens `gate`, which must be undecided, for its exposed listeners
/// and sinks while the cluster is not strict.
#[inline(never)]
pub fn run(
    prepared: PreparedStart,
    gate: Gate,
    runtimes: NodeRuntimes,
) -> futures::future::LocalBoxFuture<'static, anyhow::Result<()>> {
    // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
    Box::pin(async move {
        let config = prepared.config.clone();
        serve(prepared, gate, runtimes).await?;
        leaving::finish_removal(&config).await
    })
}

/// Opens the disk and the sockets, starts the Raft groups, starts the tasks and the API, serves, and stops in order.
async fn serve(mut prepared: PreparedStart, gate: Gate, runtimes: NodeRuntimes) -> anyhow::Result<()> {
    let NodeRuntimes { background, detection, s3: s3_runtime } = runtimes;
    for warning in &prepared.warnings {
        tracing::warn!("{warning}");
    }
    let mut signals = StopSignals::listen()?;
    let hangup = signal(SignalKind::hangup())?;
    prepared.folder_state.prepare()?;
    let is_safe_cluster = prepared.bootstrap.as_ref().is_some_and(|initial| !initial.settings.is_empty());
    if is_safe_cluster
        && prepared.cluster.environment == model::cluster::Environment::Production
        && let Err(reason) = super::hardening::check_root_key(&prepared.config, &[])?
    {
        bail!("keys.root: {reason}: move it to another disk, or name a command");
    }
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let cipher = data_keys::open_or_create(&prepared.config, prepared.root_key.as_ref(), &entropy)?;
    let engine = open_engine(&prepared, &cipher)?;
    let rocks = Arc::clone(&engine);
    // The engine has locked the data folder by now, so no other node is writing blobs there.
    let blobs = s3_server::open_blobs(&prepared.config)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let (_, member) =
        prepared.cluster.node_by_name(&prepared.config.node).context("this node is not in the cluster")?;
    let local_id = member.id;
    let listen_addresses = prepared.config.listen_addresses(member);
    // All addresses are bound before anything that other nodes could notice, so that a port in use ends the start here.
    let api_context = || format!("the API's address {}", listen_addresses.api);
    let api = bind_only(listen_addresses.api).with_context(api_context)?;
    let s3_context = |address: SocketAddr| format!("the S3 endpoint's address {address}");
    let s3_socket =
        listen_addresses.s3.map(|address| bind_only(address).with_context(|| s3_context(address))).transpose()?;
    let postgres_context = |address: SocketAddr| format!("the address for clients of PostgreSQL {address}");
    let postgres_socket = listen_addresses
        .postgres
        .map(|address| bind_only(address).with_context(|| postgres_context(address)))
        .transpose()?;
    let metrics = TcpListener::bind(listen_addresses.metrics)
        .await
        .with_context(|| format!("the metrics' address {}", listen_addresses.metrics))?;
    let known_topology = KnownTopology::new(prepared.stored_topology.topology.clone());
    let link = certificates::bind_link(&prepared.config, &known_topology, listen_addresses.link, &clock)?;
    diverged::ensure_no_clone(&prepared.config, &link, &known_topology.get(), local_id).await?;
    // The tasks that keep this node in touch with its peers. They run while it starts, and while it leaves.
    let mut peer_tasks = prepared.stored_topology.clone().spawn_followers(&prepared.config, &known_topology, &link);
    let is_joining = prepared.folder_state.mode == StartMode::New && known_topology.get().is_adopted();
    let has_lost_disk = matches!(prepared.folder_state.mode, StartMode::Lost | StartMode::Restored(_));
    if has_lost_disk {
        topology::follow::fetch(&*link, &known_topology, local_id).await;
        prepared.cluster =
            stored_topology::current_cluster(&known_topology.get(), &prepared.cluster, &prepared.config.node)?;
    }
    if cipher.key().is_none() && (is_joining || has_lost_disk) {
        s3_server::ensure_no_buckets(&*link, &known_topology.get(), local_id).await?;
    }
    link.run_bulk_on(s3_runtime.clone());
    let world =
        World { clock, entropy, engine, background, detection, link: Arc::clone(&link) as Arc<dyn transport::Link> };
    let (rules_sender, rules) = watch::channel(std::mem::take(&mut prepared.rules));
    let country_lookup = Arc::<CountryLookup>::default();
    let clock = Arc::clone(&world.clock);
    let start = start_parameters(&mut prepared, &known_topology, world, &country_lookup, rules, &cipher, blobs);
    let (stop, stopped) = watch::channel(false);
    let wait_for_stop = |mut stopped: watch::Receiver<bool>| async move {
        let _ = stopped.wait_for(|stopped| *stopped).await;
    };
    let PreparedStart { config, folder_state, api_certificate: certificate, leaked_passwords, logins, .. } = prepared;
    let starting_message = match folder_state.mode {
        StartMode::Lost => "this node lost its disk and is copying the data from the others: see its log",
        StartMode::Restored(_) => "this node was restored and is rejoining the cluster: see its log for progress",
        _ => "this node is starting",
    };
    let scrapers = match prepared.metrics_token {
        Some(token) => ScrapeAccess::BearerToken(token),
        None if config.metrics.is_exposed(listen_addresses.metrics) => ScrapeAccess::Exposed(gate.clone()),
        None => ScrapeAccess::Local,
    };
    let data_dir = config.data.clone();
    let tls = certificate.server_config()?;
    let server = Arc::new(MetricsServer::new(Arc::clone(&link), data_dir, tls, scrapers, starting_message));
    let mut serving = JoinSet::new();
    serving.spawn(Arc::clone(&server).serve(metrics, wait_for_stop(stopped.clone())));
    let mut running = tokio::select! {
        biased;
        // The node serves nothing yet, so it can simply end.
        () = signals.next() => return Ok(()),
        error = eviction::wait_for_eviction(&link, &config) => return Err(error),
        running = RunningNode::start(start) => running?,
        error = membership::wait_for_outdated_description(&link, &known_topology, local_id), if has_lost_disk => return Err(error),
    };
    let node = Arc::clone(&running.node);
    let topics = Arc::clone(&running.topics);
    let archive_section = crate::settings::local::archive_section(&config)?;
    topics.topology.archive_section.get_or_init(|| archive_section);
    let certificate_watcher = certificates::CertificateWatcher::start(&topics, &link, &certificate, &config)?;
    peer_tasks.spawn(Arc::clone(&certificate_watcher).run());
    peer_tasks.spawn(tasks::measure_disk(Arc::clone(&node), config.data.clone()));
    membership::spawn(&mut peer_tasks, &topics.topology, &link);
    let is_removed = tokio::select! {
        biased;
        () = signals.next() => return Ok(()),
        () = leaving::wait_for_removal(&node) => true,
        error = eviction::wait_for_eviction(&link, &config) => return Err(error),
        reason = diverged::wait_for_divergence(&node) => return Err(diverged::record_divergence(&node, &config, reason).await),
        // Waits until a node that is new, lost its disk or was restored has its data and its groups.
        () = running.finish_rejoin() => false,
        never = membership::report_join_progress(&node, &server), if is_joining => match never {},
    };
    if is_removed {
        server.set_starting_message("this node is being removed".into());
        topology::leave::wait_for_removal(&node).await;
        return leaving::leave(running, &config.data, cipher, &mut signals).await;
    }
    tokio::select! {
        biased;
        () = signals.next() => {
            running.stop().await;
            return Ok(());
        }
        error = eviction::wait_for_eviction(&link, &config) => return Err(error),
        reason = diverged::wait_for_divergence(&node) => return Err(diverged::record_divergence(&node, &config, reason).await),
        // Waits a few seconds at most until the logs are applied, and the peers have had the chance to refuse this
        // node.
        _ = futures::future::join3(tasks::wait_recovered(&node), tasks::wait_rollback_check(&node), eviction::greet_peers(&node, &link)) => {}
    }
    if let Err(refusal) = super::release_check::admit_binary(&node, &config.data).await {
        running.stop().await;
        return Err(refusal);
    }
    // The node has its data: records that in the data folder, and completes the topics before the API opens.
    folder_state.mark_started(&node.cluster(), &config.node)?;
    let folders = archiver::ArchiveFolders {
        data: &config.data,
        blobs: config.data.join(super::folders::RECORDINGS),
        encryption: &cipher,
    };
    topics.open_archive(&config.archive, Some(folders), Default::default()).await.context("the archive of events")?;
    let since_confirmation = super::last_contact::elapsed(&config.data, node.world.clock.wall_ms());
    node.auth
        .confirmation
        .get_or_init(|| AccountConfirmation::new(config.sessions.when_cut_off).with_age_at_start(since_confirmation));
    if let Some(socket) = &config.recordings.scanner {
        topics.recordings.scanner_socket.get_or_init(|| config.path.with_file_name(socket));
    }
    topics.accounts.login_methods.get_or_init(|| logins);
    if let Some(leaked_passwords) = leaked_passwords {
        topics.accounts.leaked_passwords.get_or_init(|| Arc::new(leaked_passwords));
    }
    if is_joining || has_lost_disk {
        node.confirmed_now_ms().await;
    }
    let forecasting = reload::run_forecasts(rules_sender.clone(), rules_sender.subscribe(), Arc::clone(&topics.search));
    let settings_follower = super::settings::SettingsFollower::start(&topics, &config, rules_sender).await;
    // The event pipeline. Its sinks are opened now, and its sources start last.
    let intake = Intake::load(
        &settings_follower.effective_config.borrow().detection,
        (&config.data, &cipher),
        country_lookup,
        &clock,
        &gate,
    )?;
    certificate_watcher.enable_warnings(intake.topologies());
    tracing::info!(node = %config.node, api = %listen_addresses.api, metrics = %listen_addresses.metrics, link = %listen_addresses.link, "started");
    let mut tasks = JoinSet::new();
    tasks.spawn_on(archiver::run(Arc::clone(&topics.search)), &node.world.background);
    node.metrics.encrypted.set(if cipher.key().is_some() { 1.0 } else { 0.0 });
    tasks.spawn(data_keys::encrypt_existing_data(Arc::clone(&rocks), Arc::clone(&node), Arc::clone(&topics.search)));
    tasks.spawn(tasks::measure_keyspaces(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(tasks::reclaim_space(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(tasks::merge_audit_files(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(
        KeyRotator {
            node: Arc::clone(&node),
            search: Arc::clone(&topics.search),
            engine: rocks,
            cipher: cipher.clone(),
            config: config.clone(),
        }
        .run(),
    );
    if let Some(initial) = prepared.bootstrap {
        tasks.spawn(bootstrap::set_up_strict(Arc::clone(&node), Arc::clone(&topics.topology), initial));
    }
    let observer = HostObserver {
        node: Arc::clone(&node),
        config: config.clone(),
        effective_config: settings_follower.effective_config.subscribe(),
        link: Arc::clone(&link),
        api_address: api.local_addr().with_context(api_context)?,
        certificate: Arc::clone(&certificate),
        has_key: cipher.key().is_some(),
        recordings: Arc::clone(&topics.recordings),
        addresses: listen_addresses,
        topologies: intake.topologies(),
    };
    tasks.spawn(exposure::follow_pipeline(
        Arc::clone(&node),
        gate,
        settings_follower.effective_config.subscribe(),
        listen_addresses,
        intake.topologies(),
    ));
    tasks.spawn(FolderState::delete_secrets(config.data.clone(), Arc::clone(&node)));
    if let Some(dialect) = config.api.sql_dialect {
        node.sql_dialect.get_or_init(|| dialect);
    }
    let origins = api::AllowedOrigins::parse(&config.api.origins).map_err(anyhow::Error::msg)?;
    let api = api.listen(LISTEN_BACKLOG).with_context(api_context)?;
    let (router, gateway) = crate::http::router(&topics, origins);
    let mut transfers = JoinSet::new();
    if let Some((socket, settings)) = s3_socket.zip(config.s3.as_ref()) {
        // A socket is polled by the runtime in which it begins to listen.
        let _runtime_guard = s3_runtime.enter();
        let listener = socket.listen(LISTEN_BACKLOG).with_context(|| s3_context(settings.listen))?;
        let tls = certificate.server_config()?;
        let stop = wait_for_stop(stopped.clone());
        let server_future =
            s3_server::serve(listener, settings, tls, &config.api, Arc::clone(&gateway), &topics, stop)?;
        transfers.spawn_on(server_future, &s3_runtime);
    }
    if let Some((socket, address)) = postgres_socket.zip(listen_addresses.postgres) {
        let _runtime_guard = s3_runtime.enter();
        let listener = socket.listen(LISTEN_BACKLOG).with_context(|| postgres_context(address))?;
        tracing::info!(listen = %address, "serving PostgreSQL's protocol");
        let listener = api::StreamListener::new(listener, config.api.proxies.clone());
        let gateway = Arc::clone(&gateway);
        let stop = wait_for_stop(stopped.clone());
        serving.spawn_on(
            postgres::serve(listener, &*certificate.server_config()?, gateway, router.clone(), stop),
            &s3_runtime,
        );
    }
    serving.spawn(api::serve(
        api,
        certificate.server_config()?,
        config.api.proxies.clone(),
        gateway,
        router,
        wait_for_stop(stopped.clone()),
    ));
    tasks.spawn(observer.run());
    let domain = config.sessions.passkey_domain.clone();
    tasks.spawn(super::passkey_domain::store_domain(Arc::clone(&node), config.data.clone(), domain));
    tasks.spawn(replica::auth::session::run_confirmation(Arc::clone(&node)));
    tasks.spawn(last_use::run(Arc::clone(&node)));
    tasks.spawn(iam::accounts::open_sessions::run(Arc::clone(&node)));
    tasks.spawn(store::retention::platform::run(Arc::clone(&node)));
    tasks.spawn(super::user_recovery::run(Arc::clone(&topics.accounts), config.data.clone()));
    tasks.spawn(tasks::run_notifications(Arc::clone(&node), topics.incidents.sinks.clone()));
    tasks.spawn(super::last_contact::run(Arc::clone(&node), config.data.clone()));
    let mut release_task = JoinSet::new();
    release_task.spawn(super::release_check::run(Arc::clone(&node), config.data.clone()));
    tasks.spawn(restore::audit_restore(Arc::clone(&node), config.data.clone()));
    tasks.spawn(monitor::run(Arc::clone(&node), Arc::clone(&topics.links), config.data.clone()));
    tasks.spawn(crate::cluster::sampler::run(Arc::clone(&topics.overview), config.data.clone()));
    tasks.spawn_on(forecasting, &node.world.background);
    let (reconfigure, new_settings) = tokio::sync::mpsc::channel(1);
    tasks.spawn(settings_follower.run(reconfigure, prepared.refused_rules));
    tasks.spawn(Arc::clone(&topics.settings).collect_offers());
    node.metrics.start_time_seconds.set(node.world.clock.wall_ms() as f64 / 1_000.0);
    tasks.spawn(super::listeners::run(
        Arc::clone(&node),
        listen_addresses,
        intake.topologies(),
        Arc::clone(&topics.backups),
    ));
    let mut pipeline = intake.start(&topics.ingestion, &topics.incidents.sinks).await?;
    let dead_letters = ::pipeline::runtime::dead_letters_folder(&config.data.join("pipeline"));
    tasks.spawn(Arc::clone(&topics.status).export_metrics(pipeline.monitor(), dead_letters));
    folders::try_update_list(&config.data);
    tasks.spawn(folders::update_list_periodically(config.data.clone()));
    server.attach_node(
        Arc::clone(&topics.overview),
        PipelineMetrics::new(pipeline.monitor(), Arc::clone(&topics.ingestion)),
    );
    let is_removed = tokio::select! {
        biased;
        () = signals.next() => false,
        () = leaving::wait_for_removal(&node) => true,
        error = eviction::wait_for_eviction(&link, &config) => return Err(error),
        Some(Ok(refusal)) = release_task.join_next() => return Err(refusal),
        reason = diverged::wait_for_divergence(&node) => {
            serving.abort_all();
            transfers.abort_all();
            return Err(diverged::record_divergence(&node, &config, reason).await);
        }
        // Acknowledged writes are safe on other nodes. This one must acknowledge no more, so it stops at once.
        fatal_error = tasks::wait_for_fatal_error(&node, &topics.links) => bail!("{fatal_error}; this node stops"),
        () = pipeline.watch_for_changes(hangup, new_settings) => false,
    };
    if is_removed {
        topology::leave::wait_for_removal(&node).await;
    } else {
        let notice = Duration::from_millis(config.stop.notice_ms);
        tracing::info!(?notice, "stopping: /readyz reports it, and requests are still accepted for a short time");
        node.stopping.store(true, Ordering::Release);
        // A second signal ends the notice period early.
        let _ = tokio::time::timeout(notice, signals.next()).await;
    }
    let _ = stop.send(true);
    if !pipeline.stop().await {
        tracing::warn!("some events in the pipeline were not delivered: sources resend them, or they are on disk");
    }
    let drained = async { while serving.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    serving.shutdown().await;
    // The endpoint bounds this wait, and a further signal ends it.
    tokio::select! { biased; _ = transfers.join_next() => {} () = signals.next() => transfers.shutdown().await, }
    tasks.shutdown().await;
    release_task.shutdown().await;
    if is_removed {
        return leaving::leave(running, &config.data, cipher, &mut signals).await;
    }
    folders::try_update_list(&config.data);
    peer_tasks.shutdown().await;
    running.stop().await;
    tracing::info!("stopped");
    Ok(())
}

/// Binds an address without listening. Until the node listens, clients are refused and try another node.
fn bind_only(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn start_parameters(
    prepared: &mut PreparedStart,
    known_topology: &KnownTopology,
    world: World,
    country_lookup: &Arc<CountryLookup>,
    rules: watch::Receiver<RuleSnapshot>,
    cipher: &FileCipher,
    blobs: Arc<dyn blobs::files::Files>,
) -> StartParams {
    let config = &prepared.config;
    let raft = config.raft;
    let cluster = Arc::new(prepared.cluster.clone());
    StartParams {
        cluster: Arc::clone(&cluster),
        topology: known_topology.clone(),
        name: config.node.clone(),
        world,
        timing: Timing {
            heartbeat_ms: raft.heartbeat_ms,
            election_min_ms: raft.election_min_ms,
            election_max_ms: raft.election_max_ms,
            ..Timing::default()
        },
        audit_key: prepared.audit_key.clone(),
        settings: TopicSettings {
            session_lifetime_ms: u64::from(config.sessions.lifetime_minutes) * 60_000,
            password_cost: identity::password::HashCost::Standard,
            rules,
            country_lookup: Some(Arc::clone(country_lookup)),
            sinks: Vec::new(),
            backup: prepared.backup.clone(),
            blobs: Some(blobs),
            has_root_key: cipher.key().is_some(),
            data_dir: Some(config.data.clone()),
        },
        journals: Arc::new(DiskJournalStore { folder: config.data.join("reads"), cipher: cipher.clone() }),
        disk: disk_state(config, &cluster, &prepared.folder_state),
        // A strict cluster is set up by a task of its own, which turns strict mode on first.
        bootstrap: prepared
            .bootstrap
            .take_if(|initial| !initial.is_strict)
            .map(|initial| (initial.session_key, initial.admin)),
        sizes: machine::ChunkSizes::default(),
        defect: prepared.defect,
    }
}

/// Translates the state of the data folder for [`RunningNode::start`].
fn disk_state(config: &Config, cluster: &Arc<Cluster>, folder_state: &FolderState) -> DiskState {
    let data_dir = config.data.clone();
    let cluster = Arc::clone(cluster);
    let node = config.node.clone();
    // Called if the region starts over: stores its new incarnation in the folder's label, marked as catching up.
    let store_incarnation = Box::new(move |incarnation| {
        let mut label = FolderLabel::new(&cluster, &node, true);
        label.incarnation = incarnation;
        label.write(&data_dir).map_err(|error| std::io::Error::other(format!("{error:#}")))
    });
    match &folder_state.mode {
        // The region started a new incarnation, and the node stopped before it had the data of the other regions.
        StartMode::Existing(StoredLabel::Full(label)) if label.catches_up => DiskState::CatchingUp,
        StartMode::Existing(_) if folder_state.is_first_restored() => DiskState::Restored,
        StartMode::Existing(_) | StartMode::UnexpectedlyEmpty => DiskState::Intact,
        StartMode::New => DiskState::New,
        StartMode::Lost => DiskState::Lost(store_incarnation, None),
        StartMode::Restored(restored) => DiskState::Lost(store_incarnation, Some(Box::new(restored.clone()))),
    }
}

fn open_engine(prepared: &PreparedStart, cipher: &FileCipher) -> anyhow::Result<Arc<RocksEngine>> {
    let data_dir = &prepared.config.data;
    let open_files_max = open_files_max(prepared.cluster.groups);
    let cache_bytes = prepared.config.storage.cache_bytes;
    let options = RocksOptions { cipher: cipher.clone(), open_files_max, cache_bytes, ..RocksOptions::default() };
    let engine = RocksEngine::open(data_dir, options).map_err(|error| open_error(data_dir, error))?;
    if let StartMode::Existing(StoredLabel::NodeName(_)) = prepared.folder_state.mode {
        check_group_count(data_dir, prepared.cluster.groups, &*engine.log())?;
    }
    if let (StartMode::Restored(restored), Some((_, member))) =
        (&prepared.folder_state.mode, prepared.cluster.node_by_name(&prepared.config.node))
    {
        // Makes this node the only member of the restored data groups, but not (`false`) of the control group.
        region::make_sole_member(&engine, restored.groups.max(prepared.cluster.groups), member.id, false)?;
    }
    Ok(Arc::new(engine))
}

/// Raises the limit on open files to its maximum, and returns the share of one database. A read is slowest when it has
/// to reopen a table that the database had to close.
fn open_files_max(groups: u16) -> i32 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this is refused, the limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // Half is for connections. A backup opens the database of each group a second time.
    let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4 / u64::from(groups.max(1));
    i32::try_from(share).unwrap_or(i32::MAX).clamp(RocksOptions::default().open_files_max, OPEN_TABLES_MAX)
}

/// Checks the number of groups by counting their logs. Data of earlier versions has no record of that number.
fn check_group_count(data_dir: &Path, described_groups: u16, log: &dyn storage::Log) -> anyhow::Result<()> {
    let mut stored_groups = 0;
    while stored_groups <= described_groups && log.bounds(GroupId::new(stored_groups))?.is_some() {
        stored_groups += 1;
    }
    if stored_groups != described_groups {
        let stored = if stored_groups > described_groups { "more".into() } else { format!("groups = {stored_groups}") };
        bail!("{}: groups = {described_groups}; the data was written with {stored}", data_dir.display());
    }
    Ok(())
}

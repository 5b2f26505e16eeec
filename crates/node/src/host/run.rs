//! Runs a node on a real machine: opens RocksDB, QUIC and HTTPS as configured, starts it, and stops it on a signal.

use super::data_folder::{FolderState, StartMode};
use super::journals::DiskJournals;
use super::label::{Found, Label};
use super::metrics_server::MetricsServer;
use super::observer::Observer;
use super::pipeline_metrics::PipelineMetrics;
use super::prepared::{Prepared, open_error};
use super::scrapers::Scrapers;
use super::tasks::{self, Signals};
use super::{
    certificates, diverged, exposure, folders, leaving, membership, monitor, restore, s3_server, stored_topology,
    struck_off,
};
use crate::bootstrap;
use crate::config::Config;
use crate::keys::data_keys;
use crate::keys::rotation::Keys;
use crate::start::{Disk, Running, Start};
use crate::topics::Settings;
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
pub struct Threads {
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
    prepared: Prepared,
    gate: Gate,
    threads: Threads,
) -> futures::future::LocalBoxFuture<'static, anyhow::Result<()>> {
    // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
    Box::pin(async move {
        let config = prepared.config.clone();
        serve(prepared, gate, threads).await?;
        leaving::conclude(&config).await
    })
}

/// Opens the disk and the sockets, starts the Raft groups, starts the tasks and the API, serves, and stops in order.
async fn serve(mut prepared: Prepared, gate: Gate, threads: Threads) -> anyhow::Result<()> {
    let Threads { background, detection, s3: s3_threads } = threads;
    for concern in &prepared.concerns {
        tracing::warn!("{concern}");
    }
    let mut signals = Signals::listen()?;
    let hangup = signal(SignalKind::hangup())?;
    prepared.folder_state.prepare()?;
    let is_safe = prepared.bootstrap.as_ref().is_some_and(|first| !first.settings.is_empty());
    if is_safe
        && prepared.cluster.environment == model::cluster::Environment::Production
        && let Err(why) = super::machine::root_key(&prepared.config, &[])?
    {
        bail!("keys.root: {why}: move it to another disk, or name a command");
    }
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let files = data_keys::open(&prepared.config, prepared.root_key.as_ref(), &entropy)?;
    let engine = open_engine(&prepared, &files)?;
    let rocks = Arc::clone(&engine);
    // The engine has locked the data folder by now, so no other node is writing blobs there.
    let blobs = s3_server::open_blobs(&prepared.config)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let (_, member) =
        prepared.cluster.node_by_name(&prepared.config.node).context("this node is not in the cluster")?;
    let own = member.id;
    let sockets = prepared.config.sockets(member);
    // All addresses are bound before anything that other nodes could notice, so that a port in use ends the start here.
    let api_context = || format!("the API's address {}", sockets.api);
    let api = bind_only(sockets.api).with_context(api_context)?;
    let s3_context = |address: SocketAddr| format!("the S3 endpoint's address {address}");
    let s3_socket = sockets.s3.map(|address| bind_only(address).with_context(|| s3_context(address))).transpose()?;
    let postgres_context = |address: SocketAddr| format!("the address for clients of PostgreSQL {address}");
    let postgres_socket =
        sockets.postgres.map(|address| bind_only(address).with_context(|| postgres_context(address))).transpose()?;
    let metrics = TcpListener::bind(sockets.metrics)
        .await
        .with_context(|| format!("the metrics' address {}", sockets.metrics))?;
    let known = KnownTopology::new(prepared.stored.topology.clone());
    let link = certificates::bind_link(&prepared.config, &known, sockets.link, &clock)?;
    diverged::refuse_clone(&prepared.config, &link, &known.get(), own).await?;
    // The tasks that keep this node in touch with its peers. They run while it starts, and while it leaves.
    let mut upkeep = prepared.stored.clone().follow(&prepared.config, &known, &link);
    let is_joining = prepared.folder_state.mode == StartMode::New && known.get().is_adopted();
    let has_lost_disk = matches!(prepared.folder_state.mode, StartMode::Lost | StartMode::Restored(_));
    if has_lost_disk {
        topology::follow::fetch(&*link, &known, own).await;
        prepared.cluster = stored_topology::present(&known.get(), &prepared.cluster, &prepared.config.node)?;
    }
    if files.key().is_none() && (is_joining || has_lost_disk) {
        s3_server::refuse_buckets(&*link, &known.get(), own).await?;
    }
    link.run_bulk_on(s3_threads.clone());
    let world =
        World { clock, entropy, engine, background, detection, link: Arc::clone(&link) as Arc<dyn transport::Link> };
    let (rules_sender, rules) = watch::channel(std::mem::take(&mut prepared.rules));
    let addresses = Arc::<CountryLookup>::default();
    let clock = Arc::clone(&world.clock);
    let start = start_parameters(&mut prepared, &known, world, &addresses, rules, &files, blobs);
    let (stop, stopped) = watch::channel(false);
    let until = |mut stopped: watch::Receiver<bool>| async move {
        let _ = stopped.wait_for(|stopped| *stopped).await;
    };
    let Prepared { config, folder_state, api: certificate, leaked, logins, .. } = prepared;
    let starting_message = match folder_state.mode {
        StartMode::Lost => "this node lost its disk and is copying the data from the others: see its log",
        StartMode::Restored(_) => "this node was restored and is rejoining the cluster: see its log for progress",
        _ => "this node is starting",
    };
    let scrapers = match prepared.metrics_token {
        Some(token) => Scrapers::Bearers(token),
        None if config.metrics.is_exposed(sockets.metrics) => Scrapers::Exposed(gate.clone()),
        None => Scrapers::Local,
    };
    let data = config.data.clone();
    let tls = certificate.config()?;
    let server = Arc::new(MetricsServer::new(Arc::clone(&link), data, tls, scrapers, starting_message));
    let mut serving = JoinSet::new();
    serving.spawn(Arc::clone(&server).serve(metrics, until(stopped.clone())));
    let mut running = tokio::select! {
        biased;
        // The node serves nothing yet, so it can simply end.
        () = signals.next() => return Ok(()),
        error = struck_off::told(&link, &config) => return Err(error),
        running = Running::start(start) => running?,
        error = membership::outdated(&link, &known, own), if has_lost_disk => return Err(error),
    };
    let node = Arc::clone(&running.node);
    let topics = Arc::clone(&running.topics);
    let archive_section = crate::settings::own::archive_section(&config)?;
    topics.topology.archive_section.get_or_init(|| archive_section);
    let renewed = certificates::Certificates::start(&topics, &link, &certificate, &config)?;
    upkeep.spawn(Arc::clone(&renewed).run());
    upkeep.spawn(tasks::measure_disk(Arc::clone(&node), config.data.clone()));
    membership::spawn(&mut upkeep, &topics.topology, &link);
    let is_removed = tokio::select! {
        biased;
        () = signals.next() => return Ok(()),
        () = leaving::told(&node) => true,
        error = struck_off::told(&link, &config) => return Err(error),
        why = diverged::found(&node) => return Err(diverged::conclude(&node, &config, why).await),
        // Waits until a node that is new, lost its disk or was restored has its data and its groups.
        () = running.finish_rejoin() => false,
        never = membership::explain_joining(&node, &server), if is_joining => match never {},
    };
    if is_removed {
        server.explain("this node is being removed".into());
        topology::leave::wait_for_removal(&node).await;
        return leaving::leave(running, &config.data, files, &mut signals).await;
    }
    tokio::select! {
        biased;
        () = signals.next() => {
            running.stop().await;
            return Ok(());
        }
        error = struck_off::told(&link, &config) => return Err(error),
        why = diverged::found(&node) => return Err(diverged::conclude(&node, &config, why).await),
        // Waits a few seconds at most until the logs are applied, and the peers have had the chance to refuse this
        // node.
        _ = futures::future::join3(tasks::recover(&node), tasks::compare_past(&node), struck_off::ask(&node, &link)) => {}
    }
    if let Err(refusal) = super::program::admit(&node, &config.data).await {
        running.stop().await;
        return Err(refusal);
    }
    // The node has its data: records that in the data folder, and completes the topics before the API opens.
    folder_state.mark_started(&node.cluster(), &config.node)?;
    let folders = archiver::ArchiveFolders {
        data: &config.data,
        blobs: config.data.join(super::folders::RECORDINGS),
        encryption: &files,
    };
    topics.open_archive(&config.archive, Some(folders), Default::default()).await.context("the archive of events")?;
    let unconfirmed = super::last_contact::elapsed(&config.data, node.world.clock.wall_ms());
    node.auth
        .confirmation
        .get_or_init(|| AccountConfirmation::new(config.sessions.when_cut_off).with_age_at_start(unconfirmed));
    if let Some(socket) = &config.recordings.scanner {
        topics.recordings.scanner_socket.get_or_init(|| config.path.with_file_name(socket));
    }
    topics.accounts.login_methods.get_or_init(|| logins);
    if let Some(leaked) = leaked {
        topics.accounts.leaked_passwords.get_or_init(|| Arc::new(leaked));
    }
    if is_joining || has_lost_disk {
        node.confirmed_now_ms().await;
    }
    let forecasting = reload::run_forecasts(rules_sender.clone(), rules_sender.subscribe(), Arc::clone(&topics.search));
    let follower = super::settings::Follower::start(&topics, &config, rules_sender).await;
    // The event pipeline. Its sinks are opened now, and its sources start last.
    let intake =
        Intake::load(&follower.effective.borrow().detection, (&config.data, &files), addresses, &clock, &gate)?;
    renewed.open(intake.topologies());
    tracing::info!(node = %config.node, api = %sockets.api, metrics = %sockets.metrics, link = %sockets.link, "started");
    let mut tasks = JoinSet::new();
    tasks.spawn_on(archiver::run(Arc::clone(&topics.search)), &node.world.background);
    node.metrics.encrypted.set(if files.key().is_some() { 1.0 } else { 0.0 });
    tasks.spawn(data_keys::encrypt_old(Arc::clone(&rocks), Arc::clone(&node), Arc::clone(&topics.search)));
    tasks.spawn(tasks::measure(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(tasks::reclaim(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(tasks::merge(Arc::clone(&rocks), Arc::clone(&node)));
    tasks.spawn(
        Keys {
            node: Arc::clone(&node),
            search: Arc::clone(&topics.search),
            engine: rocks,
            files: files.clone(),
            config: config.clone(),
        }
        .run(),
    );
    if let Some(first) = prepared.bootstrap {
        tasks.spawn(bootstrap::set_up_strict(Arc::clone(&node), Arc::clone(&topics.topology), first));
    }
    let observer = Observer {
        node: Arc::clone(&node),
        config: config.clone(),
        effective: follower.effective.subscribe(),
        link: Arc::clone(&link),
        api: api.local_addr().with_context(api_context)?,
        certificate: Arc::clone(&certificate),
        has_key: files.key().is_some(),
        recordings: Arc::clone(&topics.recordings),
        sockets,
        topologies: intake.topologies(),
    };
    tasks.spawn(exposure::follow(
        Arc::clone(&node),
        gate,
        follower.effective.subscribe(),
        sockets,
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
        let _inside = s3_threads.enter();
        let listener = socket.listen(LISTEN_BACKLOG).with_context(|| s3_context(settings.listen))?;
        let tls = certificate.config()?;
        let stop = until(stopped.clone());
        let served = s3_server::serve(listener, settings, tls, &config.api, Arc::clone(&gateway), &topics, stop)?;
        transfers.spawn_on(served, &s3_threads);
    }
    if let Some((socket, address)) = postgres_socket.zip(sockets.postgres) {
        let _inside = s3_threads.enter();
        let listener = socket.listen(LISTEN_BACKLOG).with_context(|| postgres_context(address))?;
        tracing::info!(listen = %address, "serving PostgreSQL's protocol");
        let listener = api::StreamListener::new(listener, config.api.proxies.clone());
        let gateway = Arc::clone(&gateway);
        let stop = until(stopped.clone());
        serving
            .spawn_on(postgres::serve(listener, &*certificate.config()?, gateway, router.clone(), stop), &s3_threads);
    }
    serving.spawn(api::serve(
        api,
        certificate.config()?,
        config.api.proxies.clone(),
        gateway,
        router,
        until(stopped.clone()),
    ));
    tasks.spawn(observer.run());
    let domain = config.sessions.passkey_domain.clone();
    tasks.spawn(super::passkey_domain::note(Arc::clone(&node), config.data.clone(), domain));
    tasks.spawn(replica::auth::session::run_confirmation(Arc::clone(&node)));
    tasks.spawn(last_use::run(Arc::clone(&node)));
    tasks.spawn(iam::accounts::open_sessions::run(Arc::clone(&node)));
    tasks.spawn(store::retention::platform::run(Arc::clone(&node)));
    tasks.spawn(super::user_recovery::run(Arc::clone(&topics.accounts), config.data.clone()));
    tasks.spawn(tasks::notify(Arc::clone(&node), topics.incidents.sinks.clone()));
    tasks.spawn(super::last_contact::run(Arc::clone(&node), config.data.clone()));
    let mut admission = JoinSet::new();
    admission.spawn(super::program::run(Arc::clone(&node), config.data.clone()));
    tasks.spawn(restore::record_restore(Arc::clone(&node), config.data.clone()));
    tasks.spawn(monitor::run(Arc::clone(&node), Arc::clone(&topics.links), config.data.clone()));
    tasks.spawn(crate::cluster::sampler::run(Arc::clone(&topics.overview), config.data.clone()));
    tasks.spawn_on(forecasting, &node.world.background);
    let (reconfigure, new_settings) = tokio::sync::mpsc::channel(1);
    tasks.spawn(follower.run(reconfigure, prepared.refused_rules));
    tasks.spawn(Arc::clone(&topics.settings).collect_offers());
    node.metrics.start_time_seconds.set(node.world.clock.wall_ms() as f64 / 1_000.0);
    tasks.spawn(super::listeners::run(Arc::clone(&node), sockets, intake.topologies(), Arc::clone(&topics.backups)));
    let mut pipeline = intake.start(&topics.ingestion, &topics.incidents.sinks).await?;
    let dead_letters = ::pipeline::runtime::dead_letters_folder(&config.data.join("pipeline"));
    tasks.spawn(Arc::clone(&topics.status).watch(pipeline.monitor(), dead_letters));
    folders::try_record(&config.data);
    tasks.spawn(folders::keep_recorded(config.data.clone()));
    server.open(Arc::clone(&topics.overview), PipelineMetrics::new(pipeline.monitor(), Arc::clone(&topics.ingestion)));
    let is_removed = tokio::select! {
        biased;
        () = signals.next() => false,
        () = leaving::told(&node) => true,
        error = struck_off::told(&link, &config) => return Err(error),
        Some(Ok(refusal)) = admission.join_next() => return Err(refusal),
        why = diverged::found(&node) => {
            serving.abort_all();
            transfers.abort_all();
            return Err(diverged::conclude(&node, &config, why).await);
        }
        // Acknowledged writes are safe on other nodes. This one must acknowledge no more, so it stops at once.
        fault = tasks::fault(&node, &topics.links) => bail!("{fault}; this node stops"),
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
    admission.shutdown().await;
    if is_removed {
        return leaving::leave(running, &config.data, files, &mut signals).await;
    }
    folders::try_record(&config.data);
    upkeep.shutdown().await;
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
    prepared: &mut Prepared,
    known: &KnownTopology,
    world: World,
    addresses: &Arc<CountryLookup>,
    rules: watch::Receiver<RuleSnapshot>,
    files: &FileCipher,
    blobs: Arc<dyn blobs::files::Files>,
) -> Start {
    let config = &prepared.config;
    let raft = config.raft;
    let cluster = Arc::new(prepared.cluster.clone());
    Start {
        cluster: Arc::clone(&cluster),
        topology: known.clone(),
        name: config.node.clone(),
        world,
        timing: Timing {
            heartbeat_ms: raft.heartbeat_ms,
            election_min_ms: raft.election_min_ms,
            election_max_ms: raft.election_max_ms,
            ..Timing::default()
        },
        audit_key: prepared.audit_key.clone(),
        settings: Settings {
            session_ms: u64::from(config.sessions.lifetime_minutes) * 60_000,
            password_cost: identity::password::HashCost::Standard,
            rules,
            addresses: Some(Arc::clone(addresses)),
            sinks: Vec::new(),
            backup: prepared.backup.clone(),
            blobs: Some(blobs),
            has_root_key: files.key().is_some(),
            folder: Some(config.data.clone()),
        },
        journals: Arc::new(DiskJournals { folder: config.data.join("reads"), files: files.clone() }),
        disk: disk(config, &cluster, &prepared.folder_state),
        // A strict cluster is set up by a task of its own, which turns strict mode on first.
        bootstrap: prepared.bootstrap.take_if(|first| !first.is_strict).map(|first| (first.key, first.account)),
        sizes: machine::ChunkSizes::default(),
        defect: prepared.defect,
    }
}

/// Translates the state of the data folder for [`Running::start`].
fn disk(config: &Config, cluster: &Arc<Cluster>, folder_state: &FolderState) -> Disk {
    let data = config.data.clone();
    let cluster = Arc::clone(cluster);
    let node = config.node.clone();
    // Called if the region starts over: stores its new incarnation in the folder's label, marked as catching up.
    let keep = Box::new(move |incarnation| {
        let mut label = Label::of(&cluster, &node, true);
        label.incarnation = incarnation;
        label.write(&data).map_err(|error| std::io::Error::other(format!("{error:#}")))
    });
    match &folder_state.mode {
        // The region started a new incarnation, and the node stopped before it had the data of the other regions.
        StartMode::Kept(Found::Label(label)) if label.catches_up => Disk::Begun,
        StartMode::Kept(_) if folder_state.is_first_restored() => Disk::Restored,
        StartMode::Kept(_) | StartMode::Unexplained => Disk::Kept,
        StartMode::New => Disk::New,
        StartMode::Lost => Disk::Lost(keep, None),
        StartMode::Restored(restored) => Disk::Lost(keep, Some(Box::new(restored.clone()))),
    }
}

fn open_engine(prepared: &Prepared, files: &FileCipher) -> anyhow::Result<Arc<RocksEngine>> {
    let data = &prepared.config.data;
    let open_files_max = open_files_max(prepared.cluster.groups);
    let cache_bytes = prepared.config.storage.cache_bytes;
    let options = RocksOptions { cipher: files.clone(), open_files_max, cache_bytes, ..RocksOptions::default() };
    let engine = RocksEngine::open(data, options).map_err(|error| open_error(data, error))?;
    if let StartMode::Kept(Found::Name(_)) = prepared.folder_state.mode {
        check_groups(data, prepared.cluster.groups, &*engine.log())?;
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
fn check_groups(data: &Path, described: u16, log: &dyn storage::Log) -> anyhow::Result<()> {
    let mut written = 0;
    while written <= described && log.bounds(GroupId::new(written))?.is_some() {
        written += 1;
    }
    if written != described {
        let before = if written > described { "more".into() } else { format!("groups = {written}") };
        bail!("{}: groups = {described}; the data was written with {before}", data.display());
    }
    Ok(())
}

//! Runs a node on a real machine: opens RocksDB, QUIC, HTTPS and sockets according to the configuration, and handles
//! signals.

use super::data_folder::{FolderState, StartMode};
use super::journals::DiskJournals;
use super::label::{Found, Label};
use super::metrics_server::MetricsServer;
use super::pipeline_metrics::PipelineMetrics;
use super::prepared::{Prepared, unopened};
use super::tasks::{self, Signals};
use super::{certificates, monitor, restore};
use crate::config::{self, Config};
use crate::keys::data_keys;
use crate::keys::rotation::Keys;
use crate::start::{Disk, Running, Start};
use crate::topics::{Settings, Topics};
use anyhow::{Context, bail};
use backup::restore::region;
use backup::schedule::Events;
use consensus::Timing;
use encryption::Files;
use iam::access::{notifications, reminders, uses};
use model::cluster::Cluster;
use model::entropy::Entropy;
use model::time::Clock;
use model::{GroupId, NodeId};
use replica::auth::confirmation::Confirmation;
use replica::world::{SystemClock, SystemEntropy, World};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use siem::detection::reload;
use siem::ingest::topology::{self, Intake};
use siem::rules::snapshot::RuleSnapshot;
use siem::search::archiver;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::rocks::Options;
use storage::{Engine as _, RocksEngine};
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use transport::{QuicLink, QuicOptions};

/// The time that requests in flight and scrapes get to finish when the node stops.
const SERVED_WITHIN: Duration = Duration::from_secs(3);
/// The length of the kernel's queue for new client connections. Beyond it, connections are refused.
const CONNECTIONS_WAITING_MAX: u32 = 1024;
/// The highest number of open files of a database. Each takes some memory.
const OPEN_TABLES_MAX: i32 = 8_192;

/// Runs a node until SIGTERM or SIGINT. Work that no client waits for runs on `background`.
#[inline(never)]
pub fn run(prepared: Prepared, background: Handle) -> futures::future::LocalBoxFuture<'static, anyhow::Result<()>> {
    // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
    Box::pin(serve(prepared, background))
}

async fn serve(mut prepared: Prepared, background: Handle) -> anyhow::Result<()> {
    for concern in &prepared.concerns {
        tracing::warn!("{concern}");
    }
    let mut signals = Signals::listen()?;
    prepared.folder_state.prepare()?;
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let files = data_keys::open(&prepared.config, prepared.root_key.as_ref(), &entropy)?;
    let engine = open(&prepared, &files)?;
    let rocks = Arc::clone(&engine);
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let mut intake = Intake::load(&prepared.config.detection, prepared.addresses.clone(), &clock)?;
    let cluster = Arc::new(prepared.cluster.clone());
    let (_, place) = cluster.node_named(&prepared.config.node).context("the configuration was checked")?;
    let sockets = prepared.config.listen.sockets(place);
    // All addresses are bound before anything that other nodes could notice, so that a port in use ends the start here.
    let of_api = || format!("the API's address {}", sockets.api);
    let api = take(sockets.api).with_context(of_api)?;
    let metrics = TcpListener::bind(sockets.metrics)
        .await
        .with_context(|| format!("the metrics' address {}", sockets.metrics))?;
    let link = link(&prepared.config, &cluster, place.id, &clock)?;
    let world = World { clock, entropy, engine, background, link: Arc::clone(&link) as Arc<dyn transport::Link> };
    let (tell_rules, rules) = watch::channel(RuleSnapshot::of(std::mem::take(&mut prepared.rules)));
    let start = start(&mut prepared, &cluster, world, &mut intake, rules, &files)?;
    let sinks = start.settings.sinks.clone();
    let (stop, stopped) = watch::channel(false);
    let until = |mut stopped: watch::Receiver<bool>| async move {
        let _ = stopped.wait_for(|stopped| *stopped).await;
    };
    let Prepared { config, folder_state, api: certificate, leaked, logins, .. } = prepared;
    let until_then = match folder_state.begins {
        StartMode::Lost => "this node lost its disk and is copying the data from the others: see its log",
        StartMode::Restored(_) => "this node was restored and is rejoining the cluster: see its log for progress",
        _ => "this node is starting",
    };
    let server = Arc::new(MetricsServer::new(Arc::clone(&link), config.data.clone(), until_then));
    let mut serving = JoinSet::new();
    serving.spawn(Arc::clone(&server).serve(metrics, until(stopped.clone())));
    let starting = async {
        let mut running = Running::start(start).await?;
        running.come_back().await;
        anyhow::Ok(running)
    };
    let running = tokio::select! {
        biased;
        // The node serves nothing yet, so it can simply end.
        () = signals.next() => return Ok(()),
        running = starting => running?,
    };
    let (node, topics) = (Arc::clone(&running.node), Arc::clone(&running.topics));
    tokio::select! {
        biased;
        () = signals.next() => {
            running.stop().await;
            return Ok(());
        }
        () = tasks::recover(&node) => {}
    }
    folder_state.done(&node.cluster, &config.node)?;
    open_archive(&topics, &config, &files, folder_state.begins == StartMode::Lost).context("the archive of events")?;
    node.auth.confirmation.get_or_init(|| Confirmation::new(config.sessions.when_cut_off));
    topics.accounts.logins.get_or_init(|| logins);
    if let Some(leaked) = leaked {
        topics.accounts.leaked.get_or_init(|| Arc::new(leaked));
    }
    tracing::info!(node = %config.node, api = %sockets.api, metrics = %sockets.metrics, link = %sockets.link, "started");
    let mut tasks = JoinSet::new();
    tasks.spawn_on(archiver::run(Arc::clone(&topics.search)), &node.world.background);
    node.metrics.encrypted.set(if files.key().is_some() { 1.0 } else { 0.0 });
    tasks.spawn(data_keys::encrypt_old(Arc::clone(&rocks), Arc::clone(&node), Arc::clone(&topics.search)));
    tasks.spawn(tasks::measure(Arc::clone(&rocks), Arc::clone(&node)));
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
    tasks.spawn(FolderState::delete_secrets(config.data.clone(), Arc::clone(&node)));
    let origins = api::Origins::parse(&config.api.origins).map_err(anyhow::Error::msg)?;
    let api = api.listen(CONNECTIONS_WAITING_MAX).with_context(of_api)?;
    let (router, gateway) = crate::http::router(&topics, origins);
    serving.spawn(api::serve(api, certificate.config()?, gateway, router, until(stopped.clone())));
    tasks.spawn(certificates::watch(Arc::clone(&node), link, certificate, config.tls.clone()));
    tasks.spawn(replica::auth::session::confirm(Arc::clone(&node)));
    tasks.spawn(uses::run(Arc::clone(&node)));
    tasks.spawn(notifications::run(Arc::clone(&node), sinks));
    tasks.spawn(reminders::run(Arc::clone(&node)));
    tasks.spawn(restore::record_restore(Arc::clone(&node), config.data.clone()));
    tasks.spawn(monitor::run(Arc::clone(&node), Arc::clone(&topics.links), config.data.clone()));
    tasks.spawn(crate::cluster::sampler::run(Arc::clone(&topics.overview), config.data.clone()));
    if let Some(source) = prepared.source {
        let foretelling =
            reload::keep_forecasting(tell_rules.clone(), tell_rules.subscribe(), Arc::clone(&topics.search));
        tasks.spawn_on(foretelling, &node.world.background);
        tasks.spawn(reload::watch(source, prepared.refused_rules, tell_rules, Arc::clone(&node)));
    }
    if let Some(addresses) = prepared.addresses {
        tasks.spawn(tasks::reload(addresses));
    }
    node.metrics.start_seconds.set(node.world.clock.wall_ms() as f64 / 1_000.0);
    let (pipeline, piped) = intake.start(&node, &config.detection, &config.data, files).await?;
    topics.ingestion.piped.get_or_init(|| piped);
    server.open(Arc::clone(&topics.overview), PipelineMetrics::new(pipeline.monitor()));
    tokio::select! {
        biased;
        () = signals.next() => {}
        // Acknowledged writes are safe on other nodes. This node must not acknowledge any more, so it stops without
        // notice.
        fault = tasks::fault(&node, &topics.links) => bail!("{fault}; this node stops"),
    }
    let notice = Duration::from_millis(config.stop.notice_ms);
    tracing::info!(?notice, "stopping: /readyz reports it, and requests are still accepted for a short time");
    node.stopping.store(true, Ordering::Release);
    // A second signal ends the notice period early.
    let _ = tokio::time::timeout(notice, signals.next()).await;
    let _ = stop.send(true);
    if !pipeline.stop().await {
        tracing::warn!("some events in the pipeline were not delivered: sources resend them, or they are on disk");
    }
    let served = async { while serving.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(SERVED_WITHIN, served).await;
    serving.shutdown().await;
    tasks.shutdown().await;
    running.stop().await;
    tracing::info!("stopped");
    Ok(())
}

/// Binds an address without listening. Until the node listens, clients are refused and try another node.
fn take(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Assembles the parameters of [`Running::start`].
fn start(
    prepared: &mut Prepared,
    cluster: &Arc<Cluster>,
    world: World,
    intake: &mut Intake,
    rules: watch::Receiver<RuleSnapshot>,
    files: &Files,
) -> anyhow::Result<Start> {
    let config = &prepared.config;
    let mut sinks = intake.outbound()?;
    sinks.extend(topology::webhook(&config.detection, &world.clock)?);
    let raft = config.raft;
    Ok(Start {
        cluster: Arc::clone(cluster),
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
            password_cost: identity::password::Cost::Standard,
            rules,
            limits: config.detection.rollout.clone(),
            addresses: prepared.addresses.clone(),
            sinks,
            backup: prepared.backup.clone(),
            pipeline_tasks: std::mem::take(&mut intake.works),
        },
        journals: Arc::new(DiskJournals { folder: config.data.join("reads"), files: files.clone() }),
        disk: disk(config, cluster, &prepared.folder_state),
        bootstrap: prepared.bootstrap.take(),
        sizes: machine::Sizes::default(),
        defect: prepared.defect,
    })
}

/// Translates the state of the data folder for [`Running::start`].
fn disk(config: &Config, cluster: &Arc<Cluster>, folder_state: &FolderState) -> Disk {
    let (data, cluster, node) = (config.data.clone(), Arc::clone(cluster), config.node.clone());
    let keep = Box::new(move |incarnation| {
        let mut label = Label::of(&cluster, &node, true);
        label.incarnation = incarnation;
        label.write(&data).map_err(|error| std::io::Error::other(format!("{error:#}")))
    });
    match &folder_state.begins {
        StartMode::Kept(Found::Label(label)) if label.catches_up => Disk::Begun,
        StartMode::Kept(_) if folder_state.is_first_restored() => Disk::Restored,
        StartMode::Kept(_) | StartMode::Unsaid => Disk::Kept,
        StartMode::New => Disk::New,
        StartMode::Lost => Disk::Lost(keep, None),
        StartMode::Restored(restored) => Disk::Lost(keep, Some(Box::new(restored.clone()))),
    }
}

fn open(prepared: &Prepared, files: &Files) -> anyhow::Result<Arc<RocksEngine>> {
    let data = &prepared.config.data;
    let open_files_max = open_files_max(prepared.cluster.groups);
    let engine = RocksEngine::open(data, Options { files: files.clone(), open_files_max, ..Options::default() })
        .map_err(|error| unopened(data, error))?;
    if let StartMode::Kept(Found::Name(_)) = prepared.folder_state.begins {
        check_groups(data, prepared.cluster.groups, &*engine.log())?;
    }
    if let (StartMode::Restored(_), Some((_, place))) =
        (&prepared.folder_state.begins, prepared.cluster.node_named(&prepared.config.node))
    {
        region::lead(&engine, prepared.cluster.groups, place.id, false)?;
    }
    Ok(Arc::new(engine))
}

/// Raises the limit on open files as far as it may go, and returns the share of a database. A read opens a table again
/// if the database had to close it, which takes longer than all else.
fn open_files_max(groups: u16) -> i32 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this is refused, the limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // Half is for connections. A backup opens the database of each group a second time.
    let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4 / u64::from(groups.max(1));
    i32::try_from(share).unwrap_or(i32::MAX).clamp(Options::default().open_files_max, OPEN_TABLES_MAX)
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

/// Binds the connection to the other nodes. It accepts nothing before a handler is registered.
fn link(
    config: &Config,
    cluster: &Arc<Cluster>,
    node: NodeId,
    clock: &Arc<dyn Clock>,
) -> anyhow::Result<Arc<QuicLink>> {
    let (_, place) = cluster.node(node).context("the node is in the description")?;
    let address = config.listen.sockets(place).link;
    let described = Arc::clone(cluster);
    let others = cluster.nodes().filter(|(_, peer)| peer.id != node);
    let link = QuicLink::bind(QuicOptions {
        address,
        certificate_pem: config::read(&config.tls.certificate)?,
        key_pem: config::read(&config.tls.key)?,
        roots_pem: config::read(&config.tls.authority)?,
        peers: others.map(|(_, peer)| (peer.id, peer.link.clone())).collect(),
        allowed: Arc::new(move |peer| transport::is_described(&described, peer)),
        clock: Arc::clone(clock),
        entropy: Arc::new(SystemEntropy),
    });
    Ok(Arc::new(link.with_context(|| format!("the link's address {address}"))?))
}

/// Opens the archive of events if it is enabled, and tells searches and backups the outcome.
fn open_archive(topics: &Topics, config: &Config, files: &Files, has_lost: bool) -> anyhow::Result<()> {
    let open = || archiver::open(&topics.node, &config.archive, config.rule_source(), &config.data, files, has_lost);
    let opened = config.archive.enabled.then(open).transpose()?;
    let events = topics.search.opened.get_or_init(|| opened).as_ref();
    let events =
        events.map(|one| Events { archive: Arc::clone(&one.archive), is_awaited: Arc::clone(&one.is_awaited) });
    topics.backups.events.get_or_init(|| events);
    Ok(())
}

//! Reads and checks all that a node needs to start. `holdfast check-config` does the same, and then
//! [`Prepared::try_out`].

use super::certificates::{self, ApiCertificate};
use super::data_folder::{FolderState, StartFlags, StartMode};
use super::files::can_be_written;
use super::label::Found;
use super::stored_topology::{self, StoredTopology};
use super::{exposure, folders, leaving, scrapers, telemetry};
use crate::bootstrap::{self, FirstState};
use crate::config::{self, Config, Sockets};
use crate::keys::data_keys;
use anyhow::{Context, bail};
use backup::schedule::destination::Destination;
use detection::sigma::RuleError;
use encryption::RootKey;
use iam::accounts::leaked_passwords::LeakedPasswords;
use iam::accounts::login_methods::LoginMethods;
use keyring::SigningKey;
use model::cluster::Cluster;
use model::duration::MINUTE_MS;
use model::entropy::Entropy;
use model::time::Clock;
use pipeline::resource::Resource;
use pipeline::topology::Topology;
use replica::world::{SystemClock, SystemEntropy};
use siem::detection::reload;
use siem::ingest::topology;
use siem::rules::snapshot::RuleSnapshot;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use storage::rocks::OpenError;
use transport::{NodeIdentity, QuicLink};

/// The warning of a node without a root key.
const NOT_ENCRYPTED: &str =
    "the data is not encrypted: anyone with access to this node's disk can read it; set a root key in keys.root";

const NOTHING_DETECTED: &str =
    "nothing is detected unless the cluster stores its settings: set rule_pack = true, or detection.rules";

/// The warning of a node that has an S3 endpoint and no root key.
const NO_RECORDINGS: &str = "this node takes no uploads and keeps no recordings: set a root key in keys.root";

/// The warning about a description that was changed after the adoption.
const ADOPTED: &str =
    "environment and detection_shards in cluster.toml are ignored: the cluster was adopted with others";

/// The setting with which the kernel ends all processes of a container when it ends one, and the warning about it.
const OOM_GROUP: &str = "/sys/fs/cgroup/memory.oom.group";
const ENDS_WITH_SEARCH: &str =
    "a search that lacks memory ends this node too: in Kubernetes, set singleProcessOOMKill in the kubelet";

const TRIAL: &str =
    "this is a trial restore: it writes no backups, runs no pipeline, notifies nobody, and connects to no other node";

/// The checked inputs of a node's start.
pub struct Prepared {
    pub config: Config,
    /// The current regions and nodes, with this node's own addresses and the incarnation of its data.
    pub cluster: Cluster,
    /// Warnings that do not prevent the start.
    pub concerns: Vec<String>,
    /// **For tests only.** A defect to plant. No file and no flag of the binary sets it.
    pub defect: model::PlantedDefect,
    pub(crate) folder_state: FolderState,
    pub(crate) stored: StoredTopology,
    pub(crate) bootstrap: Option<FirstState>,
    /// The hash of the token for `/metrics`.
    pub(crate) metrics_token: Option<blake3::Hash>,
    pub(crate) audit_key: SigningKey,
    pub(crate) root_key: Option<RootKey>,
    pub(crate) backup: Option<Arc<Destination>>,
    pub(crate) api: Arc<ApiCertificate>,
    pub(crate) leaked: Option<LeakedPasswords>,
    pub(crate) logins: LoginMethods,
    pub(crate) rules: RuleSnapshot,
    pub(crate) refused_rules: Vec<RuleError>,
}

impl Prepared {
    /// Reads the files that the configuration names, except for the pipeline's topology and lists, and inspects the
    /// data folder. Changes nothing.
    ///
    /// The first error that would prevent the start, with its file.
    pub fn read(mut config: Config, mut cluster: Cluster, flags: StartFlags<'_>) -> anyhow::Result<Self> {
        config.is_rescue = flags.rescue;
        leaving::refuse(&config)?;
        super::struck_off::refuse(&config)?;
        super::diverged::refuse(&config)?;
        let folder_state = FolderState::inspect(&config, &cluster, flags)?;
        if config.is_inert() {
            config.make_inert();
        }
        // The incarnation counts how often the region started over. The data folder's label overrides the description.
        if let StartMode::Kept(Found::Label(label)) = &folder_state.mode {
            let own =
                cluster.regions.iter_mut().find(|region| region.nodes.iter().any(|node| node.name == config.node));
            own.context("this node is not in the cluster")?.incarnation = label.incarnation;
        }
        let stored = StoredTopology::read(&config.data, &cluster)?;
        let described = &cluster;
        let cluster = stored_topology::present(&stored.topology, &cluster, &config.node)?;
        let bootstrap = folder_state.secrets.as_deref().map(bootstrap::read).transpose()?;
        let audit_key = config::read(&config.keys.audit)?;
        let audit_key =
            SigningKey::from_base64(audit_key.trim()).map_err(|error| config::invalid(&config.keys.audit, &error))?;
        let root_key = data_keys::root_key(&config)?;
        // A node that lost its disk generates a new store key.
        if folder_state.mode != StartMode::Lost {
            data_keys::look(&config.data, root_key.as_ref(), &entropy())?;
        }
        let mut concerns = certificates::concerns(&config, &stored.topology, SystemClock::new().wall_ms());
        concerns.extend(check_link(&config, &cluster, &stored.topology)?);
        if (described.environment, described.detection_shards) != (cluster.environment, cluster.detection_shards) {
            concerns.push(ADOPTED.into());
        }
        if matches!(folder_state.mode, StartMode::Kept(_)) {
            concerns.extend(crate::host::data_folder::concern(&config.data));
            concerns.extend(crate::host::data_folder::leftover_secrets(&config.path, flags.secrets));
        }
        if std::fs::read_to_string(OOM_GROUP).is_ok_and(|value| value.trim() == "1") {
            concerns.push(ENDS_WITH_SEARCH.into());
        }
        let leaked = config.sessions.leaked_passwords.as_deref().map(LeakedPasswords::open).transpose();
        let leaked = leaked.context("sessions.leaked_passwords")?;
        let (region, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        let logins = LoginMethods::open(&config.sessions, member.api.port)?;
        if root_key.is_none() {
            concerns.push(NOT_ENCRYPTED.into());
            concerns.extend(config.s3.as_ref().map(|_| NO_RECORDINGS.to_owned()));
        }
        let destination = |backup| Destination::new(backup, &region.name, cluster.environment, &config.data);
        let backup = config.backup.as_ref().map(destination).transpose()?.map(Arc::new);
        concerns.extend(backup.iter().flat_map(|backup| backup.concerns.clone()));
        config.object_storage.iter().try_for_each(|storage| storage.validate(config.backup.as_ref()))?;
        let api = ApiCertificate::read(&config)?;
        concerns.extend(certificates::name_concern(&config, &stored.topology, &api, &member.api.host));
        // A pipeline in its own file never prevents a start, but one that is built from the keys of `[detection]` does.
        if config.detection.pipeline.is_none() {
            listens(&config, &cluster, &topology::load_checked(&config.detection)?)?;
        }
        let metrics_token = scrapers::read_token(&config.metrics)?;
        let (rules, refused_rules) = config.rules().context("detection.rules")?;
        concerns.extend(refused_rules.iter().map(|error| format!("a rule is skipped: {error}")));
        concerns.extend(rules.rules.built_in_overrides().iter().map(ToString::to_string));
        if rules.source.is_some() && reload::is_empty(&rules.rules) {
            concerns.push(reload::NO_RULES_WARNING.into());
        }
        concerns.extend(surprises(&config, &cluster, &folder_state.mode)?);
        concerns.extend(config.is_trial().then(|| TRIAL.to_owned()));
        concerns.extend(folder_state.ignored_flag.map(str::to_owned));
        Ok(Self {
            config,
            cluster,
            concerns,
            defect: model::PlantedDefect::NONE,
            folder_state,
            stored,
            bootstrap,
            metrics_token,
            audit_key,
            root_key,
            backup,
            api,
            leaked,
            logins,
            rules,
            refused_rules,
        })
    }

    /// Checks that a start could open the data folder and bind the addresses, unless the node is running and holds
    /// them. Errors that may not occur on the node's real machine become warnings. Needs a Tokio runtime.
    ///
    /// The first error that would prevent the start, or an error in the pipeline, which a start would tolerate.
    pub fn try_out(&mut self) -> anyhow::Result<()> {
        let addresses = self.check_pipeline()?;
        self.concerns.extend(telemetry::check(&self.config.telemetry)?);
        let files = data_keys::look(&self.config.data, self.root_key.as_ref(), &entropy())?.unwrap_or_default();
        let inspected = storage::rocks::check_directory(&self.config.data, &files);
        let is_running = matches!(inspected, Err(OpenError::InUse));
        if !is_running {
            inspected.map_err(|error| open_error(&self.config.data, error))?;
        }
        can_be_written(&self.config.data.join(folders::RECORDINGS))?;
        let unusable = self.backup.as_ref().and_then(|backup| backup.open_store().err());
        self.concerns.extend(unusable.map(|error| format!("backup.to: {error}")));
        let unusable = self.config.object_storage.as_ref().and_then(|storage| storage.bucket.load_access().err());
        self.concerns.extend(unusable.map(|error| format!("object_storage: {error}")));
        let is_unexplained = self.folder_state.mode == StartMode::Unexplained;
        if is_unexplained {
            self.concerns.push(format!(
                "{}: there is no data: `holdfast format` prepares a new node, and one that lost its disk with --rejoin",
                self.config.data.display()
            ));
        }
        for listens in &addresses {
            let bound = match listens {
                Resource::Tcp(address) => TcpListener::bind(address).map(drop),
                Resource::Udp(address) => UdpSocket::bind(address).map(drop),
                Resource::Folder(_) => Ok(()),
            };
            let Err(error) = bound else { continue };
            match error.kind() {
                ErrorKind::AddrInUse if is_running => {}
                // Without data or a marker of `holdfast format`, this may not be the node's real machine.
                ErrorKind::AddrNotAvailable if is_unexplained => {
                    self.concerns.push(format!("{listens}: this machine does not have that address"));
                }
                _ => return Err(error).with_context(|| format!("{listens}: the node cannot listen there")),
            }
        }
        Ok(())
    }

    /// Checks the topology with its lists, secrets and certificates. Returns all addresses that the node listens on.
    fn check_pipeline(&mut self) -> anyhow::Result<Vec<Resource>> {
        let config = &self.config;
        let topology = topology::check(&config.detection)?;
        let (_, member) = self.cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        let sockets = config.sockets(member);
        for (key, given, described, socket) in [
            ("link", config.listen.link, &member.link, sockets.link),
            ("api", config.listen.api, &member.api, sockets.api),
            ("metrics", config.listen.metrics, &member.metrics, sockets.metrics),
        ] {
            if given.or_else(|| described.socket_address()).is_none() && socket.is_ipv6() {
                let advice = format!("check the firewall, and set listen.{key}");
                self.concerns.push(format!("{described} is served on all addresses, also of IPv6: {advice}"));
            }
        }
        let exposures = exposure::find(config, sockets, &topology);
        self.concerns.extend(exposures.iter().map(|exposure| format!("{exposure}; strict mode refuses it")));
        listens(config, &self.cluster, &topology)
    }
}

/// Returns the warnings about values and defaults that earlier releases accepted, and that few people intend.
fn surprises(config: &Config, cluster: &Cluster, mode: &StartMode) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::from_iter(super::passkey_domain::concern(&config.data, &config.sessions.passkey_domain));
    if !config.rule_pack && config.detection.rules.is_none() && crate::settings::ignored_keys(config)?.is_empty() {
        found.push(NOTHING_DETECTED.to_owned());
    }
    let minutes = config.sessions.lifetime_minutes;
    let minutes_max = identity::session::LIFETIME_MS_MAX / MINUTE_MS;
    if u64::from(minutes) > minutes_max {
        found.push(format!("sessions.lifetime_minutes = {minutes}: every session ends after {minutes_max} minutes"));
    }
    if matches!(mode, StartMode::New | StartMode::Unexplained) {
        let given: toml::Table = toml::from_str(&config::read(&config.cluster)?)?;
        for (key, value) in [("partitions", cluster.partitions), ("groups", cluster.groups)] {
            if !given.contains_key(key) {
                let path = config.cluster.display();
                found.push(format!("{path}: {key} is not given, so the first start fixes it at {value}"));
            }
        }
    }
    Ok(found)
}

fn entropy() -> Arc<dyn Entropy> {
    Arc::new(SystemEntropy)
}

/// Returns all addresses that a node listens on, or an error if two of them clash.
fn listens(config: &Config, cluster: &Cluster, topology: &Topology) -> anyhow::Result<Vec<Resource>> {
    let (_, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
    let Sockets { link, api, metrics, s3, postgres } = config.sockets(member);
    let mut all = vec![Resource::Udp(link), Resource::Tcp(api), Resource::Tcp(metrics)];
    all.extend(s3.into_iter().chain(postgres).map(Resource::Tcp));
    all.extend(topology.sources.iter().flat_map(|source| source.config.resources()));
    for (index, one) in all.iter().enumerate() {
        if let Some(other) = all[..index].iter().find(|other| one.conflicts_with(other)) {
            bail!("the listen addresses {one} and {other} conflict: change one of them");
        }
    }
    Ok(all)
}

/// Checks that the certificate for connections between nodes is this node's. Warns if other nodes would refuse it.
fn check_link(config: &Config, cluster: &Cluster, known: &model::Topology) -> anyhow::Result<Option<String>> {
    let tls = &config.tls;
    let (certificate, key, roots) = certificates::link_files(config, known)?;
    let files = || format!("{}, {} and {}", tls.certificate.display(), tls.key.display(), tls.authority.display());
    let named = QuicLink::check_credentials(&certificate, &key, &roots).with_context(files)?;
    let (_, node) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
    let own = NodeIdentity::from_cluster(cluster, node.id).context("this node is not in the cluster")?;
    if own.node != named.node {
        bail!("{}: this certificate is of {named}, and this node is {own}", tls.certificate.display());
    }
    let why = if own.peer() != named.peer() {
        Some(format!("other nodes refuse a certificate of {named} for {own}"))
    } else if !certificates::is_signed(&certificate, &roots, SystemClock::new().wall_ms()) {
        let authority = tls.authority.display();
        Some(format!("{authority} did not sign this certificate: this node and the others refuse each other"))
    } else {
        None
    };
    let why = why.filter(|_| cluster.nodes().count() > 1);
    Ok(why.map(|why| format!("{}: {why}", tls.certificate.display())))
}

/// Returns the error for a data folder that does not open, with advice.
pub(crate) fn open_error(data: &Path, error: OpenError) -> anyhow::Error {
    let what = advice(&error);
    anyhow::Error::new(error).context(format!("the data folder {}{what}", data.display()))
}

/// Returns advice on data that does not open. Only damaged data should be given up.
fn advice(error: &OpenError) -> &'static str {
    match error {
        OpenError::Damaged { .. } => {
            " is damaged: keep a copy, move it away, and start this node with --rejoin to copy the data from the \
             other nodes"
        }
        OpenError::Io(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            ": its disk is full; nothing is lost: make room and start the node again"
        }
        OpenError::InUse
        | OpenError::UnsupportedFormat { .. }
        | OpenError::MissingKey
        | OpenError::WrongKey { .. }
        | OpenError::Io(_) => "",
    }
}

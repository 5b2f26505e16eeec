//! Reads and checks all that a node needs to start. `holdfast check-config` does the same, and then
//! [`PreparedStart::dry_run`].

use super::certificates::{self, ApiCertificate};
use super::data_folder::{FolderState, StartFlags, StartMode};
use super::files::ensure_writable;
use super::label::StoredLabel;
use super::stored_topology::{self, StoredTopology};
use super::{exposure, folders, leaving, scrapers, telemetry};
use crate::bootstrap::{self, InitialState};
use crate::config::{self, Config, ListenAddresses};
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
const WARN_NOT_ENCRYPTED: &str =
    "the data is not encrypted: anyone with access to this node's disk can read it; set a root key in keys.root";

const WARN_NO_RULES: &str =
    "nothing is detected unless the cluster stores its settings: set rule_pack = true, or detection.rules";

/// The warning of a node that has an S3 endpoint and no root key.
const WARN_NO_RECORDINGS: &str = "this node takes no uploads and keeps no recordings: set a root key in keys.root";

/// The warning about a description that was changed after the adoption.
const WARN_DESCRIPTION_IGNORED: &str =
    "environment and detection_shards in cluster.toml are ignored: the cluster was adopted with others";

/// The setting with which the kernel ends all processes of a container when it ends one, and the warning about it.
const OOM_GROUP_PATH: &str = "/sys/fs/cgroup/memory.oom.group";
const WARN_OOM_GROUP: &str =
    "a search that lacks memory ends this node too: in Kubernetes, set singleProcessOOMKill in the kubelet";

const WARN_TRIAL_RESTORE: &str =
    "this is a trial restore: it writes no backups, runs no pipeline, notifies nobody, and connects to no other node";

/// The checked inputs of a node's start.
pub struct PreparedStart {
    pub config: Config,
    /// The current regions and nodes, with this node's own addresses and the incarnation of its data.
    pub cluster: Cluster,
    /// Warnings that do not prevent the start.
    pub warnings: Vec<String>,
    /// **For tests only.** A defect to plant. No file and no flag of the binary sets it.
    pub defect: model::PlantedDefect,
    pub(crate) folder_state: FolderState,
    pub(crate) stored_topology: StoredTopology,
    pub(crate) bootstrap: Option<InitialState>,
    /// The hash of the token for `/metrics`.
    pub(crate) metrics_token: Option<blake3::Hash>,
    pub(crate) audit_key: SigningKey,
    pub(crate) root_key: Option<RootKey>,
    pub(crate) backup: Option<Arc<Destination>>,
    pub(crate) api_certificate: Arc<ApiCertificate>,
    pub(crate) leaked_passwords: Option<LeakedPasswords>,
    pub(crate) logins: LoginMethods,
    pub(crate) rules: RuleSnapshot,
    pub(crate) refused_rules: Vec<RuleError>,
}

impl PreparedStart {
    /// Reads the files that the configuration names, except for the pipeline's topology and lists, and inspects the
    /// data folder. Changes nothing.
    ///
    /// The first error that would prevent the start, with its file.
    pub fn read(mut config: Config, mut cluster: Cluster, flags: StartFlags<'_>) -> anyhow::Result<Self> {
        config.is_rescue = flags.rescue;
        leaving::ensure_not_removed(&config)?;
        super::eviction::ensure_not_evicted(&config)?;
        super::diverged::ensure_not_diverged(&config)?;
        let folder_state = FolderState::inspect(&config, &cluster, flags)?;
        if config.is_inert() {
            config.make_inert();
        }
        // The incarnation counts how often the region started over. The data folder's label overrides the description.
        if let StartMode::Existing(StoredLabel::Full(label)) = &folder_state.mode {
            let own_region =
                cluster.regions.iter_mut().find(|region| region.nodes.iter().any(|node| node.name == config.node));
            own_region.context("this node is not in the cluster")?.incarnation = label.incarnation;
        }
        let stored_topology = StoredTopology::read(&config.data, &cluster)?;
        let described = &cluster;
        let cluster = stored_topology::current_cluster(&stored_topology.topology, &cluster, &config.node)?;
        let bootstrap = folder_state.secrets.as_deref().map(bootstrap::read).transpose()?;
        let audit_key = config::read_file(&config.keys.audit)?;
        let audit_key = SigningKey::from_base64(audit_key.trim())
            .map_err(|error| config::invalid_file(&config.keys.audit, &error))?;
        let root_key = data_keys::read_root_key(&config)?;
        // A node that lost its disk generates a new store key.
        if folder_state.mode != StartMode::Lost {
            data_keys::open_existing(&config.data, root_key.as_ref(), &system_entropy())?;
        }
        let mut warnings =
            certificates::startup_warnings(&config, &stored_topology.topology, SystemClock::new().wall_ms());
        warnings.extend(check_link_certificate(&config, &cluster, &stored_topology.topology)?);
        if (described.environment, described.detection_shards) != (cluster.environment, cluster.detection_shards) {
            warnings.push(WARN_DESCRIPTION_IGNORED.into());
        }
        if matches!(folder_state.mode, StartMode::Existing(_)) {
            warnings.extend(crate::host::data_folder::permissions_warning(&config.data));
            warnings.extend(crate::host::data_folder::leftover_secrets_warning(&config.path, flags.secrets));
        }
        if std::fs::read_to_string(OOM_GROUP_PATH).is_ok_and(|value| value.trim() == "1") {
            warnings.push(WARN_OOM_GROUP.into());
        }
        let leaked_passwords = config.sessions.leaked_passwords.as_deref().map(LeakedPasswords::open).transpose();
        let leaked_passwords = leaked_passwords.context("sessions.leaked_passwords")?;
        let (region, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        let logins = LoginMethods::open(&config.sessions, member.api.port)?;
        if root_key.is_none() {
            warnings.push(WARN_NOT_ENCRYPTED.into());
            warnings.extend(config.s3.as_ref().map(|_| WARN_NO_RECORDINGS.to_owned()));
        }
        let destination = |backup| Destination::new(backup, &region.name, cluster.environment, &config.data);
        let backup = config.backup.as_ref().map(destination).transpose()?.map(Arc::new);
        warnings.extend(backup.iter().flat_map(|backup| backup.concerns.clone()));
        config.object_storage.iter().try_for_each(|storage| storage.validate(config.backup.as_ref()))?;
        let api_certificate = ApiCertificate::read(&config)?;
        warnings.extend(certificates::hostname_warning(
            &config,
            &stored_topology.topology,
            &api_certificate,
            &member.api.host,
        ));
        // A pipeline in its own file never prevents a start, but one that is built from the keys of `[detection]` does.
        if config.detection.pipeline.is_none() {
            listen_resources(&config, &cluster, &topology::load_checked(&config.detection)?)?;
        }
        let metrics_token = scrapers::read_token(&config.metrics)?;
        let (rules, refused_rules) = config.load_rules().context("detection.rules")?;
        warnings.extend(refused_rules.iter().map(|error| format!("a rule is skipped: {error}")));
        warnings.extend(rules.rules.built_in_overrides().iter().map(ToString::to_string));
        if rules.source.is_some() && reload::is_empty(&rules.rules) {
            warnings.push(reload::NO_RULES_WARNING.into());
        }
        warnings.extend(config_warnings(&config, &cluster, &folder_state.mode)?);
        warnings.extend(config.is_trial().then(|| WARN_TRIAL_RESTORE.to_owned()));
        warnings.extend(folder_state.ignored_flag.map(str::to_owned));
        Ok(Self {
            config,
            cluster,
            warnings,
            defect: model::PlantedDefect::NONE,
            folder_state,
            stored_topology,
            bootstrap,
            metrics_token,
            audit_key,
            root_key,
            backup,
            api_certificate,
            leaked_passwords,
            logins,
            rules,
            refused_rules,
        })
    }

    /// Checks that a start could open the data folder and bind the addresses, unless the node is running and holds
    /// them. Errors that may not occur on the node's real machine become warnings. Needs a Tokio runtime.
    ///
    /// The first error that would prevent the start, or an error in the pipeline, which a start would tolerate.
    pub fn dry_run(&mut self) -> anyhow::Result<()> {
        let addresses = self.check_pipeline()?;
        self.warnings.extend(telemetry::check(&self.config.telemetry)?);
        let cipher =
            data_keys::open_existing(&self.config.data, self.root_key.as_ref(), &system_entropy())?.unwrap_or_default();
        let inspected = storage::rocks::check_directory(&self.config.data, &cipher);
        let is_running = matches!(inspected, Err(OpenError::InUse));
        if !is_running {
            inspected.map_err(|error| open_error(&self.config.data, error))?;
        }
        ensure_writable(&self.config.data.join(folders::RECORDINGS))?;
        let unusable = self.backup.as_ref().and_then(|backup| backup.open_store().err());
        self.warnings.extend(unusable.map(|error| format!("backup.to: {error}")));
        let unusable = self.config.object_storage.as_ref().and_then(|storage| storage.bucket.load_access().err());
        self.warnings.extend(unusable.map(|error| format!("object_storage: {error}")));
        let is_unexpectedly_empty = self.folder_state.mode == StartMode::UnexpectedlyEmpty;
        if is_unexpectedly_empty {
            self.warnings.push(format!(
                "{}: there is no data: `holdfast format` prepares a new node, and one that lost its disk with --rejoin",
                self.config.data.display()
            ));
        }
        for resource in &addresses {
            let bound = match resource {
                Resource::Tcp(address) => TcpListener::bind(address).map(drop),
                Resource::Udp(address) => UdpSocket::bind(address).map(drop),
                Resource::Folder(_) => Ok(()),
            };
            let Err(error) = bound else { continue };
            match error.kind() {
                ErrorKind::AddrInUse if is_running => {}
                // Without data or a marker of `holdfast format`, this may not be the node's real machine.
                ErrorKind::AddrNotAvailable if is_unexpectedly_empty => {
                    self.warnings.push(format!("{resource}: this machine does not have that address"));
                }
                _ => return Err(error).with_context(|| format!("{resource}: the node cannot listen there")),
            }
        }
        Ok(())
    }

    /// Checks the topology with its lists, secrets and certificates. Returns all addresses that the node listens on.
    fn check_pipeline(&mut self) -> anyhow::Result<Vec<Resource>> {
        let config = &self.config;
        let topology = topology::check(&config.detection)?;
        let (_, member) = self.cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
        let addresses = config.listen_addresses(member);
        for (key, configured, described, socket) in [
            ("link", config.listen.link, &member.link, addresses.link),
            ("api", config.listen.api, &member.api, addresses.api),
            ("metrics", config.listen.metrics, &member.metrics, addresses.metrics),
        ] {
            if configured.or_else(|| described.socket_address()).is_none() && socket.is_ipv6() {
                let advice = format!("check the firewall, and set listen.{key}");
                self.warnings.push(format!("{described} is served on all addresses, also of IPv6: {advice}"));
            }
        }
        let exposures = exposure::find_exposures(config, addresses, &topology);
        self.warnings.extend(exposures.iter().map(|exposure| format!("{exposure}; strict mode refuses it")));
        listen_resources(config, &self.cluster, &topology)
    }
}

/// Returns the warnings about values and defaults that earlier releases accepted, and that few people intend.
fn config_warnings(config: &Config, cluster: &Cluster, mode: &StartMode) -> anyhow::Result<Vec<String>> {
    let mut warnings =
        Vec::from_iter(super::passkey_domain::changed_domain_warning(&config.data, &config.sessions.passkey_domain));
    if !config.rule_pack && config.detection.rules.is_none() && crate::settings::ignored_keys(config)?.is_empty() {
        warnings.push(WARN_NO_RULES.to_owned());
    }
    let minutes = config.sessions.lifetime_minutes;
    let minutes_max = identity::session::LIFETIME_MS_MAX / MINUTE_MS;
    if u64::from(minutes) > minutes_max {
        warnings.push(format!("sessions.lifetime_minutes = {minutes}: every session ends after {minutes_max} minutes"));
    }
    if matches!(mode, StartMode::New | StartMode::UnexpectedlyEmpty) {
        let cluster_file: toml::Table = toml::from_str(&config::read_file(&config.cluster)?)?;
        for (key, value) in [("partitions", cluster.partitions), ("groups", cluster.groups)] {
            if !cluster_file.contains_key(key) {
                let path = config.cluster.display();
                warnings.push(format!("{path}: {key} is not given, so the first start fixes it at {value}"));
            }
        }
    }
    Ok(warnings)
}

fn system_entropy() -> Arc<dyn Entropy> {
    Arc::new(SystemEntropy)
}

/// Returns all addresses that a node listens on, or an error if two of them clash.
fn listen_resources(config: &Config, cluster: &Cluster, topology: &Topology) -> anyhow::Result<Vec<Resource>> {
    let (_, member) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
    let ListenAddresses { link, api, metrics, s3, postgres } = config.listen_addresses(member);
    let mut resources = vec![Resource::Udp(link), Resource::Tcp(api), Resource::Tcp(metrics)];
    resources.extend(s3.into_iter().chain(postgres).map(Resource::Tcp));
    resources.extend(topology.sources.iter().flat_map(|source| source.config.resources()));
    for (index, resource) in resources.iter().enumerate() {
        if let Some(other) = resources[..index].iter().find(|other| resource.conflicts_with(other)) {
            bail!("the listen addresses {resource} and {other} conflict: change one of them");
        }
    }
    Ok(resources)
}

/// Checks that the certificate for connections between nodes is this node's. Warns if other nodes would refuse it.
fn check_link_certificate(
    config: &Config,
    cluster: &Cluster,
    topology: &model::Topology,
) -> anyhow::Result<Option<String>> {
    let tls = &config.tls;
    let (certificate, key, roots) = certificates::read_link_pems(config, topology)?;
    let files = || format!("{}, {} and {}", tls.certificate.display(), tls.key.display(), tls.authority.display());
    let certified = QuicLink::check_credentials(&certificate, &key, &roots).with_context(files)?;
    let (_, node) = cluster.node_by_name(&config.node).context("this node is not in the cluster")?;
    let expected = NodeIdentity::from_cluster(cluster, node.id).context("this node is not in the cluster")?;
    if expected.node != certified.node {
        bail!("{}: this certificate is of {certified}, and this node is {expected}", tls.certificate.display());
    }
    let warning = if expected.peer() != certified.peer() {
        Some(format!("other nodes refuse a certificate of {certified} for {expected}"))
    } else if !certificates::is_signed_by(&certificate, &roots, SystemClock::new().wall_ms()) {
        let authority = tls.authority.display();
        Some(format!("{authority} did not sign this certificate: this node and the others refuse each other"))
    } else {
        None
    };
    let warning = warning.filter(|_| cluster.nodes().count() > 1);
    Ok(warning.map(|warning| format!("{}: {warning}", tls.certificate.display())))
}

/// Returns the error for a data folder that does not open, with advice.
pub(crate) fn open_error(data_dir: &Path, error: OpenError) -> anyhow::Error {
    let suffix = open_advice(&error);
    anyhow::Error::new(error).context(format!("the data folder {}{suffix}", data_dir.display()))
}

/// Returns advice on data that does not open. Only damaged data should be given up.
fn open_advice(error: &OpenError) -> &'static str {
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

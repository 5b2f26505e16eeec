//! `holdfast dev`: starts a one-node cluster with sample data, and removes it at the end unless it is kept.

mod compliance;
mod logins;
mod people;
mod postgres;
mod recorder;
mod scenarios;
mod week;

use super::init::{self, InitArgs};
use crate::accounts::s3_credentials;
use crate::connection::Client;
use crate::terminal::show::now_ms;
use anyhow::{Context, bail};
use clap::Args;
use company::{CUSTOMERS, PROVIDER};
use compliance::CommandRunner;
use iam::types::{NewUser, S3Credentials};
use identity::totp::{STEP_SECONDS, TotpSecret};
use logins::{AdministratorLogin, AnalystLogin, DevLogins, PersonLogin};
use node::bootstrap::BootstrapFile;
use node::config::Config;
use node::host::data_folder::StartFlags;
use node::host::prepared::PreparedStart;
use node::host::{self, telemetry};
use node::types::{SettingsChange, SettingsFiles};
use people::{AGENT, ANALYST, AUDITOR, DEVELOPER, SECOND_ADMIN, new_user, replace_initial_password, totp_codes};
use pipeline::gate::{ExposureGateState, Gate};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;
use week::SampleWeek;

/// The disk space that recordings leave free.
const RESERVE_MIB: u32 = 256;
const NODE: &str = "eu-1";
const TENANT: &str = CUSTOMERS[0];
const TABLE: &str = "contacts";
/// A file in the cluster's folder that is there until the samples are complete.
const UNFINISHED_MARKER: &str = "sample.unfinished";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const TEST_RESTORE_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The arguments of `holdfast dev`.
#[derive(Args)]
#[command(after_help = "Examples:\n  \
    holdfast dev\n  \
    holdfast dev --keep ./data            # the next start continues with this data\n  \
    holdfast dev --port 0 --json | head -1 | jq -r .token   # in the tests of a program")]
pub struct DevArgs {
    /// Keep all data in this folder, and continue with it the next time.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// The first of four consecutive ports on 127.0.0.1, for nodes, clients, metrics and S3; 0 picks free ports.
    /// Clients of PostgreSQL get the fifth, or any free one if that is taken.
    #[arg(long, default_value_t = 7400)]
    port: u16,
    /// When the cluster is ready, print one line of JSON instead of text. Implies --no-samples.
    #[arg(long)]
    json: bool,
    /// Give a new cluster a week of a contact centre, also with --json, which then waits for its data.
    #[arg(long, conflicts_with = "no_samples")]
    samples: bool,
    /// Give a new cluster only its users, the table `contacts` and an empty bucket.
    #[arg(long)]
    no_samples: bool,
}

impl DevArgs {
    /// Tests of applications, which read the JSON, expect no more data than earlier releases had.
    fn has_samples(&self) -> bool {
        self.samples || !(self.no_samples || self.json)
    }
}

/// Runs the cluster until SIGINT or SIGTERM.
pub fn run(dev: &DevArgs) -> anyhow::Result<()> {
    // The temporary folder is removed when it is dropped, so on every way out of this function.
    let temp_folder = match dev.keep {
        Some(_) => None,
        None => Some(tempfile::Builder::new().prefix("holdfast-dev-").tempdir()?),
    };
    let folder = dev.keep.clone().or_else(|| temp_folder.as_ref().map(|folder| folder.path().to_owned()));
    let folder = folder.context("the cluster has no folder")?;
    let is_new = !folder.join("cluster.toml").exists();
    let saved_logins = (!is_new).then(|| DevLogins::load(&folder)).transpose()?;
    let config = folder.join("nodes").join(NODE).join("node.toml");
    if is_new {
        check_ports_free(dev.port)?;
        init::create(&InitArgs::single_node(&folder, dev.port))?;
        scenarios::write_setup_exception(&folder, now_ms())?;
        if dev.has_samples() {
            compliance::configure_backups(&folder, &config)?;
            std::fs::write(folder.join(UNFINISHED_MARKER), "")?;
        }
    } else if folder.join(UNFINISHED_MARKER).exists() {
        eprintln!("holdfast: the first run ended before its sample week was complete; a new folder gets all of it");
    }
    super::certificates::renew_if_due(&folder, NODE)?;
    let (mut config, cluster) = Config::load(&config)?;
    config.telemetry.log = "error".into();
    config.stop.notice_ms = 0;
    // A tenth of the disk, the default, is not free on many workstations, and the samples have recordings.
    config.recordings.reserve_mib.get_or_insert(RESERVE_MIB);
    let rules = Some(folder.join(scenarios::RULES)).filter(|rules| rules.is_dir());
    config.detection.rules = config.detection.rules.take().or(rules);
    let (_, node) =
        cluster.node_by_name(NODE).with_context(|| format!("{}: not made by this command", folder.display()))?;
    let api = format!("https://{}", node.api);
    let ready_url = format!("http://{}/readyz", node.metrics);
    recorder::configure_listener(&mut config, node.metrics.port);
    let postgres = postgres::configure_listener(&mut config, node.metrics.port)?;
    let runtimes = super::background::Runtimes::start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let gate = Gate::new(ExposureGateState::Undecided);
        telemetry::start(&config.telemetry, &config.node, &gate)?;
        let secrets = folder.join("bootstrap.toml");
        let flags =
            StartFlags { first: is_new, rejoin: false, rescue: false, secrets: is_new.then_some(secrets.as_path()) };
        let prepared = PreparedStart::read(config, cluster, flags)?;
        let mut node = std::pin::pin!(host::run(prepared, gate, runtimes.handles()));
        let set_up = async {
            wait_until_ready(&ready_url).await?;
            set_up(dev, &Client::new(&api, Some(&folder.join("ca.pem")))?, &folder, saved_logins, postgres).await
        };
        // The node runs while it is set up. After the announcement it runs on, and handles signals itself.
        let (session, samples) = tokio::select! {
            biased;
            result = &mut node => return result,
            stopped = host::wait_for_signal() => return Ok(stopped?),
            announced = set_up => announced?,
        };
        tokio::select! {
            biased;
            result = &mut node => return result,
            stopped = host::wait_for_signal() => stopped?,
            // The node is still useful without its samples.
            Err(error) = finish_samples(dev, &folder, &session, samples) => eprintln!("holdfast: the sample: {error:#}"),
        }
        node.await
    })
}

/// The sessions with which the samples of a new cluster are written.
struct SampleWriter {
    week: SampleWeek,
    operator: Client,
    developer: Client,
}

/// Fills a new cluster or logs in to a kept one, and announces it. Returns the developer's session, and the samples
/// that are not complete yet.
async fn set_up(
    dev: &DevArgs,
    client: &Client,
    folder: &Path,
    saved_logins: Option<DevLogins>,
    postgres: SocketAddr,
) -> anyhow::Result<(Client, Option<SampleWriter>)> {
    let is_new = saved_logins.is_none();
    let (mut logins, session, operator) = match saved_logins {
        None => {
            populate(dev, client, folder).await.map(|(logins, session, operator)| (logins, session, Some(operator)))?
        }
        Some(mut logins) => logins.resume(client, folder).await.map(|session| (logins, session, None))?,
    };
    let s3 = recorder::set_up(&session, TENANT, &mut logins.recorder).await;
    logins.save(folder)?;
    let s3 = match s3 {
        // The user may have changed a kept cluster in any way, and its records are still of use.
        Err(error) if !is_new => {
            eprintln!("holdfast: S3 is not set up: {error:#}");
            None
        }
        s3 => Some(s3?),
    };
    // The secret outlasts the developer's session, so a tool can keep the URL.
    let secret = logins.recorder.as_deref().filter(|_| s3.is_some());
    let account = secret.map_or((DEVELOPER, session.token()), |secret| (recorder::NAME, secret));
    let postgres = postgres::url(postgres, TENANT, account, &std::path::absolute(folder.join("ca.pem"))?);
    let samples = operator.filter(|_| dev.has_samples());
    let samples = samples.map(|operator| SampleWriter {
        week: SampleWeek::ending_at(now_ms()),
        operator,
        developer: session.clone(),
    });
    if let Some(samples) = &samples {
        let initial_samples = async {
            samples.week.write_records(&session, TENANT).await?;
            scenarios::request_access(&session, TENANT, week::TABLE, now_ms()).await?;
            // A script that reads the JSON cannot tell when the data has arrived, so fill it in first.
            if dev.json { samples.fill().await } else { Ok(()) }
        };
        initial_samples.await.context("cannot create the samples")?;
    }
    announce(dev, folder, &logins, &session, s3.as_ref(), &postgres, is_new)?;
    Ok((session, samples))
}

/// Completes the samples after the announcement, and then tests their backups every day. Returns only on an error.
async fn finish_samples(
    dev: &DevArgs,
    folder: &Path,
    session: &Client,
    samples: Option<SampleWriter>,
) -> anyhow::Result<()> {
    if let Some(samples) = &samples {
        if !dev.json {
            samples.fill().await?;
        }
        compliance::fill_registers(&CommandRunner { folder, session: &samples.operator }).await?;
    }
    compliance::test_restore(&CommandRunner { folder, session }).await?;
    if let Some(samples) = samples {
        scenarios::wait_for_incidents(&samples.operator).await?;
        std::fs::remove_file(folder.join(UNFINISHED_MARKER))?;
        eprintln!("holdfast: the sample week is complete");
    }
    loop {
        tokio::time::sleep(TEST_RESTORE_INTERVAL).await;
        compliance::test_restore(&CommandRunner { folder, session }).await?;
    }
}

impl SampleWriter {
    /// Adds the events and recordings, the second customer, and a caller's request.
    async fn fill(&self) -> anyhow::Result<()> {
        let Self { week, operator, developer } = self;
        let [first, second] = CUSTOMERS;
        week.send_events(operator, PROVIDER).await?;
        week.send_events(developer, first).await?;
        let (.., neighbour) = people::create_tenant_with_admin(operator, second, SECOND_ADMIN, "Bea Lindqvist").await?;
        week.upload_recordings(developer, first).await?;
        neighbour.post(&format!("/v1/tenants/{second}/buckets"), &json!({"name": recorder::BUCKET})).await?;
        week.write_records(&neighbour, second).await?;
        week.send_events(&neighbour, second).await?;
        week.upload_recordings(&neighbour, second).await?;
        let request = json!({"id": "ticket-1001", "right": "erasure", "owner": DEVELOPER});
        developer.post("/v1/subject-requests", &request).await.map(drop)
    }
}

/// Checks that the ports are free before any file is created.
fn check_ports_free(port: u16) -> anyhow::Result<()> {
    for port in (port..=port.saturating_add(3)).filter(|_| port != 0) {
        if let Err(error) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            bail!("port {port}: {error}; --port 0 picks free ones");
        }
    }
    Ok(())
}

async fn wait_until_ready(url: &str) -> anyhow::Result<()> {
    let http = reqwest::Client::builder().no_proxy().build()?;
    let ready = async {
        while !http.get(url).send().await.is_ok_and(|response| response.status().is_success()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(READY_TIMEOUT, ready)
        .await
        .with_context(|| format!("{url}: not ready within {READY_TIMEOUT:?}"))
}

/// Creates a tenant, a table, records and the people. Returns also the sessions of the developer and the operator.
async fn populate(dev: &DevArgs, client: &Client, folder: &Path) -> anyhow::Result<(DevLogins, Client, Client)> {
    let text = std::fs::read_to_string(folder.join("bootstrap.toml"))?;
    let bootstrap: BootstrapFile = toml::from_str(&text)?;
    let admin =
        client.login(&bootstrap.login, &bootstrap.password, Some(&totp_codes(&bootstrap.totp).await?[0])).await?;
    let (password, totp, session) = people::create_tenant_with_admin(&admin, TENANT, DEVELOPER, "Developer").await?;
    let table = json!({"name": TABLE, "fields": [
        {"name": "name", "kind": "text"}, {"name": "city", "kind": "text"},
        {"name": "visits", "kind": "int", "merge": "counter"}]});
    session.post(&format!("/v1/tenants/{TENANT}/tables"), &table).await?;
    for (key, name, city) in [("c-1", "Grace", "Bern"), ("c-2", "Alan", "Lyon"), ("c-3", "Edsger", "Delft")] {
        session.put(&record_path(key), &json!({"fields": {"name": name, "city": city}})).await?;
    }
    // Tests of applications have no auditor, and read the audit log with the analyst's token.
    let has_auditor = dev.samples || !dev.json;
    admin
        .post("/v1/users", &new_user(ANALYST, "Analyst", None, if has_auditor { "soc" } else { "soc auditor" }))
        .await?;
    let (analyst_password, analyst) = replace_initial_password(client, ANALYST, None).await?;
    let soc = AnalystLogin { login: ANALYST.into(), password: analyst_password, token: analyst.token().to_owned() };
    let mut agent = None;
    let mut auditor = None;
    if has_auditor {
        agent = Some(add_person(&admin, new_user(AGENT, "Agent", Some(TENANT), "agent")).await?);
        auditor = Some(add_person(&admin, new_user(AUDITOR, "Auditor", None, "auditor")).await?);
    }
    // The console saves exceptions in the stored settings. A cluster with `--keep` continues to use its files instead,
    // because its user may edit them.
    if dev.has_samples() && dev.keep.is_none() {
        let SettingsFiles { files } = admin.read("/v1/settings/node-files").await?;
        admin.patch("/v1/settings", &SettingsChange { files, reason: "import".into(), ..Default::default() }).await?;
    }
    let operator = AdministratorLogin { login: bootstrap.login, password: bootstrap.password, totp: bootstrap.totp };
    let token = session.token().to_owned();
    let logins = DevLogins {
        login: DEVELOPER.into(),
        password,
        totp,
        token,
        admin: operator,
        soc,
        recorder: None,
        agent,
        auditor,
    };
    logins.save(folder)?;
    Ok((logins, session, admin))
}

async fn add_person(admin: &Client, user: NewUser) -> anyhow::Result<PersonLogin> {
    admin.post("/v1/users", &user).await?;
    let (password, _) = replace_initial_password(admin, &user.login, None).await?;
    Ok(PersonLogin { login: user.login, password })
}

fn record_path(key: &str) -> String {
    format!("/v1/tenants/{TENANT}/tables/{TABLE}/records/{key}")
}

fn announce(
    dev: &DevArgs,
    folder: &Path,
    logins: &DevLogins,
    session: &Client,
    s3: Option<&S3Credentials>,
    postgres: &str,
    is_new: bool,
) -> anyhow::Result<()> {
    // The path is used in other terminals, which may be in other folders.
    let api = session.api();
    let ca = std::path::absolute(folder.join("ca.pem"))?;
    let token = session.token();
    if dev.json {
        let mut output: Value = serde_json::to_value(logins)?;
        let extra = json!({"api": api, "ca": ca, "token": token, "tenant": TENANT, "table": TABLE,
            "bucket": s3.map(|_| recorder::BUCKET), "s3": s3, "postgres": postgres});
        let members = output.as_object_mut().context("the logins are not a JSON object")?;
        members.extend(extra.as_object().cloned().unwrap_or_default());
        println!("{output}");
        return Ok(());
    }
    let bucket = s3.map(|_| format!("Clients of S3 find the bucket '{}'.\n", recorder::BUCKET)).unwrap_or_default();
    let aws = s3.map(|s3| format!("export {}\n", s3_credentials::env_variables(s3, Some(&ca)).join(" ")));
    let aws = aws.unwrap_or_default();
    let week = if is_new && dev.has_samples() { "A sample week is filling in, within a minute.\n" } else { "" };
    let ca = ca.display();
    let soc = &logins.soc.token;
    let record = record_path("c-1");
    let retention_note = match &dev.keep {
        Some(folder) => format!("Everything is kept in {}.", folder.display()),
        None => "Everything is gone when it ends (Ctrl-C).".to_owned(),
    };
    let path = match std::env::current_exe()?.parent() {
        Some(binary_folder) if !is_on_path(binary_folder) => {
            format!("export PATH=\"$PATH:{}\"\n", binary_folder.display())
        }
        _ => String::new(),
    };
    let console = console_logins(api, logins, is_new);
    println!(
        "Holdfast runs at {api}, with the tenant '{TENANT}' and its table '{TABLE}'.\n{bucket}{week}{retention_note}\n\n{console}\n\n\
         In another terminal:\n\n\
         export HOLDFAST_API={api} HOLDFAST_CA={ca} HOLDFAST_TOKEN={token} \
         HOLDFAST_SOC_TOKEN={soc}\n{aws}export HOLDFAST_POSTGRES='{postgres}'\n{path}\
         ask() {{ curl -sS --cacert $HOLDFAST_CA -H \"authorization: Bearer $HOLDFAST_TOKEN\" \
         -H 'content-type: application/json' \"$@\"; echo; }}\n\n\
         ask $HOLDFAST_API{record}\n\
         ask $HOLDFAST_API{record} -X PATCH -H 'if-match: *' -d '{{\"set\":{{\"city\":\"Basel\"}},\"increment\":{{\"visits\":1}}}}'\n\
         ask \"$HOLDFAST_API/v1/audit/entries?tenant={TENANT}&key=c-1\"\n\
         psql \"$HOLDFAST_POSTGRES\" -c 'SELECT * FROM {TABLE}'\n"
    );
    Ok(())
}

/// Returns the address of the console, and how to log in there.
fn console_logins(api: &str, logins: &DevLogins, is_new: bool) -> String {
    // Passkeys need a name: browsers refuse them for an IP address.
    let address = api.replace("127.0.0.1", "localhost");
    let DevLogins { admin, soc, .. } = logins;
    let line = |role: &str, login: &str, password: &str| format!("\n  {role:<22}{login:<7}{password}");
    let optional = |role, person: &Option<PersonLogin>| {
        person.as_ref().map(|person| line(role, &person.login, &person.password)).unwrap_or_default()
    };
    let code = |totp: &str| {
        // The setup has used the current code, and a node accepts the next one from now on.
        let next =
            TotpSecret::from_base32(totp).filter(|_| is_new).map(|key| key.code(now_ms() + STEP_SECONDS * 1_000));
        let next = next.map(|code| format!("{code} for the next minute, then ")).unwrap_or_default();
        format!("\n    One-time code: {next}from `holdfast totp {totp}`")
    };
    let logins = [
        optional("Agent", &logins.agent),
        line("Tenant administrator", &logins.login, &logins.password),
        code(&logins.totp),
        line("Analyst", &soc.login, &soc.password),
        line("Operator", &admin.login, &admin.password),
        code(&admin.totp),
        optional("Auditor", &logins.auditor),
    ];
    format!(
        "The console is at {address}/console\n\
         The browser will warn of its certificate, which this cluster has issued itself: choose Advanced, and go on.\n\
         Log in with one of these names and its password:{}",
        logins.concat()
    )
}

/// Returns whether a shell finds the binaries in this folder by their names.
fn is_on_path(binary_folder: &Path) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|folder| folder == binary_folder))
}

//! PostgreSQL for comparison: a primary and two standbys on loopback, with quorum commit, TLS, SCRAM, row-level
//! security and pgaudit. All clients use the primary, because a standby may lack a write that was acknowledged.

mod connection;
mod scram;

pub use connection::PostgresConnection;

use crate::http_connection::{Protocol, tls_client_config, write_self_signed_certificate};
use crate::load::{KeyValueClient, Product};
use crate::process::{ServerProcess, free_ports, send_signal};
use anyhow::{Context as _, Result, bail, ensure};
use connection::QueryResult;
use rustix::process::Signal;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The product's name in reports.
pub const NAME: &str = "PostgreSQL";
/// The tenant of all rows and clients.
pub const TENANT: &str = "1";

const SETTINGS: &str = include_str!("postgres/settings.conf");
const HBA_CONF: &str =
    "hostssl all all 127.0.0.1/32 scram-sha-256\nhostssl replication all 127.0.0.1/32 scram-sha-256\n";
/// The folder of Debian's versions.
const VERSIONS_FOLDER: &str = "/usr/lib/postgresql";
const SERVER_NAMES: [&str; 3] = ["primary", "standby1", "standby2"];
/// The user and group `nobody`. PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const ITEMS_COLUMNS: &str = "key text, value text NOT NULL, PRIMARY KEY (tenant, key)";
const STATEMENTS: [(&str, &str); 4] = [
    ("write", "INSERT INTO items (key, value) VALUES ($1, $2)"),
    ("read", "SELECT value FROM items WHERE key = $1"),
    ("update", "UPDATE items SET value = $2 WHERE key = $1"),
    ("scan", "SELECT key, value FROM items WHERE key >= $1 ORDER BY key LIMIT $2"),
];

/// Returns the folder with PostgreSQL's programs: `explicit` if given, or else the folder of Debian's newest version
/// with pgaudit.
pub fn find_bin_folder(explicit: Option<&Path>) -> Result<PathBuf> {
    if let Some(folder) = explicit {
        return folder.canonicalize().with_context(|| folder.display().to_string());
    }
    let versions = std::fs::read_dir(VERSIONS_FOLDER).into_iter().flatten().flatten().map(|entry| entry.path());
    let newest = versions.filter(|version| version.join("lib/pgaudit.so").is_file()).max();
    Ok(newest.context("no PostgreSQL with pgaudit: run ./dev bench, or pass --postgres FOLDER")?.join("bin"))
}

/// Three servers.
pub struct Postgres {
    servers: Vec<ServerProcess>,
    primary: SocketAddr,
    tls: Arc<rustls::ClientConfig>,
    /// The password of both roles.
    password: String,
    version: String,
}

impl Postgres {
    /// Starts the servers in `folder`, waits until both standbys stream, and creates the table `items`.
    pub async fn start(bin_folder: &Path, folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let folder = folder.canonicalize()?;
        let password = scram::random_secret()?;
        let ports = free_ports(SERVER_NAMES.len())?;
        let pem = initialise(bin_folder, &folder, &password, &ports)?;
        let mut tls = Arc::unwrap_or_clone(tls_client_config(pem.as_bytes(), Protocol::Http1)?);
        tls.alpn_protocols.clear();
        let primary = SocketAddr::from(([127, 0, 0, 1], ports[0]));
        let mut postgres = Self { servers: Vec::new(), primary, tls: Arc::new(tls), password, version: String::new() };
        postgres.launch(bin_folder, &folder, SERVER_NAMES[0])?;
        let mut admin = postgres.wait_for("SELECT true").await?;
        for name in &SERVER_NAMES[1..] {
            // A slot keeps the log for a standby that falls behind during a load.
            admin.query(&format!("SELECT pg_create_physical_replication_slot('{name}', true)")).await?;
            postgres.launch(bin_folder, &folder, name)?;
        }
        postgres.wait_for("SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum'").await?;
        admin
            .query(&format!("CREATE EXTENSION pgaudit; CREATE ROLE app LOGIN PASSWORD '{}'", postgres.password))
            .await?;
        postgres.version = admin.query("SELECT split_part(version(), ' ', 2)").await?.into_first_value()?;
        postgres.create_table("items", ITEMS_COLUMNS).await?;
        Ok(postgres)
    }

    fn launch(&mut self, bin_folder: &Path, folder: &Path, name: &str) -> Result<()> {
        let arguments = unprivileged_arguments(folder, &bin_folder.join("postgres"), &["-D", name]);
        let log = folder.join(format!("{name}.log"));
        self.servers.push(ServerProcess::start(&format!("{NAME} {name}"), Path::new("env"), &arguments, &log)?);
        Ok(())
    }

    /// Waits until a query on the primary returns true, and returns its connection.
    async fn wait_for(&mut self, sql: &str) -> Result<PostgresConnection> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            self.servers.iter_mut().try_for_each(ServerProcess::check_running)?;
            let reason = match self.connect_as_admin().await {
                Ok(mut admin) => {
                    let result = admin.query(sql).await?.into_first_value()?;
                    if result == "t" {
                        return Ok(admin);
                    }
                    format!("{sql} is false")
                }
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > deadline {
                bail!("{NAME} is not ready within {READY_TIMEOUT:?}: {reason}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the name with the version.
    pub fn version(&self) -> String {
        format!("{NAME} {}", self.version)
    }

    /// Creates a table with a `tenant` column followed by `columns`. The application sees only its own tenant's rows.
    pub async fn create_table(&self, name: &str, columns: &str) -> Result<()> {
        let tenant = "current_setting('app.tenant')::int";
        // As a subquery, the setting is read once for a statement instead of for each row.
        let sql = format!(
            "CREATE TABLE {name} (tenant int NOT NULL DEFAULT {tenant}, {columns});
             ALTER TABLE {name} ENABLE ROW LEVEL SECURITY;
             CREATE POLICY own_rows ON {name} USING (tenant = (SELECT {tenant}));
             GRANT SELECT, INSERT, UPDATE ON {name} TO app"
        );
        self.connect_as_admin().await?.query(&sql).await.map(drop)
    }

    /// Connects as the owner of the tables, to whom row-level security does not apply.
    pub async fn connect_as_admin(&self) -> Result<PostgresConnection> {
        self.connect("postgres").await
    }

    /// Connects as the application, and prepares statements under their names.
    pub async fn connect_as_application(&self, statements: &[(&str, &str)]) -> Result<PostgresConnection> {
        let mut connection = self.connect("app").await?;
        for (name, sql) in statements {
            connection.prepare(name, sql).await?;
        }
        Ok(connection)
    }

    async fn connect(&self, user: &str) -> Result<PostgresConnection> {
        let settings = [("user", user), ("database", "postgres"), ("app.tenant", TENANT)];
        PostgresConnection::open(self.primary, Arc::clone(&self.tls), &settings, &self.password).await
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A server that is killed leaves its children and its shared memory behind.
        let deadline = Instant::now() + STOP_TIMEOUT;
        for server in &mut self.servers {
            if server.check_running().is_ok() && send_signal(server.pid(), Signal::QUIT).is_ok() {
                while matches!(server.has_stopped(), Ok(false)) && Instant::now() < deadline {
                    std::thread::sleep(POLL_INTERVAL);
                }
            }
        }
    }
}

/// Creates the data folders of all servers. Returns their certificate.
fn initialise(bin_folder: &Path, folder: &Path, password: &str, ports: &[u16]) -> Result<String> {
    let (certificate_path, key_path, pem) = write_self_signed_certificate(folder)?;
    let password_file = folder.join("password");
    std::fs::write(&password_file, password)?;
    for (path, mode) in [
        (folder, 0o700),
        (certificate_path.as_path(), 0o600),
        (key_path.as_path(), 0o600),
        (password_file.as_path(), 0o600),
    ] {
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
        if is_root() {
            chown(path, Some(NOBODY), Some(NOBODY))?;
        }
    }
    let options = "--username=postgres --pwfile=password --auth=scram-sha-256 --encoding=UTF8 --locale=C \
                   --data-checksums --no-sync primary";
    run_unprivileged(folder, &bin_folder.join("initdb"), &options.split(' ').collect::<Vec<_>>())
        .with_context(|| format!("PostgreSQL needs a --folder that all users can reach, as {}", folder.display()))?;
    for (name, port) in SERVER_NAMES.into_iter().zip(ports) {
        let data = folder.join(name);
        let mut settings = format!("{SETTINGS}port = {port}\n");
        if name != SERVER_NAMES[0] {
            // The primary has not run yet, so a copy of its folder is a base backup.
            run_unprivileged(folder, Path::new("cp"), &["-a", SERVER_NAMES[0], name])?;
            run_unprivileged(&data, Path::new("touch"), &["standby.signal"])?;
            settings += &format!(
                "primary_slot_name = '{name}'\nprimary_conninfo = 'host=127.0.0.1 port={} user=postgres \
                 password={password} application_name={name} sslmode=verify-ca sslrootcert=../tls.pem \
                 sslcert=none passfile=none gssencmode=disable'\n",
                ports[0]
            );
        }
        std::fs::write(data.join("postgresql.conf"), settings)?;
        std::fs::write(data.join("pg_hba.conf"), HBA_CONF)?;
    }
    Ok(pem)
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the arguments with which `env` runs a program in a folder, and not as root. The program ends when this
/// process does.
fn unprivileged_arguments(folder: &Path, binary: &Path, arguments: &[&str]) -> Vec<String> {
    let mut env_arguments = vec![format!("--chdir={}", folder.display()), "setpriv".into(), "--pdeathsig=QUIT".into()];
    if is_root() {
        env_arguments.extend([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}"), "--clear-groups".into()]);
    }
    env_arguments.extend(["--".into(), binary.display().to_string()]);
    env_arguments.extend(arguments.iter().map(|argument| (*argument).to_owned()));
    env_arguments
}

fn run_unprivileged(folder: &Path, binary: &Path, arguments: &[&str]) -> Result<()> {
    let output = Command::new("env").args(unprivileged_arguments(folder, binary, arguments)).output()?;
    ensure!(output.status.success(), "{}: {}", binary.display(), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

impl Product for Postgres {
    type Client = PostgresClient;

    fn name(&self) -> &'static str {
        NAME
    }

    async fn open_clients(&self, count: usize, _sharing: usize) -> Result<Vec<PostgresClient>> {
        let mut clients = Vec::with_capacity(count);
        for _ in 0..count {
            clients.push(PostgresClient(self.connect_as_application(&STATEMENTS).await?));
        }
        Ok(clients)
    }

    fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(ServerProcess::pid).collect()
    }

    async fn sync_count(&self) -> Result<f64> {
        let syncs: f64 = self
            .connect_as_admin()
            .await?
            .query("SELECT wal_sync FROM pg_stat_wal")
            .await?
            .into_first_value()?
            .parse()?;
        // Standbys do not count their syncs, so the primary stands for each server.
        Ok(syncs * SERVER_NAMES.len() as f64)
    }
}

pub struct PostgresClient(PostgresConnection);

impl PostgresClient {
    /// Runs a statement that must find or change a row.
    async fn execute(&mut self, name: &str, parameters: &[&str]) -> Result<QueryResult> {
        let reply = self.0.execute(name, parameters).await?;
        ensure!(reply.row_count > 0, "{name} {}: not found", parameters[0]);
        Ok(reply)
    }
}

impl KeyValueClient for PostgresClient {
    async fn write(&mut self, key: &str, value: &str) -> Result<()> {
        self.execute("write", &[key, value]).await.map(drop)
    }

    async fn read(&mut self, key: &str, _allow_stale: bool) -> Result<()> {
        self.execute("read", &[key]).await.map(drop)
    }

    async fn update(&mut self, key: &str, value: &str) -> Result<()> {
        self.execute("update", &[key, value]).await.map(drop)
    }

    async fn scan(&mut self, from: &str, count: usize) -> Result<()> {
        self.execute("scan", &[from, &count.to_string()]).await.map(drop)
    }

    async fn list(&mut self, from: &str, count: usize) -> Result<Vec<(String, String)>> {
        let rows = self.execute("scan", &[from, &count.to_string()]).await?.into_rows()?;
        Ok(rows.into_iter().filter_map(|row| Some((row.first()?.clone(), row.get(1)?.clone()))).collect())
    }
}

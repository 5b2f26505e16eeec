//! PostgreSQL for comparison: a primary and two standbys on loopback, with quorum commit, TLS, SCRAM, row-level
//! security and pgaudit. All clients use the primary, because a standby may lack a write that was acknowledged.

mod connection;
mod scram;

pub use connection::Connection;

use crate::load::{Client, Product};
use crate::process::{Server, free_ports, signal};
use crate::wire::{Protocol, certificate, trust};
use anyhow::{Context as _, Result, bail, ensure};
use connection::Reply;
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
const ACCESS: &str = "hostssl all all 127.0.0.1/32 scram-sha-256\nhostssl replication all 127.0.0.1/32 scram-sha-256\n";
/// The folder of Debian's versions.
const VERSIONS: &str = "/usr/lib/postgresql";
const SERVERS: [&str; 3] = ["primary", "standby1", "standby2"];
/// The user and group `nobody`. PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const READY_WITHIN: Duration = Duration::from_secs(30);
const STOPPED_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

const ITEMS: &str = "key text, value text NOT NULL, PRIMARY KEY (tenant, key)";
const STATEMENTS: [(&str, &str); 4] = [
    ("write", "INSERT INTO items (key, value) VALUES ($1, $2)"),
    ("read", "SELECT value FROM items WHERE key = $1"),
    ("update", "UPDATE items SET value = $2 WHERE key = $1"),
    ("scan", "SELECT key, value FROM items WHERE key >= $1 ORDER BY key LIMIT $2"),
];

/// Returns the folder with the programs: the given one, or that of Debian's newest version with pgaudit.
pub fn programs(given: Option<&Path>) -> Result<PathBuf> {
    if let Some(folder) = given {
        return folder.canonicalize().with_context(|| folder.display().to_string());
    }
    let versions = std::fs::read_dir(VERSIONS).into_iter().flatten().flatten().map(|entry| entry.path());
    let newest = versions.filter(|version| version.join("lib/pgaudit.so").is_file()).max();
    Ok(newest.context("no PostgreSQL with pgaudit: run ./dev bench, or pass --postgres FOLDER")?.join("bin"))
}

/// Three servers.
pub struct Postgres {
    servers: Vec<Server>,
    primary: SocketAddr,
    tls: Arc<rustls::ClientConfig>,
    /// The password of both roles.
    password: String,
    version: String,
}

impl Postgres {
    /// Starts the servers in `folder`, waits until both standbys stream, and creates the table `items`.
    pub async fn start(programs: &Path, folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let folder = folder.canonicalize()?;
        let password = scram::secret()?;
        let ports = free_ports(SERVERS.len())?;
        let pem = initialise(programs, &folder, &password, &ports)?;
        let mut tls = Arc::unwrap_or_clone(trust(pem.as_bytes(), Protocol::Http1)?);
        tls.alpn_protocols.clear();
        let primary = SocketAddr::from(([127, 0, 0, 1], ports[0]));
        let mut postgres = Self { servers: Vec::new(), primary, tls: Arc::new(tls), password, version: String::new() };
        postgres.launch(programs, &folder, SERVERS[0])?;
        let mut admin = postgres.wait_for("SELECT true").await?;
        for name in &SERVERS[1..] {
            // A slot keeps the log for a standby that falls behind during a load.
            admin.query(&format!("SELECT pg_create_physical_replication_slot('{name}', true)")).await?;
            postgres.launch(programs, &folder, name)?;
        }
        postgres.wait_for("SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum'").await?;
        admin
            .query(&format!("CREATE EXTENSION pgaudit; CREATE ROLE app LOGIN PASSWORD '{}'", postgres.password))
            .await?;
        postgres.version = admin.query("SELECT split_part(version(), ' ', 2)").await?.text()?;
        postgres.create_table("items", ITEMS).await?;
        Ok(postgres)
    }

    fn launch(&mut self, programs: &Path, folder: &Path, name: &str) -> Result<()> {
        let arguments = unprivileged(folder, &programs.join("postgres"), &["-D", name]);
        let log = folder.join(format!("{name}.log"));
        self.servers.push(Server::start(&format!("{NAME} {name}"), Path::new("env"), &arguments, &log)?);
        Ok(())
    }

    /// Waits until a query on the primary returns true, and returns its connection.
    async fn wait_for(&mut self, sql: &str) -> Result<Connection> {
        let deadline = Instant::now() + READY_WITHIN;
        loop {
            self.servers.iter_mut().try_for_each(Server::check)?;
            let why = match self.admin().await {
                Ok(mut admin) => {
                    let answer = admin.query(sql).await?.text()?;
                    if answer == "t" {
                        return Ok(admin);
                    }
                    format!("{sql} is false")
                }
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > deadline {
                bail!("{NAME} is not ready within {READY_WITHIN:?}: {why}");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the name with the version.
    pub fn version(&self) -> String {
        format!("{NAME} {}", self.version)
    }

    /// Creates a table with the column `tenant` before these, of which the application gets only its tenant's rows.
    pub async fn create_table(&self, name: &str, columns: &str) -> Result<()> {
        let tenant = "current_setting('app.tenant')::int";
        // As a subquery, the setting is read once for a statement instead of for each row.
        let sql = format!(
            "CREATE TABLE {name} (tenant int NOT NULL DEFAULT {tenant}, {columns});
             ALTER TABLE {name} ENABLE ROW LEVEL SECURITY;
             CREATE POLICY own_rows ON {name} USING (tenant = (SELECT {tenant}));
             GRANT SELECT, INSERT, UPDATE ON {name} TO app"
        );
        self.admin().await?.query(&sql).await.map(drop)
    }

    /// Connects as the owner of the tables, to whom row-level security does not apply.
    pub async fn admin(&self) -> Result<Connection> {
        self.connect("postgres").await
    }

    /// Connects as the application, and prepares statements under their names.
    pub async fn application(&self, statements: &[(&str, &str)]) -> Result<Connection> {
        let mut connection = self.connect("app").await?;
        for (name, sql) in statements {
            connection.prepare(name, sql).await?;
        }
        Ok(connection)
    }

    async fn connect(&self, user: &str) -> Result<Connection> {
        let settings = [("user", user), ("database", "postgres"), ("app.tenant", TENANT)];
        Connection::open(self.primary, Arc::clone(&self.tls), &settings, &self.password).await
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A server that is killed leaves its children and its shared memory behind.
        let deadline = Instant::now() + STOPPED_WITHIN;
        for server in &mut self.servers {
            if server.check().is_ok() && signal(server.id(), Signal::QUIT).is_ok() {
                while matches!(server.has_stopped(), Ok(false)) && Instant::now() < deadline {
                    std::thread::sleep(POLL);
                }
            }
        }
    }
}

/// Creates the data folders of all servers. Returns their certificate.
fn initialise(programs: &Path, folder: &Path, password: &str, ports: &[u16]) -> Result<String> {
    let (file, key, pem) = certificate(folder)?;
    let secret = folder.join("password");
    std::fs::write(&secret, password)?;
    for (path, mode) in [(folder, 0o700), (file.as_path(), 0o600), (key.as_path(), 0o600), (secret.as_path(), 0o600)] {
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
        if is_root() {
            chown(path, Some(NOBODY), Some(NOBODY))?;
        }
    }
    let options = "--username=postgres --pwfile=password --auth=scram-sha-256 --encoding=UTF8 --locale=C \
                   --data-checksums --no-sync primary";
    run(folder, &programs.join("initdb"), &options.split(' ').collect::<Vec<_>>())
        .with_context(|| format!("PostgreSQL needs a --folder that all users can reach, as {}", folder.display()))?;
    for (name, port) in SERVERS.into_iter().zip(ports) {
        let data = folder.join(name);
        let mut settings = format!("{SETTINGS}port = {port}\n");
        if name != SERVERS[0] {
            // The primary has not run yet, so a copy of its folder is a base backup.
            run(folder, Path::new("cp"), &["-a", SERVERS[0], name])?;
            run(&data, Path::new("touch"), &["standby.signal"])?;
            settings += &format!(
                "primary_slot_name = '{name}'\nprimary_conninfo = 'host=127.0.0.1 port={} user=postgres \
                 password={password} application_name={name} sslmode=verify-ca sslrootcert=../tls.pem \
                 sslcert=none passfile=none gssencmode=disable'\n",
                ports[0]
            );
        }
        std::fs::write(data.join("postgresql.conf"), settings)?;
        std::fs::write(data.join("pg_hba.conf"), ACCESS)?;
    }
    Ok(pem)
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the arguments with which `env` runs a program in a folder, and not as root. The program ends with this one.
fn unprivileged(folder: &Path, program: &Path, arguments: &[&str]) -> Vec<String> {
    let mut all = vec![format!("--chdir={}", folder.display()), "setpriv".into(), "--pdeathsig=QUIT".into()];
    if is_root() {
        all.extend([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}"), "--clear-groups".into()]);
    }
    all.extend(["--".into(), program.display().to_string()]);
    all.extend(arguments.iter().map(|argument| (*argument).to_owned()));
    all
}

fn run(folder: &Path, program: &Path, arguments: &[&str]) -> Result<()> {
    let done = Command::new("env").args(unprivileged(folder, program, arguments)).output()?;
    ensure!(done.status.success(), "{}: {}", program.display(), String::from_utf8_lossy(&done.stderr));
    Ok(())
}

impl Product for Postgres {
    type Client = PostgresClient;

    fn name(&self) -> &'static str {
        NAME
    }

    async fn clients(&self, count: usize, _sharing: usize) -> Result<Vec<PostgresClient>> {
        let mut clients = Vec::with_capacity(count);
        for _ in 0..count {
            clients.push(PostgresClient(self.application(&STATEMENTS).await?));
        }
        Ok(clients)
    }

    fn processes(&self) -> Vec<u32> {
        self.servers.iter().map(Server::id).collect()
    }

    async fn syncs(&self) -> Result<f64> {
        let syncs: f64 = self.admin().await?.query("SELECT wal_sync FROM pg_stat_wal").await?.text()?.parse()?;
        // Standbys do not count their syncs, so the primary stands for each server.
        Ok(syncs * SERVERS.len() as f64)
    }
}

pub struct PostgresClient(Connection);

impl PostgresClient {
    /// Runs a statement that must find or change a row.
    async fn execute(&mut self, name: &str, parameters: &[&str]) -> Result<Reply> {
        let reply = self.0.execute(name, parameters).await?;
        ensure!(reply.count > 0, "{name} {}: not found", parameters[0]);
        Ok(reply)
    }
}

impl Client for PostgresClient {
    async fn write(&mut self, key: &str, value: &str) -> Result<()> {
        self.execute("write", &[key, value]).await.map(drop)
    }

    async fn read(&mut self, key: &str, _may_be_old: bool) -> Result<()> {
        self.execute("read", &[key]).await.map(drop)
    }

    async fn update(&mut self, key: &str, value: &str) -> Result<()> {
        self.execute("update", &[key, value]).await.map(drop)
    }

    async fn scan(&mut self, from: &str, count: usize) -> Result<()> {
        self.execute("scan", &[from, &count.to_string()]).await.map(drop)
    }

    async fn list(&mut self, from: &str, count: usize) -> Result<Vec<(String, String)>> {
        let rows = self.execute("scan", &[from, &count.to_string()]).await?.texts()?;
        Ok(rows.into_iter().filter_map(|row| Some((row.first()?.clone(), row.get(1)?.clone()))).collect())
    }
}

//! The nodes to ask, and requests whose answers are JSON.

use anyhow::{Context, bail};
use clap::Args;
use holdfast_client::{Answer, Cluster, Kind, Method, Request, StatusCode};
use model::time::Clock;
use node::world::SystemClock;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The nodes to ask, and the credentials.
#[derive(Args)]
pub struct Remote {
    /// The URL of a node's API, such as https://127.0.0.1:7401. Further nodes follow after commas, and the nodes of
    /// another region after a space; they are asked if this one does not answer.
    #[arg(long, env = "HOLDFAST_API")]
    api: String,
    /// The authority that signed the API's certificate (ca.pem).
    #[arg(long, env = "HOLDFAST_CA")]
    ca: PathBuf,
    /// A session token. Without one, give --login, HOLDFAST_PASSWORD and, if the user needs it, --totp.
    #[arg(long, env = "HOLDFAST_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// The user to log in as.
    #[arg(long)]
    login: Option<String>,
    /// The password. Use the environment variable, because others can see the command line.
    #[arg(long, env = "HOLDFAST_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// The current one-time code.
    #[arg(long)]
    pub totp: Option<String>,
    /// Print JSON instead of tables.
    #[arg(long)]
    pub json: bool,
}

/// The time limit of a request; nodes answer earlier.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// A client with a session.
#[derive(Clone)]
pub struct Client {
    cluster: Cluster,
    api: String,
}

impl Remote {
    /// Creates a client, and logs in if no token was given. Whoever logs in is warned if the password expires soon.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        let client = self.session().await?;
        if self.token.is_none() {
            super::account::warn(&client).await;
        }
        Ok(client)
    }

    /// Creates a client without a session.
    pub fn stranger(&self) -> anyhow::Result<Client> {
        Client::new(&self.api, &self.ca)
    }

    /// Logs in with the password, even if there is a token: it may be that of a session that has ended.
    pub async fn log_in(&self) -> anyhow::Result<Client> {
        let login = self.login.as_deref().context("who logs in? Give --login and HOLDFAST_PASSWORD, or --sso")?;
        self.stranger()?.login(login, self.password()?, self.totp.as_deref()).await
    }

    /// Returns the password, for changes that ask for it again.
    pub fn password(&self) -> anyhow::Result<&str> {
        self.password.as_deref().context("the current password is needed: HOLDFAST_PASSWORD")
    }

    /// Does the same as [`Remote::connect`], without a warning.
    pub async fn session(&self) -> anyhow::Result<Client> {
        let client = self.stranger()?;
        match (&self.token, &self.login, &self.password) {
            (Some(token), _, _) => Ok(client.with(token)),
            (None, Some(login), Some(password)) => client.login(login, password, self.totp.as_deref()).await,
            _ => bail!("who asks? Give --token, or --login and HOLDFAST_PASSWORD (and --totp for administrators)"),
        }
    }
}

impl Client {
    /// Creates a client without a session. It asks each node once; a person would rather know than wait.
    pub fn new(api: &str, ca: &Path) -> anyhow::Result<Self> {
        let cluster = Cluster::new(api, Some(ca))?.within(ANSWER_WITHIN).patient(false);
        Ok(Self { cluster, api: api.trim_end_matches('/').to_owned() })
    }

    /// Logs in, and returns the client with the new session.
    pub async fn login(&self, login: &str, password: &str, totp: Option<&str>) -> anyhow::Result<Self> {
        let cluster = self.cluster.login(login, password, totp).await.context("/v1/sessions")?;
        Ok(Self { cluster, ..self.clone() })
    }

    /// Returns the client with the session of this token.
    pub fn with(&self, token: &str) -> Self {
        Self { cluster: self.cluster.with_token(token), ..self.clone() }
    }

    /// Returns the client with another time limit of requests.
    pub fn within(&self, limit: Duration) -> Self {
        Self { cluster: self.cluster.within(limit), ..self.clone() }
    }

    /// Returns the client for long work: it repeats a request while nodes restart or elect a leader.
    pub fn patient(&self) -> Self {
        Self { cluster: self.cluster.patient(true), ..self.clone() }
    }

    /// Returns the cluster that is asked.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the session's token.
    pub fn token(&self) -> &str {
        self.cluster.token().unwrap_or_default()
    }

    /// Returns the URL of the node that is asked.
    pub fn api(&self) -> &str {
        &self.api
    }

    /// Returns the client with the same session for another node.
    pub fn at(&self, api: &str) -> anyhow::Result<Self> {
        Ok(Self { cluster: self.cluster.at(api)?, api: api.to_owned() })
    }

    async fn send(&self, path: &str, request: Request) -> anyhow::Result<Answer> {
        self.cluster.send(request).await.with_context(|| path.to_owned())
    }

    /// Sends a request and returns the JSON answer. A problem reported by the API becomes an error with its details.
    pub async fn ask(&self, method: Method, path: &str, body: Option<Value>) -> anyhow::Result<Value> {
        self.ask_as_seen(method, path, body, None).await
    }

    /// Does the same as [`Client::ask`], with the precondition that the resource still has the entity tag `seen`.
    pub async fn ask_as_seen(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        seen: Option<&str>,
    ) -> anyhow::Result<Value> {
        let mut request = Request::new(method, path);
        if let Some(body) = body {
            request = request.json(&body);
        }
        if let Some(seen) = seen {
            request = request.header("if-match", format!("\"{seen}\""));
        }
        Ok(self.send(path, request).await?.json().unwrap_or_default())
    }

    /// Does the same as [`Client::ask`], and asks for a body where the route has none by default.
    pub async fn ask_for_body(&self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        let request = Request::new(method, path).json(body).header("prefer", "return=representation");
        Ok(self.send(path, request).await?.json().unwrap_or_default())
    }

    /// Sends a GET request. Returns `None` if the resource does not exist.
    pub async fn find(&self, path: &str) -> anyhow::Result<Option<Value>> {
        match self.get(path).await {
            Err(error) if kind(&error) == Some(Kind::NotFound) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Sends a GET request with the entity tag of the last answer. Returns `None` if nothing has changed, else the
    /// answer and its tag.
    pub async fn unless_known(&self, path: &str, tag: Option<&str>) -> anyhow::Result<Option<(Value, Option<String>)>> {
        let request = Request::get(path);
        let request = match tag {
            Some(tag) => request.header("if-none-match", tag),
            None => request,
        };
        let answer = self.send(path, request).await?;
        let tag = answer.header("etag").map(str::to_owned);
        Ok(if answer.status == StatusCode::NOT_MODIFIED { None } else { Some((answer.json()?, tag)) })
    }

    /// Sends a GET request.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.ask(Method::GET, path, None).await
    }

    /// Returns the bytes of a file of an audit log.
    pub async fn bytes(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        Ok(self.send(path, Request::get(path)).await?.body.into())
    }
}

/// Returns the kind of problem that the API reported.
pub fn kind(error: &anyhow::Error) -> Option<Kind> {
    error.downcast_ref::<holdfast_client::Error>()?.kind()
}

/// Returns the current one-time code for a secret or its `otpauth://` address, for `holdfast totp`.
pub fn totp(secret: &str) -> anyhow::Result<String> {
    let secret = match secret.strip_prefix("otpauth://") {
        Some(address) => address.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).unwrap_or_default(),
        None => secret,
    };
    let secret = identity::totp::TotpSecret::from_base32(secret).context("not a base32 secret")?;
    Ok(secret.code(SystemClock::new().wall_ms()))
}

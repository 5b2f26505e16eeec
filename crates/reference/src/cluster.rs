//! The cluster under test, as a client on one address sees it.

use serde_json::Value;

/// A node, identified by the index of its region and its index within that region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    pub region: usize,
    pub index: usize,
}

/// Marks an SQL request that the [`Cluster`] must send over PostgreSQL's protocol. Its response has only `rows`.
pub const POSTGRES_PORT_HEADER: &str = "through-port";

#[derive(Clone, Debug)]
pub struct Request {
    pub method: &'static str,
    /// The path with its query, encoded.
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Option<Value>,
}

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// The header `Holdfast-Session`.
    pub session: Option<String>,
    /// The body if it is JSON, else null.
    pub body: Value,
    /// The body if it is not JSON, else nothing.
    pub bytes: Vec<u8>,
}

/// The result of sending a request once.
#[derive(Debug)]
pub enum SendResult {
    Response(Response),
    /// There was no connection.
    NotSent,
    /// The request was sent, but no response arrived.
    NoResponse,
}

/// The credentials of the platform's first administrator.
#[derive(Clone)]
pub struct AdminCredentials {
    pub login: String,
    pub password: String,
    /// The secret of the second factor in base32.
    pub totp_secret: String,
}

/// A development cluster, whose nodes may join and leave.
#[async_trait::async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Returns the names of the regions, each with its number of nodes.
    fn regions(&self) -> Vec<(String, usize)>;
    /// Sends a request once, within a time limit.
    async fn send(&self, node: Node, request: &Request) -> SendResult;
    /// Returns the true time in Unix milliseconds.
    fn unix_ms(&self) -> u64;
    /// Returns the one-time code of a secret at a time.
    fn totp_code(&self, secret: &str, unix_ms: u64) -> String;
    /// Adds a line to the log of the run.
    fn log(&self, line: &str);
}

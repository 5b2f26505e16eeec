//! The routes that the workload uses. It cannot send a request to any other.

use crate::Request;
use serde_json::Value;
use std::fmt::Display;

macro_rules! routes {
    ($($name:ident = $method:literal $path:literal,)*) => {
        /// An operation of the OpenAPI document.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Route {
            $(#[doc = concat!("`", $method, " ", $path, "`")] $name,)*
        }

        impl Route {
            /// Every route of the workload.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the method and the path as the OpenAPI document has them.
            pub const fn operation(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$name => ($method, $path),)*
                }
            }
        }
    };
}

routes! {
    LogIn = "POST" "/v1/sessions",
    ChangePassword = "PUT" "/v1/me/password",
    CreateUser = "POST" "/v1/users",
    CreateServiceAccount = "POST" "/v1/programs",
    ChangeServiceAccount = "PATCH" "/v1/programs/{program}",
    CreateTenant = "POST" "/v1/tenants",
    DeleteTenant = "DELETE" "/v1/tenants/{tenant}",
    RestoreTenant = "POST" "/v1/tenants/{tenant}/restore",
    Retain = "PATCH" "/v1/retention",
    Erase = "POST" "/v1/tenants/{tenant}/erasures",
    Erasures = "GET" "/v1/erasures",
    Tables = "GET" "/v1/tenants/{tenant}/tables",
    CreateTable = "POST" "/v1/tenants/{tenant}/tables",
    Table = "GET" "/v1/tenants/{tenant}/tables/{table}",
    ChangeTable = "PATCH" "/v1/tenants/{tenant}/tables/{table}",
    DropTable = "DELETE" "/v1/tenants/{tenant}/tables/{table}",
    RestoreTable = "POST" "/v1/tenants/{tenant}/tables/{table}/restore",
    CopyTable = "POST" "/v1/tenants/{tenant}/tables/{table}/copy",
    Get = "GET" "/v1/tenants/{tenant}/tables/{table}/records/{key}",
    Put = "PUT" "/v1/tenants/{tenant}/tables/{table}/records/{key}",
    Patch = "PATCH" "/v1/tenants/{tenant}/tables/{table}/records/{key}",
    Delete = "DELETE" "/v1/tenants/{tenant}/tables/{table}/records/{key}",
    Transact = "POST" "/v1/tenants/{tenant}/transactions",
    List = "GET" "/v1/tenants/{tenant}/tables/{table}/records",
    Count = "GET" "/v1/tenants/{tenant}/tables/{table}/count",
    Duplicates = "GET" "/v1/tenants/{tenant}/tables/{table}/duplicates",
    Versions = "GET" "/v1/tenants/{tenant}/tables/{table}/records/{key}/versions",
    Changes = "GET" "/v1/tenants/{tenant}/tables/{table}/changes",
    Conflicts = "GET" "/v1/tenants/{tenant}/conflicts",
    Durability = "GET" "/v1/tenants/{tenant}/durability",
    AuditEntries = "GET" "/v1/audit/entries",
    Backups = "GET" "/v1/backups",
    BackUp = "POST" "/v1/backups",
    Retention = "GET" "/v1/retention",
    Convergence = "GET" "/v1/cluster/convergence",
    Register = "PUT" "/v1/registers/{kind}/{id}",
    OpenRequest = "POST" "/v1/subject-requests",
    TakeStep = "POST" "/v1/subject-requests/{id}",
    Strict = "PATCH" "/v1/tenants/{tenant}/strict",
    ProposePlan = "POST" "/v1/access/plans",
    EndPlan = "DELETE" "/v1/access/plans/{number}",
    Settings = "GET" "/v1/settings",
    ChangeSettings = "PATCH" "/v1/settings",
    SettingsVersion = "GET" "/v1/settings/versions/{number}",
    NodeFiles = "GET" "/v1/settings/node-files",
    Decide = "POST" "/v1/access/proposals/{number}",
    Insert = "POST" "/v1/tenants/{tenant}/tables/{table}/records",
    Lookup = "POST" "/v1/tenants/{tenant}/tables/{table}/lookup",
    Export = "GET" "/v1/tenants/{tenant}/tables/{table}/export",
    Sql = "POST" "/v1/tenants/{tenant}/sql",
    Buckets = "GET" "/v1/tenants/{tenant}/buckets",
    CreateBucket = "POST" "/v1/tenants/{tenant}/buckets",
    Bucket = "GET" "/v1/tenants/{tenant}/buckets/{bucket}",
    ChangeBucket = "PATCH" "/v1/tenants/{tenant}/buckets/{bucket}",
    DeleteBucket = "DELETE" "/v1/tenants/{tenant}/buckets/{bucket}",
    Recordings = "GET" "/v1/tenants/{tenant}/buckets/{bucket}/recordings",
    BucketChanges = "GET" "/v1/tenants/{tenant}/buckets/{bucket}/changes",
    Upload = "POST" "/v1/tenants/{tenant}/buckets/{bucket}/recordings",
    Recording = "GET" "/v1/tenants/{tenant}/buckets/{bucket}/recording",
    DeleteRecording = "DELETE" "/v1/tenants/{tenant}/buckets/{bucket}/recording",
    Content = "GET" "/v1/tenants/{tenant}/buckets/{bucket}/recording/content",
    Lock = "PUT" "/v1/tenants/{tenant}/buckets/{bucket}/recording/lock",
    Tag = "PUT" "/v1/tenants/{tenant}/buckets/{bucket}/recording/tags",
    AddSubjects = "POST" "/v1/tenants/{tenant}/buckets/{bucket}/recording/subjects",
    RotateRecordingKey = "POST" "/v1/tenants/{tenant}/recording-key",
    ChangeTenant = "PATCH" "/v1/tenants/{tenant}",
    Link = "POST" "/v1/tenants/{tenant}/buckets/{bucket}/recording/links",
    Listens = "GET" "/v1/tenants/{tenant}/buckets/{bucket}/recording/listens",
    Play = "GET" "/v1/listen/{ticket}",
    Nodes = "GET" "/v1/nodes",
    Tenants = "GET" "/v1/tenants",
    Topology = "GET" "/v1/topology",
    Adopt = "POST" "/v1/topology/adoption",
    PlanChange = "POST" "/v1/topology/plans",
    BeginChange = "POST" "/v1/topology/changes",
    CancelChange = "POST" "/v1/topology/cancellation",
    Invite = "POST" "/v1/topology/tokens",
    Attest = "POST" "/v1/topology/destructions",
    Losses = "GET" "/v1/topology/losses",
    CheckFiles = "POST" "/v1/cluster/convergence",
    Missing = "GET" "/v1/tenants/{tenant}/missing",
    Recover = "POST" "/v1/tenants/{tenant}/missing",
}

/// A request to a route.
#[derive(Clone, Debug)]
pub struct ApiCall {
    pub route: Route,
    pub request: Request,
}

impl Route {
    /// Returns whether only runs that change the topology use the route. Those routes come last.
    pub fn needs_topology_changes(self) -> bool {
        self >= Self::Nodes
    }

    /// Returns whether only runs with recordings use the route.
    pub fn needs_recordings(self) -> bool {
        (Self::Buckets..=Self::Play).contains(&self)
    }

    /// Returns whether only the seeds from [`crate::FIRST_QUERIES_SEED`] on use the route.
    pub fn needs_queries(self) -> bool {
        (Self::Insert..=Self::Sql).contains(&self)
    }

    /// Returns whether only runs with [`crate::Feature::Protections`] use the route.
    pub fn needs_protections(self) -> bool {
        (Self::Register..=Self::Decide).contains(&self)
    }

    /// Returns a request with these values for the parameters of the path, in order.
    pub(crate) fn call(self, values: &[&str]) -> ApiCall {
        let (method, template) = self.operation();
        let mut values = values.iter();
        let fill = |segment: &str| match segment.starts_with('{') {
            true => percent_encode(values.next().expect("each parameter of the path has a value")),
            false => segment.to_owned(),
        };
        let path = template.split('/').map(fill).collect::<Vec<_>>().join("/");
        ApiCall { route: self, request: Request { method, path, headers: Vec::new(), body: None } }
    }
}

impl ApiCall {
    pub fn query(mut self, name: &str, value: impl Display) -> Self {
        let separator = if self.request.path.contains('?') { '&' } else { '?' };
        self.request.path += &format!("{separator}{name}={}", percent_encode(&value.to_string()));
        self
    }

    /// Adds the page token, if there is one.
    pub fn page(self, token: Option<&str>) -> Self {
        token.into_iter().fold(self, |call, token| call.query("page_token", token))
    }

    pub fn header(mut self, name: &'static str, value: impl Display) -> Self {
        self.request.headers.push((name, value.to_string()));
        self
    }

    pub fn bearer(self, token: &str) -> Self {
        self.header("authorization", format_args!("Bearer {token}"))
    }

    pub fn json(mut self, body: Value) -> Self {
        self.request.body = Some(body);
        self
    }
}

fn percent_encode(text: &str) -> String {
    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes()
        .map(|byte| if is_unreserved(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

//! The roles, the actions that policies refer to, and grants.
//!
//! A permission belongs to a role, never to a person: a person has grants, and a grant names a role and may restrict it
//! to tables and fields.

use crate::FieldMask;
use model::{FieldId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

// Defines an enum whose variants have names. Their order is part of the stored format: add new ones at the end.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)*
        }
        impl $name {
            /// All values, in order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];
            /// The name used in policies, in the API and in the audit log.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $word),* }
            }
            /// Returns the value with this name.
            pub fn parse(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name() == name)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

words! {
    /// A role. Its permissions are defined in `policy/roles.cedar` only.
    Role {
        /// Operates the platform: tenants, accounts, the cluster. Cannot access customers' data. Needs a second factor.
        PlatformAdmin = "platform-admin",
        /// Administers one tenant: its tables and accounts, not its records. Needs a second factor.
        TenantAdmin = "tenant-admin",
        /// Reads, writes and deletes records.
        Agent = "agent",
        Reader = "reader",
        /// Handles alerts and incidents, and sends events.
        Soc = "soc",
        Auditor = "auditor",
        /// Reports joiners and leavers with SCIM: the role of a tenant's directory.
        Provisioner = "provisioner",
        /// Fetches the list of blocked addresses: the role of a firewall or SIP proxy.
        Firewall = "firewall",
        /// Creates, changes and deletes buckets. Cannot access the recordings in them.
        BucketAdmin = "bucket-admin",
        /// Bypasses the governance locks of recordings that its other roles reach.
        Custodian = "custodian",
    }
}

words! {
    /// An action that a policy permits or forbids.
    Action {
        /// Reads records of a table, and its conflicts.
        RecordRead = "record.read",
        /// Creates and changes records of a table.
        RecordWrite = "record.write",
        /// Deletes records of a table. All of its fields must be granted.
        RecordDelete = "record.delete",
        /// Reads the definition of a table.
        TableRead = "table.read",
        /// Creates and changes a tenant's tables.
        TableManage = "table.manage",
        /// Lists, creates, changes and disables a tenant's accounts.
        UserManage = "user.manage",
        /// Reads a tenant's properties.
        TenantRead = "tenant.read",
        /// Creates and changes tenants.
        TenantManage = "tenant.manage",
        /// Reads the cluster's state. The resource is the platform tenant.
        ClusterRead = "cluster.read",
        /// Changes the cluster. The resource is the platform tenant.
        ClusterManage = "cluster.manage",
        /// Reads alerts and incidents.
        IncidentRead = "incident.read",
        /// Acknowledges, assigns and closes incidents.
        IncidentManage = "incident.manage",
        /// Sends events to the detection pipeline.
        EventIngest = "event.ingest",
        AuditRead = "audit.read",
        /// Reads and changes one's own account: password, second factor, logout.
        SelfManage = "self.manage",
        /// Searches and hunts through a tenant's stored events.
        EventSearch = "event.search",
        /// Reads the old and new values in the audit log.
        AuditValues = "audit.values",
        /// Creates, changes and ends accounts that log in at the tenant's identity provider. Gives no roles.
        UserProvision = "user.provision",
        /// Reads a tenant's list of blocked addresses.
        BlockRead = "block.read",
        /// Creates, changes and deletes a tenant's buckets.
        BucketManage = "bucket.manage",
        /// Shortens or bypasses the governance retention of a recording.
        LockBypass = "lock.bypass",
    }
}

impl Role {
    /// Whether the role needs a second factor for everything except managing one's own account. Cedar enforces this;
    /// the method lets a login ask for the code immediately.
    pub const fn needs_second_factor(self) -> bool {
        self.is_administrator()
    }

    pub const fn is_administrator(self) -> bool {
        matches!(self, Self::PlatformAdmin | Self::TenantAdmin)
    }

    /// Whether a grant of the role can be limited to tables and fields.
    pub const fn can_be_limited_to_tables(self) -> bool {
        matches!(self, Self::Agent | Self::Reader | Self::Auditor)
    }

    /// Returns whether the role has all actions of another one.
    pub fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::Agent, Self::Reader)
    }
}

impl Action {
    /// Whether the action applies to a table; all others apply to a tenant.
    pub const fn is_table_action(self) -> bool {
        matches!(self, Self::RecordRead | Self::RecordWrite | Self::RecordDelete | Self::TableRead)
    }
}

/// The highest number of grants of an account.
pub const GRANTS_MAX: usize = 16;

/// A role held by a person, optionally restricted to tables and, in each, to fields.
///
/// Tables and fields are identified by ids, which are never reused: a grant does not become wider if a name is used
/// again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub role: Role,
    /// The permitted tables: `None` for every table. In a table, `None` permits every field, including those added
    /// later.
    pub tables: Option<BTreeMap<TableId, Option<BTreeSet<FieldId>>>>,
    /// The actions to which a custom role narrows the role: `None` for all of them. It is never stored with an account,
    /// because people hold custom roles through groups.
    #[serde(skip)]
    pub actions: Option<BTreeSet<Action>>,
}

/// The coverage of a table by a grant: the only property of a table that policies can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableCoverage {
    /// No field.
    None,
    /// Some fields.
    Masked,
    /// Every field.
    Full,
}

impl TableCoverage {
    pub const ALL: [Self; 3] = [Self::None, Self::Masked, Self::Full];
}

impl Grant {
    /// Grants a role without restriction inside its tenant.
    pub const fn unrestricted(role: Role) -> Self {
        Self { role, tables: None, actions: None }
    }

    /// Returns whether a custom role leaves an action of the role out.
    pub fn omits(&self, action: Action) -> bool {
        action != Action::SelfManage && self.actions.as_ref().is_some_and(|actions| !actions.contains(&action))
    }

    /// Returns the rights that both grants give; `None` if they have no role or no table in common.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let narrower = |(wide, narrow): (Role, Role)| wide.includes(narrow).then_some(narrow);
        let role = narrower((self.role, other.role)).or_else(|| narrower((other.role, self.role)))?;
        let tables = match (&self.tables, &other.tables) {
            (Some(own_tables), Some(other_tables)) => {
                let shared = own_tables.iter().filter_map(|(id, fields)| {
                    Some((*id, intersect_limits(fields.as_ref(), other_tables.get(id)?.as_ref())))
                });
                Some(Some(shared.collect::<BTreeMap<_, _>>()).filter(|tables| !tables.is_empty())?)
            }
            (own_tables, other_tables) => own_tables.clone().or_else(|| other_tables.clone()),
        };
        Some(Self { role, tables, actions: intersect_limits(self.actions.as_ref(), other.actions.as_ref()) })
    }

    /// Returns whether this grant gives everything that another one gives.
    pub fn includes(&self, other: &Self) -> bool {
        self == other || self.intersection(other).as_ref() == Some(other)
    }

    /// Returns how much of `table` the grant covers.
    pub fn coverage(&self, table: TableId) -> TableCoverage {
        match self.tables.as_ref().map(|tables| tables.get(&table)) {
            None | Some(Some(None)) => TableCoverage::Full,
            Some(None) => TableCoverage::None,
            Some(Some(Some(_))) => TableCoverage::Masked,
        }
    }

    /// Returns the fields of `table` that the grant covers, for actions that a policy allows.
    pub fn mask(&self, table: TableId) -> FieldMask {
        match self.tables.as_ref().map(|tables| tables.get(&table)) {
            None | Some(Some(None)) => FieldMask::all(),
            Some(None) => FieldMask::only(BTreeSet::new()),
            Some(Some(Some(fields))) => FieldMask::only(fields.clone()),
        }
    }
}

/// Intersects two limits, of which `None` permits everything.
fn intersect_limits<T: Ord + Clone>(left: Option<&BTreeSet<T>>, right: Option<&BTreeSet<T>>) -> Option<BTreeSet<T>> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left & right),
        _ => left.or(right).cloned(),
    }
}

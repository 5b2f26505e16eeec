//! Identifiers. Each has its own type, so that they cannot be confused.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::OnceLock;

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            pub const fn new(number: $inner) -> Self {
                Self(number)
            }
            pub const fn get(self) -> $inner {
                self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

number_id!(
    /// The id of a region. Assigned in the cluster's description and never reused.
    RegionId(u16), "r"
);
number_id!(
    /// The id of a node, unique in the cluster across all regions.
    NodeId(u64), "n"
);
number_id!(
    /// The id of a Raft group. The data groups start at 0; see also [`GroupId::CONTROL`].
    GroupId(u16), "g"
);
number_id!(
    /// The id of a partition of the tenants' data: `hash(tenant) mod partitions`.
    PartitionId(u16), "p"
);
number_id!(
    /// The id of a tenant, never reused.
    TenantId(u64), "t"
);
number_id!(
    /// The id of a table in a tenant, never reused.
    TableId(u32), "tb"
);
number_id!(
    /// The id of a field in a table, never reused.
    FieldId(u16), "f"
);
number_id!(
    /// The id of a user account, never reused.
    UserId(u64), "u"
);

impl GroupId {
    /// The group of the control plane, which spans all regions.
    pub const CONTROL: Self = Self::new(u16::MAX);

    /// Returns the group's display name: `0`, `1`, … or `control`.
    pub fn name(self) -> String {
        if self == Self::CONTROL { "control".into() } else { self.get().to_string() }
    }
}

impl TenantId {
    /// The platform's own tenant, which owns the records of its sessions, alerts and incidents.
    pub const PLATFORM: Self = Self::new(0);

    /// Returns the partition that holds this tenant.
    pub fn partition(self, partitions: u16) -> PartitionId {
        /// A cache of the hashes of the lowest tenant ids, since each request needs its partition several times.
        static HASHES: [OnceLock<u64>; 4_096] = [const { OnceLock::new() }; _];
        let hash = || {
            let hash = blake3::hash(&self.get().to_be_bytes());
            u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
        };
        let cached = usize::try_from(self.get()).ok().and_then(|index| HASHES.get(index));
        let hash = cached.map_or_else(hash, |cached| *cached.get_or_init(hash));
        PartitionId::new((hash % u64::from(partitions.max(1))) as u16)
    }
}

impl PartitionId {
    /// Returns the data group that owns this partition in every region.
    pub fn group(self, groups: u16) -> GroupId {
        GroupId::new(self.get() % groups.max(1))
    }
}

/// The origin of a sequence of changes: a region and its incarnation.
///
/// The incarnation is raised when a region starts over without its old data, so that its new changes cannot be confused
/// with those that it lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Origin {
    pub region: RegionId,
    pub incarnation: u16,
}

impl Origin {
    pub const fn new(region: RegionId, incarnation: u16) -> Self {
        Self { region, incarnation }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.region, self.incarnation)
    }
}
impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A 128-bit id as 32 hexadecimal digits. Faster than `format!`, which matters because each request needs several.
pub struct HexId([u8; 32]);

impl HexId {
    /// Returns the digits of an id, in lower case.
    pub fn new(id: u128) -> Self {
        let mut digits = [0; 32];
        hex::encode_to_slice(id.to_be_bytes(), &mut digits).expect("there are two digits for each byte");
        Self(digits)
    }
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("digits are ASCII")
    }
}

/// The id of a session, random for each session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId([u8; 16]);

impl SessionId {
    /// Creates an id from 16 random bytes.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }
    pub const fn bytes(self) -> [u8; 16] {
        self.0
    }
}
impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HexId::new(u128::from_be_bytes(self.0)).as_str())
    }
}
impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_id_matches_std_formatting() {
        for id in [0, 0xA, 0x0123_4567_89AB_CDEF_FEDC_BA98_7654_3210, u128::MAX] {
            assert_eq!(HexId::new(id).as_str(), format!("{id:032x}"));
        }
    }

    #[test]
    fn cached_tenant_partition_equals_computed_partition() {
        for (id, partitions) in [0, 1, 4_095, 4_096, u64::MAX].into_iter().flat_map(|id| [(id, 64), (id, 1_000)]) {
            let hash = u64::from_be_bytes(*blake3::hash(&id.to_be_bytes()).as_bytes().first_chunk().unwrap());
            assert_eq!(u64::from(TenantId::new(id).partition(partitions).get()), hash % u64::from(partitions));
        }
    }
}

//! The reference model of the public API, and the seeded workload that checks a cluster against it.
//!
//! It is written from `docs/consistency.md` and `docs/reference/data-model.md`, speaks JSON over [`Cluster`], and
//! depends on no crate of the product. The simulator and the drills both run it; they own the faults.
//!
//! Read `model::record` first: it says what a read may return, given the responses so far. [`SwarmConfig`] chooses the
//! features of a run, and [`Workload`] drives it.

mod cluster;
mod model;
mod random;
mod route;
mod swarm;
pub mod topology;
mod workload;

pub use cluster::{AdminCredentials, Cluster, Node, POSTGRES_PORT_HEADER, Request, Response, SendResult};
pub use model::recording::PLAINTEXT_MARKER;
pub use random::Random;
pub use route::Route;
pub use swarm::{
    FIRST_MIXED_SEED, FIRST_OBJECT_STORE_SEED, FIRST_PROTECTIONS_SEED, FIRST_QUERIES_SEED, FIRST_RECORDINGS_SEED,
    Feature, Focus, ROLLBACK_SEEDS, SwarmConfig, uses_object_store,
};
pub use workload::{Workload, WorkloadReport, WorkloadSettings};

/// A guarantee that the workload checks. Each violation names one, and each planted bug names the one that must catch
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Reads and preconditions see every acknowledged write that they must see, and no value that is gone.
    Records,
    /// A counter is the value that it was set to, plus its increments.
    Counters,
    /// Stock never falls below zero, and all that exists can be taken.
    Stock,
    /// A page or a copy has all of a transaction or nothing.
    Atomicity,
    /// Unique values, new keys of strong tables and entity tags go to one write.
    Uniqueness,
    /// Pages and counts have every record that matches, once and in order.
    Pages,
    /// A consumer of the change feed gets every change once.
    Feed,
    /// Versions, conflicts and the audit log have what was written.
    History,
    /// Erased data is gone, and so are records whose time is over.
    Removal,
    /// A node never forgets a change of tables or rights, and discarded data comes back in time.
    Control,
    /// Data stays within its tenant, its regions and the caller's rights.
    Access,
    /// All regions end with the same records.
    Convergence,
    /// Backups go on, and every point in time that they cover can be restored with its tables and legal holds.
    Backups,
    /// A request gets a response that the documentation allows, and a healthy cluster serves.
    Service,
    /// A change of the topology ends once the faults have, and tenants are served meanwhile.
    Progress,
    /// An acknowledged recording keeps all its bytes, and no response has other ones.
    Bytes,
    /// Every response with bytes of a recording has its entry in the audit log.
    Listens,
    /// An acknowledged lock prevents every removal of a recording, and a removed one does not return.
    Locks,
    /// A write with a condition on values takes effect only if its record matches.
    Conditions,
    /// No change deletes an only copy, and lost data is not served as empty.
    Losses,
    /// A node obeys each agreement, restriction and strict mode that it knows, and no restore ends one.
    Protections,
}

impl Check {
    /// Returns the lower-case name, which prefixes the message of a violation.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

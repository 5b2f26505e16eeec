//! Ids of alerts and incidents, and the semantic hash of rules. All are content hashes, so a replay computes the same
//! ids.

pub use events::id::{EventId, IdHasher, ParseIdError};

use events::hashed_id;

hashed_id!(
    /// The id of an alert: a hash of tenant, rule, the rule's semantic hash, group key and the alert's events.
    AlertId, 32
);
hashed_id!(
    /// The id of an incident: a hash of the alert that opened it.
    IncidentId, 16
);
hashed_id!(
    /// The id of a change of an incident: a hash of its whole content.
    ChangeId, 16
);
hashed_id!(
    /// The version of an incident: a hash of all changes that people can see.
    VersionId, 16
);
hashed_id!(
    /// The id of a mute: a hash of the muted entity or rule.
    MuteId, 16
);
hashed_id!(
    /// The id of a notification: a hash of incident, cause, round, step and target.
    NotificationId, 16
);
hashed_id!(
    /// The id of a ticket: a hash of its incident and its queue.
    TicketId, 16
);
hashed_id!(
    /// A hash of a rule's logic. Title, comments and the order of keys do not affect it.
    SemanticHash, 32
);

//! Ids of alerts, incidents and the meaning of rules. They are hashes of content, so a replay computes the same ids.

pub use events::id::{Digest, EventId, NotAnId};

use events::hashed_id;

hashed_id!(
    /// The id of an alert: a hash of tenant, rule, the rule's meaning, group key and the alert's events.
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
    /// The meaning of a rule as a hash. Title, comments and the order of keys do not affect it.
    SemanticHash, 32
);

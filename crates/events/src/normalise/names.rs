//! Field names with a meaning of their own: times, and the labels of a log source.

/// The fields in which products store the time of an event. The first one with a valid time is used.
pub const TIME_FIELDS: [&str; 79] = [
    "time",
    "time_ms",
    "@timestamp",
    "timestamp",
    "TimeCreated",
    "UtcTime",
    // Clouds and their services: AWS, Kubernetes, Microsoft Entra and 365, Okta, Google Workspace, Azure, Cloudflare,
    // CrowdStrike, Salesforce, Snowflake, Slack.
    "eventTime",
    "requestReceivedTimestamp",
    "createdDateTime",
    "activityDateTime",
    "CreationTime",
    "published",
    "id.time",
    "TimeGenerated",
    "timeGenerated",
    "eventTimestamp",
    "query_timestamp",
    "EdgeStartTimestamp",
    "event.UTCTimestamp",
    "metadata.eventCreationTime",
    "UTCTimestamp",
    "EventDate",
    "EVENT_TIMESTAMP",
    "date_create",
    // Collectors and dumps of Windows events.
    "EventTime",
    "SystemTime",
    "System.TimeCreated.SystemTime",
    "Event.System.TimeCreated.SystemTime",
    "Event.System.TimeCreated.@SystemTime",
    "Event.System.TimeCreated.#attributes.SystemTime",
    "TimeCreated.value",
    // Systems and devices: journald, rsyslog, syslog-ng, osquery, Fortinet, Palo Alto, CEF, LEEF.
    "__REALTIME_TIMESTAMP",
    "timereported",
    "ISODATE",
    "DATE",
    "unixTime",
    "calendarTime",
    "eventtime",
    "time_generated",
    "receive_time",
    "rt",
    "devTime",
    // Telephony: Asterisk, FreeSWITCH.
    "EventTV",
    "Event-Date-Timestamp",
    // Programs' own logs: Zeek, log4j, Envoy, MongoDB, Splunk, and other common names.
    "ts",
    "Timestamp",
    "TimeStamp",
    "timeStamp",
    "time_stamp",
    "TIMESTAMP",
    "event_time",
    "event_timestamp",
    "eventDateTime",
    "eventDate",
    "datetime",
    "dateTime",
    "DateTime",
    "Datetime",
    "timeMillis",
    "instant.epochSecond",
    "time_iso8601",
    "time_local",
    "asctime",
    "start_time",
    "startTime",
    "t.$date",
    "_time",
    "@t",
    "log_time",
    "logTime",
    "occurred_at",
    "occurredAt",
    "event.created",
    "date",
    "Date",
    "Time",
    "created_at",
    "createdAt",
    "created",
];

/// Fields that describe the event as a whole. No other field may take one of these names.
const RESERVED_FIELDS: [&str; 8] =
    ["activity_id", "category", "category_uid", "class_uid", "product", "service", "severity_id", "type_uid"];

/// Returns whether a field of this name describes the event as a whole.
pub(super) fn is_reserved(name: &str) -> bool {
    RESERVED_FIELDS.contains(&name) || TIME_FIELDS.contains(&name)
}

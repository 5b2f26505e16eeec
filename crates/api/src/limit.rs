//! Limits on what clients may send, and on how long requests and connections may take.

use std::time::Duration;

/// The size limit of a request body, in bytes.
pub const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The size limit of a body without a session (a login, which has no long fields), in bytes.
pub const ANONYMOUS_BODY_BYTES_MAX: usize = 8 * 1024;
/// The size limit of a request line with its headers, in bytes.
pub const HEADER_BYTES_MAX: usize = 32 * 1024;
/// The size limit of a consistency token for `Holdfast-Session`, in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 * 1024;
/// The size limit of a page token, in bytes. The token for the longest possible index entry has about 13,000.
pub const PAGE_TOKEN_BYTES_MAX: usize = 16 * 1024;
/// The highest number of entity tags in one `If-Match`.
pub const ETAGS_MAX: usize = 16;
/// The highest number of other regions that a write may wait for.
pub const REMOTES_MAX: u8 = 16;
/// The highest number of events in one request.
pub const EVENTS_MAX: usize = 10_000;
/// The size limit of an event, in bytes.
pub const EVENT_BYTES_MAX: usize = 60 * 1024;
/// The highest number of violations listed in one problem.
pub const VIOLATIONS_MAX: usize = 20;
/// The number of items of a page if the request gives none.
pub const PAGE_ITEMS_DEFAULT: usize = 100;

/// The size in bytes from which a response is compressed for clients that accept it.
pub const COMPRESS_BYTES_MIN: usize = 1024;

/// The highest number of simultaneous connections of all clients.
pub const CONNECTIONS_MAX: usize = 4096;
/// The highest number of simultaneous connections from one IPv4 address or IPv6 /64; further ones are closed at once.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 1024;
/// The highest number of simultaneous requests on one HTTP/2 connection.
pub const STREAMS_MAX: u32 = 256;
/// The time limit of a TLS handshake.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// The time limit for waiting for a request and reading its headers. An idle HTTP/1 connection is closed after it.
pub const HEADER_TIME_MAX: Duration = Duration::from_secs(60);
/// The time after which an HTTP/2 connection without requests is closed.
pub const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// The time that a client has to receive outstanding responses after its connection stopped accepting requests.
pub const GRACE_TIME_MAX: Duration = Duration::from_secs(300);
/// The time after which a connection is closed if the client reads nothing of what is written to it.
pub const STALL_TIME_MAX: Duration = Duration::from_secs(60);
/// The time that a client which is still sending has to read why its connection is being closed.
pub const LINGER_TIME_MAX: Duration = Duration::from_secs(2);
/// The time limit for discarding the part of a request body that its handler did not read.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);
/// The time limit from the end of the headers to the response, including reading the body.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
/// The time that running requests have to finish when the node stops.
pub const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(10);
/// The pause between attempts to accept a connection after an error, such as a lack of file descriptors.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

//! PostgreSQL's protocol, for reading. Each query becomes a request to the API, and the port decides nothing itself.
//!
//! The crate `pgwire` encodes and decodes the messages. Read first:
//!
//! - `startup`: TLS and the password;
//! - `connection`: the simple and the extended protocol;
//! - `session`: the statements that change only the connection, such as `SET` and `BEGIN`;
//! - `backend`: the request that runs a query.

mod backend;
mod binary;
mod cancel;
mod command;
mod connection;
mod error;
mod lexer;
mod limits;
mod portal;
mod session;
mod settings;
mod startup;
mod wire;

use api::limit::SHUTDOWN_TIME_MAX;
use api::{Gateway, Router, StreamListener};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use startup::PostgresServer;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Serves clients until `stop` completes, then lets running queries finish for at most [`SHUTDOWN_TIME_MAX`].
pub fn serve(
    listener: StreamListener,
    tls: &rustls::ServerConfig,
    gateway: Arc<dyn Gateway>,
    router: Router,
    stop: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![b"postgresql".to_vec()];
    let server = Arc::new(PostgresServer {
        tls: Arc::new(tls).into(),
        gateway,
        router,
        limits: Default::default(),
        cancel_registry: Arc::default(),
    });
    run(listener, server, stop.boxed()).boxed()
}

async fn run(listener: StreamListener, server: Arc<PostgresServer>, mut stop: BoxFuture<'static, ()>) {
    let (stop_sender, stopped) = watch::channel(());
    let mut connections = JoinSet::new();
    loop {
        let (stream, admission) = tokio::select! {
            biased;
            () = &mut stop => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = listener.accept() => accepted,
        };
        connections.spawn(Arc::clone(&server).serve(stream, admission, stopped.clone()));
    }
    drop((listener, stop_sender));
    let _ = tokio::time::timeout(SHUTDOWN_TIME_MAX, async { while connections.join_next().await.is_some() {} }).await;
}

/// Feeds bytes to every parser of clients' input.
#[cfg(any(fuzzing, test))]
pub fn fuzz_parsers(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut session = session::Session::new(settings::Settings::default());
    for command in command::parse(&text).into_iter().flatten() {
        let _ = session.apply(&command);
    }
    for oid in model::sql::types::ALL.iter().flat_map(|sql_type| [sql_type.oid, sql_type.array_oid]) {
        let _ = (binary::decode(oid, bytes), binary::encode(oid, &text));
    }
    for is_started in [false, true] {
        let _ = wire::decode(&mut bytes.into(), &mut wire::decode_context(is_started));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn postgres_parsers_never_panic_on_arbitrary_bytes(bytes in prop::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..48)) {
            super::fuzz_parsers(&bytes);
        }

        #[test]
        fn postgres_parsers_never_panic_on_arbitrary_statements(text in r#"(set |show |begin |time zone |local |to |E?'|\$\w?\$?|/\*|\*/|--|[-+;,="\\0-9:. é]){0,12}"#) {
            super::fuzz_parsers(text.as_bytes());
        }
    }
}

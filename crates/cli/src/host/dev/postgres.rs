//! The port of `holdfast dev` for clients of PostgreSQL.

use anyhow::Result;
use node::config::{Config, PostgresConfig};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

/// Opens the port after that of S3, or else any free one, unless the configuration names one. Returns its address.
pub(super) fn configure_listener(config: &mut Config, metrics_port: u16) -> Result<SocketAddr> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listen = match config.postgres {
        Some(postgres) => postgres.listen,
        None => bind(metrics_port.checked_add(2).unwrap_or(0)).or_else(|_| bind(0))?.local_addr()?,
    };
    config.postgres = Some(PostgresConfig { listen });
    Ok(listen)
}

pub(super) fn url(listen: SocketAddr, tenant: &str, (user, secret): (&str, &str), ca: &Path) -> String {
    let escape = |text: &str| -> String {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte);
        text.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
    };
    let secret = escape(secret).replace('/', "%2F");
    let ca = escape(&ca.to_string_lossy());
    format!("postgresql://{user}:{secret}@127.0.0.1:{}/{tenant}?sslmode=verify-full&sslrootcert={ca}", listen.port())
}

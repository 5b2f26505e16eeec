//! OpenID Connect login: the provider redirects the browser, with the code, to a loopback port (RFC 8252).

use crate::connection::Client;
use crate::terminal::show::sanitise;
use anyhow::{Context as _, bail};
use iam::types::{LoginResponse, OidcLogin, OidcOptions, OidcStart};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// The size limit of the browser's request. The rest is not read.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;
/// The time limit of that request. Browsers open connections that they never use.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Lets the person log in at a provider, and returns the client with the session.
pub(super) async fn login(client: &Client, provider: &str, port: u16, totp: Option<String>) -> anyhow::Result<Client> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(|| format!("--port {port}"))?;
    let start = OidcStart {
        provider: provider.to_owned(),
        redirect_uri: format!("http://{}/callback", listener.local_addr()?),
    };
    let OidcOptions { url, state, ticket } = client.post("/v1/sessions/oidc/options", &start).await?.parse()?;
    eprintln!("Open this page in a browser on this machine:\n\n  {}\n", sanitise(&url));
    let wait_for_redirect = async {
        loop {
            let (stream, _) = listener.accept().await?;
            if let Ok(Some(parameters)) = timeout(REQUEST_TIMEOUT, handle_callback(stream, &state)).await {
                return anyhow::Ok(parameters);
            }
        }
    };
    let lifetime = Duration::from_millis(identity::challenge::LIFETIME_MS);
    let redirect =
        timeout(lifetime, wait_for_redirect).await.context("the login was not completed within five minutes")??;
    let Some(code) = redirect.get("code") else {
        let reason = redirect.get("error_description").or_else(|| redirect.get("error"));
        bail!("the provider refused the login: {}", sanitise(reason.map_or("it gives no reason", String::as_str)));
    };
    let login = OidcLogin { ticket, code: code.clone(), iss: redirect.get("iss").cloned(), totp };
    Ok(client.with_token(&client.post("/v1/sessions/oidc", &login).await?.parse::<LoginResponse>()?.token))
}

/// Responds to a request of the browser, and returns its query parameters if their `state` matches this login.
async fn handle_callback(mut stream: TcpStream, state: &str) -> Option<BTreeMap<String, String>> {
    let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
    let request_line = lines.next_line().await.ok()??;
    // Unread headers would reset the connection.
    while !lines.next_line().await.ok()??.is_empty() {}
    let url = reqwest::Url::parse(&format!("http://127.0.0.1{}", request_line.split(' ').nth(1)?)).ok()?;
    let parameters: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    let is_expected = parameters.get("state").is_some_and(|given| given == state);
    let (status, page) = if is_expected {
        ("200 OK", "Go back to the terminal.")
    } else {
        ("404 Not Found", "This is not the current login.")
    };
    let response = format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n{page}\n");
    let _ = stream.write_all(response.as_bytes()).await;
    is_expected.then_some(parameters)
}

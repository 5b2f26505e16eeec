//! `holdfast s3-credentials`: the variables with which clients of S3 act as the current account.

use crate::connection::Remote;
use crate::terminal::show::time;
use clap::Args;
use iam::types::S3Credentials;
use std::path::Path;

pub const PATH: &str = "/v1/s3-credentials";

#[derive(Args)]
#[command(after_help = "They end with the session or the secret, and work from the same addresses. \
    A person needs a second factor.\n\nExamples:\n  \
    eval \"$(holdfast s3-credentials)\"\n  \
    HOLDFAST_TOKEN=hfp_acme-recorder_… holdfast s3-credentials --json")]
pub struct Options {
    #[command(flatten)]
    remote: Remote,
}

pub async fn run(Options { remote }: Options) -> anyhow::Result<()> {
    let response = remote.connect().await?.trigger(PATH).await?;
    let (_, ca, _) = remote.resolve()?;
    let ca = ca.map(std::path::absolute).transpose()?;
    remote.print(&response, |credentials: S3Credentials| {
        if credentials.endpoint.is_none() {
            eprintln!("holdfast: this node has no [s3] in its node.toml: set AWS_ENDPOINT_URL to one that has");
        }
        eprintln!("They are valid until {}.", time(credentials.expires_ms));
        for (region, urls) in &credentials.endpoints {
            eprintln!("Endpoints in {region}: {}", urls.join(" "));
        }
        let lines: Vec<_> = variables(&credentials, ca.as_deref()).iter().map(|one| format!("export {one}")).collect();
        lines.join("\n")
    })
}

/// Returns `NAME=VALUE` for each variable, quoted for a shell.
pub fn variables(credentials: &S3Credentials, ca: Option<&Path>) -> Vec<String> {
    let ca = ca.map(|path| path.display().to_string());
    let all = [
        ("AWS_ENDPOINT_URL", credentials.endpoint.as_ref()),
        ("AWS_ACCESS_KEY_ID", Some(&credentials.access_key_id)),
        ("AWS_SECRET_ACCESS_KEY", Some(&credentials.secret_access_key)),
        ("AWS_DEFAULT_REGION", Some(&credentials.region)),
        ("AWS_CA_BUNDLE", ca.as_ref()),
    ];
    all.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", quoted(value?)))).collect()
}

fn quoted(value: &str) -> String {
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/:._-".contains(&byte)) {
        return value.to_owned();
    }
    format!("'{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_takes_every_value_as_text() {
        assert_eq!(quoted("https://127.0.0.1:7403"), "https://127.0.0.1:7403");
        assert_eq!(quoted("/srv/o'neil/$(a b)"), r"'/srv/o'\''neil/$(a b)'");
    }
}

//! `holdfast s3-credentials`: the variables with which clients of S3 act as the current account.

use crate::connection::Remote;
use crate::terminal::show::format_time;
use clap::Args;
use iam::types::S3Credentials;
use std::path::Path;

pub const PATH: &str = "/v1/s3-credentials";

#[derive(Args)]
#[command(after_help = "They end with the session or the secret, and work from the same addresses. \
    A person needs a second factor.\n\nExamples:\n  \
    eval \"$(holdfast s3-credentials)\"\n  \
    HOLDFAST_TOKEN=hfp_acme-recorder_… holdfast s3-credentials --json")]
pub struct S3CredentialsArgs {
    #[command(flatten)]
    remote: Remote,
}

pub async fn run(S3CredentialsArgs { remote }: S3CredentialsArgs) -> anyhow::Result<()> {
    let response = remote.connect().await?.post_empty(PATH).await?;
    let (_, ca, _) = remote.resolve()?;
    let ca = ca.map(std::path::absolute).transpose()?;
    remote.print(&response, |credentials: S3Credentials| {
        if credentials.endpoint.is_none() {
            eprintln!("holdfast: this node has no [s3] in its node.toml: set AWS_ENDPOINT_URL to one that has");
        }
        eprintln!("They are valid until {}.", format_time(credentials.expires_ms));
        for (region, urls) in &credentials.endpoints {
            eprintln!("Endpoints in {region}: {}", urls.join(" "));
        }
        let lines: Vec<_> =
            env_variables(&credentials, ca.as_deref()).iter().map(|variable| format!("export {variable}")).collect();
        lines.join("\n")
    })
}

/// Returns `NAME=VALUE` for each variable, quoted for a shell.
pub fn env_variables(credentials: &S3Credentials, ca: Option<&Path>) -> Vec<String> {
    let ca = ca.map(|path| path.display().to_string());
    let pairs = [
        ("AWS_ENDPOINT_URL", credentials.endpoint.as_ref()),
        ("AWS_ACCESS_KEY_ID", Some(&credentials.access_key_id)),
        ("AWS_SECRET_ACCESS_KEY", Some(&credentials.secret_access_key)),
        ("AWS_DEFAULT_REGION", Some(&credentials.region)),
        ("AWS_CA_BUNDLE", ca.as_ref()),
    ];
    pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", shell_quote(value?)))).collect()
}

fn shell_quote(value: &str) -> String {
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/:._-".contains(&byte)) {
        return value.to_owned();
    }
    format!("'{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_quote_quotes_only_values_with_special_characters() {
        assert_eq!(shell_quote("https://127.0.0.1:7403"), "https://127.0.0.1:7403");
        assert_eq!(shell_quote("/srv/o'neil/$(a b)"), r"'/srv/o'\''neil/$(a b)'");
    }
}

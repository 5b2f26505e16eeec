//! `holdfast users recover`: new credentials for the only administrator, from the running node on this machine.

use super::init::generate_password;
use super::start::NodeConfigArg;
use anyhow::{Context as _, Result};
use clap::Args;
use node::config::Config;
use node::host::user_recovery;
use replica::world::SystemEntropy;
use serde_json::json;

#[derive(Args)]
pub struct RecoverArgs {
    /// The login of the only enabled administrator of a tenant, or of the platform.
    user: String,
    #[command(flatten)]
    node: NodeConfigArg,
}

impl RecoverArgs {
    pub async fn run(&self, as_json: bool) -> Result<()> {
        let user = &self.user;
        let (config, _) = Config::load(&self.node.config)?;
        let password = generate_password(user, &SystemEntropy);
        let recovered = user_recovery::request(&config.data, user, &password).await;
        let totp_uri = recovered.with_context(|| format!("recovering {user}"))?;
        if as_json {
            println!("{:#}", json!({"login": user, "password": password, "totp_uri": totp_uri}));
        } else {
            println!("The sessions, passkeys and recovery codes of {user} are void. Next: `holdfast login {user}`.");
            println!("Initial password, shown only now: {password}\nSecond factor, shown only now: {totp_uri}");
        }
        Ok(())
    }
}

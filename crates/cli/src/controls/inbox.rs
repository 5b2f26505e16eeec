//! `holdfast inbox`: everything that waits for a person, to be read and signed in one sitting.

use super::{registers, sites};
use crate::access::{self, logs, proposals};
use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::{CancelledError, Confirmation};
use crate::terminal::show;
use anyhow::{Result, ensure};
use clap::Args;
use controls::types::{Inbox, InboxAction, InboxItem, InboxSignature};
use iam::types::AccessDecision;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const PATH: &str = "/v1/inbox";

#[derive(Args)]
pub struct InboxArgs {
    /// Show each item that needs only your signature, and ask for it.
    #[arg(long)]
    sign: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    remote: Remote,
}

impl InboxArgs {
    pub async fn run(self) -> Result<()> {
        let client = &self.remote.connect().await?;
        if !self.sign {
            return self.remote.print(&client.get(PATH).await?, |inbox: Inbox| format_list(&inbox.items));
        }
        self.confirmation.require_yes_or_terminal()?;
        let mut seen = BTreeSet::new();
        let mut signed = 0;
        let mut refused = 0;
        // Repeat, because a signature can add items: an auditor's role counts only once the policies are acknowledged.
        let remaining = loop {
            let inbox: Inbox = client.read(PATH).await?;
            let is_new = |item: &&InboxItem| item.signature.as_ref().is_some_and(|signature| !seen.contains(signature));
            let new = Vec::from_iter(inbox.items.iter().filter(is_new));
            if new.is_empty() {
                break inbox.items;
            }
            for (text, signature) in new.into_iter().filter_map(|item| Some((&item.text, item.signature.as_ref()?))) {
                seen.insert(signature.clone());
                eprintln!("\n== {}", show::sanitise(text));
                match sign(client, signature, &self.confirmation).await {
                    Ok(_) => signed += 1,
                    Err(error) if error.is::<CancelledError>() => {}
                    Err(error) => {
                        refused += 1;
                        eprintln!("Not signed: {error:#}");
                    }
                }
            }
        };
        let text = format!("\nSigned: {signed}.\n{}", format_list(&remaining));
        self.remote.print(&Response(json!({"signed": signed, "items": remaining})), |_: Value| text)?;
        ensure!(refused == 0, "signatures that were refused: {refused}");
        Ok(())
    }
}

async fn sign(
    client: &Client,
    InboxSignature { act, id, region }: &InboxSignature,
    confirmation: &Confirmation,
) -> Result<Response> {
    match act {
        InboxAction::AcknowledgePolicy => registers::acknowledge_policy(client, id, confirmation).await,
        InboxAction::ApproveRequest => access::sign(client, id.parse()?, AccessDecision::Approve, confirmation).await,
        InboxAction::GrantRequest => access::sign(client, id.parse()?, AccessDecision::Grant, confirmation).await,
        InboxAction::KeepGrant => access::sign(client, id.parse()?, AccessDecision::Keep, confirmation).await,
        InboxAction::ApproveProposal => proposals::approve(client, id.parse()?, None, confirmation).await,
        InboxAction::ReviewLog => logs::sign(client, id, region.as_deref(), confirmation).await,
        InboxAction::ReviewSite => sites::sign(client, id, confirmation).await,
    }
}

fn format_list(items: &[InboxItem]) -> String {
    let mut lines = Vec::new();
    for (number, item) in (1..).zip(items) {
        lines.push(format!("{number:>3}. {}", item.text));
        lines.extend(item.next.iter().map(|next| format!("     {next}")));
    }
    let signatures = items.iter().filter(|item| item.signature.is_some()).count();
    lines
        .extend((signatures > 0).then(|| format!("Read and sign {signatures} of these with `holdfast inbox --sign`.")));
    if items.is_empty() { "Nothing waits for you.".to_owned() } else { show::join_lines(lines) }
}

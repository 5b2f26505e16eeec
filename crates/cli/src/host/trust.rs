//! The commands of `holdfast cluster` for certificates and keys.

use crate::connection::{Client, Remote};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, comma_list, format_time};
use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use model::time::Clock as _;
use replica::world::{SystemClock, SystemEntropy};
use std::path::{Path, PathBuf};
use topology::types::{
    CertificateView, NewAuditKey, NewAuthority, NewRevocation, NewSessionKey, NewSignatures, NodeList, SigningRequests,
    TrustView,
};
use transport::CertificateAuthority;
use transport::certificate::may_cross_sign;

#[derive(Subcommand)]
pub enum TrustCommand {
    /// Print the certificates of the cluster's authorities, for the ca.pem of clients.
    Authorities,
    /// Show the authorities, each node's certificates, the signing keys, and what a rotation waits for.
    Certificates,
    /// Sign with the offline authority, so that clients with the ca.pem of `holdfast init` keep accepting all nodes.
    #[command(after_help = "The key stays on this machine. `holdfast status` says when to run this.")]
    Sign {
        /// The file ca.key that `holdfast init` wrote.
        #[arg(long, value_name = "FILE")]
        ca_key: PathBuf,
    },
    /// Shut a stolen node out: the others close its connections and refuse it for ever.
    #[command(after_help = "Then rotate the authority, the session key and its region's audit key, and remove it.")]
    Revoke {
        /// The name of the node.
        node: String,
        /// Revoke it even if a data group loses its majority.
        #[arg(long)]
        accept_outage: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Replace the online authority. The nodes trust both, replace their certificates, and drop the old one.
    #[command(
        after_help = "Before the API changes, run `holdfast cluster sign`, or give clients the output of `holdfast cluster authorities`."
    )]
    RotateAuthority {
        /// The time that clients get to trust the new authority.
        #[arg(long, value_name = "HOURS", default_value_t = 168)]
        api_after: u32,
        /// Drop the offline authority too: clients need the new one, and ca.key is of use only for a restore.
        #[arg(long)]
        drop_offline: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Replace the key that signs sessions. They stay valid until they expire.
    RotateSessionKey {
        /// End all sessions at once, also this one.
        #[arg(long)]
        end_sessions: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Replace the key that signs a region's audit checkpoints. The earlier public keys stay listed.
    RotateAuditKey {
        /// The name of the region.
        region: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(remote: &Remote, command: TrustCommand) -> Result<()> {
    let client = remote.connect().await?;
    let response = match command {
        TrustCommand::Authorities => {
            let listing = client.get("/v1/nodes").await?;
            let is_listed = !listing.parse::<NodeList>()?.authorities.is_empty();
            ensure!(is_listed, "the cluster is not adopted, so its only authority is that of ca.pem");
            return remote.print(&listing, |listing: NodeList| listing.authorities.concat().trim_end().to_owned());
        }
        TrustCommand::Certificates => client.get("/v1/trust").await?,
        TrustCommand::Sign { ca_key } => return sign(remote, &client, &ca_key).await,
        TrustCommand::Revoke { node, accept_outage, confirmation } => {
            confirmation.require(&format!("Revoke {node}? This cannot be undone."))?;
            client.post("/v1/trust/revocations", &NewRevocation { node, accept_outage }).await?
        }
        TrustCommand::RotateAuthority { api_after, drop_offline, confirmation } => {
            confirmation
                .require(&format!("Replace the authority, which clients must trust within {api_after} hours?"))?;
            client.post("/v1/trust/authorities", &NewAuthority { api_after_hours: api_after, drop_offline }).await?
        }
        TrustCommand::RotateSessionKey { end_sessions, confirmation } => {
            if end_sessions {
                confirmation.require("End all sessions, also this one?")?;
            }
            client.post("/v1/trust/session-keys", &NewSessionKey { end_sessions }).await?
        }
        TrustCommand::RotateAuditKey { region, confirmation } => {
            confirmation.require(&format!("Replace the audit key of {region}? Its auditors will need the new one."))?;
            client.post("/v1/trust/audit-keys", &NewAuditKey { region }).await?
        }
    };
    remote.print(&response, describe)
}

async fn sign(remote: &Remote, client: &Client, key_path: &Path) -> Result<()> {
    let key = std::fs::read_to_string(key_path).with_context(|| key_path.display().to_string())?;
    let requests: SigningRequests = client.read("/v1/trust/signing-requests").await?;
    let authority = requests.offline.iter().find_map(|pem| CertificateAuthority::load(pem, &key).ok());
    let authority = authority
        .with_context(|| format!("{}: not the key of an offline authority of this cluster", key_path.display()))?;
    let now_ms = SystemClock::new().wall_ms();
    let mut certificates = Vec::new();
    let mut lines = Vec::new();
    let signs_nodes = !may_cross_sign(authority.certificate_pem());
    if signs_nodes {
        for request in &requests.nodes {
            let signed =
                authority.reissue_long_lived(&request.certificate, &request.host.parse()?, now_ms, &SystemEntropy)?;
            lines.push(format!(
                "Signed the API of {} until {}.",
                request.node,
                format_time(transport::earliest_expiry_ms(signed.as_bytes()))
            ));
            certificates.push(signed);
        }
        lines.push("This ca.pem allows no authority below it, so repeat this for each new node.".into());
    } else {
        for online in &requests.online {
            certificates.push(authority.cross_sign(online, now_ms, &SystemEntropy)?);
        }
        lines.push("Signed the online authority: clients need only ca.pem, also for new nodes.".into());
    }
    let response = client.post("/v1/trust/signatures", &NewSignatures { certificates }).await?;
    remote.print(&response, |_: TrustView| lines.join("\n"))?;
    ensure!(
        !signs_nodes || requests.silent.is_empty(),
        "repeat this once these respond: {}",
        comma_list(&requests.silent)
    );
    Ok(())
}

fn describe(trust: TrustView) -> String {
    let authorities = trust.authorities.iter().map(|item| {
        cells![
            item.id,
            if item.online { "online" } else { "offline" },
            comma_list(&item.issues),
            format_time(item.expires_ms)
        ]
    });
    let certificate = |certificate: &Option<CertificateView>| {
        certificate.as_ref().map_or_else(
            || "unknown".into(),
            |certificate| format!("{} until {}", certificate.authority, format_time(certificate.expires_ms)),
        )
    };
    let nodes = trust.nodes.iter().map(|item| {
        let key = match (item.revoked, item.pinned) {
            (true, _) => "revoked",
            (false, true) => "pinned",
            (false, false) => "not pinned",
        };
        cells![item.node, key, certificate(&item.link), certificate(&item.api)]
    });
    let audit = trust.audit_keys.iter().flat_map(|item| {
        let state = move |index: usize| if index + 1 == item.keys.len() { "signs" } else { "earlier" };
        item.keys.iter().enumerate().map(move |(index, key)| cells![item.region, state(index), key])
    });
    let next = trust.next_session_key.map(|id| format!("; {id} signs within a minute")).unwrap_or_default();
    let mut lines = vec![format!("session keys: {}{next}", comma_list(&trust.session_keys))];
    if let Some(rotation) = &trust.rotation {
        lines.push(format!("The authority is being replaced, for the API from {}.", format_time(rotation.api_from_ms)));
        lines.extend(rotation.waiting.iter().map(|reason| format!("waiting: {reason}")));
    }
    [
        show::join_lines(lines),
        show::section("Authorities", ["id", "kind", "issues", "expires"], authorities),
        show::section("Nodes", ["node", "key", "link", "API"], nodes),
        show::section("Rotated audit keys", ["region", "state", "key"], audit),
    ]
    .concat()
}

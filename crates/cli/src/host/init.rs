//! `holdfast init`: creates a new cluster's description, CA, certificates, keys and first administrator.
//! `holdfast join` writes the same folder for a node that is added later.

mod bootstrap;
mod files;
mod inherit;
mod join;
mod machines;
mod options;
mod plan;
mod safe;

pub use bootstrap::generate_password;
pub use join::JoinArgs;
pub use machines::read_text;
pub use options::InitArgs;

use anyhow::bail;
use files::METRICS_TOKEN;
use model::address::Address;
use model::cluster::Cluster;
use model::time::Clock as _;
use node::bootstrap::BootstrapFile;
use plan::ClusterPlan;
use replica::world::{SystemClock, SystemEntropy};
use std::path::Path;
use transport::CertificateAuthority;

const ROOT_KEYS_REMINDER: &str =
    "Keep a copy of each node's root key in a safe place too: without it nobody can read the node's data.";

/// Writes the files of a new cluster and prints what to do next.
pub fn run(init: &InitArgs) -> anyhow::Result<()> {
    let (plan, bootstrap) = write(init)?;
    if init.json {
        print_json(&init.folder, &plan, &bootstrap);
    } else {
        print_text(init, &plan.cluster, &bootstrap);
        if init.strict {
            print_strict(init, &plan.cluster);
        }
        print_safeguards(init, &bootstrap);
    }
    Ok(())
}

/// Writes the files of a new cluster and prints nothing.
pub fn create(init: &InitArgs) -> anyhow::Result<(Cluster, BootstrapFile)> {
    write(init).map(|(plan, bootstrap)| (plan.cluster, bootstrap))
}

fn write(init: &InitArgs) -> anyhow::Result<(ClusterPlan, BootstrapFile)> {
    if init.folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        bail!("{}: the folder is not empty: name a new one", init.folder.display());
    }
    let plan = plan::plan(init)?;
    let mut bootstrap = bootstrap::generate(&init.admin, init.strict, &SystemEntropy)?;
    let safe = init.safe.then(|| safe::SafeSetup::from_options(init)).transpose()?;
    safe.iter().try_for_each(|safe| safe.check_production_requirements(&plan.cluster))?;
    bootstrap.settings = safe.as_ref().map(safe::SafeSetup::settings).transpose()?.unwrap_or_default();
    let now_ms = SystemClock::new().wall_ms();
    let authority = CertificateAuthority::create_offline(&plan.cluster.name, now_ms, &SystemEntropy)?;
    bootstrap.authority =
        init.safe.then(|| bootstrap::create_online_authority(&authority, now_ms, &SystemEntropy)).transpose()?;
    files::write(init, &plan, &bootstrap, authority, safe.as_ref())?;
    Ok((plan, bootstrap))
}

fn print_json(folder: &Path, ClusterPlan { cluster, members }: &ClusterPlan, bootstrap: &BootstrapFile) {
    let mut nodes = Vec::new();
    for ((region, node), member) in cluster.nodes().zip(members) {
        let s3 = Address { host: node.api.host.clone(), port: member.s3_port };
        nodes.push(serde_json::json!({
            "region": region.name, "node": node.name, "api": node.api, "metrics": node.metrics, "link": node.link,
            "s3": s3,
        }));
    }
    let output = serde_json::json!({
        "folder": folder, "cluster": cluster.name, "login": bootstrap.login, "password": bootstrap.password,
        "totp": bootstrap.totp, "strict": bootstrap.strict, "nodes": nodes,
    });
    println!("{output:#}");
}

fn print_text(init: &InitArgs, cluster: &Cluster, bootstrap: &BootstrapFile) {
    let folder = init.folder.display();
    println!("Cluster '{}' is described in {folder}/cluster.toml.", cluster.name);
    for warning in plan::size_warnings(cluster) {
        println!("Note: {warning}.");
    }
    if init.machines.is_some() && !init.strict {
        println!("Note: whoever reaches a node can read its metrics: set metrics.token, or use --strict.");
    }
    println!(
        "Administrator: {}  password: {}  one-time codes: {}",
        bootstrap.login, bootstrap.password, bootstrap.totp
    );
    println!("These are also in {folder}/bootstrap.toml; delete it once the cluster is set up.\n");
    if init.machines.is_some() {
        println!(
            "Copy each folder in {folder}/nodes to its machine, as /etc/holdfast/nodes/NAME, and there, once:\n  \
             holdfast format --config /etc/holdfast/nodes/NAME/node.toml\n  \
             systemctl enable --now holdfast@NAME\n\
             Keep {folder}/ca.key in a safe place: it signs certificates for any node.\n\
             {ROOT_KEYS_REMINDER}\n\
             Prometheus: {folder}/prometheus.yml and alerts.yml."
        );
        return;
    }
    println!("Start each node the first time with:");
    for (_, node) in cluster.nodes() {
        println!(
            "  holdfast start --config {folder}/nodes/{}/node.toml --first --bootstrap {folder}/bootstrap.toml",
            node.name
        );
    }
    println!("{ROOT_KEYS_REMINDER}");
}

/// Prints the first steps in a strict cluster.
fn print_strict(init: &InitArgs, cluster: &Cluster) {
    let folder = init.folder.display();
    let admin = &init.admin;
    if init.machines.is_some() {
        println!("Prometheus also needs {folder}/ca.pem and {METRICS_TOKEN}, beside prometheus.yml.");
    }
    let Some((_, first)) = cluster.nodes().next() else { return };
    println!(
        "\nThe cluster is strict.\n\
         The first login asks for a new password:\n  \
         holdfast login {admin} --api https://{} --ca {folder}/ca.pem\n\
         Then describe your company to `holdfast apply`, with a second approver: from then on, changes need both.",
        first.api
    );
}

/// Prints the remaining steps of a safe cluster, or what another one lacks.
fn print_safeguards(init: &InitArgs, bootstrap: &BootstrapFile) {
    use safe::{CREDENTIALS_FILE, ROOT_KEYS_FOLDER, ZONE_FOLDER};
    let folder = init.folder.display();
    if !init.safe {
        let strict = if init.strict { "" } else { "strict mode, second factors for all, change control, " };
        println!(
            "\nOff, without --safe: {strict}probes, renewing certificates, stored settings, backups, test restores,"
        );
        println!("root keys apart from the data, and the safeguards baseline, budgets, grants and retention.");
        println!("The number of groups stays {}.", init.groups);
        return;
    }
    if init.machines.is_some() {
        println!(
            "\nBefore the first start, move each file in {folder}/{ROOT_KEYS_FOLDER} to its machine, as node.toml names it."
        );
    }
    if bootstrap.settings.values().any(|text| text.contains(CREDENTIALS_FILE)) {
        println!(
            "Put the bucket's credentials into {CREDENTIALS_FILE}, in the folders of all nodes and of the backup zone."
        );
    }
    println!(
        "\nRegister the company that keeps the backups as the recipient `vault`, with its NDA and evidence of its\n\
         security: `holdfast registers put`, then `holdfast registers attest`.\n\
         Do so within a week, and before a tenant gets data: later backups raise the alert `transfer_refused`.\n\
         \n{folder}/settings is a copy of the stored settings, for `holdfast settings push`.\n\
         {folder}/{ZONE_FOLDER} has the only key that opens the backups: keep a copy, and move it to a machine of its own.\n\
         There it tests the backups every day:\n  holdfast start --config {folder}/{ZONE_FOLDER}/node.toml"
    );
}

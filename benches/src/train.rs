//! The load from which `lay-out` learns which code runs often. Nothing is measured.

use crate::cluster::Lab;
use crate::holdfast::Holdfast;
use crate::load::{self, Operation, Plan};
use anyhow::Result;
use std::path::Path;

const TENANTS: usize = 4;
/// One client mostly runs the code for a log entry, and many clients that for a request.
const CLIENTS: [usize; 2] = [1, 64];

/// Writes and reads in two regions, then stops the nodes in order: a node that is killed writes no profile.
pub async fn run(binary: &Path, folder: &Path, rules: &Path) -> Result<()> {
    let mut lab = Lab::init(binary, folder, "eu,us", 3, Some(rules))?;
    lab.start().await?;
    let store = Holdfast::over(lab, TENANTS).await?;
    load::prepare(&store).await?;
    let plan = Plan { warm_up_s: 0.0, seconds: 4.0, rounds: 1, clients: CLIENTS.into(), sharing: 1 };
    for operation in [Operation::Write, Operation::Read, Operation::LocalRead, Operation::CombinedRead] {
        store.set_up_for(operation).await?;
        for clients in CLIENTS {
            load::run(&store, operation, clients, &plan, &format!("w{clients}")).await?;
        }
    }
    store.into_lab().stop().await
}

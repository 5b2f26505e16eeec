//! The data that a change would delete for good, and an operator's acceptance of its loss.
//!
//! Invariant: an acceptance covers only the loss with exactly the same name, so a loss that has grown needs a new one.

use crate::types::OnlyCopy;
use model::Topology;
use model::topology::ChangeKind;

/// Precedes each accepted loss in the title of a change. The title is what the topology stores, what a second person
/// approves, and what the audit log has.
const ACCEPTED_LOSS_SEPARATOR: &str = "; accepting the loss of ";
pub(crate) const ACCEPT_LOSS_ADVICE: &str = "to go on without them, repeat the command with --accept-loss";

#[derive(Default)]
pub(crate) struct OnlyCopyFindings {
    /// The data that has no other copy. An operator can accept its loss.
    pub copies: Vec<OnlyCopy>,
    /// The copies and checks that are under way.
    pub pending: Vec<String>,
}

impl OnlyCopyFindings {
    /// Adds an only copy that the change waits for. An acceptance counts only as long as its name stays the same.
    pub(super) fn add_awaited(&mut self, name: String, detail: String) {
        self.add(OnlyCopy { name, detail, awaited: true });
    }

    /// Adds an only copy that waiting cannot save.
    pub(super) fn add_lost(&mut self, name: String, detail: String) {
        self.add(OnlyCopy { name, detail, awaited: false });
    }

    fn add(&mut self, copy: OnlyCopy) {
        if self.copies.iter().all(|other| other.name != copy.name) {
            self.copies.push(copy);
        }
    }

    /// Returns the reasons why the running change must not delete anything yet.
    pub fn wait_reasons(&self, topology: &Topology) -> Vec<String> {
        let title = topology.running.as_ref().map_or("", |running| &running.title);
        let unaccepted = self.copies.iter().filter(|copy| !is_loss_accepted(title, &copy.name));
        let mut waits: Vec<String> = unaccepted.map(|copy| format!("no other copy of {copy}")).collect();
        waits.extend((!waits.is_empty()).then(|| match topology.running.as_ref().map(|running| &running.change) {
            // A replacement has no command that could be repeated.
            Some(ChangeKind::RemoveNode { node, .. }) => {
                format!(
                    "to go on without them, run `holdfast cluster remove-node {} --accept-loss`",
                    topology.node_name(*node)
                )
            }
            _ => ACCEPT_LOSS_ADVICE.to_owned(),
        }));
        [self.pending.clone(), waits].concat()
    }
}

pub(crate) fn is_loss_accepted(title: &str, name: &str) -> bool {
    title.split(ACCEPTED_LOSS_SEPARATOR).skip(1).any(|accepted| accepted == name)
}

pub(crate) fn append_accepted_loss(title: &mut String, name: &str) {
    *title += &format!("{ACCEPTED_LOSS_SEPARATOR}{name}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepting_data_loss_applies_only_to_the_exact_loss_named() {
        let mut title = "remove node eu-1".to_owned();
        append_accepted_loss(&mut title, "12 files of tenant acme-2");
        append_accepted_loss(&mut title, "the dead letters of eu-1");
        assert!(
            is_loss_accepted(&title, "12 files of tenant acme-2")
                && is_loss_accepted(&title, "the dead letters of eu-1")
        );
        for other in ["2 files of tenant acme-2", "13 files of tenant acme-2", "12 files of tenant acme"] {
            assert!(!is_loss_accepted(&title, other), "{other}");
        }
    }
}

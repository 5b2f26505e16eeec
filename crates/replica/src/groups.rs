//! The data groups of a node. Groups are added while it runs and never removed, so reading takes no lock.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::GroupId;
use model::topology::GROUPS_MAX;
use std::sync::OnceLock;
use tokio::sync::Notify;

pub struct GroupTable<T> {
    slots: Vec<OnceLock<(GroupId, T)>>,
    added: Notify,
}

impl<T> Default for GroupTable<T> {
    fn default() -> Self {
        Self { slots: (0..GROUPS_MAX).map(|_| OnceLock::new()).collect(), added: Notify::new() }
    }
}

impl<T> GroupTable<T> {
    /// Adds the group with the next number.
    pub fn push(&self, id: GroupId, group: T) {
        let index = usize::from(id.get());
        assert!(index == self.count() && self.slots[index].set((id, group)).is_ok(), "groups must be added in order");
        self.added.notify_waiters();
    }

    pub fn get(&self, id: &GroupId) -> Option<&T> {
        self.slots.get(usize::from(id.get()))?.get().map(|(_, group)| group)
    }

    pub fn contains_key(&self, id: &GroupId) -> bool {
        self.get(id).is_some()
    }

    pub fn count(&self) -> usize {
        self.slots.partition_point(|slot| slot.get().is_some())
    }

    pub fn iter(&self) -> std::vec::IntoIter<(&GroupId, &T)> {
        self.snapshot(|(id, group)| (id, group))
    }

    pub fn keys(&self) -> std::vec::IntoIter<&GroupId> {
        self.snapshot(|(id, _)| id)
    }

    pub fn values(&self) -> std::vec::IntoIter<&T> {
        self.snapshot(|(_, group)| group)
    }

    /// Lists the current groups. A future that held an iterator with a closure would not be `Send`.
    fn snapshot<'a, U>(&'a self, project: impl Fn(&'a (GroupId, T)) -> U) -> std::vec::IntoIter<U> {
        self.slots.iter().map_while(OnceLock::get).map(project).collect::<Vec<_>>().into_iter()
    }

    /// Waits until there are more than `count` groups.
    pub async fn wait_for_more_than(&self, count: usize) {
        loop {
            let added = self.added.notified();
            if self.count() > count {
                return;
            }
            added.await;
        }
    }

    /// Runs a task for each current and future group. Never returns.
    pub async fn run_each<F: Future<Output = ()>>(&self, task: impl Fn(GroupId) -> F) {
        let mut tasks = FuturesUnordered::new();
        let mut next = 0;
        loop {
            tokio::select! {
                biased;
                () = self.wait_for_more_than(usize::from(next)) => {
                    tasks.push(task(GroupId::new(next)));
                    next += 1;
                }
                Some(()) = tasks.next() => {}
            }
        }
    }
}

impl<T> std::ops::Index<&GroupId> for GroupTable<T> {
    type Output = T;

    fn index(&self, id: &GroupId) -> &T {
        self.get(id).expect("no open group has this id")
    }
}

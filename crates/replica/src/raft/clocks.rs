//! The time on which the clocks of all nodes agree, so that a wrong clock does no harm, and the formats that other
//! nodes can read.
//!
//! Nodes ask each other at intervals. The responses are stored relative to the monotonic clock. So they remain valid
//! when this node's wall clock jumps, and while the other nodes are unreachable. All other code of the node reads the
//! time here.

use crate::world::World;
use bytes::Bytes;
use machine::entry::Edition;
use model::NodeId;
use model::codec::{decode, encode};
use model::time::Clock;
use parking_lot::Mutex;
use replication::stamp::{SKEW_MS_MAX, agreed_ms};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use transport::{LinkError, Service};

/// The interval at which the other nodes are asked.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The interval while some nodes have not answered yet, since the nodes of a cluster start together.
const ASK_SOON: Duration = Duration::from_millis(250);
/// The maximum number of rounds at this shorter interval.
const ASKED_SOON_MAX: u32 = 20;
/// The time that a node has to respond. A later response says little about the time.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// This node's clock counts while it differs from the agreed time by at most this much. Two such clocks differ by at
/// most the allowed skew.
const TRUSTED_MS: u64 = SKEW_MS_MAX / 2;
/// The content of the request. No other request to [`Service::Status`] has the same content.
const QUESTION: &str = "What time is it, and which edition do you read?";
/// The request of nodes of the second edition, which cannot decode a response that names a later one.
const QUESTION_OF_SECOND: &str = "What time is it?";

/// The response of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Told {
    /// The node's own wall clock, right or wrong.
    wall_ms: u64,
    /// The time on which the node has agreed with others, if any have answered.
    agreed_ms: Option<u64>,
    /// The number of the newest edition that the node can read. It may be one that this program does not know.
    edition: u8,
}

/// The clocks of all nodes.
pub struct Clocks {
    own: Arc<dyn Clock>,
    /// The last response of each other node: the offset of its wall clock from this node's monotonic clock, and the
    /// newest format that it can read.
    heard: Mutex<BTreeMap<NodeId, (i64, Edition)>>,
    /// The offset of the agreed time from this node's monotonic clock, once another node has answered.
    agreed: Mutex<Option<i64>>,
    /// Whether all other nodes were asked once.
    asked: watch::Sender<bool>,
    /// Whether this node's clock is known to be wrong.
    is_wrong: AtomicBool,
    /// Triggers a new round when this node's clock becomes wrong.
    doubt: Notify,
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

impl Clocks {
    /// Starts with only this node's clock.
    pub fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            heard: Mutex::default(),
            agreed: Mutex::default(),
            asked: watch::Sender::new(false),
            is_wrong: AtomicBool::new(false),
            doubt: Notify::new(),
        }
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.own.monotonic().as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the agreed time, and by how much this node's clock is ahead of it, or `None` if no other node has
    /// answered yet.
    fn compared(&self) -> Option<(u64, i64)> {
        let agreed = (*self.agreed.lock())?.saturating_add(self.monotonic_ms());
        Some((u64::try_from(agreed).unwrap_or(0), signed(self.own.wall_ms()).saturating_sub(agreed)))
    }

    /// Returns by how much this node's clock is ahead of the agreed time, in milliseconds, or `None` if no other node
    /// has answered yet.
    pub fn ahead_ms(&self) -> Option<i64> {
        self.compared().map(|(_, ahead_ms)| ahead_ms)
    }

    /// Describes the error of this node's clock for its operator, if there is one.
    pub fn fault(&self) -> Option<String> {
        let ahead_ms = self.ahead_ms().filter(|ahead_ms| ahead_ms.unsigned_abs() > SKEW_MS_MAX)?;
        let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let seconds = ahead_ms.unsigned_abs() as f64 / 1_000.0;
        Some(format!("this node's clock is {seconds} s {way} the other nodes'; theirs counts"))
    }

    /// Returns the newest format of log entries that this node and all of the given ones can read.
    pub fn edition(&self, nodes: &[NodeId]) -> Edition {
        let heard = self.heard.lock();
        let reads = |node: &NodeId| heard.get(node).map_or(Edition::First, |(_, edition)| *edition);
        nodes.iter().map(reads).min().unwrap_or(Edition::NEWEST)
    }

    /// Waits until the other nodes were asked once, since a leader that has just started may have a wrong clock.
    pub async fn asked(&self) {
        let _ = self.asked.subscribe().wait_for(|asked| *asked).await;
    }

    /// Answers another node, or returns `None` if the request is a different one.
    pub fn answer(&self, question: &[u8]) -> Option<Bytes> {
        let (wall_ms, agreed_ms) = (self.own.wall_ms(), self.compared().map(|(agreed_ms, _)| agreed_ms));
        match decode::<String>(question).ok()?.as_str() {
            QUESTION => Some(encode(&Told { wall_ms, agreed_ms, edition: Edition::NEWEST as u8 }).into()),
            QUESTION_OF_SECOND => Some(encode(&Told { wall_ms, agreed_ms, edition: Edition::Second as u8 }).into()),
            _ => None,
        }
    }

    fn is_trusted(ahead_ms: i64) -> bool {
        ahead_ms.unsigned_abs() <= TRUSTED_MS
    }

    /// Takes responses, each with the local time that it refers to, and updates the agreed time.
    fn hear(&self, answers: impl IntoIterator<Item = (NodeId, i64, Told)>) {
        let now_ms = self.monotonic_ms();
        let now = |offset: i64| u64::try_from(offset.saturating_add(now_ms)).unwrap_or(0);
        let (mut heard, mut history) = (self.heard.lock(), Vec::new());
        for (node, at_ms, told) in answers {
            heard.insert(node, (signed(told.wall_ms).saturating_sub(at_ms), Edition::up_to(told.edition)));
            history.extend(told.agreed_ms.map(|agreed_ms| now(signed(agreed_ms).saturating_sub(at_ms))));
        }
        if heard.is_empty() {
            return;
        }
        let mut clocks: Vec<u64> = heard.values().map(|(offset, _)| now(*offset)).collect();
        clocks.push(self.own.wall_ms());
        let mut agreed = self.agreed.lock();
        // A node that has just started has not agreed on a time yet, and takes that of the others.
        let before = agreed.map(now).or_else(|| agreed_ms(history, None));
        *agreed = agreed_ms(clocks, before).map(|agreed| signed(agreed).saturating_sub(now_ms));
        drop(agreed);
        self.is_wrong.store(self.ahead_ms().is_some_and(|ahead_ms| !Self::is_trusted(ahead_ms)), Ordering::Relaxed);
    }

    /// Takes a refusal: the node went back to the first release, which does not know the request.
    fn went_back(&self, node: NodeId) {
        if let Some((_, edition)) = self.heard.lock().get_mut(&node) {
            *edition = Edition::First;
        }
    }

    /// Returns a node's response with the local time that it refers to.
    async fn ask(&self, world: &World, node: NodeId) -> Option<(NodeId, i64, Told)> {
        for question in [QUESTION, QUESTION_OF_SECOND] {
            let before_ms = self.monotonic_ms();
            match world.link.call(node, Service::Status, encode(question).into(), ANSWER_WAIT).await {
                Err(LinkError::Refused(_)) => {}
                answer => {
                    let told = decode(&answer.ok()?).ok()?;
                    return Some((node, i64::midpoint(before_ms, self.monotonic_ms()), told));
                }
            }
        }
        self.went_back(node);
        None
    }

    /// Asks the other nodes until the node stops.
    pub async fn run(self: Arc<Self>, world: World, others: Vec<NodeId>) {
        let (mut rounds, mut fault) = (0, None);
        loop {
            let asking = others.iter().map(|node| self.ask(&world, *node));
            self.hear(futures::future::join_all(asking).await.into_iter().flatten());
            self.asked.send_replace(true);
            let was = std::mem::replace(&mut fault, self.fault());
            match (&was, &fault) {
                (None, Some(fault)) => tracing::error!("{fault}"),
                (Some(_), None) => tracing::info!("this node's clock agrees with the other nodes' again"),
                _ => {}
            }
            rounds += 1;
            let is_new = rounds < ASKED_SOON_MAX && self.heard.lock().len() < others.len();
            tokio::time::sleep(ASK_SOON).await;
            if !is_new {
                let _ = tokio::time::timeout(ASK_EVERY, self.doubt.notified()).await;
            }
        }
    }
}

impl Clock for Clocks {
    fn wall_ms(&self) -> u64 {
        match self.compared() {
            Some((agreed_ms, ahead_ms)) if !Self::is_trusted(ahead_ms) => {
                if !self.is_wrong.swap(true, Ordering::Relaxed) {
                    self.doubt.notify_one();
                }
                agreed_ms
            }
            _ => self.own.wall_ms(),
        }
    }
    fn monotonic(&self) -> Duration {
        self.own.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that tests can set.
    #[derive(Default)]
    struct Hands {
        wall_ms: Mutex<u64>,
        monotonic_ms: Mutex<u64>,
    }

    impl Hands {
        fn pass(&self, ms: u64) {
            *self.wall_ms.lock() += ms;
            *self.monotonic_ms.lock() += ms;
        }
    }

    impl Clock for Hands {
        fn wall_ms(&self) -> u64 {
            *self.wall_ms.lock()
        }
        fn monotonic(&self) -> Duration {
            Duration::from_millis(*self.monotonic_ms.lock())
        }
    }

    const NOON_MS: u64 = 12 * HOUR_MS;
    use model::duration::HOUR_MS;

    fn told(clocks: &Clocks, all: &[(u64, u64)]) {
        let at_ms = clocks.monotonic_ms();
        let answer = |(node, wall_ms): &(u64, u64)| {
            (NodeId::new(*node), at_ms, Told { wall_ms: *wall_ms, agreed_ms: None, edition: Edition::NEWEST as u8 })
        };
        clocks.hear(all.iter().map(answer));
    }

    #[test]
    fn a_clock_that_is_wrong_does_not_count() {
        let hands = Arc::new(Hands::default());
        hands.pass(NOON_MS);
        let clocks = Clocks::new(Arc::clone(&hands) as Arc<dyn Clock>);
        assert_eq!((clocks.wall_ms(), clocks.fault()), (NOON_MS, None), "alone it is right");
        told(&clocks, &[(2, NOON_MS + 30), (3, NOON_MS + 40)]);
        assert_eq!((clocks.wall_ms(), clocks.ahead_ms()), (NOON_MS, Some(-30)));
        // The clock jumps, and is read before the next round.
        *hands.wall_ms.lock() += 2 * HOUR_MS;
        hands.pass(1_000);
        assert_eq!(clocks.wall_ms(), NOON_MS + 1_030);
        assert_eq!(clocks.fault().unwrap(), "this node's clock is 7199.97 s ahead of the other nodes'; theirs counts");
        // The last responses of unreachable nodes count for as long as necessary.
        hands.pass(HOUR_MS);
        clocks.hear([]);
        assert_eq!(clocks.wall_ms(), NOON_MS + HOUR_MS + 1_040);
        *hands.wall_ms.lock() -= 2 * HOUR_MS;
        assert_eq!((clocks.wall_ms(), clocks.fault()), (NOON_MS + HOUR_MS + 1_000, None));
    }

    #[test]
    fn of_two_clocks_the_one_that_jumps_is_wrong() {
        let hands = Arc::new(Hands::default());
        hands.pass(NOON_MS);
        let clocks = Clocks::new(Arc::clone(&hands) as Arc<dyn Clock>);
        told(&clocks, &[(2, NOON_MS)]);
        told(&clocks, &[(2, NOON_MS + 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
        told(&clocks, &[(2, NOON_MS - 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
        // If there was no agreed time before, the earlier clock counts.
        let clocks = Clocks::new(Arc::clone(&hands) as Arc<dyn Clock>);
        told(&clocks, &[(2, NOON_MS - 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS - 2 * HOUR_MS);
        // The time on which the other node has agreed before outweighs that.
        let clocks = Clocks::new(Arc::clone(&hands) as Arc<dyn Clock>);
        let (wall_ms, agreed_ms) = (NOON_MS - 2 * HOUR_MS, Some(NOON_MS));
        clocks.hear([(
            NodeId::new(2),
            clocks.monotonic_ms(),
            Told { wall_ms, agreed_ms, edition: Edition::NEWEST as u8 },
        )]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
    }

    #[test]
    fn the_newest_edition_is_written_once_everybody_reads_it() {
        let clocks = Clocks::new(Arc::new(Hands::default()));
        let others = [NodeId::new(2), NodeId::new(3)];
        assert_eq!(clocks.edition(&[]), Edition::NEWEST, "alone");
        assert_eq!(clocks.edition(&others), Edition::First);
        told(&clocks, &[(2, 0)]);
        assert_eq!(clocks.edition(&others), Edition::First);
        told(&clocks, &[(3, 0)]);
        assert_eq!(clocks.edition(&others), Edition::NEWEST);
        let old = Told { wall_ms: 0, agreed_ms: None, edition: 0 };
        clocks.hear([(NodeId::new(3), 0, old)]);
        assert_eq!(clocks.edition(&others), Edition::First);
        told(&clocks, &[(3, 0)]);
        clocks.went_back(NodeId::new(2));
        assert_eq!(clocks.edition(&others), Edition::First);
    }

    #[test]
    fn only_its_own_question_is_answered() {
        let clocks = Clocks::new(Arc::new(Hands::default()));
        let answer = clocks.answer(&encode(QUESTION)).unwrap();
        let told = Told { wall_ms: 0, agreed_ms: None, edition: Edition::NEWEST as u8 };
        assert_eq!(decode::<Told>(&answer), Ok(told));
        let of_second = decode::<(u64, Option<u64>, Edition)>(&clocks.answer(&encode(QUESTION_OF_SECOND)).unwrap());
        assert_eq!(of_second, Ok((0, None, Edition::Second)));
        assert!([&b""[..], b"\x01\x00\x00", b"\x01\x03abc"].iter().all(|other| clocks.answer(other).is_none()));
    }
}

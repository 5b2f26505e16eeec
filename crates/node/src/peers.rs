//! Answers requests from other nodes. The peer's region decides which groups it may access.

use crate::cluster::sampler;
use crate::health::Report;
use crate::rejoin;
use crate::rejoin::gates::Gates;
use crate::topics::Topics;
use async_trait::async_trait;
use backup::schedule::status;
use bytes::Bytes;
use model::GroupId;
use replica::Node;
use replica::raft::proposer::Forwarded;
use siem::search::copy;
use std::sync::{Arc, OnceLock, Weak};
use store::replication::{home, serve, snapshot};
use transport::{FrameStream, Handler, Peer, Service};

/// The handler of the connections from other nodes.
pub(crate) struct Router {
    pub(crate) gates: Arc<Gates>,
    /// Set once the node has started.
    pub(crate) topics: OnceLock<Weak<Topics>>,
}

impl Router {
    fn running(&self) -> Option<Arc<Topics>> {
        self.topics.get()?.upgrade()
    }

    /// Returns the health of this node. Until it has rejoined all groups, it counts as starting.
    fn report(&self) -> Report {
        let has_lost = |node: &Node| node.data.keys().chain([&GroupId::CONTROL]).any(|id| self.gates.has_lost(*id));
        let whole = self.running().filter(|topics| !has_lost(&topics.node));
        whole.map_or_else(Report::starting, |topics| Report::own(&topics.node, &topics.links))
    }
}

#[async_trait]
impl Handler for Router {
    async fn call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        match service {
            Service::Raft => {
                let id = consensus::group_of(&request)
                    .filter(|id| self.gates.may(peer, *id) && self.gates.passes(*id, &request))?;
                self.gates.group(id)?.handle_call(peer, request).await
            }
            Service::Propose => {
                let forwarded =
                    Forwarded::decode(&request).filter(|forwarded| self.gates.may(peer, forwarded.group))?;
                let (topics, id) = (self.running()?, forwarded.group);
                Some(topics.node.proposer(id)?.answer_forwarded(&self.gates.group(id)?, forwarded).await)
            }
            Service::Status => {
                let of_node = |topics: Arc<Topics>| {
                    let answer =
                        topics.node.clocks.answer(&request).or_else(|| sampler::answer(&topics.overview, &request));
                    answer.or_else(|| status::answer(&topics.backups, &request))
                };
                match self.running().and_then(of_node) {
                    Some(answer) => Some(answer),
                    None => rejoin::answer(&self.gates, peer, &request, || self.report()).await,
                }
            }
            Service::Home => {
                let topics = self.running().filter(|topics| topics.node.region.id != peer.region)?;
                // A region that starts over would judge by a part of its data.
                topics.node.data.keys().all(|group| !self.gates.has_lost(*group)).then_some(())?;
                home::answer(&topics.node, peer, &request).await.map(Bytes::from)
            }
            Service::Pull => {
                let topics = self.running().filter(|topics| topics.node.region.id != peer.region)?;
                snapshot::answer(&topics.node, &topics.links, peer, &request).await
            }
            Service::Snapshot => None,
        }
    }

    async fn stream(&self, peer: &Peer, service: Service, mut stream: Box<dyn FrameStream>) {
        match service {
            Service::Snapshot => {
                let Ok(Some(first)) = stream.receive().await else { return };
                let id = consensus::group_of(&first)
                    .filter(|id| self.gates.may(peer, *id) && self.gates.passes(*id, &first));
                if let Some(group) = id.and_then(|id| self.gates.group(id)) {
                    group.handle_stream(peer, first, stream).await;
                }
            }
            Service::Pull => {
                if let Some(topics) = self.running().filter(|topics| topics.node.region.id != peer.region) {
                    serve::serve(Arc::clone(&topics.node), peer.clone(), stream).await;
                }
            }
            Service::Status => {
                if let Some(topics) = self.running().filter(|topics| topics.node.region.id == peer.region) {
                    copy::serve(&topics.search, stream).await;
                }
            }
            Service::Raft | Service::Propose | Service::Home => {}
        }
    }
}

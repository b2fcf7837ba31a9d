//! Carries out what the owner of the partitions does during its turn.

use std::any::Any;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::CommandRun;
use rookery_proto::rookery::cluster::v1::frame_item::Body;

use super::applied::LEADER_ORIGIN;
use super::groups::Groups;
use super::owner::{LeaderAnswer, PartitionActions, RequestOrigin};
use super::peers::{PartitionPeers, item};

pub(super) struct OwnerActions<'a> {
    pub(super) groups: &'a mut Groups,
    pub(super) peers: &'a mut PartitionPeers,
}

impl PartitionActions for OwnerActions<'_> {
    fn propose(&mut self, partition: u16, command: Bytes) {
        if let Some(leadership) = self.groups.leadership(partition) {
            leadership.take(CommandRun {
                node_id: LEADER_ORIGIN,
                commands: vec![command],
                ..CommandRun::default()
            });
        }
    }

    fn answer(&mut self, requester: RequestOrigin, answer: Bytes) {
        self.peers.send(requester.node_id, item(requester.partition, requester.call, Body::Answer(answer)));
    }

    fn is_local(&self, requester: RequestOrigin) -> bool {
        requester.node_id == self.peers.own_id
    }

    fn answer_locally(&mut self, requester: RequestOrigin, answer: Box<dyn Any + Send>) {
        debug_assert!(self.is_local(requester), "only bytes can be sent to another node");
        self.peers.own_answers.push_back((requester, LeaderAnswer::Local(answer)));
    }

    fn has_room(&self, node_id: u64) -> bool {
        self.peers.has_room(node_id)
    }
}

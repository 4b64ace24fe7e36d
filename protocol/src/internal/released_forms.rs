//! The forms in which releases up to 0.4 send a [`NodeMessage`]. No other code knows them.
//!
//! | message | released form |
//! |---|---|
//! | `Rejoin`, `Backlog` | a variant of [`VersionMessage`] |
//! | `Restored` | an introduction: `heard` is the origin and then the waiting peers, and `formed.members` is empty until the node has begun |
//! | `Statement` | that of its occasion |
//! | all others | none |

use super::{Message, NodeMessage, Restore};
use crate::{Introduction, MembershipMessage, NodeId, PeerMessage, VersionMessage};

impl NodeMessage {
    /// The form for a node without [`NODE_MESSAGES`](super::NODE_MESSAGES); `None`: it has no use for the message.
    #[must_use]
    pub fn to_released(&self) -> Option<PeerMessage> {
        let version = |message| Some(PeerMessage::Membership(MembershipMessage::Version(message)));
        match self.clone() {
            NodeMessage::Rejoin(message) => version(VersionMessage::Rejoin(message)),
            NodeMessage::Backlog { identity, delay_ms } => {
                version(VersionMessage::Backlog { identity, delay_ms })
            }
            NodeMessage::Waits { .. }
            | NodeMessage::Archived { .. }
            | NodeMessage::Original { .. }
            | NodeMessage::Copy(_)
            | NodeMessage::Promises(_)
            | NodeMessage::PromisesNoted { .. }
            | NodeMessage::AskLogTime { .. }
            | NodeMessage::LogTime { .. }
            | NodeMessage::Outdated { .. }
            | NodeMessage::Offer { .. }
            | NodeMessage::Settings { .. }
            | NodeMessage::HistoryCut { .. }
            | NodeMessage::Superseded { .. }
            | NodeMessage::AskPieces(_)
            | NodeMessage::Pieces(_) => None,
            NodeMessage::Statement(statement) => match statement.occasion.into() {
                Message::Peer(message) => Some(message),
                Message::Node(message) => message.to_released(),
            },

            NodeMessage::Restored {
                introduction,
                restore,
            } => Some(PeerMessage::Introduce(with_restore(*introduction, restore))),
        }
    }
}

impl Message {
    /// Converts a released form to its own type, and wraps any other message.
    #[must_use]
    pub fn from_released(message: PeerMessage) -> Message {
        use MembershipMessage::Version;
        Message::Node(match message {
            PeerMessage::Membership(Version(VersionMessage::Rejoin(message))) => NodeMessage::Rejoin(message),
            PeerMessage::Membership(Version(VersionMessage::Backlog { identity, delay_ms })) => {
                NodeMessage::Backlog { identity, delay_ms }
            }
            PeerMessage::Introduce(mut introduction) => match take_restore(&mut introduction) {
                Some(restore) => NodeMessage::Restored {
                    introduction: Box::new(introduction),
                    restore,
                },
                None => return Message::Peer(PeerMessage::Introduce(introduction)),
            },
            other => return Message::Peer(other),
        })
    }
}

fn with_restore(mut introduction: Introduction, restore: Restore) -> Introduction {
    introduction.heard = restore.waiting;
    introduction.heard.insert(0, NodeId(restore.origin));
    if let Some(formed) = introduction.formed.as_mut().filter(|_| !restore.has_begun) {
        formed.members.clear();
    }
    introduction
}

/// Only a node without a cluster uses `heard` in its own meaning.
fn take_restore(introduction: &mut Introduction) -> Option<Restore> {
    let has_begun = !introduction.formed.as_ref()?.members.is_empty();
    let mut heard = std::mem::take(&mut introduction.heard).into_iter();
    Some(Restore {
        origin: heard.next()?.0,
        has_begun,
        waiting: heard.collect(),
    })
}

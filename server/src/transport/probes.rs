//! Finds out whether silent members run, by a handshake with each. `replica/membership/reachability.rs` selects the members and
//! judges the results.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use raftkv_protocol::{Address, Hello, NodeId};
use tokio::time::timeout;

use super::{NodeContext, survey};

/// The probes of one node.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    answered: Rc<RefCell<Vec<NodeId>>>,
}

impl Probes {
    pub(crate) fn start(&self, context: Arc<NodeContext>, member: NodeId, address: Address) {
        let answered = self.answered.clone();
        tokio::task::spawn_local(async move {
            let (tls, cluster) = (context.tls.as_deref(), context.cluster());
            let hello = Hello::new(survey::visitor(tls), cluster, Some(context.identity));
            let calling = survey::call(&address, Some(member), tls, &hello);
            if let Ok(Ok(call)) = timeout(context.bounds.dial_timeout(), calling).await
                && (call.welcome.node, call.welcome.cluster) == (member, cluster)
            {
                answered.borrow_mut().push(member);
            }
        });
    }

    /// Returns the members that have answered since the last call.
    pub(crate) fn take_answered(&self) -> Vec<NodeId> {
        self.answered.take()
    }
}

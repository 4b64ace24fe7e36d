//! The request for the load, from a client or from another node.

use std::cell::RefCell;
use std::rc::Rc;

use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, ClientRequest, Grouping, Request, RequestId, Response,
};

use super::ListenerContext;
use crate::access::{Admitted, Login};
use crate::metrics::{Asking, RequestKind};
use crate::replica::Hop;
use crate::runtime::{ClientOutbox, Origin};

/// The grouping, if this is a request for the load.
pub(super) fn grouping(request: &ClientRequest) -> Option<Grouping> {
    match &request.request {
        Ok(Request::Auth(auth)) => match **auth {
            AuthRequest::Top(grouping) => Some(grouping),
            _ => None,
        },
        _ => None,
    }
}

/// Serves the request in a task of its own. Without a `login` it is that of a node.
pub(super) fn serve(
    shared: &Rc<ListenerContext>,
    login: Option<&RefCell<Login>>,
    grouping: Grouping,
    (outbox, request): (Rc<ClientOutbox>, RequestId),
) {
    let guard = login.map(|login| Admitted::administrator(login.borrow().grants()));
    if let (Some(login), Some(Err(_))) = (login, &guard) {
        shared.context.users.load.refused(&login.borrow().client());
    }
    let hop = if login.is_some() { Hop::First } else { Hop::Last };
    let shared = shared.clone();
    tokio::task::spawn_local(async move {
        let top = async { shared.event_queue.top(grouping, guard.transpose()?).await };
        match top.await {
            Ok((header, top)) => {
                let outcome = Ok(Answer::Auth(Box::new(AuthAnswer::Top(Box::new(top)))));
                outbox.answer(request, Response { header, outcome });
                outbox.flush();
            }
            Err(failure) => {
                let (kind, origin) = (RequestKind::Status, Origin::Native { outbox, request });
                shared.inbox.refuse(Asking { kind, hop }, failure, origin);
            }
        }
    });
}

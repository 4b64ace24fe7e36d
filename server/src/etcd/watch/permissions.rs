//! Ends the watches of a stream whose client has lost the right to read their keys, or has got the rate 0 for them.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::StreamExt;
use raftkv_etcd::Status;
use raftkv_etcd::messages::WatchResponse;

use super::{Watch, Watches, response};
use crate::access::Login;
use crate::etcd::ending::RIGHTS_CHANGED;
use crate::etcd::{Result, errors};

/// The text with which etcd cancels a watch after an error.
pub(super) fn cancel_reason(status: &Status) -> String {
    format!("rpc error: code = {} desc = {status}", status.code.name())
}

impl Watches {
    /// Applies the changes of the rules that have happened so far. It is called before a response is sent.
    pub(super) async fn follow_rules(&mut self) -> Result<()> {
        while let Poll::Ready(login) =
            poll_fn(|context| Poll::Ready(self.logins.poll_next_unpin(context))).await
        {
            Box::pin(self.end_forbidden(login)).await?;
        }
        Ok(())
    }

    /// Cancels the watches that `login` does not permit; `None`: the login has ended.
    ///
    /// Clients report a cancelled watch poorly, so the stream fails instead if no other watch would remain. It also
    /// fails for a client without a name, which then logs in if it can.
    pub(super) async fn end_forbidden(&mut self, login: Option<Login>) -> Result<()> {
        let login = login.ok_or(RIGHTS_CHANGED)?;
        let forbidden: Vec<_> = self.session.needs_of_watches(|needs| {
            let ended = needs.iter().filter(|(_, need)| !login.continues(need));
            ended
                .map(|(request, need)| (*request, login.permits(need)))
                .collect()
        });
        // The `created` responses have to keep their order.
        let lacks_created = forbidden
            .iter()
            .any(|(request, _)| !self.active[request].is_announced && self.beginning.contains(request));
        if forbidden.is_empty() {
            return Ok(());
        }
        if forbidden.len() == self.active.len() || login.name().is_none() || lacks_created {
            return Err(RIGHTS_CHANGED);
        }
        let (header, _) = self.session.service.status().await?;
        for (request, is_permitted) in forbidden {
            self.await_beginning(request).await?;
            let Some(Watch { id, .. }) = self.remove(request) else {
                continue;
            };
            self.unsent.retain(|unsent| {
                let response = &unsent.response;
                response.watch_id != id || response.created || response.canceled
            });
            let end = WatchResponse {
                canceled: true,
                cancel_reason: match is_permitted {
                    true => errors::TOO_MANY_REQUESTS.to_string(),
                    false => cancel_reason(&errors::PERMISSION_DENIED),
                },
                ..response(&header, id)
            };
            self.unsent.push_back(end.into());
        }
        Ok(())
    }
}

//! Connection of a client or of a forwarding node. Many requests can be pending at once; answers are sent in
//! any order.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use raftkv_protocol::{
    Answer, AuthRequest, ClientRequest, ErrorCode, Failure, MAX_VALUE_BYTES, Request, RequestId, Response,
    ScrubCommand, decode_request,
};
use raftkv_tls::Stream;

use super::ListenerContext;
use crate::access::{Admitted, Login};
use crate::metrics::{Asking, RequestKind};
use crate::replica::Hop;
use crate::runtime::{Asked, ClientOutbox, Origin, UNCOUNTED_BYTES};
use crate::transport::handshake::{self, Incoming};
use crate::transport::socket::Read;
use crate::watch::ConnectionId;
use crate::workers::WatchKey;

/// Upper limit of a request's timeout, because the number of pending requests is limited.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Serves a connection until the client closes it or violates the protocol. Without a `login` it is that of a
/// forwarding node.
pub(super) async fn serve(
    stream: Stream,
    incoming: Incoming,
    login: Option<Login>,
    shared: &Rc<ListenerContext>,
) -> io::Result<()> {
    let hop = if login.is_some() { Hop::First } else { Hop::Last };
    let stream = Rc::new(stream);
    let registry = &shared.watches;
    let watches = (registry.name_connection(), registry.watch_sender().clone());
    let outbox = Rc::new(ClientOutbox::new(
        stream.clone(),
        shared.context.bounds,
        watches,
        &shared.memory,
    ));
    let from = stream.peer_address();
    let watches_end = EndsWatches(shared, outbox.connection());
    shared.clients.add(&outbox);
    let login_ended = OptionFuture::from(login.clone().map(Login::ended));
    let reader = Reader {
        stream,
        incoming,
        hop,
        login,
        outbox: outbox.clone(),
        shared,
    };
    let until_login_ends = async {
        tokio::select! {
            biased;
            Some(()) = login_ended => {}
            ended = reader.read_requests() => return ended,
        }
        // Pending requests get their answers, because one of them may have changed the rights.
        drop(watches_end);
        outbox.finish();
        tokio::time::sleep(shared.context.bounds.request_timeout).await;
        Err(io::Error::other("the client's token or permissions have ended"))
    };
    tokio::select! {
        ended = until_login_ends => ended,
        failed = outbox.write_rest() => failed.map(|never| match never {}),
        error = outbox.transfer().too_slow(from), if hop == Hop::First => Err(error),
        () = outbox.finished() => Ok(()),
    }
}

/// Ends the watches of a connection, however the connection ends.
struct EndsWatches<'a>(&'a ListenerContext, ConnectionId);

impl Drop for EndsWatches<'_> {
    fn drop(&mut self) {
        self.0.watches.closed(self.1);
    }
}

struct Reader<'a> {
    stream: Rc<Stream>,
    incoming: Incoming,
    hop: Hop,
    login: Option<Login>,
    outbox: Rc<ClientOutbox>,
    shared: &'a ListenerContext,
}

impl Reader<'_> {
    async fn read_requests(mut self) -> io::Result<()> {
        let transfer = self.outbox.transfer().clone();
        let mut arriving = self.shared.memory.request(&transfer);
        let limits = match self.hop {
            Hop::First => self.shared.context.limits,
            // The forwarding node has admitted the request by its own limits.
            Hop::Last => self.shared.context.limits.for_values_of(MAX_VALUE_BYTES),
        };
        loop {
            // Requests may have arrived together with the handshake; they are decoded before the first read.
            while let Some(frame) = self.incoming.next_frame()? {
                let bytes = frame.len();
                let request = decode_request(frame, &limits).map_err(handshake::invalid)?;
                if bytes > UNCOUNTED_BYTES && self.hop == Hop::First {
                    let mut held = std::mem::replace(&mut arriving, self.shared.memory.request(&transfer));
                    held.depend_on(None);
                    held.resize(bytes).await;
                    // Only writes are this large and certain to get one answer.
                    if matches!(request.request, Ok(Request::Write(_))) {
                        self.outbox.hold_until_answer(request.id, held);
                    }
                }
                self.take(request);
                if !self.outbox.has_room() {
                    self.outbox.wait_for_room().await;
                }
            }
            let buffered = self.incoming.buffer.bytes.len();
            // The forwarding node has counted its requests. A wait here would delay all of its clients.
            if self.hop == Hop::First {
                arriving.resize(buffered).await;
            }
            if self.incoming.buffer.fill(&self.stream).await? == Read::End {
                return Ok(());
            }
            transfer.add(self.incoming.buffer.bytes.len() - buffered);
        }
    }

    fn take(&self, request: ClientRequest) {
        if let Ok(Request::WatchControl(control)) = request.request {
            let key = WatchKey {
                connection: self.outbox.connection(),
                request: request.id,
            };
            self.shared.watches.control(key, control);
            return;
        }
        self.outbox.note_request();
        let timeout = match request.timeout_ms {
            0 => self.shared.context.bounds.request_timeout,
            timeout_ms => Duration::from_millis(timeout_ms.into()).min(LONGEST_TIMEOUT),
        };
        let kind = request
            .request
            .as_ref()
            .map_or(RequestKind::Unread, RequestKind::of);
        let mut received = request.request;
        // Only nodes name the author of a write.
        if let (Hop::First, Ok(Request::Write(command))) = (self.hop, &mut received) {
            command.set_author(None);
        }
        let limits = &self.shared.context.limits;
        let admitted = match (received, &self.login) {
            (Ok(Request::Auth(auth)), Some(login)) => {
                return self.manage(login.clone(), request.id, *auth, timeout);
            }
            (received, Some(login)) => {
                received.and_then(|request| Admitted::new(login.grants(), request, limits))
            }
            (received, None) => received.and_then(|request| self.forwarded(request)),
        };
        let is_watch = admitted
            .as_ref()
            .is_ok_and(|admitted| matches!(admitted.request, Request::Watch(_)));
        let (outbox, id) = (self.outbox.clone(), request.id);
        let mut origin = Origin::Native { outbox, request: id };
        if is_watch {
            if let Err(failure) = self.shared.watches.ask(&self.outbox, id) {
                return self.refuse(RequestKind::Watch, failure, origin);
            }
            let outbox = self.outbox.clone();
            origin = Origin::NativeWatch { outbox, request: id };
        }
        match admitted {
            Ok(request) => {
                let hop = self.hop;
                self.shared.inbox.ask(
                    Asked {
                        request,
                        hop,
                        timeout,
                    },
                    origin,
                );
            }
            Err(failure) => self.refuse(kind, failure, origin),
        }
    }

    /// Accepts the request of a node. While authentication is enabled, it must be one that nodes forward, or
    /// ask for the status.
    fn forwarded(&self, request: Request) -> Result<Admitted, Failure> {
        let is_forwardable = matches!(
            request,
            Request::Status
                | Request::Roster(_)
                | Request::Write(_)
                | Request::Member(_)
                | Request::RaiseClusterVersion
                | Request::Scrub(ScrubCommand::Start)
        );
        match is_forwardable || !self.shared.context.users.is_enabled() {
            true => Ok(request.into()),
            false => Err(Failure::new(
                ErrorCode::PermissionDenied,
                "nodes do not forward this request: connect as a client",
            )),
        }
    }

    /// Serves a request about users in a task of its own, because it can wait for a hash.
    fn manage(&self, login: Login, request: RequestId, auth: AuthRequest, timeout: Duration) {
        let (node, outbox) = (self.shared.node_calls(timeout), self.outbox.clone());
        tokio::task::spawn_local(async move {
            match login.manage(&node, auth).await {
                Ok((header, answer)) => {
                    let outcome = Ok(Answer::Auth(Box::new(answer)));
                    outbox.answer(request, Response { header, outcome });
                    outbox.flush();
                }
                Err(failure) => {
                    let (kind, hop) = (RequestKind::Status, Hop::First);
                    node.inbox
                        .refuse(Asking { kind, hop }, failure, Origin::Native { outbox, request });
                }
            }
        });
    }

    fn refuse(&self, kind: RequestKind, failure: Failure, origin: Origin) {
        let hop = self.hop;
        self.shared.inbox.refuse(Asking { kind, hop }, failure, origin);
    }
}

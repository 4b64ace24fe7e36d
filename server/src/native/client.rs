//! Connection of a client or of a forwarding node. Many requests can be pending at once; answers are sent in
//! any order.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{ClientRequest, Failure, MAX_VALUE_BYTES, Request, decode_request};
use raftkv_tls::Stream;

use super::ListenerContext;
use crate::access::{Admitted, Grants};
use crate::metrics::{Asking, RequestKind};
use crate::replica::Hop;
use crate::runtime::{Asked, ClientOutbox, Origin, UNCOUNTED_BYTES};
use crate::transport::handshake::{self, Incoming};
use crate::transport::socket::Read;
use crate::watch::ConnectionId;
use crate::workers::WatchKey;

/// Upper limit of a request's timeout, because the number of pending requests is limited.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Serves a connection until the client closes it or violates the protocol. `grants` are the client's
/// permissions; `None`: unlimited.
pub(super) async fn serve(
    stream: Stream,
    incoming: Incoming,
    (hop, grants): (Hop, Option<Arc<Grants>>),
    shared: &Rc<ListenerContext>,
) -> io::Result<()> {
    let stream = Rc::new(stream);
    let registry = &shared.watches;
    let watches = (registry.name_connection(), registry.watch_sender().clone());
    let outbox = Rc::new(ClientOutbox::new(
        stream.clone(),
        shared.context.bounds,
        watches,
        &shared.memory,
    ));
    let from = stream.tcp().peer_addr().ok();
    let _watches_end = EndsWatches(shared, outbox.connection());
    shared.clients.add(&outbox);
    let reader = Reader {
        stream,
        incoming,
        hop,
        grants,
        outbox: outbox.clone(),
        shared,
    };
    tokio::select! {
        ended = reader.read_requests() => ended,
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
    grants: Option<Arc<Grants>>,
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
        let admitted = received.and_then(|request| Admitted::new(self.grants.as_ref(), request, limits));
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

    fn refuse(&self, kind: RequestKind, failure: Failure, origin: Origin) {
        let hop = self.hop;
        self.shared.inbox.refuse(Asking { kind, hop }, failure, origin);
    }
}

//! Connection of a client or of a forwarding node. Many requests can be pending at once; answers are sent in
//! any order.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use raftkv_protocol::{
    Answer, AuthRequest, BackupRequest, ClientRequest, ErrorCode, Failure, Limits, MAX_VALUE_BYTES, Request,
    RequestId, Response, RuleSource, ScrubCommand, decode_request,
};
use raftkv_tls::Stream;

use super::{ListenerContext, top};
use crate::access::{Admitted, Caller, Login, audit};
use crate::metrics::{Asking, RequestKind};
use crate::replica::Hop;
use crate::rights::Need;
use crate::runtime::{Asked, ClientOutbox, MemoryBudget, Origin, UNCOUNTED_BYTES};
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
    let owner = login.as_ref().map(|login| login.client().share());
    let memory = shared.memory.for_client(owner.unwrap_or_default());
    let outbox = Rc::new(ClientOutbox::new(
        stream.clone(),
        shared.context.bounds,
        watches,
        &memory,
    ));
    let from = stream.peer_address();
    let watches_end = EndsWatches(shared, outbox.connection());
    shared.clients.add(&outbox);
    let login = login.map(RefCell::new);
    let login_ended = follow_rules(login.as_ref(), outbox.connection(), shared);
    let reader = Reader {
        stream,
        incoming,
        hop,
        login: login.as_ref(),
        outbox: outbox.clone(),
        memory,
        shared,
    };
    let until_login_ends = async {
        tokio::select! {
            biased;
            () = login_ended => {}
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

/// Keeps the login of a connection current, until it ends or a watch loses its right or gets the rate 0. The frames of watches cannot
/// be taken back one by one, so the connection ends then, and its client resumes the other watches.
async fn follow_rules(login: Option<&RefCell<Login>>, connection: ConnectionId, shared: &ListenerContext) {
    let first = login.map(|login| login.borrow().clone()).unwrap_or_else(|| {
        // A forwarding node has no rights beyond those of all clients for its own reads.
        let users = shared.context.users.clone();
        let anonymous = Caller {
            users,
            ..Caller::default()
        };
        anonymous.log_in(None).expect("only a token can be refused")
    });
    let goes_on = |present: Login| {
        let is_permitted = shared
            .watches
            .are_permitted(connection, |need| present.continues(need));
        // A client that has a password logs in only when it connects.
        let can_log_in = present.rules() == RuleSource::Users && !present.is_by_token();
        let former = login.map(|login| login.replace(present).rules());
        is_permitted && !(can_log_in && former.is_some_and(|rules| rules != RuleSource::Users))
    };
    // Clients send their token only when they connect, so the connection ends with it.
    let expired = first.clone().expired();
    tokio::select! {
        biased;
        () = first.lasts_while(goes_on) => {}
        () = expired => {}
    }
}

/// Checks the permissions and the rate limits of a client. Each request is a call of its own.
fn admit(login: &Login, request: Request, limits: &Limits) -> Result<Admitted, Failure> {
    let admitted = Admitted::new(login.grants(), request, limits);
    let admitted = admitted.inspect_err(|failure| audit::note_denial(&login.client(), failure))?;
    match login.meter() {
        None => Ok(admitted),
        Some(meter) => meter.admit(admitted),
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
    login: Option<&'a RefCell<Login>>,
    outbox: Rc<ClientOutbox>,
    memory: MemoryBudget,
    shared: &'a Rc<ListenerContext>,
}

impl Reader<'_> {
    async fn read_requests(mut self) -> io::Result<()> {
        let transfer = self.outbox.transfer().clone();
        let mut arriving = self.memory.request(&transfer);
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
                    let mut held = std::mem::replace(&mut arriving, self.memory.request(&transfer));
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
        if let Some(login) = self.login {
            // This restarts the idle time. `follow_rules` enforces the expiry.
            let _ = login.borrow().use_token();
        }
        if let Some(grouping) = top::grouping(&request) {
            return top::serve(
                self.shared,
                self.login,
                grouping,
                (self.outbox.clone(), request.id),
            );
        }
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
        let admitted = match (received, self.login) {
            (Ok(Request::Auth(auth)), Some(login)) => {
                return self.manage(login.borrow().clone(), request.id, *auth, timeout);
            }
            (received, Some(login)) => received.and_then(|request| admit(&login.borrow(), request, limits)),
            (received, None) => received.and_then(|request| self.forwarded(request)),
        };
        let watched = match admitted.as_ref().map(|admitted| &admitted.request) {
            Ok(Request::Watch(watch)) => Some(Need::Read(watch.span.clone())),
            _ => None,
        };
        let (outbox, id) = (self.outbox.clone(), request.id);
        let mut origin = Origin::Native { outbox, request: id };
        if let Some(need) = watched {
            if let Err(failure) = self.shared.watches.ask(&self.outbox, id, need) {
                return self.refuse(RequestKind::Watch, failure, origin);
            }
            let outbox = self.outbox.clone();
            origin = Origin::NativeWatch { outbox, request: id };
        }
        match admitted {
            Ok(request) => {
                let hop = self.hop;
                let client = self.login.map(|login| login.borrow().client());
                self.shared.inbox.ask(
                    Asked {
                        request,
                        client: client.unwrap_or_default(),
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
    /// ask for the status, or for a backup that repairs the node.
    fn forwarded(&self, request: Request) -> Result<Admitted, Failure> {
        let is_forwardable = matches!(
            request,
            Request::Status
                | Request::Roster(_)
                | Request::Write(_)
                | Request::Member(_)
                | Request::RaiseClusterVersion
                | Request::Backup(BackupRequest::Begin | BackupRequest::Continue(_))
                | Request::Scrub(ScrubCommand::Start)
        );
        let context = &self.shared.context;
        match is_forwardable {
            true => Admitted::unchecked(request),
            false if !context.users.is_enabled() => Admitted::new(None, request, &context.limits),
            false => Err(Failure::new(
                ErrorCode::PermissionDenied,
                "nodes do not forward this request: connect as a client",
            )),
        }
    }

    /// Serves a request about users in a task of its own, because it can wait for a hash.
    fn manage(&self, login: Login, request: RequestId, auth: AuthRequest, timeout: Duration) {
        let (node, outbox) = (
            self.shared.node_calls(login.client(), timeout),
            self.outbox.clone(),
        );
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
        if let Some(login) = self.login {
            self.shared.context.users.load.refused(&login.borrow().client());
        }
        let hop = self.hop;
        self.shared.inbox.refuse(Asking { kind, hop }, failure, origin);
    }
}

//! The reading half of a client's connection: decodes requests, checks them, and passes them to the node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthRequest, BackupRequest, ClientRequest, ErrorCode, Failure, Header,
    MAX_VALUE_BYTES, Request, RequestId, Response, ScrubCommand, decode_request, peek_request,
};
use raftkv_replica::{Gate, Hop};
use raftkv_store::client::Client;

use super::client::Connection;
use crate::access::{Admitted, Login, audit};
use crate::metrics::{Asking, RequestKind};
use crate::runtime::{
    AnswerQueue, Crowded, MemoryBudget, NodeHandle, Recipient, Reservation, SharedGate, UNCOUNTED_BYTES,
};
use crate::transport::handshake::{self, Incoming};
use crate::transport::socket::Read;

/// Upper limit of a request's timeout, because the number of pending requests is limited.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// The last answer on a connection whose handshake has named no cluster.
const HAS_JOINED: &str =
    "this node has just joined its cluster, and ends this connection; connect again, and retry";

pub(super) struct Reader<'a> {
    connection: &'a Connection<'a>,
    node: &'a NodeHandle,
    hop: Hop,
    queue: Arc<AnswerQueue>,
    memory: MemoryBudget,
    /// Whether the connection counts among those of clients. Nodes connect before they have a request to forward.
    is_counted: bool,
    /// Time for which the requests of the last read may have waited in the socket (R172).
    unread_for: Duration,
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let count = usize::from(self.is_counted);
        self.node
            .state()
            .native_clients
            .fetch_sub(count, Ordering::Relaxed);
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        connection: &'a Connection<'a>,
        queue: Arc<AnswerQueue>,
        memory: MemoryBudget,
    ) -> Reader<'a> {
        Reader {
            connection,
            node: &connection.shared.node,
            hop: if connection.is_forwarder {
                Hop::Last
            } else {
                Hop::First
            },
            queue,
            memory,
            is_counted: false,
            unread_for: connection.shared.node.state().unread_for(),
        }
    }

    /// Reads until the client closes the connection or violates the protocol. Returns its silence before the end.
    pub(super) async fn read(mut self, mut incoming: Incoming) -> io::Result<Duration> {
        let (connection, is_client) = (self.connection, self.hop == Hop::First);
        let transfer = &connection.transfer;
        let (mut arriving, mut waited) = (self.memory.request(transfer), Duration::ZERO);
        let limits = match connection.shared.context.limits {
            limits if is_client => limits,
            // The forwarding node has admitted the request by its own limits.
            limits => limits.for_values_of(MAX_VALUE_BYTES),
        };
        loop {
            if !self.is_counted && (is_client || !incoming.buffer.bytes.is_empty()) {
                self.is_counted = true;
                self.node.state().native_clients.fetch_add(1, Ordering::Relaxed);
            }
            if !connection.follows_the_users() {
                return std::future::pending().await;
            }
            let has_joined = !connection.had_cluster && connection.shared.context.cluster().is_some();
            let is_last = has_joined && is_client && !incoming.buffer.bytes.is_empty();
            // Requests may have arrived together with the handshake; they are decoded before the first read.
            while let Some(frame) = incoming.next_frame()? {
                let bytes = frame.len();
                let mut request = decode_request(frame, &limits).map_err(handshake::invalid)?;
                if is_last {
                    request.request = Err(Failure::new(ErrorCode::NotServing, HAS_JOINED));
                }
                if bytes > UNCOUNTED_BYTES && is_client {
                    let mut held = std::mem::replace(&mut arriving, self.memory.request(transfer));
                    held.depend_on(None);
                    if !self
                        .wait_for_memory((&mut held, bytes), request.timeout_ms, &mut waited)
                        .await
                    {
                        request.request = Err(crowded());
                    }
                    // Only writes are this large and certain to get one answer.
                    if matches!(request.request, Ok(Request::Write(_))) {
                        connection.outbox().hold_until_answer(request.id, held);
                    }
                }
                waited = Duration::ZERO;
                if let Some(gate) = self.opening_gate(&request) {
                    Box::pin(gate.settled()).await;
                }
                if self.take(request) && !connection.outbox().note_request() {
                    connection.wait_for_room().await;
                }
            }
            let buffered = incoming.buffer.bytes.len();
            if is_last && buffered == 0 {
                return Ok(Duration::ZERO);
            }
            // The forwarding node has counted its requests. A wait here would delay all of its clients.
            if is_client && !arriving.try_resize(buffered) {
                let start = peek_request(&incoming.buffer.bytes);
                let (id, timeout_ms) = start.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
                if !self
                    .wait_for_memory((&mut arriving, buffered), timeout_ms, &mut waited)
                    .await
                {
                    (arriving, waited) = (self.memory.request(transfer), Duration::ZERO);
                    Box::pin(self.refuse_unread(id, &mut incoming)).await?;
                    continue;
                }
            }
            // A client that never pauses must not keep the thread from the others.
            tokio::task::coop::consume_budget().await;
            let silent_since = Instant::now();
            if incoming.buffer.fill(connection.stream).await? == Read::End {
                return Ok(silent_since.elapsed());
            }
            self.unread_for = self.node.state().unread_for();
            transfer.add(incoming.buffer.bytes.len() - buffered);
        }
    }

    /// Waits for memory for a request, as long as it has `waited` for less than half of its time-out. Returns whether it has got it.
    ///
    /// A thousand puts of 1 MB can need more time than that in all. Without an answer, the clients of the last ones would give up
    /// their connections, and could not know that nothing was written.
    async fn wait_for_memory(
        &self,
        (memory, bytes): (&mut Reservation, usize),
        timeout_ms: u32,
        waited: &mut Duration,
    ) -> bool {
        if memory.try_resize(bytes) {
            return true;
        }
        let (begun, left) = (
            Instant::now(),
            (self.timeout(timeout_ms) / 2).saturating_sub(*waited),
        );
        let resized = Box::pin(tokio::time::timeout(left, memory.resize(bytes))).await;
        *waited += begun.elapsed();
        resized.is_ok()
    }

    /// Discards the request that is arriving, and refuses it.
    async fn refuse_unread(&self, id: RequestId, incoming: &mut Incoming) -> io::Result<()> {
        let mut body = incoming
            .decoder
            .skip_body()
            .expect("so many bytes are part of a body");
        while !body
            .discard(&mut incoming.buffer.bytes)
            .map_err(handshake::invalid)?
        {
            tokio::task::coop::consume_budget().await;
            if incoming.buffer.fill(self.connection.stream).await? == Read::End {
                return Err(handshake::closed());
            }
        }
        let request = ClientRequest {
            id,
            timeout_ms: 0,
            request: Err(crowded()),
        };
        if self.take(request) && !self.connection.outbox().note_request() {
            self.connection.wait_for_room().await;
        }
        Ok(())
    }

    fn timeout(&self, timeout_ms: u32) -> Duration {
        match timeout_ms {
            0 => self.connection.shared.context.bounds.request_timeout,
            timeout_ms => Duration::from_millis(timeout_ms.into()).min(LONGEST_TIMEOUT),
        }
    }

    /// The gate, if the request has to wait because the node is about to serve. After a handshake without a cluster that
    /// would be in vain, because the client has to connect again.
    fn opening_gate(&self, request: &ClientRequest) -> Option<&'a SharedGate> {
        let gate = self.connection.visit.as_ref()?.gate();
        let is_about_node = || {
            matches!(
                request.request,
                Ok(Request::Status | Request::NodeInfo | Request::MemberTable(_) | Request::Scrub(_))
            )
        };
        (gate.get() == Gate::Opening && self.connection.had_cluster && !is_about_node()).then_some(gate)
    }

    /// Returns whether the request gets one answer through the queue. A watch has its own way.
    fn take(&self, request: ClientRequest) -> bool {
        let (id, context) = (request.id, &self.connection.shared.context);
        if let Ok(Request::WatchControl(control)) = request.request {
            self.connection.watches().control(id, control);
            return false;
        }
        let mut timeout = self.timeout(request.timeout_ms);
        // The protocol has no cancellation of a single request, so only its time-out tells whether the sender still waits.
        if matches!(request.request, Ok(Request::Write(_))) {
            timeout = timeout.saturating_sub(self.unread_for);
        }
        let kind = request
            .request
            .as_ref()
            .map_or(RequestKind::Unread, RequestKind::of);
        let login = (self.hop == Hop::First).then(|| self.connection.login());
        if let Some(login) = &login {
            // This restarts the idle time. The connection ends at the expiry.
            let _ = login.use_token();
        }
        let admitted = match (request.request, login.as_deref()) {
            (Ok(Request::Auth(auth)), login) if login.is_some() || matches!(*auth, AuthRequest::Top(_)) => {
                self.manage(login.cloned(), id, *auth, timeout);
                return true;
            }
            (request, Some(login)) => request.and_then(|request| self.admit(login, request)),
            (request, None) => request.and_then(|request| self.forwarded(request)),
        };
        let client = || login.as_ref().map(|login| login.client()).unwrap_or_default();
        let is_watch = matches!(&admitted, Ok(admitted) if matches!(admitted.request, Request::Watch(_)));
        let passed_on = admitted.and_then(|admitted| match is_watch {
            true => {
                let bounds = (context.bounds.max_connection_watches, timeout);
                self.connection
                    .watches()
                    .begin((id, admitted), bounds, || self.node.for_client(client()))
            }
            false => self
                .node
                .submit((client(), self.hop), admitted, timeout, self.recipient(id)),
        });
        let Err(failure) = passed_on else { return !is_watch };
        let asking = Asking { kind, hop: self.hop };
        self.recipient(id)
            .send(refusal(self.node, (&client(), asking), failure));
        true
    }

    fn recipient(&self, request: RequestId) -> Recipient {
        Recipient::Queue(self.queue.clone(), request)
    }

    /// Checks the permissions and the rate limits of a client. Each request is a call of its own.
    fn admit(&self, login: &Login, mut request: Request) -> Result<Admitted, Failure> {
        // Only nodes name the author of a write.
        if let Request::Write(command) = &mut request {
            command.set_author(None);
        }
        let admitted = Admitted::new(login.grants(), request, &self.connection.shared.context.limits);
        let admitted = admitted.inspect_err(|failure| audit::note_denial(&login.client(), failure))?;
        match login.meter() {
            None => Ok(admitted),
            Some(meter) => meter.admit(admitted),
        }
    }

    /// Accepts the request of a node. While authentication is enabled, it must be one that nodes forward, or
    /// ask for the status, or for a backup that repairs the node.
    fn forwarded(&self, request: Request) -> Result<Admitted, Failure> {
        let is_forwardable = matches!(
            request,
            Request::Status
                | Request::MemberTable(_)
                | Request::Write(_)
                | Request::Member(_)
                | Request::RaiseClusterVersion
                | Request::Backup(BackupRequest::Begin | BackupRequest::Continue(_))
                | Request::Scrub(ScrubCommand::Start)
        );
        let context = &self.connection.shared.context;
        match is_forwardable {
            true => Admitted::unchecked(request),
            false if !context.users.is_enabled() => Admitted::new(None, request, &context.limits),
            false => Err(Failure::new(
                ErrorCode::PermissionDenied,
                "nodes do not forward this request: connect as a client",
            )),
        }
    }

    /// Serves a request about users or the load in a task of its own, because it can wait for a hash or a sample. The
    /// task ends with the connection.
    fn manage(&self, login: Option<Login>, request: RequestId, auth: AuthRequest, timeout: Duration) {
        let client = login.as_ref().map(Login::client).unwrap_or_default();
        let (node, recipient) = (self.node.for_client(client), self.recipient(request));
        let (kind, hop, queue) = (RequestKind::Status, self.hop, self.queue.clone());
        tokio::spawn(async move {
            let outcome = tokio::select! {
                biased;
                () = queue.answers.closed() => return,
                outcome = managed(&node, login, auth, timeout) => outcome,
            };
            recipient.send(match outcome {
                Ok((header, answer)) => Response {
                    header,
                    outcome: Ok(Answer::Auth(Box::new(answer))),
                },
                Err(failure) => refusal(&node, (node.client(), Asking { kind, hop }), failure),
            });
        });
    }
}

fn crowded() -> Failure {
    Failure::new(ErrorCode::Overloaded, Crowded.to_string())
}

/// Without a `login` it is the request of another node for the load.
async fn managed(
    node: &NodeHandle,
    login: Option<Login>,
    request: AuthRequest,
    timeout: Duration,
) -> Result<(Header, AuthAnswer), Failure> {
    match (request, login) {
        (AuthRequest::Top(grouping), login) => {
            let guard = login
                .map(|login| Admitted::administrator(login.grants()))
                .transpose()?;
            let (header, top) = node.top(grouping, guard, LONGEST_TIMEOUT).await?;
            Ok((header, AuthAnswer::Top(Box::new(top))))
        }
        (request, Some(login)) => {
            if matches!(request, AuthRequest::Change(AdminCommand::Disable))
                && let Some(error) = node.state().objection_to_disabling(&login).await
            {
                return Ok((node.state().header(), AuthAnswer::Refused(error)));
            }
            login.manage(&node.with_timeout(timeout), request).await
        }
        (_, None) => unreachable!("nodes ask only for the load"),
    }
}

/// Counts a request that does not reach the node, and returns its answer.
fn refusal(node: &NodeHandle, (client, asking): (&Client, Asking), failure: Failure) -> Response {
    let state = node.state();
    state.refusals.count_of(asking, failure.code);
    if asking.hop == Hop::First {
        state.users.load.refused(client);
    }
    Response {
        header: state.header(),
        outcome: Err(failure),
    }
}

//! The service `Watch`: one stream carries many watches.
//!
//! Clients match `created` responses to their requests by order, so all answers keep the order of the requests.
//! New watches begin together. Any other request waits until they have begun. Events continue meanwhile.
//!
//! As in etcd, the present is the revision that this node has applied. The node publishes it, so a watch is announced
//! to its client at once, and begins at the next revision when the node gets to it. While the node publishes none,
//! the `created` response waits for the node, and watches from the present share a linearizable read.

pub(super) mod beginning;
mod permissions;
mod sharing;
mod translate;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use raftkv_etcd::messages::{FilterType, WatchCreateRequest, WatchRequest, WatchResponse};
use raftkv_node::rights::Need;
use raftkv_protocol::{self as native, ErrorCode, Header, Reason, Request, RequestId, Revision, WatchStart};

use self::beginning::Allowance;
use self::sharing::Unsent;
use super::call::Requests;
use super::session::Session;
use super::{Result, errors, records};
use crate::access::Login;
use crate::runtime::WatchSet;
use crate::workers::{Delivery, Received, SharedPart};

/// Maximum number of watches on one stream.
const MAX_WATCHES: usize = 20_000;

/// Size of keys and values below which events for a single watch are encoded directly into its stream.
const DIRECT_BYTES: u64 = 16 << 10;

/// The id in responses that belong to no single watch.
const NO_WATCH: i64 = -1;

pub(super) fn stream(
    session: Session,
    requests: Requests<WatchRequest>,
) -> impl Stream<Item = Result<Unsent>> {
    let watches = Box::new(Watches {
        set: session.service.node.watch_set(),
        allowance: Allowance::new(&session.service.beginning_watches, session.service.owner()),
        logins: session.login.clone().changes(),
        session,
        requests,
        has_requests: true,
        active: BTreeMap::new(),
        by_id: BTreeMap::new(),
        next_id: 0,
        beginning: VecDeque::new(),
        reading: VecDeque::new(),
        deferred: VecDeque::new(),
        early: VecDeque::new(),
        waiting: None,
        unsent: VecDeque::new(),
    });
    stream::try_unfold(watches, |mut watches| async move {
        let mut unsent = watches.next().await?;
        if let (Some(header), Some(id)) = (
            &mut unsent.response.header,
            watches.session.service.node.state().member_id(),
        ) {
            header.member_id = id.0;
        }
        Ok(Some((unsent, watches)))
    })
}

struct Watch {
    /// The id that the client knows. It may be used again after a cancellation; a [`RequestId`] never is.
    id: i64,
    /// First revision that was not sent; `None`: the watch has not begun, and starts with the next change.
    next: Option<Revision>,
    /// The compacted revision when the watch began. etcd has no previous records for its events.
    compacted: Revision,
    /// Its `created` response has not waited for the node.
    is_announced: bool,
    omits_all: bool,
    allows_fragments: bool,
}

impl Watch {
    /// Appends the responses for a part.
    fn respond(&self, header: Header, shared: Arc<SharedPart>, unsent: &mut VecDeque<Unsent>) {
        let (events, revision) = (&shared.part.events, shared.part.through);
        let mut response = response(&Header { revision, ..header }, self.id);
        let Some(first) = events.first() else {
            return unsent.push_back(response.into());
        };
        let is_divided =
            self.allows_fragments && !translate::is_one_fragment(events.len(), shared.credit_bytes);
        let is_direct = shared.credit_bytes < DIRECT_BYTES && Arc::strong_count(&shared) == 1;
        if !is_divided && !is_direct && first.revision() > self.compacted {
            let events = Some(shared);
            return unsent.push_back(Unsent { response, events });
        }
        response.events = events
            .iter()
            .map(|event| translate::event(event.clone(), Some(self.compacted)))
            .collect();
        match is_divided {
            true => unsent.extend(translate::fragments(response).map(Unsent::from)),
            false => unsent.push_back(response.into()),
        }
    }
}

/// The state of a stream.
struct Watches {
    session: Session,
    /// The client after each change of its rights.
    logins: BoxStream<'static, Login>,
    set: WatchSet,
    requests: Requests<WatchRequest>,
    /// The client may send more requests. Its watches continue when it has sent the last one.
    has_requests: bool,
    active: BTreeMap<RequestId, Watch>,
    by_id: BTreeMap<i64, RequestId>,
    next_id: i64,
    allowance: Allowance,
    /// The watches without a response of the node, in order. The announced ones are first.
    beginning: VecDeque<RequestId>,
    /// Those of them that begin at the present, and wait for the leader.
    reading: VecDeque<RequestId>,
    /// Those that begin at a revision, and follow one that is reading. The node does not know them yet, because
    /// their history would pile up in `early`.
    deferred: VecDeque<(RequestId, native::WatchRequest)>,
    /// Responses of the node that have overtaken the first one of an earlier watch.
    early: VecDeque<Received>,
    /// A request that waits until no watch is beginning.
    waiting: Option<Box<WatchRequest>>,
    unsent: VecDeque<Unsent>,
}

impl Watches {
    async fn next(&mut self) -> Result<Unsent> {
        loop {
            if !self.unsent.is_empty() {
                self.follow_rules().await?;
            }
            if let Some(response) = self.unsent.pop_front() {
                return Ok(response);
            }
            while let Some((request, watch)) = self
                .deferred
                .pop_front_if(|(request, _)| self.reading.front().is_none_or(|first| *request < *first))
            {
                self.submit(request, watch)?;
            }
            if let Some(received) = self.take_due() {
                self.deliver(received)?;
                continue;
            }
            if let Some(request) = self.waiting.take_if(|_| self.beginning.is_empty()) {
                Box::pin(self.execute(*request)).await?;
                continue;
            }
            let has_room = self.allowance.has_room(self.beginning.len());
            let reads = self.has_requests && self.waiting.is_none() && has_room;
            // The rare case is boxed, because this future is created for each response.
            tokio::select! {
                delivery = self.set.next() => match delivery {
                    Delivery::Part { first, .. } => self.deliver_in_order(first)?,
                    Delivery::Progress(header) => return Ok(response(&header, NO_WATCH).into()),
                },
                login = self.logins.next() => Box::pin(self.end_forbidden(login)).await?,
                request = self.requests.next(), if reads => {
                    match request? {
                        Some(request) if !self.beginning.is_empty() => self.join(request)?,
                        Some(request) => Box::pin(self.execute(request)).await?,
                        None => self.has_requests = false,
                    }
                }
            }
        }
    }

    /// Returns whether all earlier watches have begun.
    fn is_due(&self, request: RequestId) -> bool {
        self.beginning.front().is_none_or(|first| request <= *first)
    }

    /// Takes a part that has waited for the beginning of earlier watches.
    fn take_due(&mut self) -> Option<Received> {
        let place = self.early.iter().position(|early| self.is_due(early.request))?;
        self.early.remove(place)
    }

    fn deliver_in_order(&mut self, received: Received) -> Result<()> {
        if self.is_due(received.request) {
            return self.deliver(received);
        }
        self.early.push_back(received);
        Ok(())
    }

    /// Waits until an announced watch has begun at the node. Only then it can be cancelled.
    async fn await_beginning(&mut self, request: RequestId) -> Result<()> {
        while self.beginning.contains(&request) {
            match self.take_due() {
                Some(received) => self.deliver(received)?,
                None => match self.set.next().await {
                    Delivery::Part { first, .. } => self.deliver_in_order(first)?,
                    Delivery::Progress(header) => self.unsent.push_back(response(&header, NO_WATCH).into()),
                },
            }
        }
        Ok(())
    }

    /// Adds a watch to the beginning ones. Any other request waits, because its answer could overtake theirs.
    fn join(&mut self, request: WatchRequest) -> Result<()> {
        if let Some(create) = &request.create_request {
            let watch = translate::request(create, &self.session.service.settings.flags);
            if self.refusal(create, &watch).is_none() {
                return self.begin(create, watch);
            }
        }
        self.waiting = Some(request.into());
        Ok(())
    }

    fn deliver(&mut self, received: Received) -> Result<()> {
        let request = received.request;
        self.reading.pop_front_if(|reading| *reading == request);
        if let Some(header) = self.receive(received)? {
            self.end_compacted(request, &header);
        }
        Ok(())
    }

    async fn execute(&mut self, request: WatchRequest) -> Result<()> {
        let mut answer = WatchResponse {
            watch_id: NO_WATCH,
            ..WatchResponse::default()
        };
        if let Some(create) = request.create_request {
            let watch = translate::request(&create, &self.session.service.settings.flags);
            let Some(reason) = self.refusal(&create, &watch) else {
                return self.begin(&create, watch);
            };
            (answer.created, answer.canceled, answer.cancel_reason) = (true, true, reason);
        } else if let Some(cancel) = request.cancel_request
            && let Some(request) = self.by_id.get(&cancel.watch_id)
        {
            self.remove(*request);
            (answer.canceled, answer.watch_id) = (true, cancel.watch_id);
        } else if request.progress_request.is_none() {
            return Ok(());
        } else if !self.active.is_empty() {
            self.set.request_progress();
            return Ok(());
        }
        answer.header = records::header(&self.session.service.status().await?.0);
        self.unsent.push_back(answer.into());
        Ok(())
    }

    /// The reason why a watch cannot be created.
    fn refusal(&self, create: &WatchCreateRequest, watch: &native::WatchRequest) -> Option<String> {
        Some(if create.start_revision < 0 {
            errors::COMPACTED.to_string()
        } else if let Err(status) = self.session.use_token() {
            permissions::cancel_reason(&status)
        } else if let Err(status) = self.session.check(Request::Watch(watch.clone())) {
            permissions::cancel_reason(&status)
        } else if watch.span.is_empty() {
            "mvcc: watcher range is empty".to_owned()
        } else if create.watch_id != 0 && self.by_id.contains_key(&create.watch_id) {
            "mvcc: duplicate watch ID provided on the WatchStream".to_owned()
        } else if self.active.len() >= MAX_WATCHES {
            format!("raftkv: this stream has reached its limit of {MAX_WATCHES} watches; open another one")
        } else if self.session.count(&Request::Watch(watch.clone())).is_err() {
            // The Go client recognizes this error only without the prefix of `cancel_reason`.
            errors::TOO_MANY_REQUESTS.to_string()
        } else {
            watch.check(self.session.limits()).err()?.message
        })
    }

    /// The header with which the next watch is announced; `None`: it has to wait for the node.
    fn announcement(&self) -> Option<Header> {
        let last = self.beginning.back().and_then(|last| self.active.get(last));
        let start = self.session.service.node.state().watch_start();
        start.filter(|_| last.is_none_or(|last| last.is_announced))
    }

    fn begin(&mut self, create: &WatchCreateRequest, mut watch: native::WatchRequest) -> Result<()> {
        let (request, need) = (self.set.name(), Need::Read(watch.span.clone()));
        let (announcement, mut next) = (self.announcement(), records::past(create.start_revision));
        if let Some(header) = &announcement {
            watch.start = WatchStart::Revision(*next.get_or_insert(Revision(header.revision.0 + 1)));
            self.submit(request, watch)?;
        } else if next.is_none() {
            self.reading.push_back(request);
            self.submit(request, watch)?;
        } else {
            self.deferred.push_back((request, watch));
        }
        let mut id = create.watch_id;
        if id == 0 {
            id = self.next_id;
            while self.by_id.contains_key(&id) {
                id += 1;
            }
            self.next_id = id + 1;
        }
        let watch = Watch {
            id,
            next,
            is_announced: announcement.is_some(),
            compacted: self.session.service.node.state().compacted(),
            omits_all: translate::omits(create, FilterType::NoPut)
                && translate::omits(create, FilterType::NoDelete),
            allows_fragments: create.fragment,
        };
        self.active.insert(request, watch);
        self.session.needs_of_watches(|needs| needs.insert(request, need));
        self.by_id.insert(id, request);
        self.beginning.push_back(request);
        self.unsent
            .extend(announcement.map(|header| created(&header, id)));
        Ok(())
    }

    fn submit(&mut self, request: RequestId, watch: native::WatchRequest) -> Result<()> {
        let timeout = self.session.service.settings.request_timeout;
        self.set.add(request, watch, timeout).map_err(errors::of_read)
    }

    fn remove(&mut self, request: RequestId) -> Option<Watch> {
        self.set.cancel(request);
        let watch = self.active.remove(&request)?;
        self.by_id.remove(&watch.id);
        self.session.needs_of_watches(|needs| needs.remove(&request));
        Some(watch)
    }

    /// Translates a response of the node. Returns its header if history lacks the next events of the watch.
    /// The limits of the node refuse or end only this watch. Other failures end the stream, so that the client continues
    /// at another node.
    fn receive(&mut self, received: Received) -> Result<Option<Header>> {
        let Received {
            request,
            header,
            outcome,
        } = received;
        let Some(watch) = self.active.get_mut(&request) else {
            return Ok(None);
        };
        let part = match outcome {
            Ok(shared) => Some(shared),
            Err(failure) if failure.code == ErrorCode::Compacted => None,
            Err(failure)
                if failure.code == ErrorCode::TooLarge
                    || Reason::of(&failure) == Some(Reason::WatchLimit) =>
            {
                let is_first = self.beginning.pop_front_if(|first| *first == request).is_some();
                let created = is_first && !watch.is_announced;
                let end = WatchResponse {
                    created,
                    canceled: true,
                    cancel_reason: format!("raftkv: {}", failure.message),
                    // Clients then list the keys again. Otherwise they would resume, and meet the same revision.
                    compact_revision: match failure.code {
                        ErrorCode::TooLarge => header.revision.0.cast_signed() + 1,
                        _ => 0,
                    },
                    ..response(&header, if created { NO_WATCH } else { watch.id })
                };
                self.remove(request);
                self.unsent.push_back(end.into());
                return Ok(None);
            }
            Err(failure) => return Err(errors::of_read(*failure)),
        };
        let is_first = self
            .beginning
            .pop_front_if(|beginning| *beginning == request)
            .is_some();
        if is_first && !watch.is_announced {
            // A compacted start also gets this response first: some clients wait for it.
            self.unsent.push_back(created(&header, watch.id));
        }
        let is_lost = watch
            .next
            .is_some_and(|next| records::precedes_restore(next, &header));
        let Some(shared) = part.filter(|_| !is_lost) else {
            return Ok(Some(header));
        };
        let next = Some(Revision(shared.part.through.0 + 1));
        // In etcd a watch reports no progress before its start, because the header would name a future revision.
        let is_waiting =
            std::mem::replace(&mut watch.next, next) == next && shared.part.through > header.revision;
        if !is_first && !is_waiting && (shared.part.events.is_empty() || !watch.omits_all) {
            watch.respond(header, shared, &mut self.unsent);
        }
        Ok(None)
    }

    /// Ends a watch with a revision from which the client can start again.
    fn end_compacted(&mut self, request: RequestId, header: &Header) {
        let Some(watch) = self.remove(request) else {
            return;
        };
        let agreed = self.session.service.compacted_at().unwrap_or_default();
        // This node may have less history than the members have agreed on.
        let mut oldest = agreed.max(Revision(watch.next.unwrap_or_default().0 + 1));
        if records::precedes_restore(oldest, header) {
            oldest = header.revision;
        }
        let end = WatchResponse {
            canceled: true,
            compact_revision: oldest.0.cast_signed(),
            ..response(header, watch.id)
        };
        self.unsent.push_back(end.into());
    }
}

fn created(header: &Header, watch_id: i64) -> Unsent {
    Unsent::from(WatchResponse {
        created: true,
        ..response(header, watch_id)
    })
}

fn response(header: &Header, watch_id: i64) -> WatchResponse {
    WatchResponse {
        header: records::header(header),
        watch_id,
        ..WatchResponse::default()
    }
}

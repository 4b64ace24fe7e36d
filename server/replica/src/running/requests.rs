//! Passes requests to the parts that serve them, and ends them if this node must not serve.

use std::collections::BTreeSet;

use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, BackupRequest, ErrorCode, Failure, Header, MemberTableRequest, Request,
    ScrubCommand,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::planted;
use raftkv_store::{PREFETCHED_AT_ONCE, PageNumber, PageOutcome};

use super::RunningNode;
use super::gatekeeper::Following;
use crate::membership::{MAX_PENDING, Requested};
use crate::reading::consistency::ReadConsistency;
use crate::reading::lookups::several;
use crate::reading::queue::{PendingRead, Wanted};
use crate::reading::ranges::AskedPage;
use crate::reading::{archiving, watches};
use crate::state::mode::Gate;
use crate::state::outbox::{Asked, Outbox, Ticket};
use crate::state::shared::Ending;
use crate::writing::forwarding::Forwarded;
use crate::writing::queue::WaitingWrite;
use crate::{Hop, LogEvent, Output, Token};

impl RunningNode {
    /// Accepts a request. The caller has checked the mode, the request limit and the timeout.
    pub(crate) fn take_request(&mut self, now: Time, asked: Asked, out: &mut Outbox) {
        self.idle.note_request();
        let Asked {
            ticket,
            request,
            read: options,
        } = asked;
        let is_change = matches!(
            request,
            Request::Member(_) | Request::MemberTable(_) | Request::RaiseClusterVersion
        );
        // The answer to a change waits until this node has applied it, which a full or stalled one would not do.
        if is_change
            && !self.gate.admits_clients()
            && ticket.hop == Hop::First
            && let Some(end) = self.closed_because()
        {
            out.answer(ticket, self.shared.refusal(end.code, &end.message));
            return;
        }
        match request {
            _ if is_change && self.peers.pending_changes() + self.forwards.changes() >= MAX_PENDING => {
                let message = "too many membership changes are pending; nothing was changed, retry later";
                out.answer(ticket, self.shared.refusal(ErrorCode::Overloaded, message));
            }
            Request::Member(command) => {
                self.peers.take_request(now, ticket, Requested::ByName(command));
            }
            Request::MemberTable(member_table) => match *member_table {
                MemberTableRequest::Place(placement) => {
                    self.peers.take_request(now, ticket, Requested::Place(placement))
                }
                MemberTableRequest::Change(change) => {
                    self.peers.take_request(now, ticket, Requested::ById(change))
                }
                MemberTableRequest::List => unreachable!("a replica lists the members in any mode"),
            },
            Request::RaiseClusterVersion => self.peers.take_raise(&self.shared, ticket),
            Request::Scrub(ScrubCommand::Start) => {
                if let Some((to, request)) = self.integrity.start_scrub(&self.shared, now, ticket, out) {
                    self.forwards.send(to, request, out);
                }
            }
            Request::Status | Request::NodeInfo | Request::Scrub(ScrubCommand::Status) => {
                unreachable!("a replica answers requests about itself in any mode")
            }
            Request::Get { key, consistency } => {
                let wanted = several::wanted(key, options.further_keys, consistency);
                let consistency = ReadConsistency::of(&self.shared, now, consistency);
                let read = PendingRead {
                    ticket,
                    wanted,
                    consistency,
                };
                match consistency {
                    ReadConsistency::Linearizable | ReadConsistency::ByReadIndex => self.reads.push(read),
                    ReadConsistency::Local { .. } | ReadConsistency::Leased(_) => {
                        self.lookups.answer(&mut self.shared, now, read, out);
                    }
                }
            }
            Request::Range(range) => {
                self.take_page_request(now, ticket, AskedPage::Range(range, options.client), out)
            }
            Request::History(history) => {
                self.take_page_request(now, ticket, AskedPage::History(history, options.client), out)
            }
            Request::Watch(watch) => match self.closed_because() {
                Some(end) if !(self.gate == Gate::Leaderless && ticket.is_patient()) => {
                    out.answer(ticket, self.shared.refusal(end.code, &end.message));
                }
                _ => {
                    let read = watches::take_request(&self.shared, ticket, watch, out);
                    read.into_iter().for_each(|read| self.reads.push(read));
                }
            },
            Request::Backup(BackupRequest::Archive(ArchiveRequest::Changes(changes))) => {
                self.take_page_request(now, ticket, AskedPage::Archive(changes, options.client), out)
            }
            Request::Backup(BackupRequest::Archive(ArchiveRequest::Retired(_))) => {
                let message = "this archiver is too old for the cluster: upgrade kvctl";
                out.answer(ticket, self.shared.refusal(ErrorCode::BadRequest, message));
            }
            Request::Backup(BackupRequest::Archive(ArchiveRequest::LeasesAfter(id))) => {
                self.reads
                    .push(PendingRead::linearizable(ticket, Wanted::ArchivedLeases(id)));
            }
            Request::Backup(BackupRequest::Archive(ArchiveRequest::Report { source, time_us })) => {
                let outcome = self.shared.take_archive_report(now, (source, time_us), out);
                out.answer(ticket, self.shared.respond(outcome));
            }
            Request::Backup(BackupRequest::Archive(ArchiveRequest::BeginStale)) => {
                let read = PendingRead::linearizable(ticket, Wanted::Backup);
                self.answer_read(now, read, out);
            }
            Request::Backup(backup) => {
                let read = self.backups.take_request(&self.shared, now, ticket, &backup, out);
                read.into_iter().for_each(|read| self.reads.push(read));
            }
            Request::Auth(auth) => {
                let response = match *auth {
                    // The sender has waited for the acknowledged writes.
                    AuthRequest::Holdings(question) => {
                        let answer = AuthAnswer::Holdings(self.shared.store.holdings(&question));
                        self.shared.respond(Ok(Answer::Auth(Box::new(answer))))
                    }
                    AuthRequest::SizeLimits => {
                        let answer = AuthAnswer::SizeLimits(self.shared.store.prefix_sizes());
                        self.shared.respond(Ok(Answer::Auth(Box::new(answer))))
                    }
                    _ => {
                        let message =
                            "requests about users are served by the node that the client is connected to";
                        self.shared.refusal(ErrorCode::BadRequest, message)
                    }
                };
                out.answer(ticket, response);
            }
            Request::WatchControl(_) => {
                let message = "no watch with this id exists on this connection";
                out.answer(ticket, self.shared.refusal(ErrorCode::BadRequest, message));
            }
            Request::Lease(query) => self
                .reads
                .push(PendingRead::linearizable(ticket, Wanted::Leases(query))),
            Request::LeaseKeys { id, from, limit } => {
                let from = from[..].into();
                self.reads.push(PendingRead::linearizable(
                    ticket,
                    Wanted::LeaseKeys { id, from, limit },
                ));
            }
            Request::Write(command) => {
                self.writes.push(WaitingWrite {
                    ticket,
                    command,
                    is_surveyed: false,
                    kept_bytes: 0,
                });
            }
        }
    }

    /// Makes sure that writes whose clients have gone are not proposed later. A client that has given up on `put k 1` may
    /// have written `k 2` through another node (R161).
    pub(super) fn cancel(&mut self, now: Time, tokens: &BTreeSet<Token>, out: &mut Outbox) {
        planted!("cancelled_write_proposed" => return);
        self.forwards.never_repeat(now, tokens);
        for ticket in self
            .writes
            .take_unproposed(|ticket| tokens.contains(&ticket.token()))
        {
            let message = "the client has cancelled the request; nothing was proposed";
            out.answer(ticket, self.shared.refusal(ErrorCode::NoLeader, message));
        }
    }

    fn take_page_request(&mut self, now: Time, ticket: Ticket, page: AskedPage, out: &mut Outbox) {
        let read = self.ranges.take_request(&self.shared, now, ticket, page, out);
        read.into_iter().for_each(|read| self.reads.push(read));
    }

    /// See [`Replica::local_watch_start`](crate::Replica::local_watch_start).
    pub(crate) fn local_watch_start(&self, out: &Outbox) -> Option<Header> {
        let is_caught_up = self.starting.has_caught_up() && self.reads.is_caught_up();
        let follows = self.gate == Gate::Open
            && self.following == Following::Yes
            && self.shared.raft.leader().is_some();
        watches::local_start(&self.shared, out).filter(|_| is_caught_up && follows)
    }

    /// Ends the pending requests, if this node has just found that it must not serve them.
    pub(super) fn end_requests(&mut self, out: &mut Outbox) {
        match self.shared.ending.take() {
            None => {}
            Some(Ending::Diverged { explanation }) => {
                self.refuse_reads(&explanation, out);
                self.backups
                    .end(&self.shared, (ErrorCode::NotServing, &explanation), out);
                for ticket in self.lookups.take_all().into_iter().chain(self.ranges.take_all()) {
                    out.answer(ticket, self.shared.refusal(ErrorCode::NotServing, &explanation));
                }
                self.writes.end_unproposed(&self.shared, &explanation, out);
                self.writes.end_proposed(&self.shared, &explanation, out);
                let failure = Failure::new(ErrorCode::NotServing, explanation);
                out.push(Output::EndWatches(failure));
            }
            Some(Ending::SetAside { reason }) => {
                self.refuse_reads(&reason, out);
                self.writes.end_unproposed(&self.shared, &reason, out);
                out.log_event(LogEvent::SetAside { reason });
            }
        }
    }

    /// Ends all watches, and the reads that wait for their confirmation.
    pub(super) fn refuse_reads(&mut self, explanation: &str, out: &mut Outbox) {
        let failure = Failure::new(ErrorCode::NotServing, explanation);
        out.push(Output::EndWatches(failure));
        self.reads.end(&self.shared, explanation, out);
    }

    /// Answers the confirmed reads whose index is applied (R69).
    pub(super) fn serve_reads(&mut self, now: Time, out: &mut Outbox) {
        if self.shared.store.is_within_entry() {
            return;
        }
        while let Some(mut batch) = self.reads.take_servable(&mut self.shared) {
            let mut reads = batch.drain(..);
            while !reads.as_slice().is_empty() {
                let keys = reads.as_slice().iter().map(PendingRead::key);
                self.shared.store.prefetch_for_reads(keys);
                for read in reads.by_ref().take(PREFETCHED_AT_ONCE) {
                    self.answer_read(now, read, out);
                }
            }
            drop(reads);
            self.reads.give_back(batch);
        }
    }

    /// Passes a confirmed read to the part that serves it.
    pub(super) fn answer_read(&mut self, now: Time, read: PendingRead, out: &mut Outbox) {
        match read.wanted {
            Wanted::Record(_) | Wanted::Records(_) => self.lookups.answer(&mut self.shared, now, read, out),
            Wanted::Page(_) | Wanted::History(_) => self.ranges.push(read),
            Wanted::Leases(query) => out.answer(read.ticket, self.shared.leases(now, query)),
            Wanted::ArchivedLeases(after) => {
                let page = archiving::answer(self.shared.store.archived_leases(after).encode());
                out.answer(read.ticket, self.shared.respond(Ok(page)));
            }
            Wanted::LeaseKeys { id, from, limit } => {
                let now_us = self.shared.log_time_now_us(now);
                let lease = self.shared.store.lease_with_keys(id, now_us, &from, limit);
                let lease = lease.map(|lease| self.shared.with_promise(now_us, lease));
                out.answer(read.ticket, self.shared.respond(Ok(Answer::Lease(lease))));
            }
            Wanted::Watch(request) => watches::begin(&self.shared, read.ticket, *request, out),
            Wanted::Backup => {
                self.backups.begin(&mut self.shared, now, read.ticket, out);
                self.open_flushed_backups(out);
            }
        }
    }

    /// Keeps a request that the leader has certainly not carried out, until it can be forwarded again.
    pub(super) fn not_forwarded(&mut self, now: Time, request: Forwarded, out: &mut Outbox) {
        match request {
            Forwarded::Write(write) => {
                // Any leader would refuse this write during a hold, and each attempt would add an entry to the log.
                let held = self.shared.store.refusal_by_hold(&write.command);
                planted!("held_write_forwarded_again" => let held = None::<Failure>);
                if let Some(failure) = held {
                    return out.answer(write.ticket, self.shared.refusal(failure.code, &failure.message));
                }
                self.writes.delay_retry(now);
                self.writes.park(write);
            }
            Forwarded::Change(change) => self.peers.not_forwarded(change),
            Forwarded::Scrub(ticket) | Forwarded::Raise(ticket) => {
                out.answer(ticket, self.shared.no_leader_in_time())
            }
        }
    }

    /// Handles a page that was read for a listing, or to survey the ranges of a write.
    pub(super) fn page_read(
        &mut self,
        now: Time,
        page: PageNumber,
        mut outcome: PageOutcome,
        out: &mut Outbox,
    ) {
        if let PageOutcome::Read(found) = &mut outcome {
            let empty = std::mem::take(&mut found.empty);
            self.shared.store.learn_empty_ranges(found.at, empty);
        }
        match self.ranges.is_reading(page) {
            true => {
                let read = self.ranges.page_read(&self.shared, now, page, outcome, out);
                read.into_iter().for_each(|read| self.reads.push(read));
            }
            false => self.writes.surveyed(&mut self.shared, now, page, outcome, out),
        }
        if self.ranges.is_idle() && !self.writes.has_surveys() {
            self.shared.store.expect_no_empty_ranges();
        }
    }

    /// Opens snapshots for the backups whose entries have been flushed.
    pub(super) fn open_flushed_backups(&mut self, out: &mut Outbox) {
        if let Some(flushed) = self.flushes.flushed_through() {
            self.backups.flushed_through(flushed, out);
        }
    }
}

//! Commands and queries for leases. The end of a lease also deletes records, so it belongs to `apply/execute.rs`.

use raftkv_protocol::{
    Answer, ErrorCode, Failure, LeaseId, LeaseState, MAX_PAGE_LEASES, MAX_TTL_MS, MAX_TXN_ANSWER_BYTES, Owner,
};

use super::{Leases, StoredLease};
use crate::effects::kind;
use crate::rules::Rules;
use crate::tables::auth::AuthState;
use crate::tables::context::Context;
use crate::tables::outcome::Outcome;
use crate::tables::shares::{Caller, check_room};

/// Distance between the lease ids that the store tries. It is odd, so the search reaches every id. It is large,
/// so the search leaves a block of used ids at once, and does not take the id of a later entry.
const LEASE_ID_STEP: u64 = 0x278d_de6e_5fd2_9f05;

/// Maximum number of keys of a lease in one answer. The node thread copies them.
const MAX_LISTED_KEYS: usize = 100_000;

impl Leases {
    /// Grants a lease. Without an `id`, derives a unique one from `name`, the unique number of the entry.
    pub(crate) fn grant_lease(
        &mut self,
        name: u64,
        id: Option<LeaseId>,
        ttl_ms: u64,
        caller: Option<Caller>,
        context: &mut Context<'_>,
    ) -> Outcome {
        let id = id.unwrap_or_else(|| self.unused_lease_id(name, context.rules));
        if self.get(id).is_some() {
            let message = format!("lease {id} already exists; nothing was changed");
            return Err(Failure::new(ErrorCode::LeaseExists, message));
        }
        let caller = caller.filter(|caller| match caller.owner {
            Some(_) => context.rules.charges_callers,
            None => context.rules.exempts_chosen_ids,
        });
        let limited = match caller {
            Some(Caller { owner, has_quota }) => owner.filter(|_| has_quota),
            None => Owner::of_lease(id),
        };
        check_room(
            "leases",
            (self.count(), self.count_of(limited)),
            context.rules.max_leases,
            "attach more keys to each lease, and revoke unused ones",
        )?;
        let caller = caller.and_then(|caller| caller.owner);
        self.start(id, ttl_ms, caller, context);
        if let Some(caller) = caller {
            context.effects.add(kind::LEASE_CALLER, caller.id(0));
        }
        Ok(Answer::LeaseGranted { id, ttl_ms })
    }

    /// An id for the lease that the entry with this number creates: from 2^62 on, and positive for etcd clients.
    fn unused_lease_id(&self, name: u64, rules: &Rules) -> LeaseId {
        let first = LeaseId::FIRST_OF_SERVER.0;
        let mut id = LeaseId(first + name);
        while rules.has_all_lease_ids && self.get(id).is_some() {
            id = LeaseId(first + (id.0 + LEASE_ID_STEP) % first);
        }
        id
    }

    pub(crate) fn renew_leases(&mut self, ids: &[LeaseId], context: &mut Context<'_>) -> Outcome {
        let mut renewed = Vec::with_capacity(ids.len());
        for id in ids {
            let lease = self.get(*id).copied();
            if let Some(lease) = lease {
                self.start(*id, lease.ttl_ms, lease.caller, context);
            }
            renewed.push(lease.map(|lease| lease.ttl_ms));
        }
        Ok(Answer::LeasesRenewed(renewed))
    }

    /// Creates a lease without a caller, or renews one with this time to live.
    pub(crate) fn set_lease(&mut self, id: LeaseId, ttl_ms: u64, context: &mut Context<'_>) {
        self.start(id, ttl_ms, self.get(id).and_then(|lease| lease.caller), context);
    }

    /// Starts the time to live of a lease. No lease expires during a hold.
    fn start(&mut self, id: LeaseId, ttl_ms: u64, caller: Option<Owner>, context: &mut Context<'_>) {
        let deadline_us = context.deadline_after(if context.is_on_hold { MAX_TTL_MS } else { ttl_ms });
        self.set(
            id,
            StoredLease {
                ttl_ms,
                deadline_us,
                caller,
            },
        );
        context.effects.add(kind::LEASE_SET, id.0);
        context.effects.add(ttl_ms, deadline_us);
    }

    /// Lets a lease end after `remaining_ms`, unless it is renewed.
    pub(crate) fn shorten_lease(&mut self, id: LeaseId, remaining_ms: u64, context: &Context<'_>) {
        if let Some(&lease) = self.get(id) {
            let deadline_us = context.deadline_after(remaining_ms.min(lease.ttl_ms));
            self.set(id, StoredLease { deadline_us, ..lease });
        }
    }

    /// Checks that `key` can be put with an existing lease. From cluster version 2 on, a key that the lease
    /// already has always can.
    pub(crate) fn check_lease_free_space(
        &self,
        id: LeaseId,
        key: &[u8],
        rules: &Rules,
        auth: &AuthState,
    ) -> Result<(), Failure> {
        let limit = if self.key_count(id) >= rules.max_keys_per_lease {
            format!("{} keys", rules.max_keys_per_lease)
        } else if self.key_bytes(id) + key.len() as u64 > rules.max_deleted_bytes {
            format!("{} bytes of keys", rules.max_deleted_bytes)
        } else {
            let refusal = self.check_memory(id, rules, auth).err();
            return refusal
                .filter(|_| self.lease_of(key) != Some(id))
                .map_or(Ok(()), Err);
        };
        if rules.has_chunked_apply && self.lease_of(key) == Some(id) {
            return Ok(());
        }
        let message = format!("lease {id} has reached the limit of {limit}; nothing was changed");
        Err(Failure::new(ErrorCode::TooLarge, message))
    }

    /// Checks the memory of all attached keys, and the quota of the user who has granted this lease.
    fn check_memory(&self, id: LeaseId, rules: &Rules, auth: &AuthState) -> Result<(), Failure> {
        let caller = self.table.get(&id).and_then(|lease| lease.caller);
        let limited = caller.filter(|caller| !auth.is_administrator(*caller));
        check_room(
            "bytes of memory for the keys of leases",
            (self.attached_bytes, self.owned_bytes.of(limited)),
            rules.max_attached_bytes,
            "a key with a time to live of its own takes none",
        )
    }

    /// State of a lease, with its first keys from `from` on: at most `limit`, and as many as fit in an answer.
    pub(crate) fn lease_with_keys(
        &self,
        id: LeaseId,
        now_us: Option<u64>,
        from: &[u8],
        limit: u32,
    ) -> Option<LeaseState> {
        let mut state = self.lease_state(id, *self.get(id)?, now_us);
        let mut room = MAX_TXN_ANSWER_BYTES;
        for key in self.keys_from(id, from).take(MAX_LISTED_KEYS.min(limit as usize)) {
            let Some(left) = room.checked_sub(key.as_bytes().len()) else {
                break;
            };
            room = left;
            state.keys.push(bytes::Bytes::copy_from_slice(key.as_bytes()));
        }
        Some(state)
    }

    /// States of the leases with an id above `id`, as many as fit in an answer.
    pub(crate) fn leases_after(&self, id: LeaseId, now_us: Option<u64>) -> Vec<LeaseState> {
        let after = self.after(id).take(MAX_PAGE_LEASES);
        after
            .map(|(id, lease)| self.lease_state(id, lease, now_us))
            .collect()
    }

    /// `now_us` is `None` during a hold, in which the time of a lease does not run.
    fn lease_state(&self, id: LeaseId, lease: StoredLease, now_us: Option<u64>) -> LeaseState {
        LeaseState {
            id,
            ttl_ms: lease.ttl_ms,
            remaining_ms: match now_us {
                None => lease.ttl_ms,
                Some(now_us) => lease.deadline_us.saturating_sub(now_us) / 1000,
            },
            key_count: self.key_count(id) as u64,
            keys: Vec::new(),
        }
    }
}

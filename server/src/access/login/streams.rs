//! Logins of streams and connections, which outlast changes of the rules.

use std::borrow::Cow;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::OptionFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use raftkv_node::rights::{Need, Needs, Rights};
use raftkv_protocol::{Failure, Guard, RuleSource};
use raftkv_tls::token::Expiry;
use tokio::task::unconstrained;

use super::super::{Basis, Grants, limiter};
use super::{Login, LoginError};

/// Longest wait for an expiry without a look at the wall clock, which can jump.
pub(super) const CLOCK_INTERVAL: Duration = Duration::from_secs(10);

impl Login {
    /// Like [`Login::renewed`], but without a lookup if the rules cannot have changed.
    pub(crate) fn present(&self) -> Result<Cow<'_, Login>, LoginError> {
        let is_same = self.rules() != RuleSource::File && !self.is_of_former_users();
        match is_same {
            true => Ok(Cow::Borrowed(self)),
            false => self.renewed().map(Cow::Owned),
        }
    }

    /// Returns whether the users have changed since the permissions were looked up.
    pub(crate) fn is_of_former_users(&self) -> bool {
        self.generation != self.caller.users.generation()
    }

    /// Returns whether the client has this right.
    pub(crate) fn permits(&self, need: &Need) -> bool {
        self.grants
            .as_ref()
            .is_none_or(|grants| grants.rights.permits(need))
    }

    /// Returns whether the client has all rights that a stream needs.
    pub(crate) fn meets(&self, needs: &Needs) -> bool {
        self.grants
            .as_ref()
            .is_none_or(|grants| needs.are_met(&grants.rights))
    }

    /// Checks that no limit with the rate 0 ends a stream with these needs.
    ///
    /// # Errors
    /// `overloaded`, with the limit.
    pub(crate) fn check_stops(&self, needs: &Needs) -> Result<(), Failure> {
        let Some(limits) = &self.limiter else {
            return Ok(());
        };
        let client = self.client();
        let stop = limits.stop_of(&client, needs);
        stop.map_or(Ok(()), |limit| Err(limiter::refusal(&client, limit)))
    }

    /// Returns whether the rights and the limits let a watch with this need continue.
    pub(crate) fn continues(&self, need: &Need) -> bool {
        self.permits(need) && (self.limiter.is_none() || self.check_stops(&need.clone().into()).is_ok())
    }

    /// The needs of a stream about which nothing else is known.
    pub(crate) fn all_rights(&self) -> Needs {
        match &self.grants {
            Some(grants) => Needs::all_of(&grants.rights),
            None => Need::Administrator.into(),
        }
    }

    /// The login with which the node takes back a write of an ended call. Its client may have lost the right to.
    pub(crate) fn for_cleanup(&self) -> Login {
        if !self.caller.users.is_enabled() {
            return self.clone();
        }
        let grants = Grants {
            name: self.name().unwrap_or_default().to_owned(),
            rights: Rights::unlimited(),
            basis: Basis::Users(Guard::Node),
            ..Grants::nothing()
        };
        Login {
            grants: Some(Arc::new(grants)),
            ..self.clone()
        }
    }

    /// Waits until the token is revoked or expires, or the client loses one of its present permissions.
    pub(crate) async fn ended(self) {
        let needs = self.all_rights();
        self.lasts_while(|login| login.meets(&needs)).await;
    }

    /// Waits until the login ends, or `goes_on` refuses the client under changed rules.
    pub(crate) async fn lasts_while(self, mut goes_on: impl FnMut(Login) -> bool) {
        let mut logins = self.changes();
        while logins.next().await.is_some_and(&mut goes_on) {}
    }

    /// The client after each change of the rules since this login. The stream ends with the login.
    ///
    /// A change is visible here before any data that was written after it. So a caller that polls this stream
    /// between reading data and sending it sends nothing under outdated rules.
    pub(crate) fn changes(self) -> BoxStream<'static, Login> {
        let users = self.caller.users.subscribe();
        let file = self.credentials().rules.as_ref().map(|rules| rules.subscribe());
        let first = self.present().map(Cow::into_owned);
        let is_changed = !first
            .as_ref()
            .is_ok_and(|first| (first.generation, &first.grants) == (self.generation, &self.grants));
        let state = (first.unwrap_or(self), is_changed, users, file);
        // A task that has used up its budget would skip the check, and still send data.
        let logins = stream::unfold(state, |(former, is_changed, mut users, mut file)| {
            unconstrained(async move {
                if !is_changed {
                    // The login owns the senders, so the channels stay open.
                    tokio::select! {
                        _ = users.changed() => {}
                        Some(_) = OptionFuture::from(file.as_mut().map(|file| file.changed())) => {}
                        () = next_clock_check(former.expires) => {}
                    }
                }
                let login = former.renewed().ok()?;
                login.note_use();
                Some((login.clone(), (login, false, users, file)))
            })
        });
        logins.fuse().boxed()
    }
}

pub(super) async fn next_clock_check(expires: Option<Expiry>) {
    let Some(expiry) = expires else {
        return pending().await;
    };
    let left = expiry
        .time()
        .duration_since(SystemTime::now())
        .unwrap_or_default();
    tokio::time::sleep(left.min(CLOCK_INTERVAL)).await;
}

//! TLS of this node's connections, on both ports.

use std::fmt::Display;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use raftkv_protocol::Address;
use raftkv_tls::{
    CertificateDer, Checks, HandshakeError, NodeUse, Reload, ServerTls, Stream, Subject, TlsError,
};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::rustls;

use crate::access::{AccessFile, KnownNodes, Listing, NodeRule, Standing, Users};
use crate::config::{NetworkSettings, Switch};
use crate::error::ServerError;
use crate::metrics::TlsStatistics;

/// Time before the expiry of a certificate when daily warnings begin.
const WARN_BEFORE: Duration = Duration::from_secs(14 * 86_400);
const WARN_INTERVAL: Duration = Duration::from_secs(86_400);

/// Interval between checks of the files for changes.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between log lines about failed handshakes.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

/// TLS state of a node, for incoming and outgoing connections.
#[derive(Debug)]
pub(crate) struct Tls {
    node: ServerTls,
    rule: NodeRule,
    /// The common name of a client's certificate is its user name.
    pub(super) names_clients: bool,
    known: Mutex<KnownNodes>,
    access: Option<Arc<AccessFile>>,
    users: Arc<Users>,
    /// Signals that the files were read again.
    renewals: watch::Sender<()>,
    /// The last change of the files is invalid, and not wholly in force.
    reload_failed: AtomicBool,
    warned_at: Mutex<Option<Instant>>,
    refused: AtomicU64,
    /// Time of the last log line about a failed handshake.
    refusal_logged: Mutex<Option<Instant>>,
}

impl Tls {
    /// Combines certificates with the rule for those of nodes.
    ///
    /// # Errors
    /// When the rule excludes this node itself.
    pub(super) fn new(
        node: ServerTls,
        rule: NodeRule,
        network: &NetworkSettings,
        access: Option<Arc<AccessFile>>,
        users: Arc<Users>,
    ) -> Result<Tls, ServerError> {
        let has_names = matches!(&rule, NodeRule::Names(names) if !names.is_empty());
        let tls = Tls {
            node,
            rule,
            names_clients: network.trust.tls_certificate_users != Some(Switch::Off),
            known: Mutex::new(KnownNodes::new(
                &network.peers,
                network.endpoints.join.first().map(Address::from),
            )),
            access,
            users,
            renewals: watch::Sender::new(()),
            reload_failed: AtomicBool::new(false),
            warned_at: Mutex::default(),
            refused: AtomicU64::new(0),
            refusal_logged: Mutex::default(),
        };
        let own = tls.node.own_subject();
        if has_names && tls.standing(&own) != Standing::Node {
            let name = own.name.unwrap_or_default();
            let reason =
                format!("--tls-node-names must contain its common name {name:?}, and it must name a host");
            let shared = network.tls.as_ref().and_then(|tls| tls.files.certificate.clone());
            return Err(ServerError::Tls(TlsError::Unfit {
                certificate: network.trust.tls_peer_cert.clone().or(shared).unwrap_or_default(),
                source: rustls::Error::General(reason),
            }));
        }
        Ok(tls)
    }

    /// Settings of TLS with the last valid content of the certificate files. Never waits for a disk.
    pub(crate) fn node(&self) -> &ServerTls {
        &self.node
    }

    /// Returns whether other nodes need a certificate. Otherwise each connection can act as one, as without TLS.
    pub(crate) fn checks_nodes(&self) -> bool {
        self.node.checks() == Checks::BothEnds
    }

    /// Returns whether other nodes accept this one at `address`.
    pub(crate) fn suits(&self, address: &Address) -> bool {
        self.node.checks() == Checks::None || self.node.names(&address.0)
    }

    /// Reads changed files again. Only for threads that may wait for a disk.
    fn look(&self) {
        match self.node.look() {
            Reload::Same => return,
            Reload::Renewed => {
                self.reload_failed.store(false, Ordering::Relaxed);
                tracing::info!("certificate files reloaded");
            }
            Reload::Failed(error) => {
                self.reload_failed.store(true, Ordering::Relaxed);
                tracing::error!(
                    %error,
                    "failed to reload a certificate file: its previous content stays in force until it is corrected"
                );
            }
        }
        // Even after a failure, a new revocation list can be in force.
        self.renewals.send_replace(());
    }

    pub(crate) fn known(&self) -> MutexGuard<'_, KnownNodes> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The other side of a connection; `None`: it has no certificate.
    pub(crate) fn subject(&self, stream: &Stream) -> Option<Subject> {
        self.node.subject(&stream.peer_certificates()?)
    }

    /// Current rights of a certificate among nodes.
    pub(crate) fn standing(&self, subject: &Subject) -> Standing {
        match self.users.is_enabled() {
            true => self.standing_among_users(subject),
            false => {
                let listing = |file: &Arc<AccessFile>| file.access().listing(subject.name.as_deref());
                self.standing_by(subject, self.access.as_ref().map(listing))
            }
        }
    }

    /// Rights of a certificate while authentication is enabled, or after it will be.
    pub(crate) fn standing_among_users(&self, subject: &Subject) -> Standing {
        self.standing_by(
            subject,
            Some(self.users.applied().listing(subject.name.as_deref())),
        )
    }

    fn standing_by(&self, subject: &Subject, listing: Option<Listing>) -> Standing {
        self.known()
            .standing(&self.rule, subject, &self.node.own_subject(), listing)
    }

    /// Waits until a change of the users takes rights from a certificate, and leaves less than `needed`.
    pub(crate) async fn demoted(&self, subject: &Subject, needed: Standing) {
        let mut changes = self.users.subscribe();
        let needed = needed.min(self.standing(subject));
        // `self` owns the sender, so the channel stays open.
        while changes.changed().await.is_ok() && self.standing(subject) >= needed {}
    }

    /// Dials another node, and remembers its certificate.
    pub(super) async fn dial(&self, tcp: TcpStream, address: &Address) -> Result<Stream, HandshakeError> {
        let stream = self.node.dial(tcp, &address.0).await?;
        if self.node.checks() == Checks::None {
            return Ok(stream);
        }
        let subject = self.subject(&stream).filter(|subject| {
            let is_proof = matches!(self.rule, NodeRule::Known) && subject.node_use != NodeUse::Excluded;
            is_proof || self.standing(subject) == Standing::Node
        });
        let reason = "its certificate is not that of a node: check --tls-node-names and --tls-peer-ca";
        let subject = subject.ok_or_else(|| rustls::Error::General(reason.to_owned()))?;
        self.known().note_presented(address, subject);
        Ok(stream)
    }

    /// Warns the operator if the certificate does not cover one of these addresses of this node, because
    /// others will refuse it there.
    pub(crate) fn warn_of_names<'a>(&self, addresses: impl IntoIterator<Item = &'a Address>) {
        for address in addresses {
            if !self.suits(address) {
                tracing::warn!(
                    %address,
                    "this node's certificate does not cover the host at which others reach it, so they will \
                     refuse it: create a certificate that does, or set --advertise and --advertise-http"
                );
            }
        }
    }

    /// Statistics for metrics.
    pub(crate) fn statistics(&self) -> TlsStatistics {
        TlsStatistics {
            certificate_expires: self.node.expires(),
            refused: self.refused.load(Ordering::Relaxed),
            reload_failed: self.reload_failed.load(Ordering::Relaxed),
        }
    }

    /// Records a failed handshake of an incoming connection. Each is counted, but only one a minute is
    /// logged, because anybody can cause them.
    pub(crate) fn note_refused(&self, from: Option<SocketAddr>, reason: &dyn Display) {
        let refused = self.refused.fetch_add(1, Ordering::Relaxed) + 1;
        let mut logged = self.refusal_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.is_none_or(|logged| logged.elapsed() >= REFUSAL_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(
                from = from.map(tracing::field::display),
                %reason,
                refused,
                "a TLS handshake failed, so the connection was refused before any request: check the \
                 certificate and the TLS settings of the other side. This is logged at most once a minute; \
                 all failures are counted in raftkv_tls_handshakes_refused_total"
            );
        }
    }

    /// Reloads changed files and checks the expiry of the certificate. Call it every [`LOOK_INTERVAL`], on a
    /// thread that may wait for a disk.
    pub(crate) fn tend(&self) {
        self.look();
        self.warn_before_expiry(Instant::now(), SystemTime::now());
    }

    fn warn_before_expiry(&self, now: Instant, today: SystemTime) {
        let left = self.node.expires().duration_since(today).unwrap_or_default();
        let warned_at = &mut *self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if is_to_warn(left, warned_at, now) {
            tracing::warn!(
                days_left = left.as_secs() / 86_400,
                "this node's certificate expires soon, after which nobody can connect: renew it (`kvctl \
                 certificate node NAME --host HOST --renew`) and replace its files. They are reloaded \
                 automatically, without a restart"
            );
        }
    }
}

/// Trust in the other side of a connection. It begins before the certificate is checked, so that no change of
/// the files in between is missed.
#[derive(Debug)]
pub(crate) struct Trust(Option<(Arc<Tls>, watch::Receiver<()>)>);

impl Trust {
    /// Begins to watch the files for changes. Without TLS trust never ends.
    pub(crate) fn begin(tls: Option<&Arc<Tls>>) -> Trust {
        Trust(tls.map(|tls| (tls.clone(), tls.renewals.subscribe())))
    }

    /// Waits until `chain` is not accepted any more, or not in the same role.
    pub(crate) async fn lost(self, chain: Option<Vec<CertificateDer<'static>>>) -> io::Error {
        if let (Trust(Some((tls, mut renewals))), Some(chain)) = (self, chain) {
            let role = || {
                tls.node
                    .subject(&chain)
                    .map(|subject| (subject.node_use, subject.signer))
            };
            let first_role = role();
            while renewals.changed().await.is_ok() {
                if !tls.node.still_accepts(&chain) || role() != first_role {
                    let reason = "the other side's certificate is no longer accepted";
                    return io::Error::new(io::ErrorKind::PermissionDenied, reason);
                }
            }
        }
        pending().await
    }
}

/// Is it time to warn about a certificate that expires after `left`?
fn is_to_warn(left: Duration, warned_at: &mut Option<Instant>, now: Instant) -> bool {
    if left > WARN_BEFORE {
        *warned_at = None;
        return false;
    }
    let is_due = warned_at.is_none_or(|at| now.saturating_duration_since(at) >= WARN_INTERVAL);
    if is_due {
        *warned_at = Some(now);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_reported_two_weeks_before_and_each_day_until_it_is_renewed() {
        let day = Duration::from_secs(86_400);
        let begin = Instant::now();
        let mut warned_at = None;
        let mut is_reported =
            |left: u32, hours: u32| is_to_warn(day * left, &mut warned_at, begin + day / 24 * hours);
        assert!(!is_reported(15, 0));
        assert!(is_reported(14, 24));
        assert!(!is_reported(14, 47));
        assert!(is_reported(13, 48));
        assert!(!is_reported(365, 49));
        assert!(is_reported(0, 50), "a renewed one that expires at once is news");
    }
}

//! Settings of the core. No zero means "default" or "unlimited"; [`Config::validate`] refuses it.

use std::time::Duration;

use thiserror::Error;

use crate::LeaderLeases;

/// Range of election time-outs that makes split votes rare: many times a round trip with a sync.
const AMPLE_SPREAD: Duration = Duration::from_millis(300);

/// Settings of one Raft group on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Interval between a leader's heartbeats. It is up to twice as long while all members answer them. Must be equal on
    /// all members.
    pub heartbeat_interval: Duration,
    /// Minimum election time-out T; each one is drawn from [T, 1.5 T), or from up to [T, 2T) if T is short
    /// (R7). Must be equal on all members.
    pub election_timeout: Duration,
    /// Lower limit for the election time-out of every voter. Leases are computed from it, so that they are
    /// safe even if the time-outs are not equal.
    pub min_election_timeout: Duration,
    /// Time for which a new commit index waits for further entries to carry it, if entries arrive less than twice
    /// this time apart. A read waits as long for the quickest voters, before the leader asks the others.
    pub commit_notice_delay: Duration,
    /// Upper limit of the random delay before a follower requests pre-votes because the connection to the
    /// leader's process was reset. It is long enough that two followers rarely collide, and short compared to
    /// the time-out.
    pub reset_campaign_jitter: Duration,
    /// Maximum number of entries in one append.
    pub max_append_entries: usize,
    /// Size in bytes beyond which no entry is added to an append. One entry is always sent.
    pub max_append_bytes: usize,
    /// Maximum number of unacknowledged appends to one follower.
    pub max_inflight_appends: usize,
    /// Maximum number of bytes of unacknowledged entries to one follower.
    pub max_inflight_bytes: usize,
    /// Maximum number of bytes of accepted, uncommitted entries on the leader. Further proposals fail as
    /// [`ProposeError::Overloaded`](crate::ProposeError).
    pub max_uncommitted_bytes: usize,
    /// Bytes of the log's tail to keep in memory for followers, in addition to entries that are not durable
    /// or not applied yet.
    pub tail_bytes: usize,
    /// Maximum number of bytes of entries in one [`Ready::committed`](crate::Ready), and of entries that were
    /// handed out and not reported as applied (R78).
    pub max_apply_bytes: usize,
    /// Maximum number of read batches that wait for a confirmation.
    pub max_pending_reads: usize,
    /// Whether leaders serve reads by lease. Must be equal on all members.
    pub leader_leases: LeaderLeases,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout: Duration::from_millis(300),
            min_election_timeout: Duration::from_millis(300),
            commit_notice_delay: Duration::from_millis(2),
            reset_campaign_jitter: Duration::from_millis(20),
            max_append_entries: 4096,
            max_append_bytes: 1 << 20,
            max_inflight_appends: 1024,
            max_inflight_bytes: 16 << 20,
            max_uncommitted_bytes: 64 << 20,
            tail_bytes: 16 << 20,
            max_apply_bytes: 4 << 20,
            max_pending_reads: 4096,
            leader_leases: LeaderLeases::Off,
        }
    }
}

impl Config {
    /// Upper limit of the random part of an election time-out. All of it may be time without a leader.
    pub(crate) fn election_spread(&self) -> Duration {
        AMPLE_SPREAD.clamp(self.election_timeout / 2, self.election_timeout)
    }

    /// Interval between heartbeats while all members answer them. Three of them fit into the time-out of any voter and
    /// into a lease, and four into the configured time-out.
    #[must_use]
    pub fn rest_interval(&self) -> Duration {
        let longest = (self.min_election_timeout / 3).min(self.election_timeout / 4);
        longest.clamp(self.heartbeat_interval, self.heartbeat_interval * 2)
    }

    /// Checks that every setting is usable and that they fit together.
    ///
    /// # Errors
    /// Names the invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let settings = [
            ("heartbeat_interval", self.heartbeat_interval.is_zero()),
            ("election_timeout", self.election_timeout.is_zero()),
            ("least_election_timeout", self.min_election_timeout.is_zero()),
            ("commit_notice_delay", self.commit_notice_delay.is_zero()),
            ("reset_campaign_jitter", self.reset_campaign_jitter.is_zero()),
            ("max_append_entries", self.max_append_entries == 0),
            ("max_append_bytes", self.max_append_bytes == 0),
            ("max_inflight_appends", self.max_inflight_appends == 0),
            ("max_inflight_bytes", self.max_inflight_bytes == 0),
            ("max_uncommitted_bytes", self.max_uncommitted_bytes == 0),
            ("tail_bytes", self.tail_bytes == 0),
            ("max_apply_bytes", self.max_apply_bytes == 0),
            ("max_pending_reads", self.max_pending_reads == 0),
        ];
        if let Some((setting, _)) = settings.into_iter().find(|(_, is_zero)| *is_zero) {
            return Err(ConfigError::Zero { setting });
        }
        if let LeaderLeases::On { max_clock_drift_ppm } = self.leader_leases
            && !(1..=LeaderLeases::MAX_DRIFT_PPM).contains(&max_clock_drift_ppm)
        {
            return Err(ConfigError::ClockDrift {
                max_clock_drift_ppm,
                max: LeaderLeases::MAX_DRIFT_PPM,
            });
        }
        if self.election_timeout < self.min_election_timeout {
            return Err(ConfigError::BelowMin {
                election: self.election_timeout,
                min: self.min_election_timeout,
            });
        }
        if self.election_timeout < self.heartbeat_interval * 3 {
            return Err(ConfigError::TimeoutTooShort {
                election: self.election_timeout,
                heartbeat: self.heartbeat_interval,
            });
        }
        Ok(())
    }
}

/// Error of an unusable [`Config`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// A limit or duration is zero.
    #[error("{setting} is 0; it must be at least 1")]
    Zero {
        /// Name of the setting.
        setting: &'static str,
    },
    /// The limit of clock drift is outside of the allowed range: no clock is exact, and none drifts that
    /// much.
    #[error("the bound on clock drift ({max_clock_drift_ppm} ppm) must be from 1 to {max}")]
    ClockDrift {
        /// The configured limit.
        max_clock_drift_ppm: u32,
        /// Maximum value.
        max: u32,
    },
    /// Leases are computed from the least election time-out, and would not be safe.
    #[error(
        "the election time-out ({election:?}) must be at least {min:?}, the minimum that leader leases assume"
    )]
    BelowMin {
        /// The configured election time-out.
        election: Duration,
        /// Lower limit for all voters.
        min: Duration,
    },
    /// A follower would time out between two heartbeats.
    #[error(
        "the election time-out ({election:?}) must be at least three heartbeat intervals ({heartbeat:?})"
    )]
    TimeoutTooShort {
        /// The configured election time-out.
        election: Duration,
        /// The configured heartbeat interval.
        heartbeat: Duration,
    },
}

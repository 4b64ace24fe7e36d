//! Applies the rules of the table. It reads no file, variable or clock.

mod addresses;
mod tls;

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::sources::{Given, Value};
use super::table::Rule;
use super::{EtcdPorts, EtcdSettings, InvalidEtcdSetting, SUBDIRECTORY, numbers};
use crate::config::{EtcdMetrics, Setting, Source};

type Result<T> = std::result::Result<T, InvalidEtcdSetting>;

const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
const DEFAULT_PROGRESS_MS: u64 = 600_000;

/// Size of history relative to etcd's quota. History stores previous values too, and is deleted by whole files.
const HISTORY_PER_QUOTA: u64 = 4;

/// An age and a number of events that history never reaches.
const UNLIMITED_SECONDS: u64 = 100 * 365 * 86_400;
const UNLIMITED_EVENTS: u64 = 1 << 60;

const ELECTION_TIMEOUTS_MS: RangeInclusive<u64> = 300..=60_000;

/// The costs that bcrypt defines, and the highest of them that the table of users stores.
const BCRYPT_COSTS: RangeInclusive<u64> = 4..=31;
const MAX_BCRYPT_COST: u64 = 16;

/// The result of the translation.
#[derive(Debug)]
pub(super) struct Translation {
    pub(super) settings: Vec<Setting>,
    /// Defaults of etcd, which variables of raftkv override.
    pub(super) defaults: Vec<Setting>,
    pub(super) warnings: Vec<String>,
    pub(super) rest: EtcdSettings,
}

pub(super) fn translate(given: Given) -> Result<Translation> {
    let mut translator = Translator {
        given,
        settings: Vec::new(),
        defaults: Vec::new(),
        notes: Vec::new(),
    };
    let first_start = translator.simple_rules()?;
    let name = translator.take_or("name", "default");
    translator.set("id", &name.text, &name);
    let data_dir = translator.take_or("data-dir", &format!("{}.etcd", name.text));
    translator.set(
        "data-dir",
        PathBuf::from(&data_dir.text).join(SUBDIRECTORY).display(),
        &data_dir,
    );
    let wal_dir = translator.take("wal-dir");
    if let Some(wal_dir) = &wal_dir {
        let note = format!(
            "{} only locates the log of etcd: that of raftkv is in the data directory",
            wal_dir.origin
        );
        translator.notes.push(note);
    }
    let state = translator.take_or("initial-cluster-state", "new");
    if !["new", "existing"].contains(&&*state.text) {
        return Err(state.invalid("expected new or existing"));
    }
    let mut rest = EtcdSettings {
        data_dir: data_dir.text.into(),
        wal_dir: wal_dir.map(|value| value.text.into()),
        is_existing: state.text == "existing",
        forces_new_cluster: translator.take_on("force-new-cluster").is_some(),
        notes: Vec::new(),
        keeps_address: false,
        peer_urls: Vec::new(),
        lost_members: Vec::from_iter(
            translator
                .take_or("lost-members", "")
                .text
                .split_terminator(',')
                .map(|name| name.trim().to_owned()),
        ),
        omits_unsupported: translator.take_on("omit-unsupported").is_some(),
        initial_cluster: translator
            .take("initial-cluster")
            .map(|value| value.text)
            .filter(|list| list != DEFAULT_CLUSTER),
        has_peer_tls: false,
        ports: EtcdPorts {
            is_of_etcd: true,
            has_no_gateway: translator.take_or("enable-grpc-gateway", "true").text == "false",
            ..EtcdPorts::default()
        },
        metrics: translator.metrics(),
        password_cost: translator.password_cost()?,
        first_start,
    };
    translator.clients(&mut rest)?;
    translator.peers(&name.text, &mut rest)?;
    translator.finish_tls(&rest);
    translator.timing()?;
    translator.keepalive("grpc-keepalive-interval");
    translator.keepalive("grpc-keepalive-timeout");
    translator.history()?;
    let tokens = (translator.take("auth-token"), translator.take("auth-token-ttl"));
    match super::auth_token::expiry(tokens, &mut translator.notes)? {
        Some((name, seconds, from)) => translator.set(name, seconds, &from),
        None => translator.set_default("login-idle-seconds", super::auth_token::DEFAULT_SECONDS),
    }
    translator.logging()?;
    translator.slow_log("warning-unary-request-duration", "slow-call");
    translator.slow_log("warning-apply-duration", "slow-apply");
    Ok(translator.finish(rest))
}

/// Each step removes the values that it translates.
struct Translator {
    given: Given,
    settings: Vec<Setting>,
    defaults: Vec<Setting>,
    notes: Vec<String>,
}

impl Translator {
    fn finish(self, mut rest: EtcdSettings) -> Translation {
        let left = &self.given.values;
        assert!(left.is_empty(), "each flag has a translation: {:?}", left.keys());
        rest.notes = self.notes;
        Translation {
            settings: self.settings,
            defaults: self.defaults,
            warnings: self.given.warnings,
            rest,
        }
    }

    fn take(&mut self, flag: &str) -> Option<Value> {
        self.given.values.remove(flag)
    }

    fn take_or(&mut self, flag: &str, default: &str) -> Value {
        self.take(flag).unwrap_or_else(|| Value {
            flag: super::table::find(flag).expect("the table has the flag"),
            text: default.to_owned(),
            origin: format!("the default of --{flag}"),
        })
    }

    /// Takes a switch if it is on.
    fn take_on(&mut self, flag: &str) -> Option<Value> {
        self.take(flag).filter(|value| value.text == "true")
    }

    /// Takes a list with commas.
    fn take_list(&mut self, flag: &str) -> Vec<String> {
        let list = self.take(flag).map(|value| value.text);
        let items = list.iter().flat_map(|list| list.split(','));
        items.map(|item| item.trim().to_owned()).collect()
    }

    fn warn(&mut self, warning: String) {
        self.given.warnings.push(warning);
    }

    /// Returns the possible number that is nearest to the value, with a warning if they differ.
    fn nearest(&mut self, value: &Value, possible: RangeInclusive<u64>) -> Result<u64> {
        let wanted = number(value)?;
        let nearest = wanted.clamp(*possible.start(), *possible.end());
        if nearest != wanted {
            self.warn(format!(
                "{} is {}, but raftkv uses the nearest possible value, {nearest}",
                value.origin, value.text
            ));
        }
        Ok(nearest)
    }

    fn set(&mut self, name: &str, text: impl Display, from: &Value) {
        self.settings.push(setting(name, &text, &from.origin));
    }

    fn set_default(&mut self, name: &str, text: impl Display) {
        self.defaults.push(setting(name, &text, "the default of etcd"));
    }

    /// Copies the value of a flag, and returns whether there is one.
    fn copy(&mut self, flag: &str, name: &str) -> bool {
        self.take(flag)
            .map(|value| self.set(name, &value.text, &value))
            .is_some()
    }

    /// Returns the error for a start without data, if there is one.
    fn simple_rules(&mut self) -> Result<Option<InvalidEtcdSetting>> {
        let mut first_start = None;
        for (name, value) in std::mem::take(&mut self.given.values) {
            let origin = &value.origin;
            match value.flag.rule {
                Rule::Translated(_) => drop(self.given.values.insert(name, value)),
                Rule::Limit(setting, max) => {
                    let nearest = self.nearest(&value, 1..=max as u64)?;
                    self.set(setting, nearest, &value);
                }
                Rule::Ignored(reason) => self.notes.push(format!("{origin} has no effect: {reason}")),
                Rule::Missing(allowed, _) | Rule::OnlyWithData(allowed, _)
                    if allowed.contains(&&*value.text) =>
                {
                    self.notes
                        .push(format!("{origin} has no effect with the value {}", value.text));
                }
                Rule::Missing(_, text) => self
                    .given
                    .warnings
                    .push(format!("{origin} has no effect: {text}")),
                Rule::OnlyWithData(_, text) => {
                    self.warn(format!("{origin} has no effect on a member"));
                    first_start = Some(InvalidEtcdSetting(format!(
                        "{origin} is not supported for a node without data: {text}"
                    )));
                }
            }
        }
        Ok(first_start)
    }

    /// As in etcd, any other value than `extensive` means `basic`.
    fn metrics(&mut self) -> EtcdMetrics {
        let Some(level) = self.take("metrics") else {
            return EtcdMetrics::Basic;
        };
        if level.text == "extensive" {
            return EtcdMetrics::Extensive;
        }
        self.notes.push(format!(
            "{} has no effect with the value {}",
            level.origin, level.text
        ));
        EtcdMetrics::Basic
    }

    fn password_cost(&mut self) -> Result<Option<u32>> {
        let Some(cost) = self.take("bcrypt-cost") else {
            return Ok(None);
        };
        if !BCRYPT_COSTS.contains(&number(&cost)?) {
            self.warn(format!(
                "as in etcd, {} has no effect unless it is 4 to 31",
                cost.origin
            ));
            return Ok(None);
        }
        Ok(Some(self.nearest(&cost, 0..=MAX_BCRYPT_COST)? as u32))
    }

    fn timing(&mut self) -> Result<()> {
        if let Some(timeout) = self.take("election-timeout") {
            let milliseconds = self.nearest(&timeout, ELECTION_TIMEOUTS_MS)?;
            self.set("election-timeout-ms", milliseconds, &timeout);
            if milliseconds > 1000 {
                self.set_default("request-timeout-ms", 5000 + 2 * milliseconds);
            }
        }
        self.set_default("watch-progress-notify-interval", DEFAULT_PROGRESS_MS);
        let former = self.take("experimental-watch-progress-notify-interval");
        if let Some(value) = self.take("watch-progress-notify-interval").or(former) {
            // The YAML file has numbers of nanoseconds.
            let interval = duration(&value, Duration::from_nanos)?;
            if !interval.is_zero() {
                let milliseconds = interval.as_millis().clamp(100, 86_400_000);
                self.set("watch-progress-notify-interval", milliseconds, &value);
            }
        }
        Ok(())
    }

    /// Translates a time of the HTTP/2 pings. Zero turns them off.
    fn keepalive(&mut self, flag: &str) {
        let Some(value) = self.take(flag) else {
            return;
        };
        match duration(&value, Duration::from_nanos) {
            Ok(time) => self.set(flag, time.as_nanos().div_ceil(1_000_000).min(86_400_000), &value),
            // Such a value is no reason to stop a member.
            Err(invalid) => self.warn(format!("{invalid}; the default applies")),
        }
    }

    fn history(&mut self) -> Result<()> {
        self.set_default("history-seconds", UNLIMITED_SECONDS);
        self.set_default("history-events", UNLIMITED_EVENTS);
        let mode = self.take_or("auto-compaction-mode", "periodic");
        let retention = self.take_or("auto-compaction-retention", "0");
        match &*mode.text {
            "periodic" => {
                let age = duration(&retention, |hours| {
                    Duration::from_secs(hours.saturating_mul(3600))
                })?;
                if !age.is_zero() {
                    self.set(
                        "history-seconds",
                        age.as_secs().clamp(1, UNLIMITED_SECONDS),
                        &retention,
                    );
                }
            }
            "revision" => match self.revisions(&retention)? {
                0 => {}
                revisions => self.set("history-revisions", revisions, &retention),
            },
            _ => return Err(mode.invalid("expected periodic or revision")),
        }
        let mut quota_bytes = DEFAULT_QUOTA_BYTES;
        if let Some(quota) = self.take("quota-backend-bytes") {
            // A negative quota is no quota.
            quota_bytes = quota_bytes.max(if quota.text.starts_with('-') {
                u64::MAX
            } else {
                number(&quota)?
            });
            let note = "limits only history: writes are refused when the disk reserve is reached";
            self.notes.push(format!("{} {note}", quota.origin));
        }
        self.set_default(
            "history-mib",
            ((quota_bytes >> 20) * HISTORY_PER_QUOTA).min(1 << 30),
        );
        Ok(())
    }

    /// etcd takes a duration for its number of nanoseconds.
    fn revisions(&mut self, retention: &Value) -> Result<u64> {
        let revisions = duration(retention, Duration::from_nanos)?.as_nanos() as u64;
        if revisions > 0 && numbers::duration(&retention.text).is_some() {
            self.warn(format!(
                "as in etcd, {} {} means {revisions} revisions: a duration needs --auto-compaction-mode periodic",
                retention.origin, retention.text
            ));
        }
        Ok(revisions)
    }

    /// Translates a threshold of the slow log. Zero keeps the default.
    fn slow_log(&mut self, flag: &str, name: &str) {
        let former = self.take(&format!("experimental-{flag}"));
        let Some(value) = self.take(flag).or(former) else {
            return;
        };
        match duration(&value, Duration::from_nanos) {
            Ok(Duration::ZERO) => {}
            Ok(time) => self.set(name, time.as_millis().clamp(1, 86_400_000), &value),
            // Such a value is no reason to stop a member.
            Err(invalid) => self.warn(format!("{invalid}; the default applies")),
        }
    }

    fn logging(&mut self) -> Result<()> {
        if let Some(level) = self.take("log-level") {
            match &*level.text.to_lowercase() {
                "dpanic" | "panic" | "fatal" => self.set("log-level", "error", &level),
                "warning" => self.set("log-level", "warn", &level),
                other => self.set("log-level", other, &level),
            }
        }
        match self.take("log-format") {
            None => self.set_default("log-format", "json"),
            Some(format) if format.text == "json" => self.set("log-format", "json", &format),
            Some(format) if format.text == "console" => self.set("log-format", "text", &format),
            Some(format) => return Err(format.invalid("expected json or console")),
        }
        Ok(())
    }
}

fn setting(name: &str, text: &dyn ToString, origin: &str) -> Setting {
    Setting {
        name: name.to_owned(),
        values: vec![text.to_string().into()],
        source: Source::Etcd(origin.to_owned()),
    }
}

fn number(value: &Value) -> Result<u64> {
    numbers::number(&value.text)
        .ok_or_else(|| value.invalid(format_args!("expected a whole number, not {:?}", value.text)))
}

/// Parses a duration with units, or converts a bare number.
fn duration(value: &Value, of_number: impl Fn(u64) -> Duration) -> Result<Duration> {
    // In a retention, a leading zero does not mean octal.
    let bare = value.text.parse().ok().or_else(|| numbers::number(&value.text));
    let parsed = bare.map(of_number).or_else(|| numbers::duration(&value.text));
    parsed.ok_or_else(|| {
        value.invalid(format_args!(
            "expected a duration such as 5s or 1h30m, not {:?}",
            value.text
        ))
    })
}

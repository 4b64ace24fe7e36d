//! The key of login tokens, which only members may know.
//!
//! The backups and archives of clients get a placeholder for the key, and a restore sets a new one. Members of version
//! 0.3 send the key itself. So a key is private only if it was set at cluster version 3, and the nodes replace an
//! older one with [`AdminCommand::RenewKey`](raftkv_protocol::AdminCommand::RenewKey).

use std::borrow::Cow;

use bytes::Bytes;
use raftkv_protocol::SigningKey;

use super::{AuthState, FORMAT_VERSION, SETTINGS, SETTINGS_ROW, Settings, decode, row};
use crate::StoreError;
use crate::base::{Base, Row};
use crate::tables::tables_in;

/// Format version of settings with a private key. Version 0.3 refuses it, and so never signs with [`NO_KEY`].
const PRIVATE_FORMAT: u8 = 2;
/// The placeholder for a private key.
const NO_KEY: SigningKey = SigningKey([0; 32]);

impl Settings {
    pub(super) fn row(&self) -> Row {
        let mut row = row(SETTINGS, &[], Some(self));
        if self.is_key_private {
            row.value = row
                .value
                .map(|value| with_format(PRIVATE_FORMAT, &value[1..]).into());
        }
        row
    }

    pub(super) fn decode(value: &[u8]) -> Result<Settings, &'static str> {
        let Some(item) = value.strip_prefix(&[PRIVATE_FORMAT]) else {
            return decode(value);
        };
        Ok(Settings {
            is_key_private: true,
            ..decode(&with_format(FORMAT_VERSION, item))?
        })
    }

    pub(super) fn lacks_key(&self) -> bool {
        self.is_key_private && self.key == Some(NO_KEY)
    }

    /// The stored settings with the placeholder.
    fn without_key(mut self) -> Option<Bytes> {
        self.key = self.key.map(|key| match self.is_key_private {
            true => NO_KEY,
            false => folded(&key),
        });
        self.row().value
    }
}

fn with_format(format: u8, item: &[u8]) -> Vec<u8> {
    [&[format], item].concat()
}

/// The placeholder for an older key. Version 0.3 signs with it after a restore, so it must not be a constant. The XOR of
/// both halves leaves 128 bits of the key unknown.
fn folded(key: &SigningKey) -> SigningKey {
    let (low, high) = key.0.split_at(16);
    SigningKey(std::array::from_fn(|at| {
        low.get(at).map_or(0, |byte| byte ^ high[at])
    }))
}

/// The value that a client gets for a row. Settings that cannot be decoded become empty, and stay invalid.
pub(crate) fn for_client(key: &[u8], value: Bytes) -> Bytes {
    match key == SETTINGS_ROW {
        true => Settings::decode(&value)
            .ok()
            .and_then(Settings::without_key)
            .unwrap_or_default(),
        false => value,
    }
}

/// The value of a row for the digest of effects. Backups have that digest, and its hash function hides nothing.
pub(super) fn for_digest<'a>(key: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
    match key == SETTINGS_ROW && value.starts_with(&[PRIVATE_FORMAT]) {
        true => for_client(key, Bytes::copy_from_slice(value)).to_vec().into(),
        false => value.into(),
    }
}

impl AuthState {
    /// Returns whether authentication is enabled with a key that backups may have, or with the placeholder of a backup.
    #[must_use]
    pub fn has_exposed_key(&self) -> bool {
        self.is_enabled() && (!self.settings.is_key_private || self.settings.lacks_key())
    }

    /// [`AuthState::rows`] for an archive.
    pub(crate) fn rows_for_client(&self) -> Vec<(Bytes, Bytes)> {
        let rows = self.rows().into_iter();
        rows.map(|(key, value)| (key.clone(), for_client(&key, value)))
            .collect()
    }
}

/// Gives a restored store its own key of login tokens, if authentication is enabled.
///
/// # Errors
/// If the LSM store fails, or its tables are damaged.
pub fn replace_login_key(base: &impl Base, key: SigningKey) -> Result<(), StoreError> {
    let mut settings = Settings::clone(&tables_in(&base.view()?)?.auth().settings);
    match settings.key.replace(key) {
        Some(_) => base.ingest(&mut std::iter::once(Ok(settings.row()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(is_key_private: bool) -> Settings {
        Settings {
            changes: 5,
            key: Some(SigningKey(std::array::from_fn(|at| (at * at) as u8))),
            is_key_private,
            ..Settings::default()
        }
    }

    fn stored(settings: &Settings) -> Bytes {
        settings.row().value.unwrap()
    }

    #[test]
    fn a_client_gets_the_settings_with_another_key() {
        for own in [settings(false), settings(true)] {
            assert_eq!(Settings::decode(&stored(&own)).as_ref(), Ok(&own));
            let sent = Settings::decode(&for_client(SETTINGS_ROW, stored(&own))).unwrap();
            assert!(sent.key.is_some() && sent.key != own.key);
            assert_eq!(sent.key == Some(NO_KEY), own.is_key_private);
            let state = AuthState {
                settings: sent.clone().into(),
                ..AuthState::default()
            };
            assert!(state.is_enabled() && state.has_exposed_key());
            assert_eq!(state.signing_key().is_none(), own.is_key_private);
            let key = own.key.clone();
            assert_eq!(Settings { key, ..sent }, own);
        }
    }

    #[test]
    fn only_the_digest_of_a_released_version_depends_on_the_key() {
        for is_private in [false, true] {
            let key = Some(SigningKey([9; 32]));
            let (one, other) = (
                stored(&settings(is_private)),
                stored(&Settings {
                    key,
                    ..settings(is_private)
                }),
            );
            let is_same = for_digest(SETTINGS_ROW, &one) == for_digest(SETTINGS_ROW, &other);
            assert_eq!(is_same, is_private);
        }
    }
}

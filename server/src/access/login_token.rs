//! Tokens that a login by password returns: `rkl_`, the user's [`Owner`], a time and a signature, in base64.
//!
//! The signature covers the user's name and the auth revision of the password, under the replicated key. So no
//! node stores these tokens, and they end with a new password, with the user, and with the key.
//!
//! The time is that of the login, or 0 in a token that cannot expire.
//!
//! The tokens of a [brief login](super::brief_login) have their [`Kind`] after the signature, which covers it too.
//! Release 0.8 cannot parse them, and so never accepts one after its end.

use std::num::NonZeroU32;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raftkv_protocol::{LOGIN_TOKEN_PREFIX, Owner, Secret, SessionId};
use raftkv_store::AuthState;

use super::login_expiry::Stamp;

/// What a token is good for. An `end` is the time from which it is refused, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Calls, for as long as the periods of the node allow.
    Lasting,
    /// Calls, until its end.
    Brief { end: u32 },
    /// Only new tokens for the same login, until its end.
    Renewal { end: u32 },
}

impl Kind {
    fn encode(self) -> Vec<u8> {
        match self {
            Kind::Lasting => Vec::new(),
            Kind::Brief { end } => [&b"B"[..], &end.to_be_bytes()].concat(),
            Kind::Renewal { end } => [&b"R"[..], &end.to_be_bytes()].concat(),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Kind> {
        let Some((tag, end)) = bytes.split_first() else {
            return Some(Kind::Lasting);
        };
        let end = u32::from_be_bytes(end.try_into().ok()?);
        match tag {
            b'B' => Some(Kind::Brief { end }),
            b'R' => Some(Kind::Renewal { end }),
            _ => None,
        }
    }
}

/// A token of the right form, whose signature was not checked yet. `Debug` does not show it.
#[derive(Clone)]
pub(super) struct LoginToken {
    owner: Owner,
    /// Time of the login in seconds since 1970; 0: the token has none.
    issued: u32,
    signature: [u8; 32],
    pub(super) kind: Kind,
}

impl std::fmt::Debug for LoginToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LoginToken(..)")
    }
}

impl LoginToken {
    /// Creates the token of a user; `None`: there is no such user, or authentication is disabled.
    pub(super) fn issue(state: &AuthState, name: &str, issued: Option<NonZeroU32>) -> Option<Secret> {
        encode(state, name, issued.map_or(0, NonZeroU32::get), Kind::Lasting)
    }

    /// Creates another token of the same login; `None`: this one has no valid signature in this state.
    pub(super) fn reissue(&self, state: &AuthState, kind: Kind) -> Option<Secret> {
        encode(state, self.signed_for(state)?, self.issued, kind)
    }

    pub(super) fn parse(token: &[u8]) -> Option<LoginToken> {
        let bytes = URL_SAFE_NO_PAD
            .decode(token.strip_prefix(LOGIN_TOKEN_PREFIX.as_bytes())?)
            .ok()?;
        let (owner, rest) = bytes.split_first_chunk()?;
        let (signature, kind) = rest.split_first_chunk()?;
        Some(LoginToken {
            owner: Owner::of_session(SessionId(u64::from_be_bytes(*owner)))?,
            issued: u32::from_be_bytes(*owner.last_chunk()?),
            signature: *signature,
            kind: Kind::decode(kind)?,
        })
    }

    /// The facts that decide about the expiry; `None`: the token has no time.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        let (owner, issued) = (self.owner, self.issued.into());
        (issued > 0).then_some(Stamp { owner, issued })
    }

    /// Name of the user, and the end of a brief token; `None`: the token is not good for calls in this state.
    pub(super) fn user<'a>(&self, state: &'a AuthState) -> Option<(&'a str, Option<u64>)> {
        let end = match self.kind {
            Kind::Lasting => None,
            Kind::Brief { end } => Some(end.into()),
            Kind::Renewal { .. } => return None,
        };
        Some((self.signed_for(state)?, end))
    }

    fn signed_for<'a>(&self, state: &'a AuthState) -> Option<&'a str> {
        let name = state.name_of(self.owner)?;
        let (key, signed) = signed(state, name, self.issued, self.kind)?;
        hmac::verify(&key, &signed, &self.signature).ok().map(|()| name)
    }
}

fn encode(state: &AuthState, name: &str, issued: u32, kind: Kind) -> Option<Secret> {
    let (key, signed) = signed(state, name, issued, kind)?;
    let owner = Owner::of(name).id(issued).to_be_bytes();
    let bytes = [&owner[..], hmac::sign(&key, &signed).as_ref(), &kind.encode()].concat();
    Some(Secret(format!(
        "{LOGIN_TOKEN_PREFIX}{}",
        URL_SAFE_NO_PAD.encode(bytes)
    )))
}

/// The key, and the message that it signs.
fn signed(state: &AuthState, name: &str, issued: u32, kind: Kind) -> Option<(hmac::Key, Vec<u8>)> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &state.signing_key()?.0);
    let since = state.user(name)?.password_since.to_be_bytes();
    // No auth revision begins like a kind or a time, so a message that has one equals none without.
    let time = (u128::MAX << 32 | u128::from(issued)).to_be_bytes();
    let time = if issued == 0 { &[] } else { &time[..] };
    Some((key, [&kind.encode(), time, &since, name.as_bytes()].concat()))
}

//! Rate limits that an administrator sets. They are stored with the users, so their encoding never changes.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum number of rate limits of a cluster.
pub const MAX_RATE_LIMITS: usize = 100;

/// Maximum length of the prefix of a rate limit or a size limit, in bytes.
pub const MAX_LIMITED_PREFIX_BYTES: usize = 1024;

/// A limit for the calls that each node accepts. It permits a burst of one second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RateLimit {
    /// The calls that count. A cluster has at most one limit for each scope.
    pub scope: LimitScope,
    /// Maximum number of calls per second; `None`: any number.
    pub calls_per_second: Option<u64>,
    /// Maximum size of their requests and answers per second; `None`: any size.
    pub bytes_per_second: Option<u64>,
    /// Time after which the limit ends, in milliseconds; `None`: it stays. A list has the remaining time.
    pub duration_ms: Option<u64>,
}

impl RateLimit {
    /// Creates a limit without an end. It needs one of its rates before it can be set.
    #[must_use]
    pub fn new(scope: LimitScope) -> RateLimit {
        RateLimit {
            scope,
            calls_per_second: None,
            bytes_per_second: None,
            duration_ms: None,
        }
    }

    /// Describes the rates, such as `5 calls and 1024 bytes per second`.
    #[must_use]
    pub fn rates(&self) -> String {
        let rate = |(rate, unit): (Option<u64>, &str)| {
            rate.map(|rate| format!("{rate} {unit}{}", if rate == 1 { "" } else { "s" }))
        };
        let rates = [(self.calls_per_second, "call"), (self.bytes_per_second, "byte")];
        let rates: Vec<String> = rates.into_iter().filter_map(rate).collect();
        rates.join(" and ") + " per second"
    }
}

/// The calls that share a [`RateLimit`]. `Display` writes only printable ASCII.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LimitScope {
    /// Calls of the clients with this name: that of a user, or of a certificate or a token of the access file.
    User(String),
    /// Calls from these addresses, with or without a name.
    Address(Network),
    /// Calls that name a key with this prefix, or a range that can contain one.
    Prefix(Bytes),
}

impl fmt::Display for LimitScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LimitScope::User(name) => write!(f, "user \"{}\"", name.as_bytes().escape_ascii()),
            LimitScope::Address(network) => write!(f, "address {network}"),
            LimitScope::Prefix(prefix) => write!(f, "prefix \"{}\"", prefix.escape_ascii()),
        }
    }
}

/// An IP address, or a network such as `10.1.0.0/16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "(IpAddr, u8)")]
pub struct Network(IpAddr, u8);

/// Reason why a text is no [`Network`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NetworkError {
    /// The address or the length is invalid.
    #[error("give an IP address without a port, such as 10.1.2.3, or a network, such as 10.1.0.0/16")]
    Invalid,
    /// The address has bits beyond the length. The field is its network.
    #[error("the address is not the first one of its network: give {0}, or the address without a length")]
    NotFirst(Network),
}

impl Network {
    /// Returns whether the address belongs to the network. An IPv4 address in the form of IPv6 counts as IPv4.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_ipv4() == self.0.is_ipv4() && first_address(address, self.1) == self.0
    }
}

fn bits_of(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Clears all bits of an address after the first `length`.
fn first_address(address: IpAddr, length: u8) -> IpAddr {
    match address {
        IpAddr::V4(v4) => {
            let rest = u32::MAX.checked_shr(length.into()).unwrap_or(0);
            IpAddr::V4((v4.to_bits() & !rest).into())
        }
        IpAddr::V6(v6) => {
            let rest = u128::MAX.checked_shr(length.into()).unwrap_or(0);
            IpAddr::V6((v6.to_bits() & !rest).into())
        }
    }
}

impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Network {
        let address = address.to_canonical();
        Network(address, bits_of(address))
    }
}

/// Creates a network from its first address and the number of its fixed bits.
impl TryFrom<(IpAddr, u8)> for Network {
    type Error = NetworkError;

    fn try_from((address, length): (IpAddr, u8)) -> Result<Network, NetworkError> {
        let free = bits_of(address).checked_sub(length);
        let address = address.to_canonical();
        let length = free.and_then(|free| bits_of(address).checked_sub(free));
        let length = length.ok_or(NetworkError::Invalid)?;
        match Network(first_address(address, length), length) {
            network if network.0 == address => Ok(network),
            network => Err(NetworkError::NotFirst(network)),
        }
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Network, NetworkError> {
        let parsed = |address: &str| address.parse::<IpAddr>().map_err(|_| NetworkError::Invalid);
        match text.split_once('/') {
            None => parsed(text).map(Network::from),
            Some((address, length)) => {
                let length: u8 = length.parse().map_err(|_| NetworkError::Invalid)?;
                Network::try_from((parsed(address)?, length))
            }
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 == bits_of(self.0) {
            true => write!(f, "{}", self.0),
            false => write!(f, "{}/{}", self.0, self.1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_has_one_form() {
        for (text, form) in [
            ("10.1.2.3/32", "10.1.2.3"),
            ("::ffff:10.1.2.3", "10.1.2.3"),
            ("::ffff:10.1.0.0/112", "10.1.0.0/16"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("FD00:0::/8", "fd00::/8"),
        ] {
            assert_eq!(text.parse::<Network>().unwrap().to_string(), form);
        }
        for text in [
            "",
            "host",
            "10.1.2.3:80",
            "10.0.0.0/33",
            "10.0.0.0/",
            "::/129",
            "::ffff:0.0.0.0/95",
        ] {
            assert_eq!(text.parse::<Network>(), Err(NetworkError::Invalid), "{text}");
        }
        let first = "10.1.0.0/16".parse().unwrap();
        assert_eq!(
            "10.1.2.3/16".parse::<Network>(),
            Err(NetworkError::NotFirst(first))
        );
        assert!(postcard::from_bytes::<Network>(&[0, 10, 1, 2, 3, 16]).is_err());
    }

    #[test]
    fn a_network_contains_its_addresses_and_no_others() {
        for (network, inside, outside) in [
            ("10.1.2.3", "::ffff:10.1.2.3", "10.1.2.2"),
            ("10.1.0.0/17", "10.1.127.255", "10.1.128.0"),
            ("0.0.0.0/0", "255.255.255.255", "::"),
            ("fd00::/8", "fdff::1", "fc00::"),
            ("::/0", "::1", "10.1.2.3"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{network}");
            assert!(!network.contains(outside.parse().unwrap()), "{network}");
        }
    }

    #[test]
    fn the_bytes_of_the_commands_never_change() {
        use crate::AdminCommand::{RemoveLimit, SetLimit};
        let limit = RateLimit {
            calls_per_second: Some(5),
            duration_ms: Some(7),
            ..RateLimit::new(LimitScope::Address("10.1.0.0/16".parse().unwrap()))
        };
        for (command, bytes) in [
            (SetLimit(limit), &[15, 1, 0, 10, 1, 0, 0, 16, 1, 5, 0, 1, 7][..]),
            (RemoveLimit(LimitScope::User("u".into())), &[16, 0, 1, b'u']),
            (RemoveLimit(LimitScope::Prefix("p".into())), &[16, 2, 1, b'p']),
        ] {
            assert_eq!(postcard::to_allocvec(&command).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(bytes), Ok(command.clone()));
            assert_eq!(crate::CheckedCommand::auth(command).cluster_version().0, 3);
        }
    }
}

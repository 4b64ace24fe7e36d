//! Connections of raftkv, plain or with TLS, for servers and clients.
//!
//! - [`TlsFiles`]: certificates, keys and authorities as PEM files, read again when they change.
//! - [`ServerTls`]: accepts connections of a node, and dials other nodes. [`ClientTls`]: dials nodes from
//!   clients.
//! - [`EtcdRules`]: the settings of etcd that select certificates.
//! - [`Stream`]: a plain or TLS connection with non-blocking reads and writes.
//! - [`Addresses`]: the addresses of a host, with concurrent connection attempts.
//! - [`names`]: lookups of host names, with the last good answer for each.
//! - [`HttpAnswer`]: the answer to a single HTTP/1 request.
//! - [`token`]: secrets that identify clients without a certificate.
//! - [`access_file`]: the syntax of the file that lists permissions and tokens.
//! - [`text`]: the encoding of the text files that users write.
//! - `session`: the part of TLS that needs no socket; received bytes go in, bytes to send come out.
//! - `encryption` (a feature): backups in the format of `age`.
//! - `mint` (a feature): creates certificates for clusters without their own certificate authority.
//!
//! [`Subject`] has the facts of a certificate from which the server decides who acts as a node.

pub mod access_file;
mod addresses;
mod authorities;
#[cfg(feature = "encryption")]
pub mod encryption;
mod error;
mod etcd_rules;
mod files;
mod holder;
mod http_answer;
#[cfg(feature = "mint")]
pub mod mint;
pub mod names;
mod pem;
mod provider;
mod read_size;
mod reload;
mod revocation;
mod session;
mod settings;
mod stand_in;
mod stream;
pub mod text;
pub mod token;

/// Items that only the crates of raftkv use.
pub mod internal {
    #[cfg(feature = "mint")]
    pub use crate::mint::list::RevocationList;
    pub use crate::stream::Detached;
}

pub use addresses::{Addresses, RESOLUTION_TIMEOUT};
pub use error::{HandshakeError, TlsError};
pub use etcd_rules::{Checks, EtcdRules, Holders};
pub use files::{FileStamp, TlsFiles};
pub use holder::{NodeUse, Signer, Subject, common_name};
pub use http_answer::HttpAnswer;
pub use read_size::ReadSize;
pub use reload::Reload;
pub use rustls::pki_types::CertificateDer;
pub use settings::{ClientCertificates, ClientTls, Peers, ServerTls};
pub use stream::{Flushed, Stream};

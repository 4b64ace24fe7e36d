//! Flags that select the certificates of nodes. They are no part of [`Flags`](super::Flags) and [`Config`],
//! because a new field would break the programs that construct those.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::{Config, ConfigError};

/// Certificates that identify nodes. The default is those of members and joining nodes.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "TLS")]
#[non_exhaustive]
pub struct NodeTrustFlags {
    /// Certificate authorities that sign only nodes (PEM), including --tls-cert. Certificates of --tls-ca are
    /// then never nodes.
    #[arg(long, value_name = "FILE")]
    pub tls_peer_ca: Option<PathBuf>,

    /// Common names in the certificates of all nodes, separated by commas; a final * matches any ending.
    /// Default: the certificates of members and joining nodes
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub tls_node_names: Vec<String>,
}

impl NodeTrustFlags {
    /// Refuses these flags on a node that checks no certificates.
    pub(crate) fn check(&self, config: &Config) -> Result<(), ConfigError> {
        let is_set = self.tls_peer_ca.is_some() || !self.tls_node_names.is_empty();
        match config.tls.as_ref().and_then(|tls| tls.files.authorities.as_ref()) {
            None if is_set => Err(ConfigError::NoAuthorityForNodes),
            _ => Ok(()),
        }
    }
}

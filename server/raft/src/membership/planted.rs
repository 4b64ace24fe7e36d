//! Wrong logic of the planted bugs in configurations.

use std::sync::Arc;

use super::{Configuration, Configurations};
use crate::Index;

impl Configurations {
    /// Replaces the configuration of the base, and keeps those of the old log.
    pub(super) fn reset_base(&mut self, configuration: Configuration) {
        self.base = (Index::FIRST, Arc::new(configuration));
    }
}

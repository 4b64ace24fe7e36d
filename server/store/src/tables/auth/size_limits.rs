//! The size limits of prefixes. One row has all of them. `apply/sizes.rs` enforces them.

use std::sync::Arc;

use raftkv_protocol::{AuthError, MAX_LIMITED_PREFIX_BYTES, MAX_SIZE_LIMITS, SizeLimit};

use super::{AuthState, SIZE_LIMITS, row};
use crate::base::Row;

impl AuthState {
    /// The size limits, ascending by prefix.
    #[must_use]
    pub fn size_limits(&self) -> &Arc<Vec<SizeLimit>> {
        &self.size_limits
    }

    /// The size limits with a new or replaced one.
    pub(super) fn size_limits_with(&self, limit: &SizeLimit) -> Result<Vec<SizeLimit>, AuthError> {
        if limit.prefix.len() > MAX_LIMITED_PREFIX_BYTES {
            let message =
                format!("the prefix of a size limit can have at most {MAX_LIMITED_PREFIX_BYTES} bytes");
            return Err(AuthError::Invalid(message));
        }
        let mut limits = self.size_limits.to_vec();
        match self.place_of_size_limit(&limit.prefix) {
            Ok(place) => limits[place] = limit.clone(),
            Err(place) if limits.len() < MAX_SIZE_LIMITS => limits.insert(place, limit.clone()),
            Err(_) => {
                let message =
                    format!("a cluster can have at most {MAX_SIZE_LIMITS} size limits: remove one first");
                return Err(AuthError::Invalid(message));
            }
        }
        Ok(limits)
    }

    /// The size limits without that of a prefix.
    pub(super) fn size_limits_without(&self, prefix: &[u8]) -> Result<Vec<SizeLimit>, AuthError> {
        let mut limits = self.size_limits.to_vec();
        let place = self.place_of_size_limit(prefix);
        limits.remove(place.map_err(|_| AuthError::SizeLimitNotFound)?);
        Ok(limits)
    }

    fn place_of_size_limit(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.size_limits
            .binary_search_by(|limit| limit.prefix[..].cmp(prefix))
    }

    pub(super) fn size_limits_row(&self) -> Row {
        let limits = Some(&*self.size_limits).filter(|limits| !limits.is_empty());
        row(SIZE_LIMITS, &[], limits)
    }
}

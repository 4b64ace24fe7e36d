//! Commands for users, roles, tokens, rate limits, quotas and certificates.

mod auth;
mod certificate;
mod limit;
mod quota;
mod token;

pub(crate) use auth::{AuthArguments, RoleArguments, UserArguments, WhoAmI};
pub(crate) use certificate::CertificateArguments;
pub(crate) use limit::LimitArguments;
pub(crate) use quota::QuotaArguments;
pub(crate) use token::TokenArguments;

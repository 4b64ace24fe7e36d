//! Commands that show and change the state of the cluster and its members.

mod cluster_version;
mod member;
mod scrub;
mod status;
mod top;

pub(crate) use cluster_version::ClusterVersionArguments;
pub(crate) use member::MemberArguments;
pub(crate) use scrub::ScrubArguments;
pub(crate) use status::Status;
pub(crate) use top::TopArguments;

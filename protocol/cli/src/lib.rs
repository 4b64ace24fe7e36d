//! Parts that the programs `server`, `kvctl` and `kvbench` share. They are no interface for other programs.

mod help;
mod password;
mod status;
mod wording;

pub use help::HelpLayout;
pub use password::password_doubt;
pub use status::{MemberDocument, RepairDocument, StatusDocument, lag_seconds};
pub use wording::{counted, escaped};

//! Parts that the programs `server`, `kvctl` and `kvbench` share. They are no interface for other programs.

mod help;
mod password;

pub use help::HelpLayout;
pub use password::password_doubt;

//! The members in the directories `raftkv.old.NUMBER`. A node founds no cluster beside them (R102).

use std::path::Path;

use raftkv_log::disk::RealDisk;
use raftkv_node::startup::members_in;
use raftkv_protocol::Member;

use super::steps;

/// The last members in each directory that was moved aside from `own`.
pub(in crate::commands) fn former_members(own: &Path) -> Vec<Member> {
    let names = own.parent().and_then(|outer| steps::names(outer).ok());
    let numbers = names.iter().flatten().filter_map(|name| {
        let (stem, number) = name.rsplit_once(".old.")?;
        (own.file_name()? == stem).then_some(number.parse::<u64>().ok()?)
    });
    let open = |number: u64| {
        let disk = RealDisk::open(&own.with_extension(format!("old.{number}")));
        disk.inspect_err(|error| tracing::warn!(%error, "failed to read the former members"))
            .ok()
    };
    numbers
        .filter_map(open)
        .flat_map(|disk| members_in(&disk, None))
        .collect()
}

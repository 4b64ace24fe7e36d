//! Defaults for a small volume, which the usual reserve and log would fill.

use std::path::Path;

use super::{Flags, default_data_dir};

/// Size of the smallest volume with the usual defaults.
const USUAL_MIB: u64 = 4096;

/// Reduces the defaults in proportion to the volume of the data directory.
pub(super) fn fit(flags: &mut Flags) {
    let directory = flags
        .data_dir
        .clone()
        .or_else(|| flags.id.as_deref().map(default_data_dir));
    if let Some(volume_mib) = directory.as_deref().and_then(volume_mib) {
        fit_to(volume_mib, flags);
    }
}

/// `None`: the size is unknown, or the file system has no limit of its own.
fn volume_mib(directory: &Path) -> Option<u64> {
    let volume = crate::system::volume_of(directory)?;
    (volume.f_blocks > 0).then(|| volume.f_blocks.saturating_mul(volume.f_frsize) >> 20)
}

fn fit_to(volume_mib: u64, flags: &mut Flags) {
    let Flags { storage, sources, .. } = flags;
    for (name, mib) in [
        ("disk-reserve-mib", &mut storage.disk_reserve_mib),
        ("log-segment-mib", &mut storage.log_segment_mib),
        ("log-tail-mib", &mut storage.log_tail_mib),
        // The log grows to a third more than this.
        ("overlay-mib", &mut storage.overlay_mib),
    ] {
        if volume_mib < USUAL_MIB && !sources.is_set(name) {
            *mib = (*mib * volume_mib / USUAL_MIB).max(1);
            let shown = sources.all.iter_mut().filter(|setting| setting.name == name);
            shown.for_each(|setting| setting.values = vec![mib.to_string().into()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Variables;

    #[test]
    fn only_the_defaults_shrink_and_only_on_a_small_volume() {
        for (volume_mib, flag, expected) in [
            (1 << 20, "--cache-mib=1", [512, 64, 64, 192]),
            (4096, "--cache-mib=1", [512, 64, 64, 192]),
            (512, "--cache-mib=1", [64, 8, 8, 24]),
            (512, "--disk-reserve-mib=512", [512, 8, 8, 24]),
            (16, "--cache-mib=1", [2, 1, 1, 1]),
        ] {
            // Without a name the node has no directory, so this machine's volume does not count.
            let mut read = Flags::read(vec!["server".into(), flag.into()], &Variables::new()).unwrap();
            fit_to(volume_mib, &mut read);
            let found = read.storage;
            let found = [
                found.disk_reserve_mib,
                found.log_segment_mib,
                found.log_tail_mib,
                found.overlay_mib,
            ];
            assert_eq!(found, expected, "{volume_mib} {flag}");
        }
    }
}

//! Runs the target that `FUZZ_TARGET` names with libFuzzer.
#![no_main]

mod targets;

use std::path::Path;
use std::sync::LazyLock;

use raftkv_log::disk::SimulatedDisk;
use raftkv_store::base::TwinBase;

use targets::Target;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET names a target");
    targets::named(&name)
});

/// Provides an empty store for a backup.
fn with_store(restore: impl FnOnce(TwinBase, SimulatedDisk)) {
    restore(TwinBase::new(), SimulatedDisk::new(1));
}

fn write_seeds() {
    if let Some(corpus) = std::env::var_os("FUZZ_CORPUS") {
        for (number, seed) in TARGET.seeds.iter().enumerate() {
            std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed)
                .expect("a writable corpus");
        }
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    (TARGET.check)(input);
});

//! Test that the product contains no planted bug.
//!
//! A planted bug is enabled by its name, so a binary that contains one also contains the name. The same
//! search must find the names in a binary with planted bugs. Otherwise it would prove nothing.

use std::path::Path;

use raftkv_tests::harness::Binaries;
use raftkv_tests::simulation::mutants;

/// Returns the binary as text. Names in it are preserved.
fn text_of(binary: &Path) -> String {
    let bytes = std::fs::read(binary).expect("a binary that can be read");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn product_holds_no_planted_bug_and_this_test_does() {
    let names: Vec<&str> = mutants::known().into_iter().map(|(name, _)| name).collect();
    assert!(names.len() >= 20, "{} planted bugs", names.len());
    let own = text_of(&std::env::current_exe().expect("this test's own binary"));
    let product = text_of(&Binaries::get().server);
    for name in &names {
        assert!(own.contains(name), "{name} must be in this binary");
        assert!(
            !product.contains(name),
            "{name} is in {}",
            Binaries::get().server.display()
        );
    }
    println!(
        "{} planted bugs, none of them in {}",
        names.len(),
        Binaries::get().server.display()
    );
}

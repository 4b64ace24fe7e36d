//! Hooks of the simulator: planted bugs (mutants), marks for situations that must occur, and forced rare
//! behaviour.
//!
//! Without [`HAS_HOOKS`] every hook is a constant that the compiler removes. So a release build of the server
//! can not contain a mutant; `packaging/build` checks that on the binary.
//!
//! Calls look like this: `mark("truncated")`, `if buggify("one entry per append") { .. }`. `names_in_sources` finds
//! them.
//!
//! # Planting a bug
//! `tests/planted/bugs.txt` describes each bug, and names its reproducers. `PLANTED_BUG=NAME` turns it on for a test.
//!
//! A planted bug takes one line at its site, so that the true rule reads as one piece. A test of the sources
//! allows these forms:
//!
//! | form | effect while the bug is on |
//! |---|---|
//! | `rule \|\| mutant(NAME)`, `rule && !mutant(NAME)` | The condition always holds, or never. |
//! | `planted!(NAME => action);` | The action runs. It can `return` before the true code. |
//! | `planted!(NAME => let x = wrong);` | The variable `x`, or a tuple of variables, gets a wrong value. |
//!
//! `planted!(NAME if condition => ..);` limits the bug to some cases. The code is correct without its
//! `planted!` lines, and a product build omits them. Wrong logic that does not fit into the line belongs in a
//! `planted.rs` beside or below the module, under `cfg(any(test, feature = "simulation"))`.

/// Plants a bug in one line; the documentation of `simulation` has the forms. The `cfg` refers to the calling crate, like that of its `planted.rs`.
#[doc(hidden)]
#[macro_export]
macro_rules! __planted {
    ($name:literal $(if $condition:expr)? => let $variable:tt = $wrong:expr) => {
        #[cfg(any(test, feature = "simulation"))]
        let $variable = if $crate::simulation::mutant($name) $(&& $condition)? { $wrong } else { $variable };
    };
    ($name:literal $(if $condition:expr)? => $action:expr) => {
        #[cfg(any(test, feature = "simulation"))]
        if $crate::simulation::mutant($name) $(&& $condition)? {
            $action;
        }
    };
}

pub use __planted as planted;

/// Whether the hooks work in this build.
pub const HAS_HOOKS: bool =
    cfg!(feature = "simulation") && (cfg!(debug_assertions) || !cfg!(feature = "release_without_hooks"));

#[cfg(feature = "simulation")]
mod active {
    use std::cell::RefCell;
    use std::collections::{BTreeMap, BTreeSet};
    use std::io;
    use std::path::Path;
    use std::sync::LazyLock;

    use super::HAS_HOOKS;

    #[derive(Default)]
    struct Hooks {
        mutant: Option<&'static str>,
        marks: BTreeMap<&'static str, u64>,
        buggify: Option<(fastrand::Rng, BTreeMap<&'static str, f64>)>,
    }

    /// The planted bug with which each thread begins, so that any test can run with any bug.
    static FIRST_MUTANT: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("PLANTED_BUG").ok());

    thread_local! {
        static HOOKS: RefCell<Hooks> = RefCell::new(Hooks {
            mutant: FIRST_MUTANT.as_deref(),
            ..Hooks::default()
        });
    }

    /// Returns whether the planted bug `name` is on in this thread.
    #[inline]
    #[must_use]
    pub fn mutant(name: &'static str) -> bool {
        HAS_HOOKS && is_on(name)
    }

    /// An inlined comparison would split the name, which `packaging/build` looks for in the program.
    #[inline(never)]
    fn is_on(name: &'static str) -> bool {
        HOOKS.with_borrow(|hooks| hooks.mutant == Some(name))
    }

    /// Turns one planted bug on, or all off, for this thread.
    pub fn set_mutant(name: Option<&'static str>) {
        HOOKS.with_borrow_mut(|hooks| hooks.mutant = name);
    }

    /// Counts an occurrence of the situation `name`.
    #[inline]
    pub fn mark(name: &'static str) {
        if HAS_HOOKS {
            count(name);
        }
    }

    fn count(name: &'static str) {
        HOOKS.with_borrow_mut(|hooks| *hooks.marks.entry(name).or_default() += 1);
    }

    /// All marks counted in this thread since the last call.
    #[must_use]
    pub fn take_marks() -> BTreeMap<&'static str, u64> {
        HOOKS.with_borrow_mut(|hooks| std::mem::take(&mut hooks.marks))
    }

    /// Returns whether to force the rare but legal behaviour `name` now. Each name has its own probability,
    /// drawn once per run.
    #[inline]
    #[must_use]
    pub fn buggify(name: &'static str) -> bool {
        HAS_HOOKS && draw(name)
    }

    fn draw(name: &'static str) -> bool {
        HOOKS.with_borrow_mut(|hooks| {
            let Some((rng, rates)) = &mut hooks.buggify else {
                return false;
            };
            let rate = *rates
                .entry(name)
                .or_insert_with(|| if rng.f64() < 0.5 { 0.0 } else { rng.f64() * 0.2 });
            rate > 0.0 && rng.f64() < rate
        })
    }

    /// Turns forced rare behaviour on with a seed, or off, for this thread.
    pub fn set_buggify(seed: Option<u64>) {
        HOOKS.with_borrow_mut(|hooks| {
            hooks.buggify = seed.map(|seed| (fastrand::Rng::with_seed(seed), BTreeMap::new()));
        });
    }

    /// Returns whether this thread forces rare behaviour, which only runs of the simulator do.
    #[inline]
    #[must_use]
    pub fn is_buggify_on() -> bool {
        HAS_HOOKS && HOOKS.with_borrow(|hooks| hooks.buggify.is_some())
    }

    /// Names in all calls of a `hook` (`mark` or `mutant`) in the sources below `folder`, except for tests.
    /// A use of `planted!` counts as a call of `mutant`.
    ///
    /// # Errors
    /// If the sources can not be read.
    #[expect(
        clippy::disallowed_methods,
        reason = "for tests of the hooks; never part of a run"
    )]
    pub fn names_in_sources(folder: &Path, hook: &str) -> io::Result<BTreeSet<String>> {
        let call = format!("{hook}(");
        let mut names = BTreeSet::new();
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| stem == "tests") {
                continue;
            }
            if path.is_dir() {
                names.append(&mut names_in_sources(&path, hook)?);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path)?.replace("planted!", "mutant");
                let calls = text.split(&call).skip(1);
                let arguments = calls.filter_map(|call| call.trim_start().strip_prefix('"'));
                names.extend(arguments.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
            }
        }
        Ok(names)
    }
}

#[cfg(feature = "simulation")]
pub use active::{
    buggify, is_buggify_on, mark, mutant, names_in_sources, set_buggify, set_mutant, take_marks,
};

/// Returns whether a planted bug is on: never in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
#[must_use]
pub const fn mutant(_name: &'static str) -> bool {
    false
}

/// Counts an occurrence of a situation; does nothing in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
pub const fn mark(_name: &'static str) {}

/// Returns whether to force rare behaviour: never in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
#[must_use]
pub const fn buggify(_name: &'static str) -> bool {
    false
}

/// Returns whether this thread forces rare behaviour: never in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
#[must_use]
pub const fn is_buggify_on() -> bool {
    false
}

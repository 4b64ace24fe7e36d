//! File system errors at each call of a start, an ingestion, a compaction or a collection: acknowledged data must exist
//! after a restart.
//!
//! The calls fail in a child process, by means of a library that is compiled here and preloaded.

use super::*;

const LIBRARY_SOURCE: &str = include_str!("failing_calls.c");
/// Environment variable: if set, tries every call with every error instead of a sample.
const ALL_CALLS: &str = "RAFTKV_TEST_BASE_ALL_CALLS";
const ROUNDS_BEFORE: u64 = 3;

const EIO: i32 = 5;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

/// Operation during which a call fails.
#[derive(Clone, Copy, Debug)]
enum Work {
    Start,
    Ingest,
    Compact,
    Collect,
}

fn ask(request: &str) -> std::io::Error {
    fs::File::open(format!("/fail-call/{request}")).expect_err("there is no such file")
}

/// Runs the operation on a copy of `template` while the call described by `fault` fails. Returns whether such
/// a call occurred.
fn work_with_a_fault(template: &Path, work: Work, fault: &str) -> bool {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("base");
    copy(template, &directory);
    fs::write(directory.join("tables/999"), "an unfinished table").unwrap();
    fs::write(directory.join("values/999"), "an unfinished value file").unwrap();
    let open = || LsmBase::open(&directory, &small_tables());
    let base = match work {
        Work::Start => None,
        Work::Ingest | Work::Compact | Work::Collect => Some(open().unwrap()),
    };
    // Only calls on this thread fail.
    let worker = || {
        ask(fault);
        let worked = match (work, &base) {
            (Work::Ingest, Some(base)) => ingest_round(base, ROUNDS_BEFORE + 1),
            (Work::Compact, Some(base)) => base.compact_step().map(|_| ()),
            (Work::Collect, Some(base)) => collect(base).map(|found| assert_ne!(found, Collection::NotDue)),
            _ => open().map(|_| ()),
        };
        (worked, ask("end").kind() == std::io::ErrorKind::AlreadyExists)
    };
    let (worked, has_failed) = thread::scope(|scope| scope.spawn(worker).join()).unwrap();
    let what = format!("{work:?}, {fault}: {worked:?}");
    assert!(has_failed || worked.is_ok(), "{what}, but no call failed");
    let mut acknowledged = ROUNDS_BEFORE + u64::from(matches!(work, Work::Ingest) && worked.is_ok());
    // A server continues after some errors, and the data that it acknowledges afterwards must be durable as
    // well.
    if let Some(base) = base {
        if ingest_round(&base, acknowledged + 1).is_ok() {
            acknowledged += 1;
        }
        while matches!(collect(&base), Ok(Collection::Done)) {}
        while matches!(base.compact_step(), Ok(CompactionStep::Done)) {}
    }
    let base = open().unwrap_or_else(|error| panic!("{what}: the next start fails: {error}"));
    let reached = last_round(&base);
    assert!(
        reached >= acknowledged,
        "{what}: {reached} of {acknowledged} rounds exist"
    );
    assert!(state_of(&base) == state_after(reached), "{what}");
    ingest_round(&base, reached + 1).unwrap();
    base.compact_all().unwrap();
    assert!(
        state_of(&base) == state_after(reached + 1),
        "{what}: after the next ingest"
    );
    has_failed
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// Does nothing except in a child process of [`an_error_at_any_call_loses_nothing_acknowledged`].
#[test]
fn child_whose_calls_fail() {
    let Some(template) = env::var_os(CHILD_DIRECTORY) else {
        return;
    };
    let template = Path::new(&template);
    let tries_all = env::var_os(ALL_CALLS).is_some();
    let errors = [EIO, EMFILE, ENOSPC];
    for work in [Work::Start, Work::Ingest, Work::Compact, Work::Collect] {
        assert!(work_with_a_fault(template, work, "rename"));
        let mut number = 1;
        let mut tried = 0;
        loop {
            let errors = match tries_all {
                true => &errors[..],
                false => &errors[tried % 3..][..1],
            };
            let fails = |error| work_with_a_fault(template, work, &format!("{number}/{error}"));
            if !errors.iter().all(fails) {
                break;
            }
            tried += 1;
            number += if tries_all { 1 } else { 1 + number / 12 };
        }
        assert!(tried > 20, "{work:?}: {tried} calls failed");
    }
    fs::write(template.with_extension("done"), "").unwrap();
}

#[test]
fn an_error_at_any_call_loses_nothing_acknowledged() {
    let parent = tempfile::tempdir().unwrap();
    let (template, library) = (parent.path().join("base"), parent.path().join("failing_calls.so"));
    let source = parent.path().join("failing_calls.c");
    fs::write(&source, LIBRARY_SOURCE).unwrap();
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .output()
        .expect("a C compiler; the allocator needs one as well");
    assert!(
        compiled.status.success(),
        "{}",
        String::from_utf8_lossy(&compiled.stderr)
    );
    let base = LsmBase::open(&template, &small_tables()).unwrap();
    for round in 1..=ROUNDS_BEFORE {
        ingest_round(&base, round).unwrap();
    }
    drop(base);
    let output = child("faults::child_whose_calls_fail", &template)
        .env("LD_PRELOAD", &library)
        .stdout(Stdio::piped())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    assert!(template.with_extension("done").exists(), "the child ran its test");
}

//! A test that each planted bug takes one line at its site. [`raftkv_raft::simulation`] has the forms.

use std::path::Path;

use super::{code_lines, is_of_name, sources};

/// The formatter leaves the line of a `planted!` as it is, however long.
const MAX_WIDTH: usize = 120;

const ONLY_FOR_TESTS: &str = r#"#[cfg(any(test, feature = "simulation"))]"#;

/// Returns whether the call of `mutant` between these texts only overrides the condition before it. Any other
/// call selects code, which then stands at the site too.
fn is_switch(before: &str, after: &str) -> bool {
    let is_whole = after
        .split_once("\")")
        .is_some_and(|(_, rest)| !rest.starts_with(" &&"));
    is_whole && (before.ends_with("|| ") || before.ends_with("&& !"))
}

/// The violation in a line of code, which follows the line `previous`.
fn problem(previous: &str, line: &str) -> Option<&'static str> {
    let code = line.trim();
    if code.contains("planted!") {
        let is_whole = code.starts_with("planted!(\"") && code.ends_with(");");
        let is_closed = code.matches(['(', '{']).count() == code.matches([')', '}']).count();
        let fits = is_whole && is_closed && line.len() <= MAX_WIDTH;
        return (!fits).then_some("move the wrong logic to a `planted.rs`, so that one line is enough");
    }
    if code == "mod planted;" && previous.trim() != ONLY_FOR_TESTS {
        return Some("a product build must omit this module");
    }
    let calls = line.match_indices("mutant(");
    calls
        .map(|(at, call)| (&line[..at], &line[at + call.len()..]))
        .any(|(before, after)| !before.ends_with(is_of_name) && !is_switch(before, after))
        .then_some("write `|| mutant(..)` or `&& !mutant(..)` after the true condition, or use `planted!`")
}

fn problems(text: &str) -> Vec<String> {
    let (mut previous, mut problems) = ("", Vec::new());
    for (number, line) in code_lines(text) {
        problems.extend(problem(previous, line).map(|problem| format!("{number}: {problem}")));
        previous = line;
    }
    problems
}

#[test]
fn a_planted_bug_takes_one_line_at_its_site() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    for folder in [
        "raft/src",
        "log/src",
        "store/src",
        "replica/src",
        "node/src",
        "src",
    ] {
        sources(&root.join(folder), &mut files);
    }
    // These files define the hooks and this test.
    let exempt = ["raft/src/simulation.rs", "src/layers.rs", "src/layers/planted.rs"];
    files.retain(|path| !exempt.iter().any(|file| *path == root.join(file)));
    files.sort();
    let mut reports = Vec::new();
    for path in files {
        let problems = problems(&std::fs::read_to_string(&path).unwrap());
        reports.extend(
            problems
                .iter()
                .map(|problem| format!("{}:{problem}", path.display())),
        );
    }
    assert!(reports.is_empty(), "\n{}\n", reports.join("\n"));
}

#[test]
fn a_planted_bug_of_several_lines_is_reported() {
    let too_wide = format!("planted!(\"bug\" => {}());", "x".repeat(MAX_WIDTH));
    for text in [
        "if mutant(\"bug\") {\n    return;\n}",
        "if !mutant(\"bug\") {\n    sync();\n}",
        "if is_late && mutant(\"bug\") {\n    return;\n}",
        "let next = match mutant(\"bug\") {\n    true => 0,\n    false => 1,\n};",
        "let is_early = mutant(\"bug\");",
        "is_due || mutant(\"bug\") && is_late",
        "is_due || mutant(\n    \"bug\",\n)",
        "planted!(\"bug\" => {\n    undo();\n});",
        "planted!(\"bug\" => { undo();\n    return });",
        too_wide.as_str(),
        "mod log;\nmod planted;",
    ] {
        assert_eq!(problems(text).len(), 1, "{text}");
    }
    let module = format!("{ONLY_FOR_TESTS}\nmod planted;");
    for text in [
        "if is_durable || mutant(\"bug\") {",
        "is_needed\n    && !mutant(\"bug\")",
        "planted!(\"bug\" if is_late => return None);",
        "planted!(\"bug\" => let next = planted::skip(next));",
        "set_mutant(None);",
        module.as_str(),
    ] {
        assert_eq!(problems(text), Vec::<String>::new(), "{text}");
    }
}

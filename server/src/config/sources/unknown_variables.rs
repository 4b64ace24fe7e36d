//! Variables that begin with `RAFTKV_` and name no setting.

use super::{SettingsError, Source, VARIABLE_PREFIX, Variables};

/// A name can have one typing error for this many of its letters, up to [`MAX_TYPING_ERRORS`].
const LETTERS_PER_ERROR: usize = 4;
const MAX_TYPING_ERRORS: usize = 2;

/// Returns the variables that are not among the `known` ones.
///
/// # Errors
/// For a near miss of a known variable. Ignoring it could leave a port open, or put the data elsewhere.
pub(super) fn find(known: &[String], variables: &Variables) -> Result<Vec<String>, SettingsError> {
    let mut unknown = Vec::new();
    for (name, value) in variables {
        let name = name.to_string_lossy().into_owned();
        if !name.starts_with(VARIABLE_PREFIX) || known.contains(&name) || is_foreign(&name) {
            continue;
        }
        if let Some(meant) = nearest(&name, known).filter(|_| !value.is_empty()) {
            return Err(SettingsError::Invalid {
                at: Source::Variable(name),
                problem: format!("there is no such setting: rename the variable to {meant}, or remove it"),
            });
        }
        unknown.push(name);
    }
    Ok(unknown)
}

/// Does another program set this variable? Kubernetes sets `NAME_PORT...` and `NAME_SERVICE_...` for each
/// service, and `kvctl lock` sets `RAFTKV_LOCK_...`.
pub(super) fn is_foreign(variable: &str) -> bool {
    variable
        .split('_')
        .any(|word| matches!(word, "PORT" | "SERVICE" | "LOCK"))
}

/// The known variable of which `name` is a near miss. etcd's names of files end in `_FILE`, and ours do not.
fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a String> {
    let typed = letters(name.strip_suffix("_FILE").unwrap_or(name));
    let misses = known.iter().filter_map(|variable| {
        let right = letters(variable);
        let errors = strsim::osa_distance(&typed, &right);
        (errors <= MAX_TYPING_ERRORS.min(right.len() / LETTERS_PER_ERROR)).then_some((errors, variable))
    });
    misses.min().map(|(_, variable)| variable)
}

/// The name of a variable in capitals, without its prefix and its separators.
fn letters(variable: &str) -> String {
    let name = variable.trim_start_matches(VARIABLE_PREFIX);
    name.replace(['_', '-', '.'], "").to_uppercase()
}

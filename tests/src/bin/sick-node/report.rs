//! Prints each cell when it has run, and at the end the tables of `bench/sick-node.md`.

use std::fmt::Write;

use raftkv_tests::sick_node::{Cell, Figures, Row, losses, persistent_losses};

use super::Outcome;

pub(crate) fn print_run(row: Row, number: usize, cells: &[Cell]) {
    // One write keeps the lines of rows apart that run at the same time.
    let mut text = String::new();
    for cell in cells {
        let lost = cell.losses(row);
        let word = if lost.is_empty() { "ok  " } else { "lost" };
        let _ = write!(text, "{word} {row} run {number} {}:", cell.column);
        if let Some((ours, theirs)) = &cell.compared {
            let _ = write!(text, " {ours} | etcd: {theirs}");
        }
        if let Some(bounded) = &cell.bounded {
            let _ = write!(text, " | once the node knew: {bounded}");
        }
        if !lost.is_empty() {
            let _ = write!(text, " | {lost:?} {:.300}", messages(cell).join("; "));
        }
        text.push('\n');
    }
    print!("{text}");
}

/// The first message of each kind that the client has got from raftkv.
fn messages(cell: &Cell) -> Vec<&str> {
    let mut messages = Vec::new();
    if let Some((ours, _)) = &cell.compared {
        messages.extend(
            ours.failures
                .first()
                .into_iter()
                .chain(ours.ended.values())
                .chain(&ours.lost_lease),
        );
    }
    if let Some(bounded) = &cell.bounded {
        messages.extend(bounded.failures.first().into_iter().chain(&bounded.lost_lock));
    }
    messages.into_iter().map(String::as_str).collect()
}

pub(crate) fn print_failures(outcome: &Outcome) {
    for runs in outcome.losing() {
        let lost = persistent_losses(runs, outcome.row);
        println!("FAILED {} {}: {lost:?}", outcome.row, runs[0].column);
    }
}

/// The sums are those of the first run, in which all clients take part.
pub(crate) fn print_tables(outcomes: &[Outcome]) {
    println!(
        "\n| row | cells | won | failed | failed calls | ended streams | lost leases | seconds away | retries |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for outcome in outcomes {
        let pairs = Vec::from_iter(outcome.cells.iter().filter_map(|runs| runs[0].compared.as_ref()));
        let is_won = |(ours, theirs): &&&(Figures, Figures)| {
            losses(ours, theirs).is_empty() && !losses(theirs, ours).is_empty()
        };
        let sums = |measure: fn(&Figures) -> usize| {
            let ours: usize = pairs.iter().map(|(ours, _)| measure(ours)).sum();
            let theirs: usize = pairs.iter().map(|(_, theirs)| measure(theirs)).sum();
            if pairs.is_empty() {
                String::new()
            } else {
                format!("{ours} : {theirs}")
            }
        };
        println!(
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            outcome.row,
            outcome.cells.len(),
            if pairs.is_empty() {
                String::new()
            } else {
                pairs.iter().filter(is_won).count().to_string()
            },
            outcome.losing().count(),
            sums(|figures| figures.failures.len()),
            sums(|figures| figures.ended.len()),
            sums(|figures| usize::from(figures.lost_lease.is_some())),
            sums(seconds_away),
            sums(|figures| figures.retries),
        );
    }
}

fn seconds_away(figures: &Figures) -> usize {
    let longest = figures.outage.max(figures.delay.unwrap_or_default());
    usize::try_from((longest.as_millis() + 500) / 1000).unwrap_or(usize::MAX)
}

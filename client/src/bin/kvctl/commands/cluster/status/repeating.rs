//! `kvctl status --wait` and `--watch`, which ask the nodes repeatedly.

use std::io::{self, IsTerminal};
use std::time::Duration;

use raftkv_client::{Member, RoleName};
use raftkv_protocol::Reason;
use tokio::time::{Instant, sleep};

use super::{NodeStatus, Survey, is_of_another};
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, CLEAR_SCREEN, Format, Printed, Reader, progress};
use crate::running::signals;

const WAIT_INTERVAL: Duration = Duration::from_millis(100);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time for a node's answer. Without it, the last survey would report healthy nodes as unreachable.
const MIN_ANSWER_TIME: Duration = Duration::from_secs(1);

/// Waits until the cluster is ready, and prints the last status.
pub(super) async fn wait(options: &Options, limit: Duration) -> Result<Outcome, CommandError> {
    let start = Instant::now();
    let bar = progress::activity("waiting until all members are ready");
    loop {
        let left = limit.saturating_sub(start.elapsed());
        let survey = Survey::take(options, left.max(MIN_ANSWER_TIME)).await?;
        let readiness = readiness(&survey);
        if readiness.is_ok() || start.elapsed() >= limit {
            let survey = survey.with_limits(options).await?;
            bar.finish_and_clear();
            output::write(&survey.formatted(options.output))?;
            survey.print_remarks(options.output);
            readiness.map_err(|reason| CommandError::NotReady { after: limit, reason })?;
            return Ok(Outcome::Done);
        }
        sleep(WAIT_INTERVAL).await;
    }
}

/// Checks that there is a leader, and that all members in its list are ready, without a backlog. Other endpoints do not count.
fn readiness(survey: &Survey) -> Result<(), String> {
    let answers = survey.nodes.iter().filter_map(|node| node.outcome.as_ref().ok());
    let answers: Vec<_> = answers
        .filter(|status| !is_of_another(status, survey.cluster))
        .collect();
    if answers.is_empty() {
        return Err(CommandError::NobodyAnswers.to_string());
    }
    let leaders = answers.iter().filter(|status| status.role == RoleName::Leader);
    let Some(leader) = leaders.max_by_key(|status| status.term) else {
        return Err(with_reason(
            "no leader answers".to_owned(),
            answers.first().copied(),
        ));
    };
    let is_ready = |member: &Member| {
        // During a replacement two members have one name, and the answer can be that of the old one.
        let is_replaced = leader
            .members
            .iter()
            .filter(|other| other.name == member.name)
            .count()
            > 1;
        !is_replaced
            && answers
                .iter()
                .any(|status| status.name == member.name && is_serving(status))
    };
    match leader.members.iter().find(|member| !is_ready(member)) {
        Some(member) => {
            let mut all = survey.nodes.iter().filter_map(|node| node.outcome.as_ref().ok());
            let status = all.find(|status| status.name == member.name);
            Err(with_reason(format!("{} is not ready", member.name), status))
        }
        None => Ok(()),
    }
}

/// A leader stays ready with a backlog, so that a load balancer keeps one node.
fn is_serving(status: &NodeStatus) -> bool {
    let remark = status.not_ready_because.as_deref();
    status.ready && !remark.is_some_and(|remark| Reason::Backlog.is_stated_by(remark))
}

/// Adds the explanation of a node that is not ready.
fn with_reason(problem: String, status: Option<&NodeStatus>) -> String {
    let unready = status.filter(|status| !is_serving(status));
    match unready.and_then(|status| Some((&status.name, status.not_ready_because.as_ref()?))) {
        Some((name, reason)) => format!("{problem}; {name} says: {reason}"),
        None => problem,
    }
}

/// Prints the status whenever it has changed, until the program is interrupted.
pub(super) async fn watch(options: &Options) -> Result<Outcome, CommandError> {
    tokio::select! {
        biased;
        heard = signals::interrupt() => heard.map(|()| Outcome::Done).map_err(CommandError::Runtime),
        ended = print_changes(options) => ended,
    }
}

async fn print_changes(options: &Options) -> Result<Outcome, CommandError> {
    let (mut printed, mut last) = (Printed::default(), Vec::new());
    let mut survey = Survey::take(options, options.timeout).await?;
    loop {
        let current = survey.without_ages(options.output);
        if current != last {
            survey = survey.with_limits(options).await?;
            match options.output {
                Format::Json => {}
                _ if io::stdout().is_terminal() => printed.push(CLEAR_SCREEN),
                _ if last.is_empty() => {}
                _ => printed.push(b"\n"),
            }
            printed.push(&survey.formatted(options.output));
            if printed.write()? == Reader::Gone {
                return Ok(Outcome::Done);
            }
            survey.print_remarks(options.output);
            last = current;
        }
        sleep(WATCH_INTERVAL).await;
        survey = Survey::take_knowing(options, options.timeout, survey.members).await?;
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Revision;

    use super::*;

    #[test]
    fn a_ready_leader_is_waited_for_only_if_it_has_a_backlog() {
        let leader = |remark: String| NodeStatus {
            name: "n1".into(),
            role: RoleName::Leader,
            leader: Some("n1".into()),
            term: 1,
            commit_index: 9,
            applied_index: 2,
            revision: Revision(1),
            cluster: None,
            version: String::new(),
            members: Vec::new(),
            ready: true,
            not_ready_because: Some(remark),
        };
        assert!(is_serving(&leader("it is overloaded".to_owned())));
        assert_eq!(
            with_reason(
                "n1 is not ready".to_owned(),
                Some(&leader("it has a backlog: 3 s".to_owned()))
            ),
            "n1 is not ready; n1 says: it has a backlog: 3 s"
        );
    }
}

//! `/v1/scrub`: starts the consistency check, in which the members compare their data, and returns its state.

use axum::extract::Extension;
use raftkv_protocol::{Answer, Request, ScrubCommand, ScrubPass, ScrubState};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::{self, Agreed, CheckedFiles, Differing, Nullable, Scrub};

pub(super) async fn start(Extension(api): Shared) -> Outcome {
    api.scrub(ScrubCommand::Start).await
}

pub(super) async fn status(Extension(api): Shared) -> Outcome {
    api.scrub(ScrubCommand::Status).await
}

impl Api {
    async fn scrub(&self, command: ScrubCommand) -> Outcome {
        match self.ask(Request::Scrub(command)).await? {
            (header, Answer::Scrub(state)) => Ok(answer::json(&header, &body(&state))),
            (_, other) => Err(unexpected(&other)),
        }
    }
}

fn body(state: &ScrubState) -> Scrub<'_> {
    let differing = state.differing.iter().map(|member| Differing {
        id: &member.name,
        since_index: member.since_index,
        keys: Nullable(member.keys.as_deref()),
    });
    Scrub {
        pass: Nullable(state.pass.as_ref().map(pass)),
        differing: differing.collect(),
        quarantine: Nullable(state.quarantine.as_deref()),
        files: Nullable(state.files.as_ref().map(|files| CheckedFiles {
            checked_ms_ago: files.ms_ago,
            bytes: files.bytes,
            damage: &files.damage,
        })),
    }
}

fn pass(pass: &ScrubPass) -> documents::ScrubPass<'_> {
    let agreed = pass.agreed.iter();
    documents::ScrubPass {
        first_index: pass.first_index,
        last_index: pass.last_index,
        began_ms_ago: pass.began_ms_ago,
        ended_ms_ago: pass.ended_ms_ago,
        pieces: pass.pieces,
        left_out: pass.left_out,
        keys: pass.keys,
        bytes: pass.bytes,
        agreed: agreed
            .map(|(id, pieces)| Agreed { id, pieces: *pieces })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::DifferingMember;

    use super::super::documents::tests::json;
    use super::*;

    #[test]
    fn a_node_that_has_seen_no_pass_says_so() {
        assert_eq!(
            json(&body(&ScrubState::default())),
            r#"{"pass":null,"differing":[],"quarantine":null,"files":null}"#
        );
    }

    #[test]
    fn a_pass_reports_who_agreed_and_who_differs() {
        let pass = ScrubPass {
            first_index: 5,
            last_index: 7,
            began_ms_ago: 20,
            ended_ms_ago: None,
            pieces: 2,
            left_out: 1,
            keys: 10,
            bytes: 99,
            agreed: vec![("n2".into(), 2)],
        };
        let differing = DifferingMember {
            name: "n3".into(),
            since_index: 6,
            keys: Some("all".to_owned()),
        };
        let state = ScrubState {
            pass: Some(pass),
            differing: vec![differing],
            quarantine: None,
            files: Some(raftkv_protocol::CheckedFiles {
                ms_ago: 3,
                bytes: 4,
                damage: vec!["rot".to_owned()],
            }),
        };
        assert_eq!(
            json(&body(&state)),
            r#"{"pass":{"first_index":5,"last_index":7,"began_ms_ago":20,"pieces":2,"left_out":1,"keys":10,"bytes":99,"agreed":[{"id":"n2","pieces":2}]},"differing":[{"id":"n3","since_index":6,"keys":"all"}],"quarantine":null,"files":{"checked_ms_ago":3,"bytes":4,"damage":["rot"]}}"#
        );
    }
}

//! Requests for pages from several clients at once.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::{Consistency, Request, Response};

use super::{Cluster, get};
use crate::client::ClientKey;
use crate::internal::ReadOptions;
use crate::replica::{Hop, Input, Output, Token};

impl Cluster {
    /// Sends one get for all keys.
    pub(in crate::replica::tests) fn ask_keys(&mut self, machine: usize, keys: &[String]) -> Token {
        let further = keys[1..].iter().map(|key| key.clone().into()).collect();
        self.next_read.further_keys = Some(further);
        self.ask(machine, get(&keys[0], Consistency::Linearizable))
    }

    /// Sends a local read for each client in one batch, and reads one page per millisecond. Returns the clients in
    /// the order of their answers.
    pub(in crate::replica::tests) fn read_as(
        &mut self,
        clients: &[ClientKey],
        request: &Request,
    ) -> Vec<(ClientKey, Response)> {
        let machine = &mut self.machines[0];
        let node = machine.node.as_mut().expect("the node is up");
        for (token, client) in (0..).map(Token).zip(clients) {
            let event = Input::Request {
                token,
                request: request.clone(),
                hop: Hop::First,
                deadline: self.now.after(Duration::from_secs(5)),
                read: ReadOptions {
                    client: client.clone(),
                    further_keys: None,
                },
            };
            node.handle(self.now, event);
        }
        let (mut answers, mut jobs, mut effects) = (Vec::new(), VecDeque::new(), Vec::new());
        loop {
            node.poll(self.now, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Output::ReadPage { job, .. } => jobs.push_back(*job),
                    Output::Answer { token, response } => {
                        answers.push((clients[token.0 as usize].clone(), response));
                    }
                    _ => {}
                }
            }
            let Some(job) = jobs.pop_front() else {
                return answers;
            };
            self.now = self.now.after(Duration::from_millis(1));
            node.handle(
                self.now,
                machine.disk.files.read_page(&machine.disk.pages, job).unwrap(),
            );
        }
    }
}

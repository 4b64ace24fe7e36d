//! Each round has a history on keys of its own, which must be linearizable. Its last values must stay: on each node, for a
//! watch that lasts the whole run, and in the archive.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_client::Mirror;
use raftkv_tests::harness::Deadline;
use raftkv_tests::linearizability::{Action, ClientId, Outcome, StepLimit, check};
use raftkv_tests::workload::{Ended, Interface, Keys, Mix, NativeInterface, Plan, Workload};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::Result;
use crate::site::{ARCHIVER, PATIENCE, Site, patiently};

const PREFIX: &str = "checked/";
const CLIENTS: u32 = 6;
const KEYS: u64 = 20;

/// Number of answers at full speed, before a fault and after it.
pub(crate) const BURST: u64 = 2000;

type Values = BTreeMap<String, String>;

/// A client that puts the prefix of its round before each key.
struct OfRound(usize, NativeInterface);

impl Interface for OfRound {
    fn execute(&mut self, key: &Bytes, action: &Action) -> Ended {
        self.1.execute(&in_round(self.0, key).into(), action)
    }
}

fn in_round(round: usize, key: &[u8]) -> String {
    format!("{PREFIX}{round}/{}", text(key))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) struct Checks {
    seed: u64,
    /// The values that the rounds so far have left.
    expected: Values,
    mirror: Mirror,
    /// Runs the watch of the mirror.
    _runtime: Runtime,
}

impl Checks {
    pub(crate) fn new(site: &Site, seed: u64) -> Result<Checks> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        Ok(Checks {
            seed,
            expected: Values::new(),
            mirror: runtime.block_on(site.client()?.mirror(PREFIX))?,
            _runtime: runtime,
        })
    }

    pub(crate) fn start_clients(&self, site: &Site, round: usize) -> Result<Workload> {
        let plan = Plan {
            clients: CLIENTS,
            keys: Keys::Shared(KEYS),
            mix: Mix::EVERYTHING,
            value_bytes: 2000,
            seed: self.seed.wrapping_add(round as u64),
        };
        let clients: Vec<_> = (0..CLIENTS).map(|_| site.client()).collect::<Result<_>>()?;
        let open = |id: ClientId| NativeInterface::of(clients[id.0 as usize].clone());
        Ok(Workload::start(plan, |id| {
            vec![Box::new(OfRound(round, open(id)))]
        }))
    }

    /// Checks the history of a round, and all values so far. Returns the number of checked operations.
    pub(crate) fn end_round(&mut self, site: &Site, round: usize, clients: Workload) -> Result<usize> {
        clients.wait_for_answers(BURST, Deadline::after(PATIENCE));
        let recorder = clients.finish();
        let mut reader = OfRound(round, NativeInterface::of(site.client()?));
        for key in (0..KEYS).map(|number| Bytes::from(format!("key{number}"))) {
            let id = recorder.invoke(ClientId(CLIENTS), key.clone(), Action::Get);
            let outcome = patiently(|| match reader.execute(&key, &Action::Get) {
                Ended::Answered(outcome) => Ok(outcome),
                _ => Err("the cluster answers no read".into()),
            })?;
            if let Outcome::Found { value, .. } = &outcome {
                self.expected.insert(in_round(round, &key), text(value));
            }
            recorder.answered(id, outcome);
        }
        let history = recorder.history();
        check(&history, StepLimit::default()).into_result()?;
        for node in 0..ARCHIVER {
            let line = format!(
                "export --prefix {PREFIX} --consistency stale --endpoints {}",
                site.address(node, 0)
            );
            patiently(|| {
                compare(
                    &site.machine(node).name,
                    &self.expected,
                    &exported(&site.admin(&line)?)?,
                )
            })?;
        }
        patiently(|| {
            let view = self.mirror.current()?;
            let records = view
                .records()
                .iter()
                .map(|(key, record)| (text(key), text(&record.value)));
            compare("the watch", &self.expected, &records.collect())
        })?;
        Ok(history.operations().len())
    }

    /// Checks all files of the archive, and that it restores the expected values.
    pub(crate) fn check_archive(&self, site: &mut Site) -> Result<()> {
        let extract = format!("./kvctl archive extract data - --prefix {PREFIX} --temp-dir .");
        patiently(|| {
            compare(
                "the archive",
                &self.expected,
                &exported(&site.machine(ARCHIVER).run(&extract)?)?,
            )
        })?;
        site.take(ARCHIVER)?.stop()?;
        site.machine(ARCHIVER)
            .run("./kvctl archive verify data")
            .map(drop)
    }
}

/// The values in the output of `kvctl export`.
fn exported(lines: &str) -> Result<Values> {
    let mut values = Values::new();
    for line in lines.lines() {
        let record: Value = serde_json::from_str(line)?;
        if let (Some(key), Some(value)) = (record["key"].as_str(), record["value"].as_str()) {
            values.insert(key.to_owned(), value.to_owned());
        }
    }
    Ok(values)
}

fn compare(holder: &str, expected: &Values, found: &Values) -> Result<()> {
    let differs = |key: &&String| expected.get(*key) != found.get(*key);
    let Some(key) = expected.keys().chain(found.keys()).find(differs) else {
        return Ok(());
    };
    let [found, expected] = [found, expected].map(|values| values.get(key).map_or("nothing", String::as_str));
    Err(format!("{holder} has {found:.40} for the key {key}, and should have {expected:.40}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_a_changed_and_a_returned_key_are_reported() {
        let values = |lines| exported(lines).expect("JSON");
        let expected = values("{\"key\":\"a\",\"value\":\"1\"}\n{\"end\":{\"keys\":1}}");
        assert!(compare("node1", &expected, &expected).is_ok());
        for (found, message) in [
            ("", "node1 has nothing for the key a, and should have 1"),
            (
                r#"{"key":"a","value":"2"}"#,
                "node1 has 2 for the key a, and should have 1",
            ),
            (
                "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"3\"}",
                "node1 has 3 for the key b, and should have nothing",
            ),
        ] {
            let error = compare("node1", &expected, &values(found)).expect_err("they differ");
            assert_eq!(error.to_string(), message);
        }
    }
}

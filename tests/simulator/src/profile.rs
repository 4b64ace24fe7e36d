//! Profiles: runs that are aimed at one situation.
//!
//! A rare situation is the product of many independent draws. A profile fixes those draws, leaves out the loads that do
//! not matter, and shortens the run. The seed still decides everything else, so a profile does not depend on one order
//! of messages. `tests/planted/profiles.toml` has all profiles, and its keys are the fields of [`Profile`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

use super::fault::FaultKind;
use super::plan::{Ending, Plan};
use super::random::{Stream, stream};
use super::run::{Options, Outcome, run};
use super::schedule::{Action, Scenario, Step};

/// The draws that a run does not leave to its seed. The default fixes nothing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// A file of `tests/schedules`. The seed then decides only delays and other details of the world.
    schedule: Option<String>,
    pub(super) nodes: Option<usize>,
    pub(super) length_us: Option<u64>,
    pub(super) ending: Option<Ending>,
    pub(super) kinds: Option<Vec<FaultKind>>,
    /// The rate of each of these kinds.
    pub(super) per_minute: Option<u64>,
    /// The optional parts of the run. All others are left out.
    with: Option<Vec<Part>>,
    /// Fields of the [`Plan`], which replace the drawn ones.
    plan: Option<Value>,
    /// Further steps.
    steps: Vec<Series>,
    /// See [`Profile::one_in`].
    one_in: Option<u64>,
}

/// A load or a fault that only some runs have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Part {
    Accusation,
    Archive,
    Backups,
    Buggify,
    Busy,
    ColdDamage,
    Connections,
    Crossing,
    Damage,
    Disasters,
    Flood,
    Hang,
    History,
    Holder,
    Holds,
    Imports,
    Impostor,
    Limits,
    LongLease,
    LostFiles,
    Operators,
    ReadOutages,
    Replay,
    Scrubs,
    Short,
    StalledLink,
    Strikes,
    Tenants,
    TimedFlood,
    UnequalTimeouts,
    Upgrades,
    Users,
    Variety,
    Visitors,
    Watchers,
}

/// A step that can repeat.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Series {
    at_us: u64,
    /// The interval of repetitions, until the end of the run.
    every_us: Option<usize>,
    /// Each step is late by a random time up to this one.
    #[serde(default)]
    within_us: u64,
    #[serde(rename = "do")]
    action: Action,
}

/// Returns the path of a file below `tests`.
pub(super) fn in_tests(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(file)
}

impl Profile {
    /// Reads all profiles. One with the key `like` begins with the fields of the profile that it names.
    ///
    /// # Errors
    /// Names the profile and the field that is wrong.
    pub fn all() -> Result<BTreeMap<String, Profile>, String> {
        let path = in_tests("planted/profiles.toml");
        let text = std::fs::read_to_string(&path).map_err(|error| error.to_string());
        let profiles = text.and_then(|text| Profile::parse(&text));
        profiles.map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Like [`Profile::all`], for this text.
    ///
    /// # Errors
    /// Names the profile and the field that is wrong.
    pub fn parse(text: &str) -> Result<BTreeMap<String, Profile>, String> {
        let tables: BTreeMap<String, Value> = toml::from_str(text).map_err(|error| error.to_string())?;
        let parse = |name: &String| {
            let profile = Profile::deserialize(inherited(&tables, name, tables.len())?);
            let profile = profile.map_err(|error| error.to_string())?;
            profile.scenario(0).map(|_| (name.clone(), profile))
        };
        let named = |name| parse(name).map_err(|error| format!("profile {name}: {error}"));
        tables.keys().map(named).collect()
    }

    /// Returns the scenario of a seed.
    ///
    /// # Errors
    /// If the schedule cannot be read, or `plan` does not fit a plan.
    pub fn scenario(&self, seed: u64) -> Result<Scenario, String> {
        let mut scenario = match &self.schedule {
            Some(file) => {
                let saved = Scenario::load(&in_tests("schedules").join(file));
                let Scenario { plan, steps } = saved.map_err(|error| error.to_string())?;
                let plan = self.changed(Plan { seed, ..plan })?;
                Scenario { plan, steps }
            }
            None => Scenario::from_plan(self.changed(Plan::draw(seed, self))?, self),
        };
        let rng = &mut stream(seed, Stream::Profile, 0);
        for series in &self.steps {
            let times = series.at_us..scenario.plan.length_us;
            let times = times.step_by(series.every_us.unwrap_or(usize::MAX).max(1));
            scenario.steps.extend(times.map(|at_us| Step {
                at_us: at_us + rng.u64(..=series.within_us),
                action: series.action.clone(),
            }));
        }
        scenario.steps.sort_by_key(|step| step.at_us);
        Ok(scenario)
    }

    /// Runs a seed.
    ///
    /// # Panics
    /// If the schedule has become unreadable since [`Profile::all`].
    #[must_use]
    pub fn run(&self, seed: u64, options: Options) -> Outcome {
        run(&self.scenario(seed).expect("the profile was checked"), options)
    }

    /// Returns N if at least one in N seeds must find each planted bug of this profile.
    #[must_use]
    pub fn one_in(&self) -> u64 {
        self.one_in.unwrap_or(5)
    }

    /// Returns whether a run has a part: as drawn, unless the profile lists the parts.
    pub(super) fn has(&self, part: Part, is_drawn: bool) -> bool {
        self.with.as_ref().map_or(is_drawn, |parts| parts.contains(&part))
    }

    fn changed(&self, plan: Plan) -> Result<Plan, String> {
        let Some(changes) = &self.plan else {
            return Ok(plan);
        };
        let mut fields = serde_json::to_value(plan).expect("plain data always encodes");
        if let Some(field) = unknown_field(changes, &fields) {
            return Err(format!("a plan has no field {field}"));
        }
        merge(&mut fields, changes);
        Plan::deserialize(fields).map_err(|error| format!("plan: {error}"))
    }
}

/// Returns the fields of a profile, on top of those of its `like`. `depth` ends a circle.
fn inherited(tables: &BTreeMap<String, Value>, name: &str, depth: usize) -> Result<Value, String> {
    let mut own = tables
        .get(name)
        .ok_or(format!("there is no profile {name}"))?
        .clone();
    let Some(like) = own.as_object_mut().and_then(|own| own.remove("like")) else {
        return Ok(own);
    };
    let depth = depth.checked_sub(1).ok_or("`like` leads in a circle")?;
    let mut fields = inherited(tables, like.as_str().ok_or("`like` must be a name")?, depth)?;
    merge(&mut fields, &own);
    Ok(fields)
}

fn merge(fields: &mut Value, changes: &Value) {
    match (fields, changes) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (name, change) in changes {
                merge(fields.entry(name).or_insert(Value::Null), change);
            }
        }
        (value, change) => *value = change.clone(),
    }
}

/// A plan ignores unknown fields, so a misspelt change would have no effect.
pub(super) fn unknown_field(changes: &Value, fields: &Value) -> Option<String> {
    let fields = fields.as_object()?;
    changes
        .as_object()?
        .iter()
        .find_map(|(name, change)| match fields.get(name) {
            Some(inner) => unknown_field(change, inner).map(|rest| format!("{name}.{rest}")),
            None => Some(name.clone()),
        })
}

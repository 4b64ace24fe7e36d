//! The columns of the matrix: which program runs in which row, and with which addresses.

use std::fmt;

use clap::ValueEnum;

use super::rows::{Fault, Part, Row};
use crate::outages::Victim;

/// A program in `tests/sick-node/columns/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Client {
    /// etcd's Go client.
    Go,
    /// `etcdctl lock`, `elect`, `watch` and `put`.
    Etcdctl,
    /// The classes with which Patroni uses etcd.
    Patroni,
    /// The Python package for etcd's JSON gateway.
    Etcd3gw,
    /// The Python package `etcd3`, which uses gRPC.
    PythonEtcd3,
    /// The npm package `etcd3`.
    NodeEtcd3,
    /// The crate `etcd-client`.
    RustEtcdClient,
    /// Kubernetes' API server.
    KubeApiserver,
    /// Our command line.
    Kvctl,
    /// Our library for Python.
    Python,
    /// Our library for Rust.
    Rust,
    /// Our library for TypeScript.
    Typescript,
}

impl Client {
    /// Returns whether it speaks one of our own protocols, so that it cannot run against etcd.
    #[must_use]
    pub fn is_ours(self) -> bool {
        matches!(
            self,
            Client::Kvctl | Client::Python | Client::Rust | Client::Typescript
        )
    }

    /// Returns whether it watches the keys of the driver. An API server sees only its own objects.
    pub(super) fn watches(self) -> bool {
        self != Client::KubeApiserver
    }
}

/// The way from a client to the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It has only the address of the patient.
    Patient,
    /// It has only the address of a follower, while the leader is the patient.
    Bystander,
    /// It has the address of each node, and begins at the patient.
    AllNodes,
    /// It has only the address of the balancer.
    Balancer,
}

/// A client with its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    /// The program.
    pub client: Client,
    /// Its addresses.
    pub route: Route,
}

impl Column {
    /// The columns that have a cell in this row.
    #[must_use]
    pub fn all_in(row: Row) -> Vec<Column> {
        let routes = [Route::Patient, Route::Bystander, Route::AllNodes, Route::Balancer];
        let with_routes = |&client| routes.map(|route| Column { client, route });
        let all = Client::value_variants().iter().flat_map(with_routes);
        all.filter(|column| column.is_compared_in(row) || column.is_bounded_in(row))
            .collect()
    }

    /// Returns whether the cell must be no worse than with etcd.
    #[must_use]
    pub fn is_compared_in(self, row: Row) -> bool {
        let has_route = match self.route {
            // Nothing can help a client whose only node is gone for good.
            Route::Patient => row.length().is_some(),
            Route::Bystander => row.victim == Victim::Leader,
            Route::AllNodes => !matches!(self.client, Client::Etcd3gw | Client::PythonEtcd3),
            Route::Balancer => self.client == Client::Go,
        };
        // An API server takes more CPU than all other clients together.
        let is_affordable = self.client != Client::KubeApiserver
            || (row.part == Part::Short && row.victim == Victim::Follower && self.route == Route::Patient);
        row.fault.exists_in_etcd() && !self.client.is_ours() && has_route && is_affordable
    }

    /// The cell fails if it loses in the same way in so many runs in a row. A client with all addresses picks a node for each
    /// call, and Node's draws pauses of up to 30 s. Such a client loses some runs even against an equal store.
    #[must_use]
    pub fn runs_to_fail(self) -> usize {
        let depends_on_chance = self.route == Route::AllNodes || self.client == Client::NodeEtcd3;
        if depends_on_chance && !self.client.is_ours() {
            8
        } else {
            3
        }
    }

    /// Returns whether the client must not notice the patient, once that knows its state.
    #[must_use]
    pub fn is_bounded_in(self, row: Row) -> bool {
        // A node without a leader keeps the clients of etcd's API, as etcd does.
        let can_move = self.client.is_ours() || (self.client == Client::Go && row.fault != Fault::CutOff);
        row.has_bounds() && can_move && matches!(self.route, Route::AllNodes | Route::Balancer)
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no client is hidden").get_name())
    }
}

/// A name such as `go.all`.
impl fmt::Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let route = match self.route {
            Route::Patient => "patient",
            Route::Bystander => "bystander",
            Route::AllNodes => "all",
            Route::Balancer => "balancer",
        };
        write!(f, "{}.{route}", self.client)
    }
}

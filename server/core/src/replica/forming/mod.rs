//! How does a node without a log become a member? It founds a cluster with its peers, or a member admits it.
//!
//! ```text
//! Bootstrapping ─(all listed peers agree, this node has the smallest name)─► Creating ─(LogCreated)─► Formed
//!    ├──────(Bootstrap: bootstrap entry of a member, which lists this node)─────►┤
//!    └──────(Admit: admission to a running cluster, after a join request)───────►┘
//! ```
//! ```text
//! message           from -> to                 when                                  reply
//! Introduce         new node -> --peers        every 200 ms until it has a log       Introduce, Bootstrap or Admit
//! Bootstrap         bootstrapping node -> all  once the bootstrap entry is durable   none: creates its log
//! JoinRequest       new node -> member         every 200 ms with --join              Introduce, Bootstrap or Admit
//! JoinRequest       member -> leader           relays a join request                 Admit, to the new node
//! Admit             leader -> new node         its configuration entry is committed  none: creates its log
//! Present           member -> members          address and incarnation, every 2 s    MembershipStatus
//! MembershipStatus  member -> member           welcome, duplicate or removed         none
//! Room              member -> members          state of the disk, every 2 s          none
//! Version           new node -> any            before Introduce and JoinRequest      none
//! Version           member -> members          before the version is raised          Version
//! ```
//!
//! ```text
//! bootstrapping.rs  a node without a log
//! bootstrap.rs      the bootstrap entry
//! rejoin.rs         the return of a node that has lost its log
//! hold_release.rs   the end of the hold after an import, when enough members have the data
//! ```

pub(super) mod bootstrap;
pub(super) mod bootstrapping;
pub(super) mod hold_release;
pub(super) mod rejoin;

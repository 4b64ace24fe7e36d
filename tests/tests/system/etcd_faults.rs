//! etcd clients under faults.

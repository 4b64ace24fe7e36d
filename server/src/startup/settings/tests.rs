use std::time::Duration;

use super::*;
use crate::config::Variables;

/// These include all whose defaults depend on the machine or can give way.
const GIVEN: [(&str, &str); 14] = [
    ("id", "node2"),
    ("data-dir", "/var/lib/node2"),
    ("http", ":8080"),
    ("join", "127.0.0.1:7001"),
    ("access", "/etc/access"),
    ("request-timeout-ms", "700"),
    ("overlay-mib", "3"),
    ("cache-mib", "4"),
    ("history-seconds", "5"),
    ("history-events", "6"),
    ("history-mib", "7"),
    ("log-tail-mib", "8"),
    ("log-segment-mib", "9"),
    ("disk-reserve-mib", "10"),
];

fn read(line: &str, variables: &Variables) -> ServerSettings {
    let flags = Flags::read(line.split(' ').map(Into::into).collect(), variables).unwrap();
    ServerSettings::new(&flags).unwrap()
}

#[test]
fn flags_variables_and_a_file_give_the_same_settings() {
    let flags = GIVEN.map(|(name, value)| format!("--{name}={value}"));
    let line = format!("server {}", flags.join(" "));
    let of_flags = read(&line, &Variables::new());
    assert_eq!(of_flags.storage.reserve_bytes, 10 << 20);
    assert_eq!(of_flags.replica.store.cache_bytes, 4 << 20);
    assert_eq!(
        of_flags.requests.bounds.request_timeout,
        Duration::from_millis(700)
    );
    assert_eq!(of_flags.network.access_file, Some("/etc/access".into()));

    let variable = |name: &str| format!("RAFTKV_{}", name.to_uppercase().replace('-', "_"));
    let variables = GIVEN.map(|(name, value)| (variable(name).into(), value.into()));
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines = GIVEN.map(|(name, value)| format!("{name} = '{value}'\n"));
    std::fs::write(&file, lines.concat()).unwrap();
    let names_file = Variables::from([("RAFTKV_CONFIG".into(), file.path().into())]);
    for variables in [Variables::from(variables), names_file] {
        assert_eq!(
            format!("{:?}", read("server", &variables)),
            format!("{of_flags:?}")
        );
    }
}

#[test]
fn the_groups_of_flags_reach_their_sections() {
    let line =
        "server --id node1 --repair off --login-idle-seconds 5m --slow-call 1s --max-request-bytes 4194304";
    let settings = read(line, &Variables::new());
    assert!(!settings.replica.may_repair && !settings.storage.may_repair);
    assert_eq!(settings.logins.login_idle_seconds, Some(300));
    assert_eq!(settings.storage.data_dir, PathBuf::from("data/node1"));
    assert_eq!(settings.slow_log.slow_call, 1000);
    assert_eq!(settings.requests.limits.value_bytes, 4 << 20);
}

#[test]
fn the_replica_learns_its_identity_and_all_addresses_to_join() {
    let mut settings = read("server --id node3 --join node1,node2", &Variables::new());
    let identity = Identity {
        name: "renamed".into(),
        identity: NodeId(7),
        address: "127.0.0.1:9".into(),
        http: None,
        cluster: None,
    };
    settings.introduce(&identity, Urls::default());
    let node = settings.replica;
    assert_eq!(node.join, ["127.0.0.1:7001".into(), "127.0.0.1:7002".into()]);
    assert_eq!(node.introduction.identity, NodeId(7));
    assert_eq!(node.introduction.peers, [(identity.name, identity.address)]);
}

#[test]
fn a_limit_of_history_is_no_default_if_the_operator_gives_the_default_value() {
    let variables = [("RAFTKV_HISTORY_SECONDS".into(), "1h".into())].into();
    let settings = read("server --id node1 --history-mib 1024", &variables);
    let defaults = settings.replica.history_defaults;
    assert_eq!(
        [defaults.age, defaults.events, defaults.bytes],
        [false, true, false]
    );
}

#[test]
fn a_budget_of_memory_is_no_default_if_the_operator_gives_the_default_value() {
    let settings = read("server --id node1 --overlay-mib 192", &Variables::new());
    let defaults = settings.replica.memory_defaults;
    assert_eq!([defaults.memtables, defaults.cache], [false, true]);
}

#[test]
fn only_etcd_at_an_address_beyond_loopback_accepts_every_host() {
    for (line, is_accepted) in [
        ("server --id n1 --http 0.0.0.0:8080 --trusted-network", false),
        ("server etcd", false),
        ("server etcd --listen-client-urls http://0.0.0.0:2379", true),
    ] {
        let settings = read(line, &Variables::new());
        let exposure = crate::startup::exposure::checked(&settings, &Default::default()).unwrap();
        let hosts = crate::http::AllowedHosts::new(&[], &settings.network, &exposure);
        assert_eq!(hosts.is_safe("evil.example"), is_accepted, "{line}");
    }
}

#[test]
fn an_allowed_host_has_no_scheme_no_port_and_no_wildcard_within_a_label() {
    for wrong in [
        "http://kv.example.com",
        "kv.example.com:80",
        "*example.com",
        ".example.com",
    ] {
        let line = ["server", "--id", "n1", "--allowed-hosts", wrong].map(Into::into);
        let error = Flags::read(line.into(), &Variables::new()).unwrap_err();
        assert!(error.to_string().contains("such as kv.example.com"), "{error}");
    }
}

//! Tests of the translation, from the command line to the settings of the node.

mod accepted;

use std::collections::BTreeSet;

use super::table::{ROWS, Rule};
use super::*;
use crate::config::{ConfigError, Flags, NetworkSettings};

/// The flags in the source of etcd 3.5.30 and 3.6.14, then those of 3.4 and the ignored ones. A final `?` marks a boolean one.
const ALL_FLAGS: &str = include_str!("all_flags.txt");

const MANUAL: &str = include_str!("../../../../docs/etcd/settings.md");

/// Words such as `NAME=value` in front of the flags are variables.
fn read(line: &str) -> Result<Flags, String> {
    let words: Vec<_> = line.split_whitespace().collect();
    let (variables, flags) = words.split_at(
        words
            .iter()
            .take_while(|word| word.starts_with(char::is_uppercase))
            .count(),
    );
    let variables = variables.iter().filter_map(|word| word.split_once('='));
    let variables = variables
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let arguments = ["/usr/bin/etcd"]
        .iter()
        .chain(flags)
        .map(OsString::from)
        .collect();
    Flags::read(arguments, &variables).map_err(|error| error.to_string())
}

fn network(flags: &Flags) -> Result<NetworkSettings, ConfigError> {
    NetworkSettings::new(flags, &flags.name()?)
}

fn config(line: &str) -> NetworkSettings {
    network(&read(line).expect(line)).expect(line)
}

fn setting(flags: &Flags, name: &str) -> String {
    let found = flags.sources.all.iter().find(|setting| setting.name == name);
    found.expect(name).text()
}

#[track_caller]
fn assert_settings(flags: &Flags, expected: &str) {
    for (name, value) in expected
        .split_whitespace()
        .filter_map(|word| word.split_once('='))
    {
        assert_eq!(setting(flags, name), value, "{name}");
    }
}

fn with_file(yaml: &str, more: &str) -> Result<Flags, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, yaml).expect("is written");
    read(&format!("ETCD_CONFIG_FILE={} {more}", file.path().display()))
}

#[test]
fn the_table_has_each_flag_of_etcd_once() {
    let mut ours: Vec<_> = ROWS
        .iter()
        .flat_map(|(names, _)| names.split_whitespace())
        .filter(|name| !["lost-members", "omit-unsupported?"].contains(name))
        .collect();
    ours.sort_unstable();
    let mut theirs: Vec<_> = ALL_FLAGS.split_whitespace().collect();
    theirs.sort_unstable();
    assert_eq!(ours, theirs);
}

#[test]
fn progress_logins_and_metrics_have_the_defaults_of_etcd() {
    let plain = read("").unwrap();
    assert_eq!(plain.limits.watch_progress_notify_interval, 600_000);
    assert_eq!(plain.logins.login_idle_seconds, Some(300));
    assert_eq!(plain.etcd.unwrap().metrics, EtcdMetrics::Basic);
    let chosen = read("RAFTKV_LOGIN_IDLE_SECONDS=7 --metrics extensive").unwrap();
    assert_eq!(chosen.logins.login_idle_seconds, Some(7));
    assert_eq!(chosen.etcd.unwrap().metrics, EtcdMetrics::Extensive);
}

#[test]
fn the_manual_has_each_row_of_the_table() {
    let row = |(names, rule): &(&str, Rule)| {
        let names: Vec<_> = names
            .split_whitespace()
            .map(|name| name.trim_end_matches('?'))
            .collect();
        format!("| `{}` | {} |\n", names.join("`, `"), rule.description())
    };
    let table: String = ROWS.iter().map(row).collect();
    assert!(
        MANUAL.contains(&table),
        "docs/etcd/settings.md needs this table:\n{table}"
    );
}

#[test]
fn each_flag_changes_a_setting_or_is_reported_or_refused() {
    let outcome = |line: &str| {
        let flags = read(line)?;
        let values: Vec<_> = flags.sources.all.iter().map(|setting| setting.text()).collect();
        Ok::<_, String>(format!(
            "{values:?} {:?} {:?}",
            flags.sources.warnings, flags.etcd
        ))
    };
    let tls = "--listen-client-urls https://a:1 --cert-file c --key-file k \
               --listen-peer-urls https://a:2 --peer-cert-file c --peer-key-file k";
    for others in ["", tls] {
        let without = outcome(others);
        for flag in table::flags() {
            let value = match flag.name {
                "enable-grpc-gateway" => "false",
                _ if flag.is_switch => "true",
                _ => "9000",
            };
            assert_ne!(
                outcome(&format!("{others} --{}={value}", flag.name)),
                without,
                "{}",
                flag.name
            );
        }
    }
}

#[test]
fn the_defaults_are_those_of_etcd() {
    assert_settings(
        &read("").unwrap(),
        "id=default data-dir=default.etcd/raftkv http=http://127.0.0.1:2379 advertise-http=http://localhost:2379 \
         listen=127.0.0.1:2380 advertise=localhost:2380 log-format=json history-seconds=3153600000 history-mib=8192",
    );
}

#[test]
fn urls_become_addresses() {
    let flags = read(
        "-name=a --listen-client-urls http://0.0.0.0:2379,unix:///run/s,http://localhost:1,http://127.0.0.1:1 \
         --listen-client-http-urls=http://[::1]:2 --advertise-client-urls http://0.0.0.0:2379,http://a.example:80 \
         -listen-peer-urls http://b:2380,http://a:2380 --initial-advertise-peer-urls http://y:1,http://x:1",
    );
    let flags = flags.unwrap();
    assert_settings(
        &flags,
        "http=http://[::]:2379,unix:///run/s,http://127.0.0.1:1,http://[::1]:2 listen=a:2380,b:2380 advertise=x:1 \
         advertise-http=http://0.0.0.0:2379,http://a.example:80",
    );
    assert_eq!(network(&flags).unwrap().advertise_http(), None);
    for (line, announced) in [
        ("--listen-peer-urls http://127.0.0.1:9,http://h:9", "h:9"),
        ("--listen-peer-urls http://0.0.0.0:9", "localhost:9"),
        (
            "--listen-peer-urls http://0.0.0.0:9 --initial-cluster default=http://h:9",
            "h:9",
        ),
    ] {
        assert_eq!(config(line).advertise.unwrap().to_string(), announced);
    }
}

#[test]
fn history_follows_the_retention_and_the_quota() {
    for (line, expected) in [
        ("--auto-compaction-retention 8", "history-seconds=28800"),
        (
            "--auto-compaction-retention 1h30m --quota-backend-bytes 8589934592",
            "history-seconds=5400 history-mib=32768",
        ),
        (
            "--auto-compaction-retention 0 --quota-backend-bytes 0",
            "history-seconds=3153600000 history-mib=8192",
        ),
        (
            "--auto-compaction-mode revision --auto-compaction-retention 1000",
            "history-revisions=1000",
        ),
        (
            "RAFTKV_HISTORY_MIB=5 RAFTKV_HISTORY_SECONDS=5 --auto-compaction-retention 1",
            "history-mib=5 history-seconds=3600",
        ),
    ] {
        assert_settings(&read(line).unwrap(), expected);
    }
}

#[test]
fn variables_follow_the_rules_of_etcd() {
    let line = "ETCD_NAME=a ETCD_DATA_DIR= ETCD_NAEM=b ETCD_SERVICE_HOST=h ETCD_PROXY=off RAFTKV_DATA_DIR=/x RAFTKV_CACHE_MIB=7";
    let flags = read(&format!("{line} --election-timeout 9 --election-timeout 5000")).unwrap();
    assert_settings(
        &flags,
        "id=a data-dir=a.etcd/raftkv cache-mib=7 election-timeout-ms=5000 request-timeout-ms=15000",
    );
    let warnings = &flags.sources.warnings;
    assert!(
        matches!(&warnings[..], [own, unknown] if own.contains("RAFTKV_DATA_DIR") && unknown.contains("ETCD_NAEM"))
    );
}

#[test]
fn the_file_of_raftkv_is_ignored_unless_it_asks_for_protection() {
    read("RAFTKV_CONFIG=../packaging/raftkv.toml").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "id = 'a'\naccess = 'b'").unwrap();
    let error = read(&format!("RAFTKV_CONFIG={}", file.path().display())).unwrap_err();
    assert!(error.contains(":2: access does not protect"), "{error}");
}

#[test]
fn a_variable_turns_repairs_off() {
    assert!(read("").unwrap().storage.may_repair());
    assert!(!read("RAFTKV_REPAIR=off").unwrap().storage.may_repair());
}

#[test]
fn the_file_replaces_flags_and_variables() {
    let yaml = "name: 'a'\ndata-dir:\nproxy: off\nenable-v2: no\nlog-outputs: [stderr]\nnaem: b\n\
        watch-progress-notify-interval: 2000000000\nlisten-client-urls: https://h:1\nlisten-peer-urls: https://h:2\n\
        tls-min-version: TLS1.3\ncipher-suites: [A, B]\nsocket-options: {reuse-address: true}\n\
        client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: a, auto-tls: false}\n\
        peer-transport-security:\n  cert-file: pc\n  key-file: pk\n  trusted-ca-file: pa\n  allowed-cn:\n  - x\n  - y\n  allowed-hostname:\n";
    let flags = with_file(yaml, "ETCD_NAME=b --data-dir d").unwrap();
    assert_settings(
        &flags,
        "id=a data-dir=a.etcd/raftkv watch-progress-notify-interval=2000 tls-min-version=1.3 tls-cipher-suites=A,B \
         tls-cert=c tls-key=k tls-ca=a tls-certificate-users=off tls-peer-cert=pc tls-peer-key=pk tls-peer-ca=pa",
    );
    assert_eq!(flags.etcd.as_ref().unwrap().ports.peers.nodes.names, ["x", "y"]);
    let warnings = &flags.sources.warnings;
    assert!(
        matches!(&warnings[..], [key, unused] if key.contains("naem") && unused.ends_with("--data-dir, ETCD_NAME"))
    );
    for (yaml, problem) in [
        ("name: [", "invalid YAML"),
        ("- name", "key: value"),
        ("name: {a: b}", "name must be a single value"),
        ("a: &a [*a]", "contains itself"),
        (
            "peer-transport-security: {auto-tls: maybe}",
            "peer-transport-security.auto-tls of --config-file: expected true",
        ),
    ] {
        let error = with_file(yaml, "").expect_err(yaml);
        assert!(error.contains(problem), "{yaml}: {error}");
    }
}

#[test]
fn errors_name_the_setting_and_the_fix() {
    for (line, problem) in [
        ("--naem a", "'--name'"),
        ("--name", "--name needs a value"),
        ("--pre-vote true", "after ="),
        ("--auto-tls=maybe", "--auto-tls: expected true or false"),
        ("grpc-proxy start", "TCP load balancer"),
        ("ETCD_NAME=a --name a", "ETCD_NAME sets it too"),
        (
            "ETCD_MAX_REQUEST_BYTES=1M",
            "ETCD_MAX_REQUEST_BYTES: expected a whole number",
        ),
        ("--listen-client-urls h:1", "is not a URL"),
        (
            "--listen-client-urls https://h:1",
            "needs --cert-file and --key-file",
        ),
        (
            "--listen-metrics-urls https://h:1",
            "needs --cert-file and --key-file",
        ),
        (
            "--listen-client-urls https://h:1 --auto-tls --tls-max-version TLS1.2 --cipher-suites TLS_RSA_WITH_AES_128_GCM_SHA256",
            "needs a suite with ECDHE",
        ),
        ("--listen-peer-urls https://h:1", "or --peer-auto-tls"),
        (
            "--listen-peer-urls https://h:1 --peer-cert-file c --peer-key-file k --peer-client-cert-file c",
            "set both",
        ),
        ("RAFTKV_TLS_CA=a", "RAFTKV_TLS_CA: tls-ca does not protect"),
        ("RAFTKV_ACESS=a", "to RAFTKV_ACCESS"),
        ("--listen-client-urls ftp://u:secret@h:1", "ftp://u:***@h:1"),
        ("--initial-cluster-state old", "new or existing"),
        ("--config-file /no/such/file", "/no/such/file (--config-file)"),
    ] {
        let error = read(line).expect_err(line);
        assert!(error.contains(problem), "{line}: {error}");
    }
}

#[test]
fn a_check_of_certificates_that_applies_to_no_port_is_refused() {
    let clients = "--listen-client-urls https://h:1 --cert-file c --key-file k";
    let peers = "--listen-peer-urls https://h:2 --peer-cert-file c --peer-key-file k";
    for (others, check, cure) in [
        ("", "--client-cert-auth", "scheme https"),
        (peers, "--trusted-ca-file a", "scheme https"),
        (clients, "--peer-client-cert-auth", "scheme https"),
        (
            "--listen-client-urls https://h:1 --auto-tls",
            "--trusted-ca-file a",
            "--cert-file",
        ),
        (
            "--listen-peer-urls https://h:2 --peer-auto-tls",
            "--peer-trusted-ca-file a",
            "--peer-cert-file",
        ),
        (clients, "--client-crl-file r", "set --trusted-ca-file"),
        (
            clients,
            "--client-cert-allowed-hostname h",
            "set --trusted-ca-file",
        ),
        (peers, "--peer-crl-file r", "set --peer-trusted-ca-file"),
        (peers, "--peer-cert-allowed-cn n", "set --peer-trusted-ca-file"),
    ] {
        read(others).expect(others);
        let error = read(&format!("{others} {check}")).expect_err(check);
        let named = format!("{} would check no certificate", check.split(' ').next().unwrap());
        assert!(error.contains(&named) && error.contains(cure), "{error}");
    }
    read("--client-cert-auth=false --peer-client-cert-auth=false --trusted-ca-file=").unwrap();

    let tls = "listen-client-urls: https://h:1\nclient-transport-security:\n  cert-file: c\n  key-file: k\n";
    for (more, beside, cure) in [
        ("  allowed-cn: [a]", "", "set --trusted-ca-file"),
        (
            "trusted-ca-file: missing",
            "",
            "move it into client-transport-security",
        ),
        (
            "client-cert-auth: true",
            "",
            "move it into client-transport-security",
        ),
        ("", "--trusted-ca-file a", "move the setting into that file"),
        (
            "  client-cert-auth: false",
            "ETCD_CLIENT_CERT_AUTH=1",
            "move the setting into that file",
        ),
    ] {
        let error = with_file(&format!("{tls}{more}"), beside).expect_err(cure);
        assert!(error.contains(cure), "{error}");
    }
    with_file(&format!("{tls}  trusted-ca-file: a"), "--trusted-ca-file a").unwrap();
}

#[test]
fn the_initial_cluster_has_one_address_for_each_name() {
    let members = |list: &str| {
        read(&format!("--initial-cluster {list}"))
            .unwrap()
            .etcd
            .unwrap()
            .initial_cluster()
    };
    let found = members("b=http://z:1,a=http://x:1,=http://new:1,b=http://y:1").unwrap();
    let found: BTreeSet<_> = found
        .iter()
        .map(|(name, address)| format!("{name}={address}"))
        .collect();
    assert_eq!(Vec::from_iter(found), ["a=x:1", "b=y:1"]);
    for list in [
        "a",
        "a=x:1",
        "a=https://x:1,b=http://y:1",
        "a=http://x:0,b=http://y:1",
        "a=unix://x:1,b=http://y:1",
    ] {
        assert!(members(list).is_err(), "{list}");
    }
}

use std::path::PathBuf;

use raftkv_protocol::{Address, NodeName};
use raftkv_tls::ClientCertificates;

use super::endpoints::check_join;
use super::*;

fn parse(words: impl IntoIterator<Item = std::ffi::OsString>) -> Result<Flags, clap::Error> {
    Flags::read(words.into_iter().collect(), &Variables::new())
}

fn network(flags: &Flags) -> Result<NetworkSettings, ConfigError> {
    NetworkSettings::new(flags, &flags.name()?)
}

fn flags(line: &str) -> Flags {
    try_flags(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn try_flags(line: &str) -> Result<Flags, clap::Error> {
    let words = std::iter::once("server").chain(line.split_whitespace());
    parse(words.map(Into::into))
}

fn config(line: &str) -> Result<NetworkSettings, ConfigError> {
    network(&flags(line))
}

fn peers(config: &NetworkSettings) -> Vec<String> {
    let show = |(name, address): &(NodeName, Address)| format!("{name}={address}");
    config.peers.iter().map(show).collect()
}

#[test]
fn one_dash_or_two_mean_the_same() {
    let one = flags("-id node1 -http :8080 -peers node2,node3 -data-dir=/x -log-format json");
    let two = flags("--id node1 --http :8080 --peers node2,node3 --data-dir=/x --log-format json");
    assert_eq!(format!("{one:?}"), format!("{two:?}"));
    assert_eq!(one.id.as_deref(), Some("node1"));
    assert_eq!(one.data_dir, Some(PathBuf::from("/x")));
}

#[test]
fn one_dash_works_in_the_subcommand() {
    let Some(Command::Dev(dev)) = flags("dev -nodes 5").command else {
        panic!("not the dev command");
    };
    assert_eq!(dev.nodes, Some(5));
}

#[test]
fn a_value_that_begins_with_a_dash_stays_a_value() {
    assert_eq!(
        flags("--id=n1 --data-dir=-http").data_dir,
        Some(PathBuf::from("-http"))
    );
    let error = try_flags("--id -http :8080").expect_err("a flag is no name");
    assert_eq!(error.exit_code(), 2);
}

#[test]
fn short_help_and_version_are_left_alone() {
    for line in ["-h", "-help", "--help", "-V", "-version"] {
        let error = try_flags(line).expect_err("prints and exits");
        assert_eq!(error.exit_code(), 0, "{line}: {error}");
    }
}

#[test]
fn a_flag_that_is_not_known_is_shown_whole() {
    for line in ["-no-such-flag", "-id node1 -no-such-flag=5"] {
        let error = try_flags(line).expect_err(line).to_string();
        assert!(error.contains("--no-such-flag"), "{line}: {error}");
    }
}

#[test]
fn a_peers_list_from_an_unset_variable_is_no_cluster_of_one() {
    let words = ["server", "--id", "node1", "--peers", ""].map(Into::into);
    let error = network(&parse(words).expect("flags")).expect_err("nobody is named");
    assert_eq!(error, ConfigError::NoPeers);
}

#[test]
fn times_can_have_a_unit() {
    let flags = flags("--history-seconds 24h --election-timeout-ms 2s --scrub-hours 2d");
    assert_eq!(
        (flags.storage.history_seconds, flags.election_timeout_ms),
        (86_400, 2000)
    );
    assert_eq!(Ok(flags.storage.scrub_hours), "48".parse());
}

#[test]
fn access_rules_without_tls_need_a_native_port_on_loopback() {
    let error = config("--id a --access rules --listen 0.0.0.0:1").unwrap_err();
    assert_eq!(error, ConfigError::AccessWithoutAuthority);
}

#[test]
fn the_help_lists_the_subcommands_that_only_describe_last() {
    let help = try_flags("--help").unwrap_err().to_string();
    let names = "dev recover restore resume etcd config completions help".split(' ');
    assert!(
        names
            .map(|name| help.find(&format!("\n  {name} ")).expect(name))
            .is_sorted(),
        "{help}"
    );
}

#[test]
fn the_three_terminals_find_each_other() {
    let config = config("-id node1 -http :8080 -peers node2,node3").unwrap();
    assert_eq!(config.listen(), &HostPort::loopback(7001));
    assert_eq!(config.http(), Some(&HostPort::loopback(8080)));
    assert_eq!(peers(&config), ["node2=127.0.0.1:7002", "node3=127.0.0.1:7003"]);
}

#[test]
fn explicit_addresses_are_honoured() {
    let line =
        "--id n1 --http 10.0.0.1:8080 --listen 10.0.0.1:7000 --peers n3=10.0.0.3:7000 --peers n2=[::1]:7000";
    let config = config(line).unwrap();
    assert_eq!(config.listen().to_string(), "10.0.0.1:7000");
    assert_eq!(peers(&config), ["n2=[::1]:7000", "n3=10.0.0.3:7000"]);
    assert!(!config.listen().is_loopback());
}

#[test]
fn peers_may_name_this_node_too() {
    assert_eq!(
        peers(&config("--id node1 --peers node1,node2").unwrap()),
        ["node2=127.0.0.1:7002"]
    );
    let error = config("--id node1 --peers node1=127.0.0.1:9,node2").expect_err("contradicts itself");
    assert!(matches!(error, ConfigError::OwnAddressDiffers { .. }), "{error}");
}

#[test]
fn every_refusal_says_what_to_type() {
    let cases = [
        ("--http :8080", "--id is missing"),
        ("--id alpha", "add --listen HOST:PORT"),
        ("--id node99999", "add --listen HOST:PORT"),
        ("--id node99999", "a number up to 58535"),
        ("--id node1 --peers beta", "write beta=HOST:PORT"),
        ("--id node1 --peers ,", "--peers names nobody"),
        ("--id node1 --peers beta=:7002", "write beta=HOST:PORT"),
        ("--id node1 --peers b=1.1.1.1:1,b=2.2.2.2:2", "names b twice"),
        ("--id node1 --peers node01", "same address 127.0.0.1:7001"),
        ("--id node1 --http 8080", "write HOST:PORT"),
        ("--id node1 --http :99999", "write HOST:PORT"),
        ("--id node1 --http 8080", "or :8080 without a host"),
        (
            "--id node1 --http :7001",
            "--listen and --http both name 127.0.0.1:7001",
        ),
        (
            "--id node1 --http :8080 --probes 0.0.0.0:8080",
            "--http and --probes both name 0.0.0.0:8080",
        ),
        ("--id node1 --listen [10.0.0.1]:7000", "write HOST:PORT"),
        ("--id no/de1", "not a usable name"),
        ("--id node1 --listen 0.0.0.0:7001", "add --advertise HOST:7001"),
        ("--id node1 --advertise :7001", "write HOST:PORT with both"),
        ("--id node1 --tls-cert c", "--tls-cert and --tls-key go together"),
        ("--id node1 --tls-key k", "--tls-cert and --tls-key go together"),
        ("--id node1 --tls-ca a", "--tls-cert and --tls-key go together"),
        (
            "--id node1 --tls-client-certificates required",
            "--tls-cert and --tls-key go together",
        ),
        (
            "--id node1 --tls-cert c --tls-key k --tls-client-certificates required",
            "name the authority's certificate with --tls-ca",
        ),
        (
            "--id node1 --tls-cert c --tls-key k --peers node2",
            "nodes prove to each other that they are nodes",
        ),
        (
            "--id node1 --tls-cert c --tls-key k --join 127.0.0.1:7002",
            "nodes prove to each other that they are nodes",
        ),
    ];
    for (line, expected) in cases {
        let error = config(line).expect_err(line).to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn a_port_alone_is_proposed_only_where_it_means_something() {
    for flag in ["--join", "--advertise", "--peers"] {
        let value = if flag == "--peers" { "b=7001" } else { "7001" };
        let error = config(&format!("--id node1 {flag} {value}"))
            .expect_err(flag)
            .to_string();
        assert!(
            error.ends_with("write HOST:PORT, such as 10.0.0.1:7000"),
            "{error}"
        );
    }
}

#[test]
fn what_is_restored_has_a_name_that_a_server_takes() {
    let check = |id: &str| {
        let words = ["server", "restore", "file", "--id", id].map(Into::into);
        let Some(Command::Restore(restore)) = parse(words).expect("flags").command else {
            panic!("not the restore command");
        };
        restore.check()
    };
    assert_eq!(check("n1"), Ok(()));
    let name = "a b".to_owned();
    assert_eq!(check(&name), Err(ConfigError::Name { name }));
}

#[test]
fn all_interfaces_with_an_advertised_address_work() {
    let config =
        config("--id n1 --listen 0.0.0.0:7000 --advertise n1.example:7000 --peers n2=n2.example:7000")
            .unwrap();
    assert!(config.listen().is_unspecified());
    assert_eq!(config.advertise.unwrap().to_string(), "n1.example:7000");
}

#[test]
fn repeated_equal_peers_are_one() {
    assert_eq!(
        peers(&config("--id node1 --peers node2,node2 --peers node2").unwrap()).len(),
        1
    );
}

#[test]
fn who_must_have_a_certificate_follows_from_the_authority_unless_said() {
    let clients = |more: &str| {
        let config = config(&format!("--id node1 --tls-cert c --tls-key k {more}")).unwrap();
        config.tls.unwrap().clients
    };
    for (more, expected) in [
        ("", ClientCertificates::Optional),
        ("--tls-client-certificates optional", ClientCertificates::Optional),
        ("--tls-ca a", ClientCertificates::Required),
        (
            "--tls-ca a --tls-client-certificates required",
            ClientCertificates::Required,
        ),
        (
            "--tls-ca a --tls-client-certificates optional",
            ClientCertificates::Optional,
        ),
    ] {
        assert_eq!(clients(more), expected, "{more}");
    }
    assert!(config("--id node1").unwrap().tls.is_none());
    let error = config("--id node1 --tls-cert c --tls-key k --tls-crl l").expect_err("whose list?");
    assert!(matches!(error, ConfigError::ListWithoutAuthority), "{error}");
}

#[test]
fn an_address_without_a_host_is_wide_only_within_tls() {
    for (tls, host) in [("", "127.0.0.1"), ("--tls-cert c --tls-key k", "[::]")] {
        let config = config(&format!("--id node1 --http :8080 --probes :8081 {tls}")).unwrap();
        assert_eq!(config.http().unwrap().to_string(), format!("{host}:8080"));
        assert_eq!(config.endpoints.probes[0].to_string(), format!("{host}:8081"));
        assert_eq!(config.listen().to_string(), "127.0.0.1:7001");
    }
    let error =
        config("--id node1 --listen :7001 --tls-cert c --tls-key k").expect_err("nobody can connect to it");
    assert!(matches!(error, ConfigError::UnreachableListen { .. }), "{error}");
}

#[test]
fn other_nodes_are_named_alike_in_all_flags() {
    let join = |text: &str| {
        config(&format!("--id node1 --join {text}"))
            .unwrap()
            .endpoints
            .join
            .remove(0)
    };
    let peer = |text: &str| peers(&config(&format!("--id node1 --peers b={text}")).unwrap()).remove(0);
    for (short, whole) in [
        ("node2", "127.0.0.1:7002"),
        ("localhost", "localhost:7001"),
        ("10.0.0.2", "10.0.0.2:7001"),
        ("b.example:7000", "b.example:7000"),
    ] {
        assert_eq!(join(short).to_string(), whole);
        assert_eq!(peer(short), format!("b={whole}"));
    }
    for address in ["10.0.0.2:7000", "10.0.0.2"] {
        let error = config(&format!("--id node1 --peers {address}")).expect_err("which node?");
        let wanted = format!("write NAME={address},");
        assert!(error.to_string().contains(&wanted), "{error}");
    }
}

#[test]
fn own_address_to_join_is_refused_only_for_a_node_that_is_in_no_cluster() {
    let config = config("--id node1 --join 127.0.0.1:7001").unwrap();
    let own = Address::from("127.0.0.1:7001");
    assert!(matches!(
        check_join(&config.endpoints.join, &own),
        Err(ConfigError::UselessJoin { .. })
    ));
    assert_eq!(
        check_join(&config.endpoints.join, &Address::from("127.0.0.1:7002")),
        Ok(())
    );
}

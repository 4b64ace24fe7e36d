use super::*;
use crate::config::{ConfigError, NetworkSettings};

/// Reads arguments, variables (`NAME=VALUE ...`), and a file that `RAFTKV_CONFIG` names.
fn read(arguments: &str, variables: &str, file: &str) -> Result<Flags, clap::Error> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.toml");
    std::fs::write(&path, file).unwrap();
    let mut all = Variables::from([("RAFTKV_CONFIG".into(), path.into())]);
    let pairs = variables
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    all.extend(pairs.map(|(name, value)| (name.into(), value.into())));
    let arguments = std::iter::once("server").chain(arguments.split_whitespace());
    Flags::read(arguments.map(Into::into).collect(), &all)
}

#[test]
fn the_order_is_flag_variable_file_default() {
    let cache = |arguments, variables, file| read(arguments, variables, file).unwrap().storage.cache_mib;
    assert_eq!(cache("-cache-mib 64", "RAFTKV_CACHE_MIB=2", "cache-mib = 3"), 64);
    assert_eq!(cache("", "RAFTKV_CACHE_MIB=2", "cache-mib = 3"), 2);
    assert_eq!(cache("", "", "\u{feff}cache-mib = 3_000\r\n"), 3000);
    assert_eq!(cache("", "", ""), 64);
}

#[test]
fn every_flag_is_a_variable_and_a_key() {
    let flags = |arguments: &str, variables: &str, file: &str| {
        let mut read = read(arguments, variables, file).unwrap();
        read.sources = Sources::default();
        format!("{read:?}")
    };
    for definition in definitions() {
        let name = name_of(&definition);
        assert!(
            !unknown_variables::is_foreign(&variable(name)),
            "Kubernetes may set the variable of --{name}"
        );
        let choices = definition.get_possible_values();
        let mut values =
            choices
                .iter()
                .rev()
                .map(|choice| choice.get_name())
                .chain(["/x", "777", "192.0.2.1"]);
        let with = |value: &str| flags(&format!("--{name}={value}"), "", "");
        let is_valid = |value: &str| parse([format!("--{name}={value}").into()]).is_ok();
        let value = values.find(|value| is_valid(value) && with(value) != flags("", "", ""));
        let value = value.unwrap_or_else(|| panic!("--{name} must take a value that has an effect"));
        let typed = with(value);
        assert_eq!(typed, flags("", &format!("{}={value}", variable(name)), ""));
        assert_eq!(typed, flags("", "", &format!("{name} = '{value}'")));
    }
}

#[test]
fn peers_and_join_override_each_other() {
    let file = "id = 'n1'\npeers = ['n2', 'n3']\n";
    assert_eq!(read("", "", file).unwrap().peers, ["n2", "n3"]);
    assert_eq!(read("--peers n4", "", file).unwrap().peers, ["n4"]);
    let network = |flags: Flags| NetworkSettings::new(&flags, &flags.name()?);
    let joining = network(read("", "RAFTKV_JOIN=n2", file).unwrap()).unwrap();
    assert!(joining.peers.is_empty() && joining.endpoints.join.len() == 1);
    let both = read("", "", &format!("{file}join = 'n2'")).unwrap();
    assert_eq!(network(both).unwrap_err(), ConfigError::JoinAndPeers);
}

#[test]
fn variables_of_other_programs_stop_no_node() {
    let variables = "RAFTKV_PORT=tcp://10.0.0.1:7001 RAFTKV_HTTP_PORT_8080_TCP_ADDR=10.0.0.1 \
                     RAFTKV_HTTP_SERVICE_HOST=10.0.0.1 RAFTKV_LOCK_KEY=k RAFTKV_LOCK_TOKEN=1 HOME=/";
    let settings = read("", variables, "").unwrap().sources;
    assert_eq!(settings.explicit().count(), 0);
    assert!(settings.unknown_variables.is_empty());
    for name in
        "ADDRESS ADDRESSES BIN_DIR HOST IP NAME TEST_PANICS VERSION WATCH_EVENT WATCH_KEY WATCH_REVISION"
            .split(' ')
    {
        let settings = read("", &format!("RAFTKV_{name}=1"), "").unwrap().sources;
        assert_eq!(settings.unknown_variables, [format!("RAFTKV_{name}")]);
    }
}

#[test]
fn a_near_miss_of_a_variable_is_refused() {
    for (typed, meant) in [
        ("ACESS", "ACCESS"),
        ("access", "ACCESS"),
        ("ACCESS_FILE", "ACCESS"),
        ("DATADIR", "DATA_DIR"),
        ("PEER", "PEERS"),
        ("TLS_CRET", "TLS_CERT"),
        ("TLS_CA_FILE", "TLS_CA"),
        ("TSL_CLIENT_CERTIFICATE", "TLS_CLIENT_CERTIFICATES"),
    ] {
        let error = read("", &format!("RAFTKV_{typed}=x"), "").unwrap_err();
        assert!(
            error.to_string().contains(&format!("to RAFTKV_{meant},")),
            "{error}"
        );
        assert_eq!(error.exit_code(), 2);
    }
}

#[test]
fn each_list_can_be_an_array() {
    for name in [
        "http",
        "probes",
        "listen",
        "join",
        "advertise-http",
        "peers",
        "tls-node-names",
    ] {
        let settings = read("", "", &format!("{name} = ['a:1', 'b:2']")).unwrap().sources;
        assert_eq!(
            Vec::from_iter(settings.explicit().map(Setting::text)),
            ["a:1,b:2"]
        );
    }
}

#[test]
fn errors_name_their_source() {
    let large = "#".repeat((1 << 20) + 1);
    for (variables, file, expected) in [
        (
            "RAFTKV_CACHE_MIB=0",
            "",
            "variable RAFTKV_CACHE_MIB: invalid value \"0\" for cache-mib: 0 is not in",
        ),
        ("RAFTKV_LOG_FORMAT=xml", "", "expected one of text, json"),
        ("RAFTKV_ACCESS=", "", "variable RAFTKV_ACCESS: access is empty"),
        ("RAFTKV_CONFIG=missing.toml", "", "file \"missing.toml\""),
        ("", "\ncache-mib = -1", "node.toml:2: invalid value \"-1\""),
        (
            "",
            "data_dir = 'x'",
            "node.toml:1: unknown setting \"data_dir\": did you mean data-dir?",
        ),
        ("", "data-dir = ''", "data-dir is empty"),
        ("", "http = []", "http is empty"),
        ("", "peers = []", "peers is empty"),
        ("", "id = ['a']", "id has the type array"),
        ("", "[tls]\ncert = 'x'", "tls is a table"),
        ("", "\n\nid = node1", "node.toml:3: invalid TOML"),
        ("", "id = 'a'\nid = 'b'", "node.toml:2: invalid TOML"),
        ("", &large, "larger than 1 MiB"),
    ] {
        let error = read("", variables, file).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(error.exit_code(), 2);
    }
}

#[test]
fn other_subcommands_read_only_their_flags() {
    for arguments in ["dev", "restore file --id n1", "completions bash"] {
        let flags = read(arguments, "RAFTKV_CACHE_MIB=x", "invalid").unwrap();
        assert!(flags.command.is_some() && flags.sources.all.is_empty());
    }
}

#[test]
fn the_installed_file_is_used_only_if_no_other_node_is_described() {
    let installed = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&installed, "id = 'n1'\ncache-mib = 3").unwrap();
    for (line, cache_mib) in [
        ("raftkv", 3),
        ("raftkv --id n2", 64),
        ("raftkv --config /dev/null", 64),
    ] {
        let typed = crate::config::grammar("raftkv").get_matches_from(line.split(' '));
        let settings = Sources::read(&typed, &Variables::new(), Some(installed.path())).unwrap();
        assert_eq!(settings.flags().unwrap().storage.cache_mib, cache_mib, "{line}");
    }
}

//! Settings that etcd accepts.

use super::*;

const SETTINGS: &str = include_str!("../../../../../tests/etcd/settings.txt");

#[test]
fn each_setting_with_which_etcd_starts_is_translated() {
    let mut lines = SETTINGS
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let base = lines.next().unwrap();
    let keys = base.replace("--", "\n").replace('=', ": ");
    let mut refused = Vec::new();
    for line in lines {
        let [input, settings, warning] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("three columns: {line}");
        };
        let outcome = match input.strip_prefix("file ") {
            Some(yaml) => with_file(
                &format!("{keys}\n{}", yaml.replace("\\n", "\n").replace("\\t", "\t")),
                "",
            ),
            None => {
                let input = input.trim_start_matches("member ");
                let (variables, flags) = input.split_at(input.find("--").unwrap_or(input.len()));
                read(&format!("{variables} {base} {flags}"))
            }
        };
        match outcome.and_then(|read| network(&read).map(|_| read).map_err(|error| error.to_string())) {
            Err(error) => refused.push(format!("{input}: {error}")),
            Ok(flags) => {
                println!("{input}");
                assert_settings(&flags, settings);
                let warnings = flags.sources.warnings.join("\n");
                assert!(warnings.contains(warning), "{warnings}");
            }
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn a_listener_for_every_interface_includes_the_others() {
    for (line, expected) in [
        (
            "--listen-client-urls http://127.0.0.1:1,http://0.0.0.0:1 --listen-peer-urls http://0.0.0.0:2,http://localhost:2",
            "http=http://[::]:1 listen=[::]:2",
        ),
        (
            "--listen-peer-urls http://0.0.0.0:0",
            "listen=127.0.0.1:0 advertise=",
        ),
        (
            "--listen-peer-urls http://0.0.0.0:2 --initial-advertise-peer-urls http://0.0.0.0:2,http://h:2",
            "listen=[::]:2 advertise=h:2",
        ),
    ] {
        assert_settings(&read(line).unwrap(), expected);
        config(line);
    }
}

#[test]
fn a_member_moves_only_to_an_address_that_others_can_use() {
    for (url, keeps) in [
        ("http://h:2", false),
        ("http://0.0.0.0:2", true),
        ("http://h:0", true),
        ("unix://h:2", true),
    ] {
        let etcd = read(&format!("--initial-advertise-peer-urls {url}"))
            .unwrap()
            .etcd
            .unwrap();
        assert_eq!(etcd.keeps_address, keeps, "{url}");
    }
}

#[test]
fn a_name_stays_unless_metrics_or_files_cannot_hold_it() {
    assert_eq!(&*member_name("a b:c@d/é").0, "a b:c@d/é");
    assert_eq!(&*member_name("a\"b\\c\n").0, "a_b_c_");
    let [one, other] = ["a", "b"].map(|end| member_name(&("é".repeat(3000) + end)));
    assert!(one != other && one.0.len() <= MAX_NAME_BYTES && one.0.starts_with("éé"));
}

#[test]
fn a_protection_in_the_wrong_place_of_the_file_applies_unless_the_right_place_has_it() {
    let tls = "listen-client-urls: https://h:1\nclient-transport-security: {cert-file: c, key-file: k}\n";
    let more = "cert-file: Cargo.toml\ntrusted-ca-file: Cargo.toml\nclient-cert-auth: true\nClientTLSInfo: {CRLFile: r}";
    assert_settings(
        &with_file(&format!("{tls}{more}"), "").unwrap(),
        "tls-cert=c tls-ca=Cargo.toml tls-certificate-users= tls-crl=r",
    );
}

#[test]
fn aliases_do_not_multiply_the_work() {
    let level = |k: usize| format!("k{k}: &k{k} {{<<: [*k{0}, *k{0}, {{name: late}}]}}\n", k - 1);
    let levels: String = (1..5000).map(level).collect();
    let yaml = format!("k0: &k0 {{name: early}}\n{levels}<<: *k4999");
    assert_settings(&with_file(&yaml, "").unwrap(), "id=early");
}

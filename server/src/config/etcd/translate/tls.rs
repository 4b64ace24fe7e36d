//! Translates the settings for the TLS of clients and peers.

use std::time::Duration;

use raftkv_tls::Checks;

use super::{Result, Translator, number, setting};
use crate::config::endpoints::Endpoint;
use crate::config::etcd::ports::SelfSigned;
use crate::config::etcd::sources::Value;
use crate::config::etcd::{EtcdSettings, InvalidEtcdSetting, checks, urls};

/// The certificate with which a node connects to others.
const DIALLING: &str = "peer-client-cert-file peer-client-key-file";

const MAX_YEARS: u64 = 200;

/// Parts of the names of the cipher suites of TLS 1.2 that raftkv has.
const CIPHERS: [&str; 2] = ["_GCM_", "_CHACHA20_"];

impl Translator {
    /// `served`: the URLs of clients; `None`: no address has TLS.
    pub(super) fn client_tls(&mut self, served: Option<&[Endpoint]>, rest: &mut EtcdSettings) -> Result<()> {
        let Some(served) = served else {
            let flags = "cert-file key-file auto-tls cipher-suites tls-min-version tls-max-version";
            self.without_tls(flags, "client");
            return self
                .refuse_client_checks("no URL of --listen-client-urls has the scheme https: change it");
        };
        if let Some(switch) = self.take_auto_tls("auto-tls", "cert-file") {
            self.self_signed(&switch, ("client", "tls"), served, rest)?;
            self.refuse_client_checks(&format!(
                "{} turns all checks off: replace it by --cert-file and --key-file",
                switch.origin
            ))?;
        } else if !self.copy("cert-file", "tls-cert") || !self.copy("key-file", "tls-key") {
            return Err(InvalidEtcdSetting(
                "a client URL with TLS needs --cert-file and --key-file, or --auto-tls".to_owned(),
            ));
        }
        let requirement = self.take_on("client-cert-auth");
        if self.authority("trusted-ca-file", "tls-ca", requirement.as_ref())? {
            self.copy("client-crl-file", "tls-crl");
            rest.ports.clients.clients.hosts = self.take_list("client-cert-allowed-hostname");
            let names = self.given.client_names.take().map(|names| names.text);
            let names = names.iter().flat_map(|names| names.split_terminator(','));
            rest.ports.clients.clients.names = names.map(str::to_owned).collect();
        }
        self.refuse_client_checks("clients need none without an authority: set --trusted-ca-file")?;
        if requirement.is_none() {
            self.settings
                .push(setting("tls-certificate-users", &"off", "no --client-cert-auth"));
        }
        self.tls_versions(rest)
    }

    fn tls_versions(&mut self, rest: &mut EtcdSettings) -> Result<()> {
        let suites = self.take("cipher-suites");
        let min = self.take("tls-min-version");
        if let Some(suites) = &suites {
            self.set("tls-cipher-suites", &suites.text, suites);
        }
        if let Some(version) = &min {
            self.set("tls-min-version", version.text.trim_start_matches("TLS"), version);
        }
        let Some(max) = self
            .take("tls-max-version")
            .filter(|version| version.text != "TLS1.3")
        else {
            return Ok(());
        };
        if max.text != "TLS1.2" || min.is_some_and(|version| version.text == "TLS1.3") {
            return Err(max.invalid("expected TLS1.2 or TLS1.3, and no less than --tls-min-version"));
        }
        let is_known =
            |name: &str| name.contains("_ECDHE_") && CIPHERS.iter().any(|part| name.contains(part));
        if let Some(suites) = suites.filter(|suites| !suites.text.split(',').any(is_known)) {
            return Err(
                suites.invalid("without TLS 1.3, raftkv needs a suite with ECDHE and AES-GCM or ChaCha20")
            );
        }
        rest.ports.clients.is_only_tls12 = true;
        Ok(())
    }

    /// `served`: the URLs of peers; `None`: they have no TLS.
    pub(super) fn peer_tls(
        &mut self,
        served: Option<&[Endpoint]>,
        listen: &Value,
        rest: &mut EtcdSettings,
    ) -> Result<()> {
        let Some(served) = served else {
            self.without_tls(
                &format!("peer-cert-file peer-key-file peer-auto-tls {DIALLING}"),
                "peer",
            );
            self.set("tls-peers", "off", listen);
            return self.refuse_checks(
                &checks::OF_PEERS,
                "the peer URL does not have the scheme https: change it",
            );
        };
        if let Some(switch) = self.take_auto_tls("peer-auto-tls", "peer-cert-file") {
            rest.ports.peers.checks = Checks::None;
            let cause = format!(
                "{} turns all checks off: replace it by --peer-cert-file and --peer-key-file",
                switch.origin
            );
            self.refuse_checks(&checks::OF_PEERS, &cause)?;
            self.unused(
                DIALLING,
                &format!("as in etcd, {} overrides these", switch.origin),
            );
            return self.self_signed(&switch, ("peer", "tls-peer"), served, rest);
        }
        if !self.copy("peer-cert-file", "tls-peer-cert") || !self.copy("peer-key-file", "tls-peer-key") {
            return Err(listen
                .invalid("the scheme https needs --peer-cert-file and --peer-key-file, or --peer-auto-tls"));
        }
        let requirement = self.take_on("peer-client-cert-auth");
        if !self.authority("peer-trusted-ca-file", "tls-peer-ca", requirement.as_ref())? {
            rest.ports
                .system_for_peers
                .clone_from(&self.given.system_authorities);
        }
        let rules = &mut rest.ports.peers;
        if self.settings.iter().any(|setting| setting.name.ends_with("-ca")) {
            self.copy("peer-crl-file", "tls-peer-crl");
            rules.nodes.names = self.take_list("peer-cert-allowed-cn");
            rules.nodes.hosts = self.take_list("peer-cert-allowed-hostname");
        }
        rules.dialling = match (
            self.take("peer-client-cert-file"),
            self.take("peer-client-key-file"),
        ) {
            (Some(certificate), Some(key)) => Some((certificate.text.into(), key.text.into())),
            (None, None) => None,
            (Some(half), None) | (None, Some(half)) => {
                return Err(half.invalid("set both --peer-client-cert-file and --peer-client-key-file"));
            }
        };
        self.refuse_checks(
            &checks::OF_PEERS,
            "peers need none without an authority: set --peer-trusted-ca-file",
        )
    }

    fn refuse_client_checks(&mut self, cause: &str) -> Result<()> {
        self.refuse_checks(&checks::OF_CLIENTS, cause)?;
        checks::refuse(&self.given.client_names, cause)
    }

    /// Takes checks that apply to no port, and fails if one of them is on.
    fn refuse_checks(&mut self, flags: &[&str], cause: &str) -> Result<()> {
        let values: Vec<_> = flags.iter().filter_map(|flag| self.take(flag)).collect();
        checks::refuse(&values, cause)
    }

    /// Sets the authority of a port, and returns whether there is one. A `requirement` of certificates without a
    /// file means the authorities of the system.
    fn authority(&mut self, flag: &str, name: &str, requirement: Option<&Value>) -> Result<bool> {
        if self.copy(flag, name) {
            return Ok(true);
        }
        let Some(switch) = requirement else {
            return Ok(false);
        };
        let system = self.given.system_authorities.clone();
        let system = system
            .ok_or_else(|| switch.invalid(format_args!("the system has no authorities: set --{flag}")))?;
        self.warn(format!(
            "as in etcd, {} without --{flag} accepts the certificates of all authorities in {}",
            switch.origin,
            system.display()
        ));
        self.set(name, system.display(), switch);
        Ok(true)
    }

    /// Takes a switch for a self-signed certificate, unless a file has the certificate.
    fn take_auto_tls(&mut self, flag: &str, file: &str) -> Option<Value> {
        let switch = self.take_on(flag)?;
        if !self.given.values.contains_key(file) {
            return Some(switch);
        }
        self.warn(format!(
            "as in etcd, {} has no effect beside --{file}",
            switch.origin
        ));
        None
    }

    /// Uses the files in etcd's directory `fixtures/PORT` for the settings that begin with `prefix`.
    fn self_signed(
        &mut self,
        switch: &Value,
        (port, prefix): (&str, &str),
        served: &[Endpoint],
        rest: &mut EtcdSettings,
    ) -> Result<()> {
        let years = self
            .given
            .values
            .get("self-signed-cert-validity")
            .map_or(Ok(1), number)?;
        let directory = rest.data_dir.join("fixtures").join(port);
        let hosts = served
            .iter()
            .filter_map(Endpoint::tcp)
            .map(|address| address.host.clone());
        let files = SelfSigned {
            certificate: directory.join("cert.pem"),
            key: directory.join("key.pem"),
            hosts: hosts.filter(|host| !host.is_empty()).collect(),
            lifetime: Duration::from_secs(years.clamp(1, MAX_YEARS) * 365 * 86_400),
        };
        self.set(&format!("{prefix}-cert"), files.certificate.display(), switch);
        self.set(&format!("{prefix}-key"), files.key.display(), switch);
        rest.ports.self_signed.push(files);
        // A key without its certificate.
        self.take(if port == "peer" {
            "peer-key-file"
        } else {
            "key-file"
        });
        Ok(())
    }

    /// Takes the validity, which both ports use.
    pub(super) fn finish_tls(&mut self, rest: &EtcdSettings) {
        if let Some(years) = self.take("self-signed-cert-validity")
            && rest.ports.self_signed.is_empty()
        {
            self.notes.push(format!(
                "{} has no effect: no certificate is self-signed",
                years.origin
            ));
        }
    }

    /// Warns of settings that protect nothing, in etcd as here.
    fn without_tls(&mut self, flags: &str, port: &str) {
        self.unused(
            flags,
            &format!("no {port} URL has the scheme https, so these do not protect {port}s"),
        );
    }

    /// Takes flags that have no effect, and lists them after the reason.
    fn unused(&mut self, flags: &str, reason: &str) {
        let values = flags.split_whitespace().filter_map(|flag| self.take(flag));
        let unused = urls::join(
            values
                .filter(|value| value.text != "false")
                .map(|value| value.origin),
        );
        if !unused.is_empty() {
            self.warn(format!("{reason}: {unused}"));
        }
    }
}

//! Three voters, a standby and an archiver, with TLS and users.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use raftkv_client::{Client, TlsFiles};
use serde_json::Value;

use crate::machine::{Machine, Process, output_of};
use crate::{Arguments, Result};

const NAMES: [&str; 5] = ["node1", "node2", "node3", "standby", "archiver"];
pub(crate) const STANDBY: usize = 3;
pub(crate) const ARCHIVER: usize = 4;

/// Time for which history and the archive are kept. Both reach their lasting size in the first quarter of a usual run.
const KEPT_SECONDS: u64 = 600;

/// Time within which the cluster must recover from a fault.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);

/// Repeats `look` until it succeeds, or returns its last error.
pub(crate) fn patiently<T>(mut look: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match look() {
            Err(_) if began.elapsed() < PATIENCE => std::thread::sleep(Duration::from_millis(200)),
            outcome => return outcome,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Site {
    programs: PathBuf,
    directory: PathBuf,
    first_port: u16,
    machines: Vec<Machine>,
    processes: [Option<Process>; NAMES.len()],
    /// The token of the user `app`, who may use only the keys of the loads.
    token: String,
}

impl Site {
    pub(crate) fn start(arguments: &Arguments) -> Result<Site> {
        let directory = std::path::absolute(&arguments.directory)?;
        let mut machines = Vec::new();
        for (place, name) in NAMES.into_iter().enumerate() {
            let mut machine = Machine {
                name: name.to_owned(),
                login: arguments.ssh.iter().cycle().nth(place).cloned(),
                directory: directory.join(name).display().to_string(),
            };
            if machine.login.is_some() {
                machine.directory = ".".to_owned();
                let made = machine.run(&format!("mktemp -d /var/tmp/raftkv-{name}.XXXXXX"))?;
                machine.directory = made.trim().to_owned();
            }
            machines.push(machine);
        }
        let mut site = Site {
            programs: std::path::absolute(&arguments.programs)?,
            directory,
            first_port: arguments.first_port,
            machines,
            processes: Default::default(),
            token: String::new(),
        };
        site.install()?;
        (0..ARCHIVER).try_for_each(|node| site.launch(node))?;
        patiently(|| site.admin("member add standby --learner --timeout 30s"))?;
        site.add_users()?;
        site.launch(ARCHIVER)?;
        site.wait_until_healthy()?;
        Ok(site)
    }

    fn install(&self) -> Result<()> {
        let certify = |line: &str| output_of(&mut self.command("kvctl", line));
        certify("certificate client root")?;
        for (place, machine) in self.machines.iter().enumerate() {
            let (name, host) = (&machine.name, machine.host());
            let program = if place == ARCHIVER { "kvctl" } else { "server" };
            machine.upload(&self.programs.join(program), program)?;
            machine.run(&format!("chmod +x {program} && echo root admin > access"))?;
            machine.upload(&self.certificate("ca.pem"), "ca.pem")?;
            if place != ARCHIVER {
                certify(&format!("certificate node {name} --host {host}"))?;
                for ending in ["pem", "key"] {
                    machine.upload(
                        &self.certificate(&format!("{name}.{ending}")),
                        &format!("node.{ending}"),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn add_users(&mut self) -> Result<()> {
        for line in [
            "user add root --no-password --role root",
            "role add app",
            "role grant app read,write --prefix checked/",
            "role grant app read,write --prefix kvbench/",
            "user add app --no-password --role app",
            "user add archiver --no-password --role raftkv:backup",
            "auth enable --force",
        ] {
            self.admin(line)?;
        }
        self.token = self.admin("token issue app")?.trim().to_owned();
        std::fs::write(
            self.directory.join("header"),
            format!("Authorization: Bearer {}", self.token),
        )?;
        let token = tempfile::NamedTempFile::new()?;
        std::fs::write(&token, self.admin("token issue archiver")?)?;
        self.machines[ARCHIVER].upload(token.path(), "token")
    }

    fn certificate(&self, file: &str) -> PathBuf {
        self.directory.join("certificates").join(file)
    }

    pub(crate) fn machines(&self) -> Vec<Machine> {
        self.machines.clone()
    }

    pub(crate) fn machine(&self, place: usize) -> &Machine {
        &self.machines[place]
    }

    /// The native address of a node, or with `offset` 1 that of HTTP.
    pub(crate) fn address(&self, node: usize, offset: usize) -> String {
        let port = usize::from(self.first_port) + 2 * node + offset;
        format!("{}:{port}", self.machines[node].host())
    }

    /// The native addresses of all voters, separated by commas.
    pub(crate) fn voters(&self) -> String {
        Vec::from_iter((0..STANDBY).map(|node| self.address(node, 0))).join(",")
    }

    /// Starts a process, which must not run.
    pub(crate) fn launch(&mut self, place: usize) -> Result<()> {
        let line = match place {
            ARCHIVER => format!(
                "./kvctl archive run data --keep {KEPT_SECONDS}s --full-every {}s --endpoints {} --tls-ca ca.pem --token-file token",
                KEPT_SECONDS / 2,
                self.voters()
            ),
            node => self.server_line(node),
        };
        self.processes[place] = Some(self.machines[place].start(&line)?);
        Ok(())
    }

    fn server_line(&self, node: usize) -> String {
        let peers = (0..STANDBY).map(|peer| format!("{}={}", NAMES[peer], self.address(peer, 0)));
        let cluster = match node {
            STANDBY => format!("--join {}", self.voters()),
            _ => format!("--peers {}", Vec::from_iter(peers).join(",")),
        };
        let (name, native, http) = (NAMES[node], self.address(node, 0), self.address(node, 1));
        format!(
            "./server --id {name} --data-dir data --listen {native} --http {http} {cluster} --history-seconds {KEPT_SECONDS} \
             --access access --tls-ca ca.pem --tls-cert node.pem --tls-key node.key --tls-client-certificates optional"
        )
    }

    pub(crate) fn process(&mut self, place: usize) -> &mut Process {
        self.processes[place].as_mut().expect("one fault at a time")
    }

    /// Takes a process that must still run.
    pub(crate) fn take(&mut self, place: usize) -> Result<Process> {
        self.process(place).check()?;
        Ok(self.processes[place].take().expect("it was checked"))
    }

    pub(crate) fn check_processes(&mut self) -> Result<()> {
        self.processes.iter_mut().flatten().try_for_each(Process::check)
    }

    /// One of the programs, with no variable of the caller: those could name another cluster.
    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .args(line.split_whitespace())
            .current_dir(&self.directory)
            .env_clear();
        command
    }

    /// Runs `kvctl` as `root`.
    pub(crate) fn admin(&self, line: &str) -> Result<String> {
        let mut command = self.command("kvctl", line);
        command.env("KVCTL_ENDPOINTS", self.voters());
        for (variable, file) in [("CA", "ca.pem"), ("CERT", "root.pem"), ("KEY", "root.key")] {
            command.env(format!("KVCTL_TLS_{variable}"), self.certificate(file));
        }
        output_of(&mut command)
    }

    /// A command of `kvbench` for the user `app`.
    pub(crate) fn bench(&self, line: &str) -> Command {
        let mut command = self.command("kvbench", line);
        command
            .env("KVCTL_TLS_CA", self.certificate("ca.pem"))
            .env("KVCTL_TOKEN", &self.token);
        command
    }

    /// A command of `curl` for the user `app`.
    pub(crate) fn curl(&self) -> Command {
        let mut command = Command::new("curl");
        command.args([
            "--disable",
            "--noproxy",
            "*",
            "--cacert",
            "certificates/ca.pem",
            "--header",
            "@header",
        ]);
        command.current_dir(&self.directory);
        command
    }

    /// A client for the user `app`.
    pub(crate) fn client(&self) -> Result<Client> {
        let files = TlsFiles {
            authorities: Some(self.certificate("ca.pem")),
            ..TlsFiles::default()
        };
        let builder = Client::builder().endpoints(self.voters().split(','));
        Ok(builder.tls(files).token(&self.token).build()?)
    }

    /// Waits until three voters and the standby are ready, and there is no other member.
    pub(crate) fn wait_until_healthy(&mut self) -> Result<()> {
        let healthy = patiently(|| {
            if let Err(ended) = self.check_processes() {
                return Ok(Err(ended));
            }
            let status = self.admin("status --output json")?;
            match is_healthy(&serde_json::from_str(&status)?) {
                true => Ok(Ok(())),
                false => Err(self.admin("status")?.into()),
            }
        });
        healthy.map_err(|error| format!("the cluster is not healthy after {PATIENCE:?}: {error}"))?
    }

    /// Names the places of logs and data.
    pub(crate) fn whereabouts(&self) -> String {
        let remote = self
            .machines
            .iter()
            .filter_map(|machine| Some(format!("{}:{}", machine.login.as_ref()?, machine.directory)));
        let places = std::iter::once(self.directory.display().to_string()).chain(remote);
        format!(
            "report, logs and data stay in {}",
            Vec::from_iter(places).join(", ")
        )
    }
}

fn is_healthy(status: &Value) -> bool {
    let is_ready = |node: &Value| {
        let members = node["members"].as_array().into_iter().flatten();
        let mut votes = Vec::from_iter(members.map(|member| member["voter"] == true));
        votes.sort_unstable();
        node["ready"] == true && votes == [false, true, true, true]
    };
    let nodes = status["members"].as_array();
    nodes.is_some_and(|nodes| nodes.len() == ARCHIVER && nodes.iter().all(is_ready))
}

//! A directory on this machine or on another one, and a process in it. Both kinds get the same shell commands.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::Result;

/// The directory of one process.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) name: String,
    /// The destination for `ssh`; `None`: this machine.
    pub(crate) login: Option<String>,
    pub(crate) directory: String,
}

/// The resource usage of a running process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// Resident memory without mapped files.
    pub(crate) memory_mib: f64,
    pub(crate) disk_mib: f64,
    pub(crate) descriptors: f64,
}

/// Runs a command to its end, and returns its output.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .map_err(|error| format!("{}: {error}", shown(command)))?;
    let [printed, errors] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match output.status.success() {
        true => Ok(printed),
        false => Err(format!("{}: {}\n{printed}{errors}", shown(command), output.status).into()),
    }
}

/// The command line without the environment, which has a token.
fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ")
}

impl Machine {
    /// The name or address at which the others reach it.
    pub(crate) fn host(&self) -> &str {
        let login = self.login.as_deref().unwrap_or("127.0.0.1");
        login.split_once('@').map_or(login, |(_, host)| host)
    }

    fn shell(&self, script: &str) -> Command {
        let directory = format!("'{}'", self.directory.replace('\'', r"'\''"));
        let mut command = Command::new(if self.login.is_some() { "ssh" } else { "sh" });
        match &self.login {
            Some(login) => command.args(["-o", "BatchMode=yes", "--", login]),
            None => command.arg("-c"),
        };
        command.arg(format!(
            "umask 077 && mkdir -p {directory} && cd {directory} || exit; {script}"
        ));
        command
    }

    pub(crate) fn run(&self, script: &str) -> Result<String> {
        output_of(&mut self.shell(script))
    }

    pub(crate) fn upload(&self, file: &Path, name: &str) -> Result<()> {
        let content = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
        output_of(self.shell(&format!("cat > {name}")).stdin(content)).map(drop)
    }

    /// Starts a program that appends to the file `log`. It is killed when its input from this process ends, for whatever
    /// reason. Its process group is its own, also under `sshd`.
    pub(crate) fn start(&self, line: &str) -> Result<Process> {
        let guard = "exec 3<&0; (read _ <&3; rm -f pid; kill -KILL 0) >/dev/null 2>&1 &";
        let mut command = self.shell(&format!(
            "{guard} echo $$ > pid; echo $$; exec {line} >> log 2>&1 </dev/null"
        ));
        let command = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0);
        let mut child = command.spawn()?;
        let mut id = String::new();
        BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut id)?;
        let id = id
            .trim()
            .parse()
            .map_err(|_| format!("the shell of {} has not started it", self.name))?;
        let machine = self.clone();
        Ok(Process { machine, id, child })
    }

    /// Measures the process; `None`: it does not run.
    pub(crate) fn usage(&self) -> Option<Usage> {
        let script = "p=/proc/$(cat pid) && awk '/^RssAnon/ { print $2 }' $p/status && du -sk data | cut -f1 && ls $p/fd | wc -l";
        let printed = self.run(script).ok()?;
        let numbers: Option<Vec<f64>> = printed.lines().map(|line| line.trim().parse().ok()).collect();
        let [memory_kib, disk_kib, descriptors] = numbers?.try_into().ok()?;
        Some(Usage {
            memory_mib: memory_kib / 1024.0,
            disk_mib: disk_kib / 1024.0,
            descriptors,
        })
    }
}

/// A started program. Dropping it kills it.
#[derive(Debug)]
pub(crate) struct Process {
    machine: Machine,
    id: u32,
    child: Child,
}

impl Process {
    /// Fails if the program has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else {
            return Ok(());
        };
        let (name, log) = (&self.machine.name, self.machine.run("tail -n 5 log")?);
        Err(format!("{name} has ended without a fault ({status}):\n{log}").into())
    }

    pub(crate) fn signal(&mut self, name: &str) -> Result<()> {
        self.check()?;
        self.machine.run(&format!("kill -{name} {}", self.id)).map(drop)
    }

    /// Stops the program as a service manager would.
    pub(crate) fn stop(mut self) -> Result<ExitStatus> {
        // `wait` would close the input, and so kill it.
        let _input = self.child.stdin.take();
        self.signal("TERM")?;
        Ok(self.child.wait()?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use raftkv_tests::harness::eventually;

    use super::*;

    #[test]
    fn a_process_is_measured_and_ends_with_its_handle_also_while_it_is_paused() {
        let directory = tempfile::tempdir().expect("a directory");
        let machine = Machine {
            name: "node1".to_owned(),
            login: None,
            directory: format!("{}/it's here", directory.path().display()),
        };
        machine.run("mkdir data").expect("a shell");
        let mut process = machine.start("sleep 600").expect("a process");
        assert!(machine.usage().is_some_and(|usage| usage.descriptors >= 3.0));
        process.signal("STOP").expect("it runs");
        let place = format!("/proc/{}", process.id);
        drop(process);
        assert!(!Path::new(&place).exists() && machine.usage().is_none());

        let mut process = machine.start("ls /no/such/file").expect("a process");
        eventually("its end", || process.check().is_err());
        let error = process.check().expect_err("it has ended").to_string();
        assert!(
            error.contains("node1 has ended") && error.contains("/no/such/file"),
            "{error}"
        );
    }
}

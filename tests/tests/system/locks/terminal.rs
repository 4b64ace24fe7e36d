//! `kvctl lock` in an interactive shell: its command can use the terminal, and reacts to Ctrl-C and Ctrl-Z.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use raftkv_harness::{Binaries, Cluster, Deadline, eventually, ok};

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

/// Starts a child, and prints its process id and its own.
const WITH_CHILD: &str = r#"sleep 600 & echo "<$! $$>""#;

/// A shell with job control, on a terminal.
struct Shell {
    script: Child,
    output: mpsc::Receiver<u8>,
}

impl Shell {
    fn start(cluster: &Cluster) -> Shell {
        let mut script = Command::new("script")
            .args([
                "-qec",
                // Tests that a script starts in the background inherit an ignored SIGINT.
                "stty -echo; echo '<ready>'; exec env --default-signal bash --norc --noediting -i",
                "/dev/null",
            ])
            .env("KVCTL", &Binaries::get().kvctl)
            .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
            .envs([("SHELL", "/bin/sh"), ("HISTFILE", "")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script of util-linux runs");
        let screen = std::io::BufReader::new(script.stdout.take().expect("a pipe"));
        let (sender, output) = mpsc::channel();
        std::thread::spawn(move || {
            screen
                .bytes()
                .map_while(Result::ok)
                .try_for_each(|byte| sender.send(byte))
        });
        let shell = Shell { script, output };
        shell.until("<ready>");
        shell
    }

    fn press(&mut self, keys: &str) {
        let keyboard = self.script.stdin.as_mut().expect("a pipe");
        keyboard.write_all(keys.as_bytes()).expect("it reads");
    }

    fn lock(&mut self, flags: &str, script: &str) {
        self.press(&format!("\"$KVCTL\" lock l {flags} -- sh -c '{script}'\n"));
    }

    /// Returns the output before the next `text`.
    #[track_caller]
    fn until(&self, text: &str) -> String {
        let (mut screen, deadline) = (String::new(), Deadline::seconds(60));
        while !screen.ends_with(text) {
            let byte = self.output.recv_timeout(deadline.left());
            screen.push(
                byte.unwrap_or_else(|_| panic!("no {text:?} in {screen:?}"))
                    .into(),
            );
        }
        screen[..screen.len() - text.len()].to_owned()
    }

    /// Returns the next output in angle brackets.
    #[track_caller]
    fn printed(&self) -> String {
        self.until("<");
        self.until(">")
    }

    /// Skips the line in which the shell reports a stopped job, because it repeats the command.
    #[track_caller]
    fn await_suspension(&self) {
        self.until("Stopped");
        self.until("\n");
    }

    /// Returns the exit code of the job that is ending.
    #[track_caller]
    fn exit_code(&mut self) -> String {
        self.press("echo \"<$?>\"\n");
        self.printed()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The terminal is hung up, which ends the shell and its jobs.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

/// Waits until all these processes have the state, which is `Z` also for those that are gone.
#[track_caller]
fn await_state(pids: &str, expected: char) {
    let state = |pid| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    };
    eventually(&format!("state {expected} of {pids}"), || {
        pids.split(' ').all(|pid| state(pid).unwrap_or('Z') == expected)
    });
}

#[test]
fn a_lost_lock_ends_the_children_of_its_command_and_returns_the_terminal() {
    let cluster = Cluster::start(1);
    let mut shell = Shell::start(&cluster);
    for before in ["", "stty sane -echo;"] {
        shell.lock(
            "",
            &format!(r#"{before} {WITH_CHILD}; echo "<${{RAFTKV_LOCK_KEY#l/}}>"; wait"#),
        );
        let (pids, lease) = (shell.printed(), shell.printed());
        ok(cluster.kvctl().run(&["lease", "revoke", &lease]));
        await_state(&pids, 'Z');
        assert_eq!(shell.exit_code(), "5");
    }
}

#[test]
fn ctrl_c_ends_the_command_its_children_and_the_calling_script() {
    let cluster = Cluster::start(1);
    let mut shell = Shell::start(&cluster);
    for before in ["", "stty sane -echo;"] {
        let lock = format!(r#""$KVCTL" lock l -- sh -c '{before} {WITH_CHILD}; wait'"#);
        let script = cluster.directory().join("script");
        std::fs::write(&script, format!("trap 'exit 7' INT\n{lock}\nexit 0\n")).expect("room");
        shell.press(&format!("sh {}\n", script.display()));
        let pids = shell.printed();
        shell.press(CTRL_C);
        await_state(&pids, 'Z');
        assert_eq!(shell.exit_code(), "7");
        assert_eq!(
            ok(cluster.kvctl().run(&["get", "-p", "l/", "--count-only"])),
            "0\n"
        );
    }
}

#[test]
fn ctrl_z_suspends_the_command_and_fg_lets_it_read_on() {
    let cluster = Cluster::start(1);
    let mut shell = Shell::start(&cluster);
    let script = format!(r#"{WITH_CHILD}; wait; read a; echo "<$a>"; read b; echo "<$b>"; exit 9"#);
    shell.lock("--ttl 10m", &script);
    let pids = shell.printed();
    let (child, command) = pids.split_once(' ').expect("two ids");
    // The command does not have the terminal at the first Ctrl-Z, and has it at the second.
    for (stopped, line) in [(&*pids, "one"), (command, "two")] {
        shell.press(CTRL_Z);
        shell.await_suspension();
        await_state(stopped, 'T');
        shell.press(&format!("kill {child}; fg >/dev/null\n{line}\n"));
        assert_eq!(shell.printed(), line);
    }
    assert_eq!(shell.exit_code(), "9");
}

#[test]
fn a_command_whose_lock_expired_while_it_was_suspended_does_not_continue() {
    let cluster = Cluster::start(1);
    let mut shell = Shell::start(&cluster);
    shell.lock("--ttl 2s", r#"kill -TSTP $$; echo "<continued>""#);
    shell.await_suspension();
    ok(cluster.kvctl().run(&["lock", "l", "--", "true"]));
    shell.press("fg >/dev/null\n");
    assert_eq!(shell.exit_code(), "5");
}

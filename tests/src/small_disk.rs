//! A small file system for the data directory of a node, and another program that takes its space.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A mounted file system, unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    /// The mount point.
    pub path: PathBuf,
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

impl SmallDisk {
    /// Mounts a file system in memory.
    ///
    /// # Errors
    /// The reason why this machine does not permit that.
    pub fn in_memory(path: &Path, mib: u32) -> Result<SmallDisk, String> {
        SmallDisk::mount(path, &["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
    }

    /// Mounts a new ext4 file system, which lives in a file beside the mount point.
    ///
    /// # Errors
    /// The reason why this machine does not permit that.
    pub fn ext4(path: &Path, mib: u32) -> Result<SmallDisk, String> {
        std::fs::create_dir_all(path).map_err(|error| error.to_string())?;
        let image = path.with_extension("ext4");
        let mut make = Command::new("mkfs.ext4");
        run(make
            .args(["-q", "-m", "0", "-b", "4096"])
            .arg(&image)
            .arg(format!("{mib}M")))?;
        SmallDisk::mount(path, &["-o", "loop", &image.to_string_lossy()])
    }

    fn mount(path: &Path, arguments: &[&str]) -> Result<SmallDisk, String> {
        std::fs::create_dir_all(path).map_err(|error| error.to_string())?;
        run(Command::new("mount").args(arguments).arg(path))?;
        Ok(SmallDisk {
            path: path.to_owned(),
        })
    }

    /// Changes the size of a file system in memory.
    ///
    /// # Panics
    /// Panics if it is of another kind.
    pub fn resize(&self, mib: u32) {
        self.remount(&format!("size={mib}m"));
    }

    /// Lets a file system in memory take only so many further files.
    ///
    /// # Panics
    /// Panics if it is of another kind.
    pub fn leave_files(&self, files: u64) {
        self.remount(&format!("nr_inodes={}", self.df("iused") + files));
    }

    fn remount(&self, option: &str) {
        let options = format!("remount,{option}");
        run(Command::new("mount").args(["-o", &options]).arg(&self.path)).expect("it is in memory");
    }

    /// The free space in whole MiB, rounded up.
    ///
    /// # Panics
    /// Panics if `df` fails.
    #[must_use]
    pub fn free_mib(&self) -> u64 {
        self.df("avail")
    }

    /// A column of `df`; sizes are in MiB.
    fn df(&self, column: &str) -> u64 {
        let output = run(Command::new("df")
            .args(["-BM", &format!("--output={column}")])
            .arg(&self.path));
        let output = output.expect("df runs");
        let number = output
            .lines()
            .last()
            .expect("a line")
            .trim()
            .trim_end_matches('M');
        number.parse().expect("a number")
    }

    /// Grows a file until at most `mib` are free, and returns its path. Removing the file frees the space again.
    ///
    /// The node can write meanwhile, so each step takes only a part of what is left.
    ///
    /// # Panics
    /// Panics if the file cannot be written for another reason than a full disk.
    pub fn leave_mib(&self, mib: u64) -> PathBuf {
        let path = self.path.join("of another program");
        let file = File::options().append(true).create(true).open(&path);
        let mut file = file.expect("the directory is writable");
        while let excess @ 1.. = self.free_mib().saturating_sub(mib) {
            match file.write_all(&vec![1; (excess.min(8) << 20) as usize]) {
                // ext4 can keep its last blocks.
                Err(error) if error.kind() == ErrorKind::StorageFull && mib == 0 => break,
                Err(error) if error.kind() != ErrorKind::StorageFull => panic!("{}: {error}", path.display()),
                _ => {}
            }
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The unmount is lazy, because the server may still be ending. The mount point disappears when it has
        // ended.
        let mut unmount = Command::new("umount");
        let _ = unmount.arg("-l").arg(&self.path).stderr(Stdio::null()).status();
    }
}

//! Processes, directories and cgroups that end with this program, however it ends.
//!
//! No signal handler is needed: the kernel kills each child when the thread that started it ends, and a shell that
//! waits for the end of a pipe removes each directory.

use crate::{figures::write, tidy::read};
use anyhow::{Context, ensure};
use std::{
    ffi::OsStr,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

/// A command whose process dies with the calling thread. It runs on `cpus`, as `0,1`, and in `cgroup`, where they are given.
/// Each wrapper replaces itself by the next, so the child's pid is the program's.
pub fn command(program: impl AsRef<OsStr>, cpus: Option<&str>, cgroup: Option<&Scratch>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]);
    if let Some(cgroup) = cgroup {
        command.args(["sh", "-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&cgroup.path);
    }
    if let Some(cpus) = cpus {
        command.args(["taskset", "--cpu-list", cpus]);
    }
    // The user's variables would configure the nodes.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KULA_")) {
        command.env_remove(name);
    }
    command.arg(program).stdin(Stdio::null());
    command
}

/// A child that is killed when the value is dropped.
pub struct Process(pub Child);

impl Process {
    pub fn start(command: &mut Command) -> anyhow::Result<Self> {
        command.spawn().map(Process).context("setpriv, a part of util-linux, did not start")
    }

    /// Starts a program for [`Process::output`].
    pub fn piped(command: &mut Command) -> anyhow::Result<Self> {
        Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()))
    }

    /// Waits for the end and returns the standard output. The standard error must fit a pipe.
    pub fn output(mut self) -> anyhow::Result<String> {
        let output = std::io::read_to_string(self.0.stdout.take().context("the output is no pipe")?)?;
        let errors = std::io::read_to_string(self.0.stderr.take().context("the errors are no pipe")?)?;
        let status = self.0.wait()?;
        ensure!(status.success(), "{} ({status})", errors.lines().chain(output.lines()).next().unwrap_or_default());
        Ok(output)
    }

    /// Sends a signal by its name, as `STOP`.
    pub fn signal(&mut self, name: &str) -> anyhow::Result<()> {
        // The pid of a child that was collected may be somebody else's.
        ensure!(self.0.try_wait()?.is_none(), "the process has ended");
        let mut kill = Command::new("sh");
        Process::piped(kill.args(["-c", &format!("kill -{name} {}", self.0.id())]))?.output().map(drop)
    }

    /// Sets the nice value of Java's compiler threads. Only root may lower it, so other users' warm-ups take longer.
    pub fn renice_compilers(&self, nice: i8) {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.0.id())).into_iter().flatten().flatten();
        for thread in threads {
            if read(&thread.path().join("comm")).is_ok_and(|name| name.contains("CompilerThre")) {
                Command::new("renice").args([&nice.to_string(), "-p"]).arg(thread.file_name()).output().ok();
            }
        }
    }

    pub fn kill(&mut self) {
        // Both calls fail only for a process that is gone.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A new directory or cgroup, removed when the value is dropped or this program dies.
pub struct Scratch {
    pub path: PathBuf,
    remover: Child,
}

impl Scratch {
    /// Fails if `path` exists, so that nobody else's files are removed.
    pub fn directory(path: PathBuf) -> anyhow::Result<Self> {
        Scratch::new(path, "rm -rf")
    }

    /// A cgroup of version 1 or 2 that limits memory, page cache included, and does not swap.
    pub fn cgroup(path: PathBuf, mebibytes: u32) -> anyhow::Result<Self> {
        let cgroup = Scratch::new(path, "rmdir")?;
        let find = |names: [&str; 2]| names.into_iter().map(|name| cgroup.path.join(name)).find(|file| file.exists());
        let limit = find(["memory.max", "memory.limit_in_bytes"]).context("the cgroup has no memory controller")?;
        write(&limit, &format!("{mebibytes}M"))?;
        find(["memory.swap.max", "memory.swappiness"]).map_or(Ok(()), |swap| write(&swap, "0"))?;
        Ok(cgroup)
    }

    fn new(path: PathBuf, remove: &str) -> anyhow::Result<Self> {
        std::fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        // The removal fails while a killed process is still there.
        let script = format!(r#"read line; for try in 1 2 3 4 5 6 7 8 9; do {remove} -- "$0" && exit; sleep 1; done"#);
        let mut shell = Command::new("sh");
        // Ctrl-C does not reach another process group.
        shell.args(["-c", &script]).arg(&path).process_group(0);
        Ok(Scratch { remover: shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?, path })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The wait closes the pipe first.
        self.remover.wait().ok();
    }
}

/// The directory of the cgroup that accounts this process's memory.
pub fn own_cgroup() -> anyhow::Result<PathBuf> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let first =
        groups.lines().find_map(|line| Some(format!("/sys/fs/cgroup/memory{}", line.split_once(":memory:")?.1)));
    let second = groups.lines().find_map(|line| Some(format!("/sys/fs/cgroup{}", line.strip_prefix("0::")?)));
    first.or(second).map(PathBuf::from).context("this process is in no cgroup")
}

/// The value of the first line `name: value` in a file of `/proc`.
pub fn proc_field(file: &str, name: &str) -> Option<String> {
    let text = read(&Path::new("/proc").join(file)).ok()?;
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.split_once(':')?.1.trim().to_string()))
}

/// The numbers of the cores that this process may use.
pub fn allowed_cpus() -> Vec<u32> {
    let range = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    };
    proc_field("self/status", "Cpus_allowed_list").unwrap_or_default().split(',').filter_map(range).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Read, os::unix::process::ExitStatusExt};

    #[test]
    fn a_child_dies_with_the_thread_that_started_it() {
        let start = || {
            let mut child = Process::piped(command("sh", None, None).args(["-c", "echo; exec sleep 600"])).unwrap();
            child.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            child
        };
        assert_eq!(std::thread::spawn(start).join().unwrap().0.wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn a_directory_goes_with_its_value_and_is_never_taken_over() {
        let path = std::env::temp_dir().join(format!("kula scratch {}", std::process::id()));
        let scratch = Scratch::directory(path.clone()).unwrap();
        write(&path.join("a/b"), "data").unwrap();
        assert!(Scratch::directory(path.clone()).is_err() && path.join("a/b").exists());
        drop(scratch);
        assert!(!path.exists());
    }
}

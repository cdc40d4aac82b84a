//! A run of the command line, which can be watched and killed.

use super::{HANG, sandbox::Sandbox};
use crate::failure::{Outcome, stuck};
use std::{
    fmt,
    fs::{self, File},
    path::PathBuf,
    process::Child,
    thread::sleep,
    time::{Duration, Instant},
};

/// The interval of polls. Jobs on this little data take some tens of milliseconds, and a kill must land within one.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A command may itself wait for a lock's lease, and then for a node.
const COMMAND_HANG: Duration = HANG.saturating_mul(2);

/// Its process is killed on drop.
pub struct Running {
    process: Child,
    out: PathBuf,
    err: PathBuf,
}

pub struct Ended {
    /// `None` after a signal.
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Running {
    /// Starts `kula` with the words of a line. The output stays in files that are named by `number`.
    pub fn start(sandbox: &Sandbox, number: usize, at: &str, line: &str) -> Running {
        let folder = sandbox.directory.join("commands");
        fs::create_dir_all(&folder).unwrap();
        let [out, err] = ["out", "err"].map(|ending| folder.join(format!("{number:03}.{ending}")));
        let store = format!("file://{}/store", sandbox.directory.display());
        let words = line.split_whitespace().map(|word| if word == "STORE" { &store } else { word });
        let mut command = sandbox.kula();
        command.args(["--at", at, "--timeout=60s"]).args(words);
        command.stdout(File::create(&out).unwrap()).stderr(File::create(&err).unwrap());
        Running { process: command.spawn().unwrap(), out, err }
    }

    /// Returns once the condition holds or the command has ended.
    pub fn wait_until(&mut self, holds: impl Fn(&Running) -> bool) -> Outcome {
        let began = Instant::now();
        while !holds(self) && self.process.try_wait().unwrap().is_none() {
            if began.elapsed() > COMMAND_HANG {
                return stuck(format!("the command does not end: {}", self.said()));
            }
            sleep(LOOK_EVERY.max(began.elapsed() / 50));
        }
        Ok(())
    }

    pub fn has_ended(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }

    pub fn printed(&self) -> String {
        fs::read_to_string(&self.out).unwrap()
    }

    pub fn said(&self) -> String {
        fs::read_to_string(&self.err).unwrap()
    }

    pub fn finish(mut self) -> Outcome<Ended> {
        self.wait_until(|_| false)?;
        let code = self.process.wait().unwrap().code();
        Ok(Ended { code, out: fs::read_to_string(&self.out).unwrap(), err: self.said() })
    }

    pub fn kill(mut self) -> Outcome<Ended> {
        self.process.kill().ok();
        self.finish()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

impl Ended {
    pub fn is(&self, code: i32) -> bool {
        self.code == Some(code)
    }

    pub fn says(&self, words: &str) -> bool {
        self.err.contains(words) || self.out.contains(words)
    }

    pub fn is_refusal(&self, error_code: &str) -> bool {
        self.is(1) && self.says(error_code)
    }

    /// The first line of the output; null if that is no JSON.
    pub fn json(&self) -> serde_json::Value {
        self.out.lines().next().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default()
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => write!(f, "exit code {code}")?,
            None => write!(f, "a signal")?,
        }
        self.out.lines().chain(self.err.lines()).take(30).try_for_each(|line| write!(f, "\n    | {line:.300}"))
    }
}

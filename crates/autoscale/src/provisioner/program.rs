//! A program that is run to its end, within a time limit and with bounded output.

use super::ProvisionerError;
use crate::limits;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{process::Stdio, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
};

/// A program with a time limit.
#[derive(Clone, Debug)]
pub struct Program {
    pub path: String,
    pub limit: Duration,
}

impl Program {
    pub fn new(path: impl Into<String>) -> Program {
        Program { path: path.into(), limit: limits::PROGRAM_TIMEOUT }
    }

    /// Runs the program with these arguments and returns its output. Any exit status but success is an error.
    pub async fn run(&self, words: &[&str], input: &[u8]) -> Result<String, ProvisionerError> {
        self.run_with_reason(words, input, |_| true).await
    }

    /// As `run`. The reason of a failure is the last line that `is_reason` accepts.
    pub(super) async fn run_with_reason(
        &self,
        words: &[&str],
        input: &[u8],
        is_reason: fn(&str) -> bool,
    ) -> Result<String, ProvisionerError> {
        let mut command = Command::new(&self.path);
        command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A process group of its own, so that its children can be killed with it.
        let spawned = command.process_group(0).kill_on_drop(true).spawn();
        let mut child = spawned.map_err(|source| ProvisionerError::NotRun { program: self.path.clone(), source })?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let ends = async {
            let write = async {
                if let Some(mut stdin) = stdin {
                    // A program that does not read its input may succeed nevertheless.
                    stdin.write_all(input).await.ok();
                }
            };
            let (_, said, complained) = tokio::join!(write, text(stdout), text(stderr));
            (child.wait().await, said, complained)
        };
        let Ok((status, said, complained)) = tokio::time::timeout(self.limit, ends).await else {
            if let Some(group) = group {
                // Fails only if all of the group has ended meanwhile.
                kill_process_group(group, Signal::KILL).ok();
            }
            return Err(ProvisionerError::Hangs { program: self.path.clone(), limit: self.limit });
        };
        let status = status.map_err(|source| ProvisionerError::NotRun { program: self.path.clone(), source })?;
        if status.success() {
            return Ok(said);
        }
        let last = |text: &str| {
            text.lines().map(str::trim).rfind(|line| !line.is_empty() && is_reason(line)).map(str::to_owned)
        };
        let said = last(&complained).or_else(|| last(&said)).unwrap_or_else(|| "it said nothing".into());
        Err(ProvisionerError::Failed { program: self.path.clone(), status: status.to_string(), said })
    }
}

/// The beginning of a stream as text. The rest is read and dropped, so that its writer is not held up.
async fn text(stream: Option<impl AsyncRead + Unpin>) -> String {
    let Some(mut stream) = stream else { return String::new() };
    let (mut kept, mut part) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = stream.read(&mut part).await {
        let room = limits::OUTPUT_BYTES_MAX - kept.len();
        kept.extend_from_slice(&part[..read.min(room)]);
    }
    String::from_utf8_lossy(&kept).into_owned()
}

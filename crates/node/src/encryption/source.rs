//! Reads a master key from the file or the command that a setting names.

use super::EncryptionError;
use base64::{Engine, engine::general_purpose::STANDARD};
use kula_disk::encrypted::MasterKey;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::Read,
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    time::Duration,
};

/// Bytes that are read of a file or an output. A key has at most 64 and a line end.
const KEY_TEXT_BYTES_MAX: u64 = 4_096;
/// Longest wait for a command, which may ask a key service.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The command that runs now. The thread that hears signals must reach it while the start waits for its output.
static RUNNING: Mutex<Option<Pid>> = Mutex::new(None);

fn running() -> MutexGuard<'static, Option<Pid>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kills the command of a key, if one runs, so that it does not outlive a node that stops during its start. While
/// the result lives, the start neither reports that death as a failure nor runs another command.
pub(crate) fn kill_key_command() -> MutexGuard<'static, Option<Pid>> {
    let running = running();
    let _has_ended = running.is_none_or(|pid| kill_process(pid, Signal::KILL).is_err());
    running
}

/// The place of a master key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource<'a> {
    File(&'a str),
    /// A program and its arguments, separated by blanks.
    Command(&'a str),
}

impl<'a> KeySource<'a> {
    pub const FORMS: &'static str = "file:PATH or command:PROGRAM ARGUMENTS, and never the key itself";

    pub fn parse(setting: &'a str) -> Option<KeySource<'a>> {
        match setting.split_once(':').map(|(kind, rest)| (kind, rest.trim())) {
            Some(("file", path)) if !path.is_empty() => Some(KeySource::File(path)),
            Some(("command", line)) if !line.is_empty() => Some(KeySource::Command(line)),
            _ => None,
        }
    }

    pub(super) fn load(self) -> Result<MasterKey, EncryptionError> {
        let bytes = match self {
            KeySource::File(path) => read_file(path).map_err(|error| error.to_string()),
            KeySource::Command(line) => run(line, COMMAND_TIMEOUT),
        };
        let key = bytes.and_then(|bytes| decode(&bytes).ok_or_else(|| not_a_key(&bytes)));
        key.map(MasterKey::new).map_err(|why| EncryptionError::Unreadable { place: self.to_string(), why })
    }
}

/// The arguments of a command are left out, because they may hold a token.
impl std::fmt::Display for KeySource<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            KeySource::File(path) => write!(f, "file:{path}"),
            KeySource::Command(line) => match line.split_once(char::is_whitespace) {
                Some((program, _)) => write!(f, "command:{program} …"),
                None => write!(f, "command:{line}"),
            },
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "the key lies outside the data directory")]
fn read_file(path: &str) -> std::io::Result<Vec<u8>> {
    read_bounded(std::fs::File::open(path)?)
}

fn read_bounded(input: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(KEY_TEXT_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
}

/// The output of a command that has succeeded. Its messages go to the node's standard error.
#[allow(clippy::disallowed_methods, reason = "the command runs before any actor does")]
fn run(line: &str, timeout: Duration) -> Result<Vec<u8>, String> {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    let mut noted = running();
    let mut child =
        command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(|it| it.to_string())?;
    let (pid, (tell, told)) = (Pid::from_child(&child), mpsc::sync_channel(1));
    *noted = Some(pid);
    drop(noted);
    std::thread::spawn(move || {
        let output = child.stdout.take().map_or(Ok(Vec::new()), read_bounded);
        // Nobody waits for the answer after a timeout.
        drop(tell.send(child.wait().and_then(|status| Ok((status, output?)))));
    });
    let outcome = told.recv_timeout(timeout);
    *running() = None;
    match outcome {
        Ok(Ok((status, output))) if status.success() => Ok(output),
        Ok(Ok((status, _))) => Err(format!("it ended with {status}")),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            let _has_ended = kill_process(pid, Signal::KILL).is_err();
            Err(format!("it did not end within {} s", timeout.as_secs()))
        }
    }
}

/// A key as hexadecimal digits, in base64, or as it is. 32 bytes that are all letters would be a passphrase.
fn decode(bytes: &[u8]) -> Option<[u8; 32]> {
    let Ok(text) = str::from_utf8(bytes.trim_ascii()) else { return bytes.try_into().ok() };
    if text.len() != 64 {
        return STANDARD.decode(text).ok()?.try_into().ok();
    }
    let digits = text.chars().map(|digit| u8::try_from(digit.to_digit(16)?).ok()).collect::<Option<Vec<u8>>>()?;
    Vec::from_iter(digits.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1])).try_into().ok()
}

fn not_a_key(bytes: &[u8]) -> String {
    format!(
        "its {} bytes are no key: that is 64 hexadecimal digits, 44 of base64 or 32 random bytes, and no passphrase",
        bytes.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_three_spellings_and_a_passphrase_is_none() {
        let key: [u8; 32] = std::array::from_fn(|at| u8::try_from(at * 8 + 2).unwrap());
        let hex = String::from_iter(key.map(|byte| format!("{byte:02x}")));
        for spelling in [format!("{hex}\n"), format!(" {}\r\n", hex.to_uppercase()), STANDARD.encode(key) + "\n"] {
            assert_eq!(decode(spelling.as_bytes()), Some(key), "{spelling}");
        }
        assert_eq!(decode(&key), Some(key));
        for other in ["", "correct horse battery staple 123", &hex[..32], &hex[1..], &hex.repeat(2), &"+1".repeat(32)] {
            assert_eq!(decode(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn a_failure_names_its_source_without_arguments_and_nothing_of_the_output() {
        let load = |setting: &str| KeySource::parse(setting).unwrap().load().map(|_| ()).map_err(|it| it.to_string());
        assert_eq!(load(&format!("command:echo {}", "ab".repeat(32))), Ok(()));
        for (setting, words) in [
            ("command:echo secret", "its 7 bytes are no key"),
            ("command:false secret", "exit status: 1"),
            ("command:/no/such/program", "No such file"),
            ("file:/dev/zero", "its 4096 bytes"),
            ("file:/", "directory"),
        ] {
            let error = load(setting).unwrap_err();
            assert!(error.contains(words) && !error.contains("secret"), "{error}");
        }
        assert!(run("sleep 600", Duration::ZERO).unwrap_err().contains("did not end"));
        assert_eq!(["/etc/key", "file:", "command: ", ""].map(KeySource::parse), [None; 4]);
    }
}

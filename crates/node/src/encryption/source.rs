//! Reads a master key from the file or the command that a setting names.

use super::EncryptionError;
use base64::{Engine, engine::general_purpose::STANDARD};
use data_encoding::HEXLOWER_PERMISSIVE;
use kula_disk::encrypted::MasterKey;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::Read,
    os::unix::fs::MetadataExt,
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    time::Duration,
};

/// Bytes that are read of a file or an output. A key has at most 64 and a line end.
const KEY_TEXT_BYTES_MAX: u64 = 4_096;
/// Longest wait for a command, which may ask a key service.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a command's first failure. Each further one doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause, and so the longest that a node is later than its key service.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The reason why a source gave nothing, without a word of its output or its arguments.
#[derive(Debug)]
enum Failure {
    /// A command ran, and failed or hung.
    MayPass(String),
    Final(String),
}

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
#[derive(Clone, Copy, PartialEq, Eq)]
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
        self.fetch().map_err(|(Failure::MayPass(why) | Failure::Final(why))| self.unreadable(why))
    }

    /// As `load`, but a failure that may pass goes to `pause` with the time to wait, and the source is asked again.
    pub(super) fn load_patiently(self, mut pause: impl FnMut(&str, Duration)) -> Result<MasterKey, EncryptionError> {
        let mut span = PAUSE_MIN;
        loop {
            match self.fetch() {
                Ok(key) => return Ok(key),
                Err(Failure::Final(why)) => return Err(self.unreadable(why)),
                Err(Failure::MayPass(why)) => pause(&why, span),
            }
            span = PAUSE_MAX.min(2 * span);
        }
    }

    fn fetch(self) -> Result<MasterKey, Failure> {
        let bytes = match self {
            KeySource::File(path) => read_file(path).map_err(|error| Failure::Final(error.to_string())),
            KeySource::Command(line) => run(line, COMMAND_TIMEOUT),
        }?;
        decode(&bytes).map(MasterKey::new).ok_or_else(|| Failure::Final(not_a_key(&bytes)))
    }

    fn unreadable(self, why: String) -> EncryptionError {
        EncryptionError::Unreadable { place: self.to_string(), why }
    }
}

/// The arguments of a command are left out, because they may hold a token. So may `NAME=VALUE` in the program's place.
impl std::fmt::Display for KeySource<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            KeySource::File(text) | KeySource::Command(text) if resembles_key(text) => {
                write!(f, "a setting with a key in place of a path")
            }
            KeySource::File(path) => write!(f, "file:{path}"),
            KeySource::Command(line) => match line.split_once(|letter: char| letter.is_whitespace() || letter == '=') {
                Some((program, _)) => write!(f, "command:{program} …"),
                None => write!(f, "command:{line}"),
            },
        }
    }
}

impl std::fmt::Debug for KeySource<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

#[allow(clippy::disallowed_methods, reason = "the key lies outside the data directory")]
fn read_file(path: &str) -> std::io::Result<Vec<u8>> {
    let file = std::fs::File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && kula_tls::is_exposed(&metadata) {
        let mode = metadata.mode() & 0o777;
        return Err(std::io::Error::other(format!("other users can read it (mode {mode:03o}); chmod 600 ends that")));
    }
    read_bounded(file)
}

fn read_bounded(input: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(KEY_TEXT_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
}

/// The output of a command that has succeeded. Its messages are dropped, because they may repeat its arguments or the key.
#[allow(clippy::disallowed_methods, reason = "the command runs before any actor does")]
fn run(line: &str, timeout: Duration) -> Result<Vec<u8>, Failure> {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    let mut noted = running();
    command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| Failure::Final(error.to_string()))?;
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
        Ok(Ok((status, _))) => Err(Failure::MayPass(format!("it ended with {status}"))),
        Ok(Err(error)) => Err(Failure::MayPass(error.to_string())),
        Err(_) => {
            let _has_ended = kill_process(pid, Signal::KILL).is_err();
            Err(Failure::MayPass(format!("it did not end within {} s", timeout.as_secs())))
        }
    }
}

/// A key as hexadecimal digits, in base64, or as it is. 32 bytes that are all letters would be a passphrase.
fn decode(bytes: &[u8]) -> Option<[u8; 32]> {
    let Ok(text) = str::from_utf8(bytes.trim_ascii()) else { return bytes.try_into().ok() };
    let key =
        if text.len() == 64 { HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok() } else { STANDARD.decode(text).ok() };
    key?.try_into().ok()
}

/// Whether a path or a program may be the key itself, also with a digit too few or too many.
fn resembles_key(text: &str) -> bool {
    let word = text.split_whitespace().next().unwrap_or_default();
    decode(word.as_bytes()).is_some() || (word.len() >= 32 && word.bytes().all(|it| it.is_ascii_hexdigit()))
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
    #[allow(clippy::disallowed_methods, reason = "the command reads a real file")]
    fn only_a_command_that_ran_and_failed_is_repeated_and_its_pauses_grow_to_a_bound() {
        let path = std::env::temp_dir().join(format!("kula-late-key-{}", std::process::id()));
        let (line, mut pauses) = (format!("cat {}", path.display()), Vec::new());
        let key = KeySource::Command(&line).load_patiently(|_, pause| {
            pauses.push(pause.as_secs());
            if pauses.len() == 7 {
                std::fs::write(&path, "ab".repeat(32)).unwrap();
            }
        });
        std::fs::remove_file(&path).unwrap();
        assert_eq!((key.unwrap().id(), pauses), (MasterKey::new([0xab; 32]).id(), vec![1, 2, 4, 8, 16, 30, 30]));
        for setting in ["command:/no/such/program", "command:echo short", "file:/no/such/file"] {
            assert!(KeySource::parse(setting).unwrap().load_patiently(|why, _| panic!("{why}")).is_err());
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
            ("command:TOKEN=secret program", "No such file"),
            ("file:/dev/zero", "its 4096 bytes"),
            ("file:/", "directory"),
        ] {
            let error = load(setting).unwrap_err();
            assert!(error.contains(words) && !error.contains("secret"), "{error}");
        }
        for key in ["ab".repeat(32), "ab".repeat(31), STANDARD.encode([0xfb; 32])] {
            for setting in [format!("file:{key}"), format!("command:{key}"), format!("command: {key} more")] {
                let error = load(&setting).unwrap_err();
                assert!(error.contains("in place of a path") && !error.contains(&key[..8]), "{error}");
            }
        }
        assert!(matches!(run("sleep 600", Duration::ZERO), Err(Failure::MayPass(why)) if why.contains("did not end")));
        assert_eq!(["/etc/key", "file:", "command: ", ""].map(KeySource::parse), [None; 4]);
    }
}

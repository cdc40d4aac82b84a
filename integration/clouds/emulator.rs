//! An emulator of Azure or Google for one test (`serve.py`). The tests of two crates include this file.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
};

pub struct Emulator {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// The variables with the emulator's address and its dummy keys.
    pub variables: BTreeMap<String, String>,
}

impl Emulator {
    /// `scheme` is `az` or `gs`. The emulator has an empty bucket with the name `bucket`.
    pub fn start(scheme: &str) -> Emulator {
        let mut command = Command::new("python3");
        command.args([concat!(env!("CARGO_MANIFEST_DIR"), "/../../integration/clouds/serve.py"), scheme]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut emulator = Emulator { process, answers, variables: BTreeMap::new() };
        emulator.variables = serde_json::from_value(emulator.ask("variables")).unwrap();
        emulator
    }

    /// Carries out one of the commands that `serve.py` lists.
    pub fn ask(&mut self, command: &str) -> serde_json::Value {
        writeln!(self.process.stdin.as_ref().unwrap(), "{command}").unwrap();
        let mut line = String::new();
        assert!(
            self.answers.read_line(&mut line).unwrap() > 0,
            "the emulator has ended; run integration/clouds/install"
        );
        serde_json::from_str(&line).unwrap()
    }
}

impl Drop for Emulator {
    /// The wait closes the script's input, at whose end the script stops its server.
    fn drop(&mut self) {
        self.process.wait().ok();
    }
}

//! A person who runs a program at a pseudo-terminal.

use crate::harness::HANG;
use rustix::{
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{Winsize, tcsetwinsize},
};
use std::{
    fs::File,
    io::{Read, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, sync_channel},
    time::Instant,
};

pub struct Person {
    pub program: Child,
    keys: File,
    screen: Receiver<Vec<u8>>,
    /// Output that no `sees` has passed yet.
    unread: String,
}

impl Person {
    pub fn new(command: &mut Command) -> Self {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
        let end = || File::options().read(true).write(true).open(&name).unwrap();
        let program = command.env("TERM", "xterm").stdin(end()).stdout(end()).stderr(end()).spawn().unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let (keys, (shown, screen)) = (File::from(terminal), sync_channel(1_024));
        let mut output = keys.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut bytes = [0; 4_096];
            while let Ok(count @ 1..) = output.read(&mut bytes)
                && shown.send(bytes[..count].to_vec()).is_ok()
            {}
        });
        Person { program, keys, screen, unread: String::new() }
    }

    pub fn types(&mut self, keys: &str) -> &mut Self {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self
    }

    /// Waits for these texts in this order, and returns what came before the last.
    pub fn sees(&mut self, texts: &[&str]) -> String {
        let mut passed = String::new();
        for text in texts {
            let began = Instant::now();
            while !self.unread.contains(text) {
                let more = self.screen.recv_timeout(HANG).ok();
                let more = more.filter(|_| began.elapsed() < HANG);
                let more = more.unwrap_or_else(|| panic!("no {text:?} in {:?}, after {passed:?}", self.unread));
                self.unread.push_str(&String::from_utf8_lossy(&more));
            }
            passed.extend(self.unread.drain(..self.unread.find(text).unwrap() + text.len()));
        }
        passed
    }

    /// Widens the terminal, so that the program draws all of its screen again, and not only the lines that change.
    pub fn widens(&mut self) -> &mut Self {
        let size = Winsize { ws_row: 24, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&self.keys, size).unwrap();
        self
    }

    /// Closes the terminal, at the program's next output.
    pub fn hangs_up(&mut self) {
        (self.keys, self.screen) = (File::open("/dev/null").unwrap(), sync_channel(0).1);
    }
}

impl Drop for Person {
    fn drop(&mut self) {
        self.program.kill().ok();
        self.program.wait().ok();
    }
}

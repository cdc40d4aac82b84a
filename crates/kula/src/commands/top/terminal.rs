//! The terminal as a screen, and the keys and signals that arrive while a command runs.

use super::{
    limits::{FRAME_EVERY, KEYS_MAX},
    text::{Line, Size},
};
use crate::{cli::Global, client::Failure, print, streams};
use anyhow::Context;
use crossterm::{
    event::{self, Event, KeyCode, KeyModifiers},
    terminal::{disable_raw_mode, enable_raw_mode},
};
use std::{
    io::{self, IsTerminal},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
};
use tokio::signal::unix::SignalKind;

/// Switches to the alternate screen, hides the cursor and turns line wrapping off; `LEAVE` undoes that.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &[u8] = b"\x1b[?7h\x1b[?25h\x1b[?1049l";

pub enum Input {
    Key(KeyCode),
    /// Ctrl-C, a signal that asks the process to end, or output that nobody reads.
    End,
}

/// The keys and signals. From its creation on, signals no longer end the process by themselves.
pub struct Inputs {
    sender: SyncSender<Input>,
    receiver: Receiver<Input>,
}

/// Gives the terminal back as it was when it is dropped.
pub struct Screen {
    colour: bool,
    size: Size,
    shown: Vec<String>,
}

/// Starts a thread that nobody waits for.
pub fn background(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    std::thread::Builder::new().name(name.into()).spawn(work).context("cannot start a thread")?;
    Ok(())
}

/// Whether a person can see a screen and press keys.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal()
        && io::stdout().is_terminal()
        && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

impl Inputs {
    pub fn new() -> Result<Inputs, Failure> {
        let (sender, receiver) = sync_channel(KEYS_MAX);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot receive signals")?;
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()];
        let signals = runtime.block_on(async { crate::signals::Signals::listen(&kinds) });
        let (mut signals, end) = (signals.context("cannot receive signals")?, sender.clone());
        background("signals", move || {
            runtime.block_on(signals.received());
            end.send(Input::End).ok();
        })?;
        Ok(Inputs { sender, receiver })
    }

    /// The next input; None after `FRAME_EVERY` without one.
    pub fn wait(&self) -> Option<Input> {
        if streams::is_read() { self.receiver.recv_timeout(FRAME_EVERY).ok() } else { Some(Input::End) }
    }
}

impl Screen {
    pub fn open(inputs: &Inputs, global: &Global) -> Result<Screen, Failure> {
        enable_raw_mode().context("cannot use the terminal")?;
        let screen = Screen { colour: print::colour_of_stdout(global), size: Size::STANDARD, shown: Vec::new() };
        streams::bytes(ENTER);
        let keys = inputs.sender.clone();
        // Keys need a thread, because crossterm's read never returns once the terminal is closed.
        background("keys", move || {
            while let Ok(event) = event::read() {
                let Event::Key(key) = event else { continue };
                match (key.modifiers.contains(KeyModifiers::CONTROL), key.code) {
                    (true, KeyCode::Char('c' | 'd')) => break,
                    (false, code) if keys.send(Input::Key(code)).is_err() => break,
                    _ => {}
                }
            }
            keys.send(Input::End).ok();
        })?;
        Ok(screen)
    }

    /// Writes the lines that have changed.
    pub fn draw(&mut self, render: impl FnOnce(Size) -> Vec<Line>) {
        let window = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
        let size = window.map_or(Size::STANDARD, |size| Size { columns: size.ws_col.into(), rows: size.ws_row.into() });
        let lines: Vec<String> = render(size).iter().map(|line| line.show(size.columns, self.colour)).collect();
        let changed =
            lines.iter().enumerate().filter(|(row, line)| size != self.size || self.shown.get(*row) != Some(line));
        let output: Vec<String> = changed.map(|(row, line)| format!("\x1b[{};1H\x1b[2K{line}", row + 1)).collect();
        streams::bytes(output.concat().as_bytes());
        (self.size, self.shown) = (size, lines);
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        streams::bytes(LEAVE);
        // The call fails only for a terminal that is gone.
        disable_raw_mode().ok();
    }
}

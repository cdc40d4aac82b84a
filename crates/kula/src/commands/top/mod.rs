//! `kula top` (`docs/operate/tools.md`). `monitor` or `recording` yields samples, `render` turns one into lines, `terminal` shows them.

pub(super) mod limits;
pub(super) mod monitor;
mod recording;
pub(super) mod render;
pub(super) mod sample;
mod table;
pub(super) mod terminal;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod text;
pub(super) mod view;

pub use recording::RecordingError;

use crate::{
    cli::{Global, Output, Top},
    client::{Client, Failure},
    exit::Verdict,
    print, streams,
};
use crossterm::event::KeyCode;
use kula_clock::stopwatch::now;
use limits::{FRAME_EVERY, SAMPLE_EVERY, STALE_AFTER};
use monitor::Monitor;
use recording::{Recorder, Replay};
use sample::Sample;
use serde_json::json;
use std::thread::sleep;
use terminal::{Input, Inputs, Screen};
use view::View;

enum Source {
    Live { monitor: Monitor, recorder: Option<Recorder> },
    Replay(Replay),
}

impl Source {
    fn open(top: &Top, global: &Global) -> Result<Source, Failure> {
        if let Some(file) = &top.replay {
            return Ok(Source::Replay(Replay::open(file)?));
        }
        let monitor = Monitor::connect(&Client::new(global)?, global.timeout)?;
        let recorder = top.record.as_deref().map(Recorder::create).transpose()?;
        let began = now();
        while !monitor.is_complete() && began.elapsed() < 2 * STALE_AFTER {
            sleep(FRAME_EVERY);
        }
        Ok(Source::Live { monitor, recorder })
    }

    /// The next sample; None at the end of a replay.
    fn next_sample(&mut self) -> Result<Option<Sample>, RecordingError> {
        match self {
            Source::Live { monitor, recorder } => {
                let sample = monitor.next_sample();
                recorder.iter_mut().try_for_each(|recorder| recorder.append(&sample))?;
                Ok(Some(sample))
            }
            Source::Replay(replay) => replay.read(),
        }
    }

    fn title(&self, is_paused: bool) -> String {
        let mode = match self {
            Source::Live { recorder: None, .. } => "",
            Source::Live { recorder: Some(_), .. } => " REC",
            Source::Replay(_) => " REPLAY",
        };
        format!("kula top{mode}{}", if is_paused { " PAUSED" } else { "" })
    }
}

pub fn run(top: &Top, global: &Global) -> Result<Verdict, Failure> {
    let mut source = Source::open(top, global)?;
    let is_json = top.json || global.output == Output::Json;
    if terminal::is_interactive() && !is_json {
        return interact(source, global);
    }
    while let Some(sample) = source.next_sample()?.filter(|_| streams::is_read()) {
        if is_json {
            outln!("{}", json!(sample));
        } else {
            let (columns, colour) = (print::width(), print::colour_of_stdout(global));
            render::page(&sample, columns).iter().for_each(|line| outln!("{}", line.show(usize::MAX, colour)));
            outln!();
        }
        match source {
            Source::Live { recorder: None, .. } if !top.watch => return Ok(sample.health()),
            Source::Live { .. } => sleep(SAMPLE_EVERY),
            Source::Replay(_) => {}
        }
    }
    Ok(Verdict::Ok)
}

fn interact(mut source: Source, global: &Global) -> Result<Verdict, Failure> {
    let (mut sample, inputs) = (source.next_sample()?.unwrap_or_default(), Inputs::new()?);
    let mut screen = Screen::open(&inputs, global)?;
    let (mut view, mut is_paused, mut sampled) = (View::default(), false, now());
    let is_replay = matches!(source, Source::Replay(_));
    loop {
        let keys = vec![render::keys(&view, is_replay)];
        screen.draw(|size| render::screen(&source.title(is_paused), &sample, &view, keys, size));
        let key = match inputs.wait() {
            Some(Input::End) => return Ok(Verdict::Ok),
            Some(Input::Key(key)) => view.press(key, &sample),
            None => None,
        };
        match (key, &mut source) {
            (Some(KeyCode::Char('q')), _) => return Ok(Verdict::Ok),
            (Some(KeyCode::Char(' ')), _) => is_paused = !is_paused,
            (Some(key), Source::Replay(replay)) if let Some(samples) = step_of(key) => {
                (sample, is_paused) = (replay.step(samples)?.unwrap_or(sample), true);
            }
            _ => {}
        }
        // A recording goes on while the screen is paused.
        if sampled.elapsed() >= SAMPLE_EVERY && !(is_paused && is_replay) {
            sampled = now();
            match source.next_sample()? {
                Some(next) if !is_paused => sample = next,
                Some(_) | None => is_paused = true,
            }
        }
    }
}

/// The samples by which a key moves a replay.
fn step_of(key: KeyCode) -> Option<isize> {
    match key {
        KeyCode::Left => Some(-1),
        KeyCode::Right => Some(1),
        KeyCode::Char('[') => Some(-60),
        KeyCode::Char(']') => Some(60),
        _ => None,
    }
}

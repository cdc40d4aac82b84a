//! `kula demo` (`docs/operate/tools.md`): a development cluster behind relays, a load, and the screen of `kula top`.
//!
//! Only the main thread starts nodes, because the kernel kills a node when the thread that started it ends. All waiting
//! happens on other threads, so the demo can end at any moment.

pub(super) mod directory;
mod ledger;
pub mod limits;
mod load;
mod machine;
mod relay;

use super::top::{
    limits::{SAMPLE_EVERY, STALE_AFTER},
    monitor::Monitor,
    terminal::{Input, Inputs, Screen, background, is_interactive},
    text::{Line, Style},
};
use crate::{
    cli::{self, Global, Launched, Output},
    client::Failure,
    cluster::{Cluster, ClusterError, ClusterOptions, Member},
    exit::Verdict,
    next, print,
};
use anyhow::Context;
use directory::Directory;
use kula_clock::stopwatch::now;
use kula_tls::Credentials;
use kula_types::span::seconds_text;
use load::Load;
use machine::{Action, Machine, ledger_line};
use relay::Network;
use rustix::process::{self, WaitOptions};
use std::sync::mpsc::{Receiver, sync_channel};

/// Small buffers, because the temporary directory may be in memory, and all clients have one address.
pub(super) const SETTINGS: [&str; 5] = [
    "storage.reserve=67108864",
    "storage.memtable_heap=33554432",
    "storage.commitlog_segment=4194304",
    "storage.commitlog_total=67108864",
    "listen.connections_per_client=0",
];

/// Kills its nodes on drop.
struct Demo {
    cluster: Cluster,
    machine: Machine,
    network: Network,
    monitor: Monitor,
    load: Load,
    load_per_second: u32,
    /// Index of the node that is asked for the status.
    asked: usize,
    /// The outcome of the start or recovery under way: the number of keys written or checked.
    pending: Option<Receiver<Result<usize, Failure>>>,
    directory: Directory,
}

pub fn run(options: &cli::Demo, global: &Global) -> Result<Verdict, Failure> {
    if global.output == Output::Json {
        return Err(Failure::Usage("the demo has no JSON output; `kula top --json` has".into()));
    }
    // Signals are received before there is anything to clean up.
    let inputs = Inputs::new()?;
    let mut demo = Demo::new(options)?;
    demo.interact(&inputs, global)?;
    demo.finish(global)
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the demo's network I/O")
}

fn cluster_of(nodes: usize, directory: &Directory, network: &Network) -> Result<Cluster, ClusterError> {
    let (nodes, set) = (nodes.try_into().ok(), SETTINGS.map(String::from).to_vec());
    let options = ClusterOptions { nodes, base: Some(network.base), set, ..ClusterOptions::default() };
    Ok(Cluster::make(&directory.cluster(), &options)?.launched(Launched::WithParent).behind_relays(relay::relay_of))
}

fn print_line(line: &Line, global: &Global) {
    outln!("{}", line.show(usize::MAX, print::colour_of_stdout(global)));
}

/// Collects the exit codes of dead nodes, which would stay in the list of processes otherwise.
fn reap() {
    while let Ok(Some(_)) = process::wait(WaitOptions::NOHANG) {}
}

impl Demo {
    fn new(options: &cli::Demo) -> Result<Demo, Failure> {
        let network = Network::open()?;
        let what = format!("make a directory in {} (TMPDIR)", std::env::temp_dir().display());
        let directory = Directory::create(options.keep).map_err(ClusterError::file(what))?;
        let cluster = cluster_of(options.nodes.into(), &directory, &network)?;
        let monitor = Monitor::start(&cluster.members()[0].url(), Credentials::default(), STALE_AFTER)?;
        let (machine, load) = (Machine::new(options.nodes.into()), Load::default());
        Ok(Demo {
            cluster,
            machine,
            network,
            monitor,
            load,
            load_per_second: options.load,
            asked: 0,
            pending: None,
            directory,
        })
    }

    fn url(&self) -> String {
        self.cluster.members()[self.asked].url()
    }

    fn interact(&mut self, inputs: &Inputs, global: &Global) -> Result<(), Failure> {
        let mut screen = is_interactive().then(|| Screen::open(inputs, global)).transpose()?;
        if screen.is_none() {
            outln!("kula demo: keys need a terminal; Ctrl-C or SIGTERM ends the demo");
        }
        let (began, mut sampled) = (now(), now());
        self.recover()?;
        loop {
            self.machine.elapsed = began.elapsed();
            self.settle()?;
            self.monitor.set_source(self.url());
            let is_due = sampled.elapsed() >= SAMPLE_EVERY && !self.machine.is_starting();
            if is_due || self.machine.is_starting() {
                sampled = now();
            }
            let (sample, totals) =
                (if is_due { self.monitor.next_sample() } else { self.monitor.sample() }, self.load.totals());
            self.machine.observe(&sample);
            if let Some(screen) = &mut screen {
                screen.draw(|size| self.machine.screen(sample, totals, size));
            } else {
                let lines = self.machine.take_events().into_iter().chain(is_due.then(|| ledger_line(totals)));
                lines.for_each(|line| print_line(&line, global));
            }
            match inputs.wait() {
                Some(Input::End) => return Ok(()),
                Some(Input::Key(key)) => match self.machine.press(key) {
                    Some(Action::Quit) => return Ok(()),
                    Some(action) => self.act(action)?,
                    None => {}
                },
                None => {}
            }
        }
    }

    fn act(&mut self, action: Action) -> Result<(), Failure> {
        // A recovery that a new fault has interrupted says nothing about the present.
        self.pending = None;
        self.asked = self.machine.best_node(self.asked);
        match action {
            Action::Kill(node) => self.cluster.kill(&self.cluster.members()[node]).map(|_| reap())?,
            Action::CutOff(node) => self.network.cut_off(&self.cluster.members()[node].name),
            Action::Recover => self.recover()?,
            Action::Quit => {}
        }
        Ok(())
    }

    /// Starts every node that should run. Once all are up, a thread starts the load, or later checks all keys.
    fn recover(&mut self) -> Result<(), Failure> {
        self.network.heal();
        self.cluster = cluster_of(self.machine.node_count(), &self.directory, &self.network)?;
        let wait = self.cluster.launch()?;
        self.cluster.members().iter().try_for_each(|member| self.monitor.reach_at(&member.name, &member.url()))?;
        let urls: Vec<String> = self.cluster.members().iter().map(Member::url).collect();
        let (load, url, to_start) =
            (self.load.clone(), self.url(), self.machine.is_starting().then_some(self.load_per_second));
        let work = move || {
            wait()?;
            load.use_nodes(&urls)?;
            match to_start {
                Some(per_second) => load.start(&url, per_second).map(|()| limits::KEYS_AT_START),
                None => Ok(load.check_all(&url, limits::BULK_MAX)?),
            }
        };
        let (outcome, pending) = sync_channel(1);
        self.pending = Some(pending);
        background("recovery", move || drop(outcome.send(work())))
    }

    /// Tells the outcome of `recover`, if it has come. A failed start ends the demo.
    fn settle(&mut self) -> Result<(), Failure> {
        let Some(outcome) = self.pending.as_ref().and_then(|pending| pending.try_recv().ok()) else { return Ok(()) };
        let (url, lost, machine) = (self.url(), self.load.totals().lost, &mut self.machine);
        match outcome {
            Err(failure) if machine.is_starting() => return Err(failure),
            Err(failure) => machine.settle(Style::Bad, &format!("h tries again: {failure}")),
            Ok(_) if machine.is_starting() => {
                let took = seconds_text(machine.elapsed);
                machine.settle(
                    Style::Good,
                    &format!("ready after {took}; a client writes orders and reads them back at QUORUM"),
                );
                machine.tell(Style::Plain, &format!("try: kula --at {url} get order:7 -t shop.orders"));
            }
            Ok(keys) => {
                let text =
                    format!("{0} of {0} nodes serve; read all {keys} keys back: {lost} lost", machine.node_count());
                machine.settle(if lost == 0 { Style::Good } else { Style::Bad }, &text);
            }
        }
        self.machine.take_queued().map_or(Ok(()), |action| self.act(action))
    }

    fn finish(self, global: &Global) -> Result<Verdict, Failure> {
        self.load.stop();
        if !self.machine.is_starting() {
            match self.load.check_all(&self.url(), limits::LAST_CHECK_MAX) {
                Ok(keys) => outln!("All {keys} keys were read back once more."),
                Err(error) => outln!("The keys could not be read back once more: {error}"),
            }
            print_line(&ledger_line(self.load.totals()), global);
        }
        let (lost, kept) = (self.load.totals().lost, self.directory.is_kept.then(|| self.directory.cluster()));
        drop(self);
        match kept {
            Some(kept) => outln!(
                "The data is kept. Next: {}",
                next::command(&["cluster", "up", "--dir", &kept.to_string_lossy()])
            ),
            None => outln!("The nodes and their data are gone. For a cluster that stays: kula cluster up 3"),
        }
        Ok(if lost == 0 { Verdict::Ok } else { Verdict::Error })
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        for member in self.cluster.members() {
            // The kernel kills any node that is left when this process ends.
            self.cluster.kill(member).ok();
        }
        reap();
    }
}

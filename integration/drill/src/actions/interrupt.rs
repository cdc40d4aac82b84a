//! A job whose command or one of whose nodes is killed. The operator then repeats the command until it has a verdict.

use crate::{
    drill::Drill,
    failure::Outcome,
    world::{
        HANG,
        command::{Ended, Running},
        pause,
    },
};
use std::time::{Duration, Instant};

pub struct Job {
    /// The end of the last run of the command.
    pub ended: Ended,
    /// Whether an earlier run may have done the work already.
    pub is_repeated: bool,
    /// The node that was killed and started again meanwhile.
    pub restarted: Option<String>,
}

impl Job {
    /// Whether this run or an interrupted one before it has restored the data.
    pub fn is_done(&self) -> bool {
        self.ended.is(0) || (self.is_repeated && self.ended.is_refusal("K0760") && self.ended.says("already"))
    }
}

/// Runs the command of a job, and interrupts it in `percent` of the cases.
pub fn run(drill: &mut Drill, line: &str, percent: usize) -> Outcome<Job> {
    if !drill.dice.percent(percent) {
        return Ok(Job { ended: drill.run(line)?, is_repeated: false, restarted: None });
    }
    let coordinator = drill.node().name.clone();
    let other =
        drill.dice.any((0..drill.cluster.nodes.len()).filter(|it| drill.cluster.nodes[*it].name != coordinator));
    let victim = other.filter(|_| drill.dice.percent(40) && drill.cluster.is_whole());
    let (is_early, delay) = (victim.is_none() && drill.dice.percent(25), drill.dice.pick(&[0, 0, 10, 30, 60, 120]));
    let mut running = drill.start(line);
    running.wait_until(|running: &Running| is_early || running.said().contains("has begun"))?;
    std::thread::sleep(Duration::from_millis(delay));
    let restarted = victim.map(|victim| restart(drill, victim)).transpose()?;
    let ended = drill.tell_end(if victim.is_some() { running.finish()? } else { running.kill()? });
    drill.count_if(ended.code.is_none(), "commands killed");
    if victim.is_some() {
        drill.cluster.wait_agreed()?;
    }
    drill.cluster.wait_tasks_ended()?;
    if ended.is(0) {
        return Ok(Job { ended, is_repeated: false, restarted });
    }
    Ok(Job { ended: repeat(drill, line)?, is_repeated: true, restarted })
}

fn restart(drill: &mut Drill, victim: usize) -> Outcome<String> {
    let node = &mut drill.cluster.nodes[victim];
    node.kill();
    node.spawn(drill.sandbox);
    node.wait_ready()?;
    let name = node.name.clone();
    drill.tell(format!("meanwhile {name} is killed and started again"));
    drill.count("nodes killed during a job");
    Ok(name)
}

/// The request of a killed command may start its job only after the tasks were seen to be over.
fn repeat(drill: &mut Drill, line: &str) -> Outcome<Ended> {
    let began = Instant::now();
    loop {
        let ended = drill.run(line)?;
        if !ended.is_refusal("K0758") || began.elapsed() > HANG {
            return Ok(ended);
        }
        pause(began);
        drill.cluster.wait_tasks_ended()?;
    }
}

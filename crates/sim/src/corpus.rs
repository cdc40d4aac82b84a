//! The corpus: runs of both simulators that every test run repeats (`corpus/seeds.txt`).

use std::process::Command;

/// Runs the lines of `corpus` that are for the simulator `program`, and returns a report of each one that fails.
/// Lines that begin with `--actors` are for the simulator of whole nodes (`has_actors`).
pub fn failures(corpus: &str, program: &str, has_actors: bool) -> Vec<String> {
    let lines = corpus.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let runs: Vec<&str> = lines.filter(|line| line.starts_with("--actors") == has_actors).collect();
    assert!(!runs.is_empty(), "the corpus has no run for {program}");
    let failure = |run: &&str| {
        let ran = Command::new(program).args(run.trim_start_matches("--actors").split_whitespace()).output();
        let printed = match ran {
            Ok(ran) if ran.status.success() => return None,
            Ok(ran) => String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned(),
            Err(error) => error.to_string(),
        };
        Some(format!("{printed}\nfails: cargo xtask sim {run}\n"))
    };
    runs.iter().filter_map(failure).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_failing_run_is_reported_with_its_command() {
        let failures = |program, has_actors| super::failures("# x\n--seed 1\n--actors --seed 2\n", program, has_actors);
        assert_eq!(failures("false", false), ["\nfails: cargo xtask sim --seed 1\n"]);
        assert_eq!(failures("false", true), ["\nfails: cargo xtask sim --actors --seed 2\n"]);
        assert_eq!(failures("true", false), [""; 0]);
    }
}

//! The provisioners beside doubles: small shell scripts in the place of systemctl, an operator's program and kula. The
//! doubles record their arguments, and list the running machines in a file. No test speaks to a real systemd.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "these are tests, helpers included")]

use kula_autoscale::provisioner::{
    Exec, NodeTemplate, Process, Program, Provisioner, ProvisionerError, Systemd, start, stop,
};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Tests run one after the other: a process that another thread starts while a script is written would hold it open, and the
/// kernel runs no script that is open for writing.
static TURN: Mutex<()> = Mutex::new(());

/// A directory of one test, with its doubles.
struct TestDirectory(PathBuf, #[expect(dead_code, reason = "held until the test ends")] MutexGuard<'static, ()>);

impl TestDirectory {
    fn new(test: &str) -> TestDirectory {
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let directory =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("provisioners-{test}-{}", std::process::id()));
        fs::remove_dir_all(&directory).ok();
        fs::create_dir_all(&directory).unwrap();
        TestDirectory(directory, turn)
    }

    /// A script that notes its words and input in `asked`, and then does `body`.
    fn double(&self, name: &str, body: &str) -> Program {
        let path = self.0.join(name);
        let directory = self.0.display();
        let script = format!("#!/bin/sh\ncd '{directory}' || exit 9\necho \"$*\" >> asked\n{body}\n");
        fs::write(&path, script).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        Program::new(path.display().to_string())
    }

    fn asked(&self) -> String {
        fs::read_to_string(self.0.join("asked")).unwrap_or_default()
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Runs a future as an actor's thread does.
fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(future)
}

/// Follows the units and the polkit rule of `deploy/systemd`, with the test's directory as the root of their paths.
/// A unit of type oneshot is really run.
const SYSTEMCTL: &str = concat!(
    "units='",
    env!("CARGO_MANIFEST_DIR"),
    r#"/../../deploy/systemd'
touch runs
[ "$1" != list-units ] || exec sed 's/$/ loaded activating start start Kula/' runs
allowed=$(sed -n 's|.*var allowed = /\(.*\)/;|\1|p' "$units/50-kula-autoscale.rules")
echo "$1 $2" | grep -Eq "${allowed:?}" || { printf 'Access denied\nSee system logs for details.\n' >&2; exit 4; }
node=$(basename "$2" .service | sed -n 's/.*@//p')
sed "s/%i/$node/g; s|/var/|var/|g; s|/etc/|etc/|g" "$units/${2%@*}@.service" > unit || exit 5
key() { sed -n "s/^$1=//p" unit; }
grep -q "subject.user == \"$(key User)\"" "$units/50-kula-autoscale.rules" || exit 4
case "$(key Type) $*" in
  'notify start'*--no-block*)
    data=$(key ExecStart | sed 's/.*--data \([^ ]*\).*/\1/')
    mkdir -p "$data" && touch "$data/lock"
    grep -qx "$2" runs || echo "$2" >> runs ;;
  'notify stop'*) grep -vx "$2" runs > left; mv left runs ;;
  'oneshot start'*) [ ! -e "$(key ConditionPathExists)" ] || key ExecStart | sh -e ;;
  *) echo 'a node is never ready before it has joined' >&2; exit 1 ;;
esac"#
);

#[test]
fn systemd_starts_and_stops_units_of_a_template() {
    let directory = TestDirectory::new("systemd");
    let systemd = Systemd { systemctl: directory.double("systemctl", SYSTEMCTL), unit: "kula".into() };
    run(async {
        start(&systemd, "n4").await.unwrap();
        start(&systemd, "n4").await.unwrap();
        start(&systemd, "n5").await.unwrap();
        assert_eq!(systemd.list().await.unwrap(), ["n4", "n5"]);
        stop(&systemd, "n4").await.unwrap();
        assert_eq!(systemd.list().await.unwrap(), ["n5"]);
    });
    let expected = "start kula@n4.service --no-block --no-ask-password\nlist-units ";
    assert!(directory.asked().starts_with(expected), "{}", directory.asked());
    let refused = run(start(&Systemd { unit: "getty".into(), ..systemd }, "n4")).unwrap_err().in_full();
    assert!(refused.contains("Access denied") && refused.contains("polkit"), "{refused}");
}

#[test]
fn systemd_retires_the_directory_of_a_node_that_left_unless_it_is_in_use() {
    let directory = TestDirectory::new("retire");
    let systemd = Systemd { systemctl: directory.double("systemctl", SYSTEMCTL), unit: "kula".into() };
    let data = directory.0.join("var/lib/kula/n4");
    for life in ["first", "second"] {
        run(start(&systemd, "n4")).unwrap();
        assert!(!data.join("table").exists());
        fs::write(data.join("table"), life).unwrap();
        let lock = fs::File::open(data.join("lock")).unwrap();
        lock.lock().unwrap();
        run(stop(&systemd, "n4")).unwrap_err();
        assert!(data.join("table").exists());
        drop(lock);
        run(stop(&systemd, "n4")).unwrap();
        run(stop(&systemd, "n4")).unwrap();
        assert_eq!(fs::read_to_string(data.with_extension("retired").join("table")).unwrap(), life);
    }
}

#[test]
fn a_unit_with_a_queued_start_runs_and_a_failed_one_does_not() {
    let directory = TestDirectory::new("states");
    let listed = "echo 'kula@n1.service loaded active   running       Kula node n1
kula@n2.service loaded failed   failed        Kula node n2
kula@n3.service loaded inactive dead    start Kula node n3'";
    let systemd = Systemd { systemctl: directory.double("systemctl", listed), unit: "kula".into() };
    assert_eq!(run(systemd.list()).unwrap(), ["n1", "n3"]);
}

const MACHINES: &str = "read -r question; echo \"$question\" >> questions; touch runs
node=$(echo \"$question\" | sed -n 's/.*\"node\":\"\\([^\"]*\\)\".*/\\1/p')
case $question in
  *'\"start\"'*) echo \"$node\" >> runs; echo '{}' ;;
  *'\"stop\"'*) grep -vx \"$node\" runs > left; mv left runs; echo '{}' ;;
  *) echo \"{\\\"nodes\\\":[$(sed 's/.*/\"&\"/' runs | paste -sd, -)]}\" ;;
esac";

#[test]
fn a_program_of_the_operator_is_asked_in_json() {
    let directory = TestDirectory::new("exec");
    let exec = Exec { program: directory.double("machines", MACHINES) };
    run(async {
        start(&exec, "n4").await.unwrap();
        stop(&exec, "n4").await.unwrap();
        assert_eq!(exec.list().await.unwrap(), [""; 0]);
    });
    let questions = fs::read_to_string(directory.0.join("questions")).unwrap();
    let expected = "{\"action\":\"start\",\"node\":\"n4\"}\n{\"action\":\"list\",\"node\":null}\n";
    assert!(questions.starts_with(expected), "{questions}");
}

#[test]
fn a_program_that_fails_hangs_or_lies_is_named_with_the_next_step() {
    let directory = TestDirectory::new("faults");
    let exec = |name: &str, body: &str| {
        let mut program = directory.double(name, body);
        if name == "hangs" {
            program.limit = Duration::from_millis(500);
        }
        let refused = run(start(&Exec { program }, "n4")).unwrap_err();
        refused.in_full().replace(&format!("{}/", directory.0.display()), "")
    };
    let missing = Exec { program: Program::new("kula-has-no-such-program") };
    let refusals = [
        exec("fails", "echo 'checking' >&2; echo 'no machine is free' >&2; exit 3"),
        exec("hangs", "sleep 60 & wait"),
        exec("lies", "read -r question; case $question in *list*) echo '{\"nodes\":[]}' ;; *) echo '{}' ;; esac"),
        exec("babbles", "echo done"),
        exec("forgets", "echo '{}'"),
        run(start(&missing, "n4")).unwrap_err().in_full(),
    ];
    insta::assert_snapshot!(refusals.join("\n"));
}

#[test]
fn a_program_that_writes_without_end_is_ended() {
    let directory = TestDirectory::new("endless");
    let program = Program { limit: Duration::from_millis(500), ..directory.double("yes", "exec yes") };
    let refused = run(program.run(&[], b"")).unwrap_err();
    assert!(matches!(refused, ProvisionerError::Hangs { .. }), "{refused}");
}

#[test]
fn a_process_is_started_beside_this_one_and_stopped_by_its_directory() {
    let directory = TestDirectory::new("process");
    // The script's name stays in the command line, as a node's does.
    let kula = directory.double("kula", "trap 'exit 0' TERM; while :; do sleep 0.05; done");
    let model = NodeTemplate {
        program: kula.path.into(),
        words: ["node", "--name", "n1", "--expect", "3"].map(str::to_owned).to_vec(),
        name: "n1".into(),
        address: "127.61.9.1".into(),
        data: directory.0.join("n1/data"),
    };
    let process = Process { model, seeds: Box::new(|| vec!["127.61.9.1:7000".into()]) };
    run(async {
        start(&process, "n4").await.unwrap();
        let pid = fs::read_to_string(directory.0.join("n4/pid")).unwrap();
        start(&process, "n4").await.unwrap();
        assert_eq!(fs::read_to_string(directory.0.join("n4/pid")).unwrap(), pid, "it runs already");
        // On a busy machine the script would be stopped before its first line.
        for _ in (0..6_000).take_while(|_| directory.asked().is_empty()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        stop(&process, "n4").await.unwrap();
        stop(&process, "n4").await.unwrap();
        start(&process, "n4").await.unwrap();
        assert!(directory.0.join("n4.old1").is_dir(), "the directory of a node that has left is put aside");
        stop(&process, "n4").await.unwrap();
    });
    let expected = "node --expect 3 --launched background --name n4 --address 127.61.9.4 --data";
    assert!(directory.asked().starts_with(expected), "{}", directory.asked());
}

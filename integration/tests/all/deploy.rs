//! `deploy/up`, with programs in place of cargo and Kula that do nothing.

mod restarts;

use crate::harness::Sandbox;
use std::{fs, path::Path, process::Command};

/// A shell writes the file, because a descriptor that a child of another test inherits would cause ETXTBSY at its start.
fn program(file: &Path) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    let script = "echo '#!/bin/sh' > \"$0\" && chmod +x \"$0\"";
    assert!(Command::new("sh").args(["-c", script]).arg(file).status().unwrap().success());
}

#[test]
fn who_asks_for_the_sample_and_has_another_data_set_is_told() {
    let sandbox = Sandbox::new("deploy_up");
    let clone = sandbox.directory.join("clone");
    let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    program(&clone.join("target/quick/kula"));
    program(&clone.join("bin/cargo"));
    for directory in ["deploy/sample", "kula-cluster"] {
        fs::create_dir_all(clone.join(directory)).unwrap();
    }
    for file in ["up", "build", "sample/packages.deb822"] {
        let paths = [original.join(file), clone.join("deploy").join(file)];
        assert!(Command::new("cp").args(paths).status().unwrap().success());
    }
    let up = |data: &str| {
        fs::write(clone.join("kula-cluster/packages.deb822"), data).unwrap();
        fs::write(clone.join("kula-cluster/imported"), "1 record\n").unwrap();
        let path = format!("{}:{}", clone.join("bin").display(), std::env::var("PATH").unwrap());
        let ran = Command::new(clone.join("deploy/up"))
            .arg("--sample")
            .env("PATH", path)
            .env_remove("KULA_BINARY")
            .output()
            .unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).unwrap()
    };
    assert!(up("Package: 0ad\n").contains("deploy/up --clean --sample"));
    let sample = fs::read_to_string(original.join("sample/packages.deb822")).unwrap();
    assert!(!up(&sample).contains("--clean"));
}

#[test]
fn the_nightly_backup_in_kubernetes_asks_the_service_of_the_ready_nodes() {
    let [job, nodes] =
        [include_str!("../../../deploy/kubernetes/backup.yaml"), include_str!("../../../deploy/kubernetes/kula.yaml")];
    let host = job.split_once("--at, \"https://").unwrap().1.split(':').next().unwrap();
    let is_it = |it: &&str| it.contains("kind: Service\n") && it.contains(&format!("  name: {host}\n"));
    let service = nodes.split("---\n").find(is_it).unwrap_or_else(|| panic!("{host} is no service"));
    assert!(!service.contains("publishNotReadyAddresses") && !service.contains("clusterIP: None"), "{service}");
}

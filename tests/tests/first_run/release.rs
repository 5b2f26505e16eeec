//! Tests `./dev release`, with a substitute for every other command of `./dev`.

use super::{FakeMachine, code_and_output};
use std::fs;

/// A substitute for `./dev`. A command fails while the file `failing` names it, and ends the run while `stopping` does.
const FAKE_DEV: &str = r#"#!/bin/bash
RELEASES=(old new)
[ "$1" != release ] || HOLDFAST_CACHE=$HOME exec tests/release "${@:2}"
[ "$*" != "sim plant list" ] || exec printf 'lost\ntorn:atomicity\n'
echo "$*" >>"$HOME/calls"
[ "$*" != "$(cat "$HOME/stopping")" ] || exit 143
[ "$*" != "$(cat "$HOME/failing")" ]
"#;
/// A substitute for cargo, which installs a node that prints its address.
const FAKE_CARGO: &str = r#"#!/bin/bash
mkdir -p "$5/bin" "$CARGO_TARGET_DIR"
printf '#!/bin/bash\ntrap "exit 0" TERM; echo \\"https://node; while sleep 0.05; do :; done' | tee "$5"/bin/holdfast{,-search}
chmod +x "$5"/bin/*
"#;

fn create_repository() -> FakeMachine {
    let machine = FakeMachine::new();
    for folder in ["tests", "fuzz/targets"] {
        fs::create_dir_all(machine.path(&format!("checkout/{folder}"))).unwrap();
    }
    fs::copy("release", machine.path("checkout/tests/release")).unwrap();
    for (file, text) in [
        ("checkout/dev", FAKE_DEV),
        ("checkout/fuzz/targets/rules.rs", ""),
        ("checkout/tests/long.rs", "#[ignore = \"slow\"]\nasync fn grows() {}\n"),
        ("bin/cargo", FAKE_CARGO),
        ("home/failing", ""),
        ("home/stopping", ""),
    ] {
        fs::write(machine.path(file), text).unwrap();
    }
    commit(&machine);
    machine
}

fn commit(machine: &FakeMachine) {
    let script = "git init -q && git add . && git -c user.name=a -c user.email=a@a commit -q --allow-empty -m change";
    let (code, text) = code_and_output(machine.start_program("sh", &["-c", script]).wait_with_output().unwrap());
    assert_eq!(code, Some(0), "{text}");
}

/// Returns the exit code, the output with single spaces, and the commands that ran.
fn run_release(machine: &FakeMachine, arguments: &[&str]) -> (Option<i32>, String, Vec<String>) {
    fs::write(machine.path("home/calls"), "").unwrap();
    let (code, text) = machine.run_dev(&[&["release"], arguments].concat());
    (
        code,
        text.split_whitespace().collect::<Vec<_>>().join(" "),
        machine.logged_calls().lines().map(str::to_owned).collect(),
    )
}

#[test]
fn interrupted_release_script_resumes_in_middle_of_step() {
    let machine = create_repository();
    let slice = machine.path("home/release/first-slice");
    fs::create_dir(machine.path("home/release")).and_then(|()| fs::write(&slice, "0")).unwrap();
    fs::write(machine.path("home/stopping"), "soak 100 180 18").unwrap();
    assert_eq!(run_release(&machine, &[]).0, Some(143));
    let (code, text, _) = run_release(&machine, &["--table"]);
    assert!(code == Some(1) && text.contains("soak open 18/20") && text.contains("install passed 1/1"), "{text}");
    fs::write(machine.path("home/stopping"), "").unwrap();
    let (code, text, calls) = run_release(&machine, &[]);
    assert!(code == Some(0) && text.contains("soak passed 20/20") && text.contains("NOT RUN"), "{text}");
    assert_eq!(calls, ["soak 100 180 18", "soak 100 180 19"]);
    assert!(run_release(&machine, &["--only", "upgrade"]).2.is_empty(), "it has passed");
    assert_eq!(run_release(&machine, &["upgrade"]).2, ["upgrade --release old", "upgrade --release new"]);
    assert_eq!(run_release(&machine, &["slow"]).2[..2], ["test slow grows", "test slow many_generated"]);
    assert_eq!(run_release(&machine, &["--new", "demo"]).0, Some(1), "the other steps are open again");
    assert!(fs::read_to_string(slice).unwrap().ends_with('\n'), "a new run draws its seeds");
}

#[test]
fn release_script_does_not_repeat_passed_slow_steps_after_fix() {
    let machine = create_repository();
    fs::write(machine.path("home/failing"), "chaos model --plant torn:atomicity").unwrap();
    let (code, text, _) = run_release(&machine, &[]);
    assert!(code == Some(1) && text.contains("planted FAILED 1/2") && text.contains("soak passed"), "{text}");
    fs::write(machine.path("home/failing"), "").unwrap();
    fs::write(machine.path("checkout/mend"), "").unwrap();
    let (code, text, calls) = run_release(&machine, &[]);
    assert!(code == Some(1) && text.contains("commit your changes first") && calls.is_empty(), "{text}");
    commit(&machine);
    let (code, text, calls) = run_release(&machine, &[]);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(calls, ["lint", "test", "chaos model --plant torn:atomicity"]);
}

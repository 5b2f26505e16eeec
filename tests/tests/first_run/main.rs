//! Tests `./dev` on a machine on which nothing was built yet, with substitutes for the compiler and all tools it needs.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, and names the line")]

mod release;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The time limit of a run with substitutes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A substitute for cargo. It handles the queries of `./dev`, and builds programs that print their arguments.
const FAKE_CARGO: &str = r#"#!/bin/bash
echo "cargo $*" >>"$HOME/calls"
case "$1" in
  metadata)
    for crate in librocksdb-sys-0.0.1 lz4-sys-0.0.1 zstd-sys-0.0.1; do
      printf '"manifest_path":"%s/crates/%s/Cargo.toml"\n' "$HOME" "$crate"
    done ;;
  build)
    echo "   Compiling everything"
    if [ -e "$HOME/hang" ]; then sleep 1000 & echo $! >"$HOME/sleeper"; wait; fi
    if [ -e "$HOME/broken" ]; then echo "error: $(cat "$HOME/broken")"; exit 101; fi
    built=$CARGO_TARGET_DIR/${3/dev/debug}
    mkdir -p "$built"
    for program in holdfast chaos benches; do
      printf '#!/bin/bash\necho "%s ran with: $*"\n' "$program" >"$built/$program"
      chmod +x "$built/$program"
    done ;;
  test | clippy) cat "$HOME/output" ;;
esac
"#;
/// A substitute for the Rust compiler. It prints the target.
const FAKE_RUSTC: &str = "#!/bin/bash\necho 'host: x86_64-unknown-linux-gnu'\n";
/// A substitute for the C++ compiler. It writes an object file.
const FAKE_CXX: &str = "#!/bin/bash\n[ -e \"$HOME/broken-cxx\" ] && { echo 'fatal error: no such header'; exit 1; }\n\
                   while [ \"$1\" != -o ]; do shift; done; echo object >\"$2\"\n";
/// A substitute for dpkg-query that reports every package as installed.
const FAKE_DPKG_QUERY: &str = "#!/bin/bash\nprintf 'install ok installed'\n";

/// A checkout, an empty home folder and the substitutes.
struct FakeMachine {
    folder: TempDir,
}

impl FakeMachine {
    fn new() -> Self {
        let machine = Self { folder: TempDir::new().unwrap() };
        for folder in ["checkout/.cargo", "checkout/crates/storage", "bin", "home"] {
            fs::create_dir_all(machine.path(folder)).unwrap();
        }
        for file in ["dev", "Cargo.lock", "crates/storage/build-rocksdb"] {
            fs::copy(Path::new("..").join(file), machine.path(&format!("checkout/{file}"))).unwrap();
        }
        for (name, text) in
            [("cargo", FAKE_CARGO), ("rustc", FAKE_RUSTC), ("clang++-14", FAKE_CXX), ("dpkg-query", FAKE_DPKG_QUERY)]
        {
            let path = machine.path(&format!("bin/{name}"));
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let rocksdb = machine.path("home/crates/librocksdb-sys-0.0.1");
        fs::create_dir_all(&rocksdb).unwrap();
        fs::write(format!("{rocksdb}/rocksdb_lib_sources.txt"), "db/a.cc\ndb/b.cc\nutil/build_version.cc\n").unwrap();
        fs::write(format!("{rocksdb}/build_version.cc"), "").unwrap();
        machine
    }

    fn path(&self, relative: &str) -> String {
        self.folder.path().join(relative).to_str().unwrap().to_owned()
    }

    fn start_dev(&self, arguments: &[&str]) -> Child {
        self.start_program(&self.path("checkout/dev"), arguments)
    }

    fn start_program(&self, program: &str, arguments: &[&str]) -> Child {
        // Tests that run in the background may ignore some signals, and their child processes would inherit that.
        let mut command = Command::new("env");
        command.args(["--default-signal=INT,HUP,TERM", program]).current_dir(self.path("checkout"));
        let path = format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", self.path("bin"));
        command.args(arguments).env_clear().env("PATH", path).env("HOME", self.path("home"));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run_dev(&self, arguments: &[&str]) -> (Option<i32>, String) {
        code_and_output(self.start_dev(arguments).wait_with_output().unwrap())
    }

    fn logged_calls(&self) -> String {
        fs::read_to_string(self.path("home/calls")).unwrap_or_default()
    }
}

fn code_and_output(output: Output) -> (Option<i32>, String) {
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (output.status.code(), text)
}

fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TIMEOUT, "timed out after {TIMEOUT:?}: {description}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

#[test]
fn dev_script_builds_once_and_reuses_build_for_second_demo() {
    let machine = FakeMachine::new();
    let (code, text) = machine.run_dev(&["demo", "--keep"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("chaos ran with: demo --binary") && text.contains("--keep"), "{text}");
    assert!(text.contains("building RocksDB"), "{text}");
    let (code, text) = machine.run_dev(&["demo"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(!text.contains("building RocksDB"), "{text}");
    assert_eq!(machine.logged_calls().matches("cargo metadata").count(), 1);
}

#[test]
fn dev_script_accepts_build_commands_from_earlier_readmes() {
    let machine = FakeMachine::new();
    let bash = |lines: &str| {
        let script = format!("set -e\n{lines}");
        code_and_output(machine.start_program("bash", &["-c", &script]).wait_with_output().unwrap())
    };
    for (release, last) in [("259cb90", "holdfast init"), ("27d2cf5c", "./dev demo"), ("45b0837b", "./dev demo")] {
        let readme = fs::read_to_string(format!("releases/{release}/readme.sh")).unwrap();
        let is_wanted = |line: &&str| ["./dev ", "PATH=", last].iter().any(|prefix| line.starts_with(prefix));
        let (tests, lines): (Vec<&str>, Vec<&str>) =
            readme.lines().filter(is_wanted).partition(|line| line.starts_with("./dev test"));
        let (code, text) = bash(&lines.join("\n"));
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains("holdfast ran with: ") && text.contains("chaos ran with: demo"), "{text}");
        // No substitute runs tests, so this one ends with the build.
        fs::write(machine.path("home/broken"), "far enough").unwrap();
        let (_, text) = bash(&tests.join("\n"));
        assert!(text.contains("building all programs and tests") && text.contains("far enough"), "{text}");
        fs::remove_file(machine.path("home/broken")).unwrap();
    }
}

#[test]
fn dev_upgrade_command_covers_all_releases_or_the_named_one() {
    let machine = FakeMachine::new();
    for release in ["259cb90", "27d2cf5c", "45b0837b", "a3cf2b85"] {
        let folder = machine.path(&format!("home/.cache/holdfast/released-{release}"));
        fs::create_dir_all(&folder).unwrap();
        fs::copy(machine.path("bin/rustc"), format!("{folder}/holdfast")).unwrap();
    }
    let (code, text) = machine.run_dev(&["upgrade", "--keep"]);
    assert_eq!(code, Some(0), "{text}");
    for arguments in
        ["259cb90/holdfast --with-stop", "45b0837b/holdfast --with-stop --transfers", "a3cf2b85/holdfast --transfers"]
    {
        assert!(text.contains(&format!("{arguments} --keep")), "{text}");
    }
    let (code, text) = machine.run_dev(&["upgrade", "--keep", "--release", "27d2cf5c"]);
    assert!(code == Some(0) && text.contains("--transfers --keep\n") && !text.contains("259cb90"), "{text}");
    for invalid in [&["upgrade", "--release", "main"][..], &["upgrade", "--release"]] {
        let (code, text) = machine.run_dev(invalid);
        assert!(code == Some(1) && text.contains("259cb90 27d2cf5c"), "{text}");
    }
}

#[test]
fn dev_test_command_builds_only_the_named_crate() {
    let machine = FakeMachine::new();
    fs::write(machine.path("checkout/crates/storage/Cargo.toml"), "[package]\nname = \"disks\"\n").unwrap();
    let run = |output: &str| {
        fs::write(machine.path("home/output"), output).unwrap();
        machine.run_dev(&["test", "storage", "crash"])
    };
    let (code, text) = run("test public ... ignored, needs data\ntest result: ok. 1 passed\n");
    assert!(code == Some(0) && text.contains("NOT RUN") && text.ends_with("    public\n"), "{text}");
    let calls = machine.logged_calls();
    assert!(calls.contains("-p disks -p features") && calls.ends_with(" crash\n"), "{calls}");
    assert!(!calls.contains("cargo build"), "{calls}");
    let (code, text) = run("test result: ok. 0 passed; 3 filtered out\n");
    assert!(code == Some(1) && text.contains("no test has run"), "{text}");
    let (code, text) = machine.run_dev(&["test", "stroage"]);
    assert!(code == Some(1) && text.contains("crates: storage"), "{text}");
}

#[test]
fn dev_check_command_builds_nothing_and_fails_on_warnings() {
    let machine = FakeMachine::new();
    for (output, expected) in [("Finished", 0), ("warning: `store` (lib) generated 1 warning", 1)] {
        fs::write(machine.path("home/output"), output).unwrap();
        let (code, text) = machine.run_dev(&["check"]);
        assert!(code == Some(expected) && !text.contains("building"), "{text}");
    }
}

#[test]
fn dev_bench_command_builds_only_needed_binaries() {
    let machine = FakeMachine::new();
    for (options, programs) in [
        (["--only", "detection"], "benches"),
        (["--binary", "shipped"], "benches"),
        (["--only", "writes"], "benches --bin holdfast"),
        (["--only", "ycsb,sums"], "benches --bin holdfast --bin holdfast-search"),
    ] {
        let (code, text) = machine.run_dev(&[&["bench", "--postgres", "here"][..], &options].concat());
        assert!(code == Some(0) && text.contains("benches ran with"), "{text}");
        assert!(
            machine.logged_calls().ends_with(&format!("-p benches --bin {programs}\n")),
            "{}",
            machine.logged_calls()
        );
    }
}

#[test]
fn dev_script_prints_log_and_advice_on_build_failure() {
    let machine = FakeMachine::new();
    for (file, error, advice) in [
        ("broken-cxx", "no such header", "run it again once that is mended"),
        ("broken", "could not compile", "run it again once that is mended"),
        ("broken", "No space left on device (os error 28)", "HOLDFAST_CACHE"),
        ("broken", "process didn't exit successfully (signal: 9, SIGKILL: kill)", "CARGO_BUILD_JOBS=1"),
        ("broken", "failed to download from the registry", "network"),
    ] {
        let path = machine.path(&format!("home/{file}"));
        fs::write(&path, error).unwrap();
        let (code, text) = machine.run_dev(&["demo"]);
        assert!(code.is_some_and(|code| code != 0), "{text}");
        for fragment in [error, "FAILED: ", ".log", advice] {
            assert!(text.contains(fragment), "{fragment}: {text}");
        }
        let log = text.lines().find_map(|line| line.trim().strip_prefix("log: ")).unwrap();
        assert!(fs::read_to_string(log).unwrap().contains(error), "{log}");
        fs::remove_file(path).unwrap();
    }
    assert_eq!(machine.run_dev(&["demo"]).0, Some(0));
}

#[test]
fn interrupted_dev_script_kills_its_child_processes() {
    for signal in ["INT", "TERM", "HUP"] {
        let machine = FakeMachine::new();
        fs::write(machine.path("home/hang"), "").unwrap();
        let child = machine.start_dev(&["demo"]);
        let sleeper = machine.path("home/sleeper");
        wait_until("the compiler runs", || fs::read_to_string(&sleeper).is_ok_and(|text| text.ends_with('\n')));
        let sleeper = fs::read_to_string(&sleeper).unwrap();
        let process = format!("/proc/{}", sleeper.trim());
        assert!(Path::new(&process).exists());
        let sent = Command::new("sh").args(["-c", &format!("kill -{signal} {}", child.id())]).status();
        assert!(sent.unwrap().success());
        let (code, text) = code_and_output(child.wait_with_output().unwrap());
        assert!(code.is_some_and(|code| code > 128), "{signal}: {code:?} {text}");
        assert!(text.contains("interrupted"), "{signal}: {text}");
        wait_until("the compiler's own process has ended", || !Path::new(&process).exists());
    }
}

#[test]
fn dev_script_reports_missing_toolchain_and_unknown_command() {
    let machine = FakeMachine::new();
    let (code, text) = machine.run_dev(&["dmeo"]);
    assert!(code.is_some_and(|code| code != 0) && text.contains("there is no command 'dmeo'"), "{text}");
    fs::remove_file(machine.path("bin/cargo")).unwrap();
    let (code, text) = machine.run_dev(&["demo"]);
    assert!(code.is_some_and(|code| code != 0) && text.contains("https://rustup.rs"), "{text}");
}

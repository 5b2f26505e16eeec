//! Checks how this node's machine is hardened: its kernel settings, its sensors, the location of its root key, and a
//! peer's firewall.

use crate::config::{Config, RootKeyLocation};
use anyhow::Context as _;
use bia::CLOSED_PORT;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};

/// The outcome of a check that could be carried out: `Ok` with the evidence that it passed, or `Err` with the reason
/// why it failed.
pub(super) type CheckOutcome = Result<String, String>;

/// The settings of a hardened kernel, each with its safe values.
const KERNEL_BASELINE: [(&str, &[i64]); 8] = [
    ("fs.protected_hardlinks", &[1]),
    ("fs.protected_symlinks", &[1]),
    ("fs.suid_dumpable", &[0, 2]),
    ("kernel.dmesg_restrict", &[1]),
    ("kernel.kptr_restrict", &[1, 2]),
    ("kernel.randomize_va_space", &[2]),
    ("net.ipv4.conf.all.accept_redirects", &[0]),
    ("net.ipv4.tcp_syncookies", &[1, 2]),
];
/// The maximum size of a file that is searched for a key.
const KEY_BYTES_MAX: u64 = 64 << 10;
/// The maximum number of files that are searched in one folder.
const FILES_MAX: usize = 1_000;
const PLAIN_FORMATS: [&str; 12] =
    ["csv", "gz", "jsonl", "mp3", "ndjson", "parquet", "sql", "tar", "tsv", "wav", "xlsx", "zip"];
/// The silence after which a connection counts as dropped. It covers two repetitions of the first packet.
const DROPPED_AFTER: Duration = Duration::from_secs(4);

/// Compares the files below `/proc/sys` with the baseline.
pub(super) fn check_kernel(root: &Path) -> CheckOutcome {
    let weak = KERNEL_BASELINE.iter().filter(|(name, safe)| {
        read_number(&root.join(name.replace('.', "/"))).is_none_or(|value| !safe.contains(&value))
    });
    match Vec::from_iter(weak.map(|(name, safe)| format!("{name}={}", safe[0]))).as_slice() {
        [] => Ok(format!("the kernel has all {} settings of the baseline", KERNEL_BASELINE.len())),
        weak => Err(format!("the kernel lacks {}", weak.join(", "))),
    }
}

/// Reads the sensors below `/sys/class/hwmon`. Alarms of fans and voltages do not count: unused inputs raise them too.
pub(super) fn check_sensors(root: &Path) -> CheckOutcome {
    let mut count = 0;
    for file in fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|chip| fs::read_dir(chip.path()))
        .flatten()
        .flatten()
    {
        let name = file.file_name().to_string_lossy().into_owned();
        let Some(sensor) = name.strip_suffix("_input").filter(|sensor| sensor.starts_with("temp")) else { continue };
        let read = |kind: &str| {
            read_number(&file.path().with_file_name(format!("{sensor}_{kind}"))).filter(|value| *value > 0)
        };
        let Some((value, limit)) = read("input").zip(read("crit").or_else(|| read("max"))) else { continue };
        if value >= limit {
            return Err(format!("a sensor has reached its limit of {} °C", limit / 1_000));
        }
        count += 1;
    }
    Ok(match count {
        0 => "the machine shows no sensors, so only those of its site count".into(),
        _ => format!("sensors of the machine, all below their limits: {count}"),
    })
}

fn read_number(path: &Path) -> Option<i64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Checks that the root key is stored apart from the data, and has no copy there or in `extra_folders`.
pub(super) fn check_root_key(config: &Config, extra_folders: &[PathBuf]) -> io::Result<CheckOutcome> {
    Ok(match &config.keys.root {
        None => Err("the node has no root key".into()),
        Some(RootKeyLocation::Command(_)) => Ok("a command fetches the root key".into()),
        Some(RootKeyLocation::File(path)) => match path.metadata() {
            Ok(key) if key.dev() == config.data.metadata()?.dev() => {
                Err("the root key is on the disk of the data".into())
            }
            Ok(key) if key.mode() & 0o007 != 0 => Err("every program of the machine may read the root key".into()),
            Ok(_)
                if fs::read_to_string(path).is_ok_and(|key| {
                    any_file_matches(config, extra_folders, path, &|text| text.contains(key.trim()))
                }) =>
            {
                Err("a copy of the root key is beside the data, the configuration or the backups".into())
            }
            Ok(_) => Ok("the root key is on another file system than the data".into()),
            Err(error) => Err(format!("the root key cannot be read: {}", error.kind())),
        },
    })
}

/// Returns whether the text of a small file matches, other than `except`. Searches the folders of the data and the
/// configuration, `extra_folders`, and their direct subfolders.
pub(super) fn any_file_matches(
    config: &Config,
    extra_folders: &[PathBuf],
    except: &Path,
    is_match: &dyn Fn(&str) -> bool,
) -> bool {
    // A file that the node cannot read gives it no key.
    let list =
        |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().take(FILES_MAX).map(|entry| entry.path());
    let top_level = list(&config.data)
        .chain(list(&config.path.with_file_name(".")))
        .chain(extra_folders.iter().flat_map(|folder| list(folder)));
    let paths = top_level.flat_map(|path| list(&path).chain([path.clone()]));
    // Empty files are skipped because lock files are empty, and closing a lock file would release this process's lock
    // on it.
    let small_files = paths
        .filter(|path| path.metadata().is_ok_and(|file| file.is_file() && (1..=KEY_BYTES_MAX).contains(&file.len())));
    small_files
        .filter(|path| path.canonicalize().ok() != except.canonicalize().ok())
        .flat_map(fs::read_to_string)
        .any(|text| is_match(&text))
}

/// Looks for exports and recordings that somebody has left in the data folder. The node writes no such file there.
pub(super) fn check_stray_files(data_dir: &Path) -> io::Result<CheckOutcome> {
    let is_stray = |entry: &fs::DirEntry| {
        entry.path().extension().is_some_and(|extension| {
            PLAIN_FORMATS.iter().any(|plain_format| extension.eq_ignore_ascii_case(plain_format))
        })
    };
    Ok(match fs::read_dir(data_dir)?.flatten().filter(is_stray).count() {
        0 => Ok("nobody has left an export or a recording in the data folder".into()),
        count => Err(format!("files in the data folder that the node has not written: {count}")),
    })
}

/// Returns whether every user of the machine can enter a folder.
pub(super) fn is_world_accessible(folder: &Path) -> bool {
    folder
        .canonicalize()
        .is_ok_and(|path| path.ancestors().all(|parent| parent.metadata().is_ok_and(|stat| stat.mode() & 0o001 != 0)))
}

/// Connects to a port of a running peer that no declared network flow uses. Only a firewall leaves such a connection
/// unanswered.
pub(super) async fn check_firewall(peer: IpAddr) -> anyhow::Result<CheckOutcome> {
    // A drop by this machine's own rules would look the same in TCP, but is an error in UDP.
    let any_address: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any_address, 0)).await?;
    socket.connect((peer, CLOSED_PORT)).await?;
    socket.send(&[]).await.context("load the current rules of `holdfast bia firewall`")?;
    match tokio::time::timeout(DROPPED_AFTER, TcpStream::connect((peer, CLOSED_PORT))).await {
        Err(_) => Ok(Ok("a peer's connection to a port without a flow was dropped".into())),
        Ok(Err(error)) if error.kind() != ErrorKind::ConnectionRefused => Err(error.into()),
        Ok(_) => Ok(Err("a peer reaches a port without a flow, so no firewall drops it".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, name: &str, value: i64) {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), format!("{value}\n")).unwrap();
    }

    #[tokio::test]
    async fn open_ports_and_firewalls_are_detected() {
        use std::process::Command;
        if std::env::var_os("IN_NAMESPACE").is_none() {
            let mut child = Command::new("unshare");
            let child = child
                .arg("-rn")
                .arg(std::env::current_exe().unwrap())
                .arg("open_ports_and_firewalls")
                .env("IN_NAMESPACE", "1")
                .output()
                .unwrap();
            return assert!(String::from_utf8_lossy(&child.stdout).contains(" 1 passed"), "{child:?}");
        }
        let run = |line: &str| assert!(Command::new("sh").args(["-c", line]).status().unwrap().success(), "{line}");
        let drop_in = |hook| {
            run(&format!("nft 'table inet t {{ chain {hook} {{ type filter hook {hook} priority 0; drop; }}; }}'"))
        };
        let check_ports = crate::host::listeners::check_machine_ports;
        let peer = Ipv4Addr::LOCALHOST.into();
        run("ip link set lo up");
        let _open = ["127.0.0.1:25", "0.0.0.0:23"].map(|address| std::net::TcpListener::bind(address).unwrap());
        let telnet = bia::Port { protocol: bia::Protocol::Tcp, number: 23 };
        assert!(check_ports(&[]).unwrap().is_err() && check_ports(&[telnet]).unwrap().is_ok());
        assert!(check_firewall(peer).await.unwrap().is_err());
        drop_in("input");
        assert!(check_firewall(peer).await.unwrap().is_ok());
        drop_in("output");
        assert!(check_firewall(peer).await.is_err(), "its own rules say nothing about the peer");
    }

    #[test]
    fn hardening_checks_detect_weak_kernel_setting_and_hot_sensor() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert!(check_kernel(root).is_err());
        KERNEL_BASELINE.iter().for_each(|(name, safe)| write(root, &name.replace('.', "/"), safe[0]));
        assert!(check_kernel(root).is_ok());
        write(root, "kernel/randomize_va_space", 0);
        assert_eq!(check_kernel(root).unwrap_err(), "the kernel lacks kernel.randomize_va_space=2");
        write(root, "hwmon0/temp1_crit", 95_000);
        write(root, "hwmon0/temp1_input", 94_999);
        assert!(check_sensors(root).unwrap().ends_with(": 1"));
        write(root, "hwmon0/temp1_input", 95_000);
        assert!(check_sensors(root).unwrap_err().contains("95 °C"));
    }
}

//! Cuts links between regions on one machine: drops packets on arrival, by the UDP ports of both ends.
//!
//! Dropping on departure would return an error to the sender, which no network does. The rules are in their own
//! nftables table, which counts the dropped packets and is removed when the [`LinkCut`] is dropped.

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use std::io::Write as _;
use std::process::{Command, Stdio};

const CHAIN_HEADER: &str = "  chain arrival {\n    type filter hook input priority 0; policy accept;\n";

/// Links that are cut until this is dropped.
#[derive(Debug)]
pub struct LinkCut {
    table: String,
}

/// Checks whether this machine can cut links. The error is the reason why not.
pub fn check_nftables() -> Result<(), String> {
    match Command::new("nft").args(["list", "tables"]).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("nft cannot be run ({error}): install the package nftables")),
    }
}

impl LinkCut {
    /// Drops packets from the `from` ports to the `to` ports, and with `both_ways` also in the other direction.
    pub fn between(from: &[u16], to: &[u16], both_ways: bool) -> Result<Self> {
        let table = format!("holdfast_drill_{}", std::process::id());
        let cut = Self { table };
        cut.load_rules(&drop_rules(&cut.table, from, to, both_ways))?;
        Ok(cut)
    }

    /// Limits the traffic to a port to a megabyte a second, by dropping the excess packets.
    pub fn rate_limit(port: u16) -> Result<Self> {
        let cut = Self { table: format!("holdfast_rate_{}", std::process::id()) };
        let rule = format!("    iif lo udp dport {port} limit rate over 1 mbytes/second drop\n");
        cut.load_rules(&format!("table inet {} {{\n{CHAIN_HEADER}{rule}  }}\n}}\n", cut.table))?;
        Ok(cut)
    }

    /// Returns the number of packets dropped so far, for each direction that is cut.
    pub fn dropped_packets(&self) -> Result<Vec<u64>> {
        let output = Command::new("nft").args(["-j", "list", "table", "inet", &self.table]).output()?;
        let listing: Value = serde_json::from_slice(&output.stdout).context("nft's output is not JSON")?;
        Ok(parse_counters(&listing))
    }

    fn load_rules(&self, rules: &str) -> Result<()> {
        let mut child = Command::new("nft")
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("nft cannot be run")?;
        child.stdin.take().context("nft has no input")?.write_all(rules.as_bytes())?;
        let output = child.wait_with_output()?;
        if !output.status.success() {
            bail!("nft: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }
}

impl Drop for LinkCut {
    fn drop(&mut self) {
        let _ = Command::new("nft").args(["delete", "table", "inet", &self.table]).stderr(Stdio::null()).status();
    }
}

fn drop_rules(table: &str, from: &[u16], to: &[u16], both_ways: bool) -> String {
    let format_ports = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    let rule = |from: &[u16], to: &[u16]| {
        format!("    iif lo udp sport {{ {} }} udp dport {{ {} }} counter drop\n", format_ports(from), format_ports(to))
    };
    let reverse_rule = if both_ways { rule(to, from) } else { String::new() };
    format!("table inet {table} {{\n{CHAIN_HEADER}{}{reverse_rule}  }}\n}}\n", rule(from, to))
}

fn parse_counters(listing: &Value) -> Vec<u64> {
    let objects = listing["nftables"].as_array().map(Vec::as_slice).unwrap_or_default();
    let rules = objects.iter().filter_map(|object| object["rule"]["expr"].as_array());
    rules.filter_map(|rule| rule.iter().find_map(|part| part["counter"]["packets"].as_u64())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;
    use std::time::Duration;

    #[test]
    fn link_cut_generates_one_nftables_rule_per_direction() {
        let one_way = drop_rules("t", &[1, 2], &[3], false);
        assert!(one_way.contains("udp sport { 1, 2 } udp dport { 3 } counter drop"));
        assert_eq!(one_way.matches("counter drop").count(), 1);
        assert_eq!(drop_rules("t", &[1, 2], &[3], true).matches("counter drop").count(), 2);
    }

    /// Packets in one direction are lost and those in the other arrive. Afterwards both arrive.
    #[test]
    fn one_way_link_cut_drops_packets_until_removed() {
        check_nftables().expect("root and nftables are needed");
        let socket = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let left = socket();
        let right = socket();
        let port = |socket: &UdpSocket| socket.local_addr().unwrap().port();
        let arrives = |from: &UdpSocket, to: &UdpSocket| {
            to.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
            from.send_to(b"x", to.local_addr().unwrap()).unwrap();
            to.recv(&mut [0; 8]).is_ok()
        };
        let cut = LinkCut::between(&[port(&left)], &[port(&right)], false).unwrap();
        assert!(!arrives(&left, &right) && arrives(&right, &left));
        assert_eq!(cut.dropped_packets().unwrap(), [1]);
        drop(cut);
        assert!(arrives(&left, &right));
    }
}

//! Writes blocked addresses as other programs load them. Only parsed addresses and numbers get into these texts.

use crate::types::BlockFormat;
use model::duration::SECOND_MS;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Addresses, each with the end of its last block in Unix milliseconds.
pub(super) type Expiries = BTreeMap<IpAddr, u64>;

const NFT_TABLE: &str = "inet holdfast_blocks";
const KAMAILIO_HEADER: &str = "key_name(string) key_type(int) value_type(int) key_value(string) expires(int)\n";

pub(super) fn render(format: BlockFormat, expiries: &Expiries, now_ms: u64) -> String {
    match format {
        BlockFormat::Plain => expiries.keys().map(|address| format!("{address}\n")).collect(),
        BlockFormat::Nftables => {
            let ipv4 = nft_set("ipv4", IpAddr::is_ipv4, expiries, now_ms);
            let ipv6 = nft_set("ipv6", IpAddr::is_ipv6, expiries, now_ms);
            format!("add table {NFT_TABLE}\n{ipv4}{ipv6}")
        }
        BlockFormat::Kamailio => {
            std::iter::once(KAMAILIO_HEADER.to_owned()).chain(expiries.iter().map(kamailio_row)).collect()
        }
    }
}

/// Returns the commands that replace the elements of a set. `nft` applies a whole file in one transaction.
fn nft_set(name: &str, is_member: fn(&IpAddr) -> bool, expiries: &Expiries, now_ms: u64) -> String {
    // A timeout of zero would never end.
    let seconds = |until_ms: u64| until_ms.saturating_sub(now_ms).div_ceil(SECOND_MS).max(1);
    let members = expiries.iter().filter(|(address, _)| is_member(address));
    let lines: Vec<String> =
        members.map(|(address, expiry_ms)| format!("  {address} timeout {}s,\n", seconds(*expiry_ms))).collect();
    let reset =
        format!("add set {NFT_TABLE} {name} {{ type {name}_addr; flags timeout; }}\nflush set {NFT_TABLE} {name}\n");
    if lines.is_empty() { reset } else { format!("{reset}add element {NFT_TABLE} {name} {{\n{}}}\n", lines.concat()) }
}

/// Returns a row of `db_text`, whose separator is the colon: a simple key (0) with an integer value (1), the end.
fn kamailio_row((address, until_ms): (&IpAddr, &u64)) -> String {
    format!("{}:0:1:{}:0\n", address.to_string().replace(':', "\\:"), until_ms.div_ceil(SECOND_MS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn parse_expiries(blocks: &[(&str, u64)]) -> Expiries {
        blocks.iter().map(|(address, until_ms)| (address.parse().unwrap(), *until_ms)).collect()
    }

    #[test]
    fn kamailio_format_escapes_keys_and_uses_seconds() {
        let text =
            render(BlockFormat::Kamailio, &parse_expiries(&[("2001:db8::a7", 9_000), ("203.0.113.7", 4_001)]), 0);
        assert_eq!(text, format!("{KAMAILIO_HEADER}203.0.113.7:0:1:5:0\n2001\\:db8\\:\\:a7:0:1:9:0\n"));
    }

    #[test]
    fn nft_script_replaces_sets_and_keeps_rules() {
        let preflight = Command::new("unshare").args(["-n", "nft", "list", "tables"]).output();
        assert!(
            preflight.as_ref().is_ok_and(|output| output.status.success()),
            "root and nftables are needed: {preflight:?}"
        );
        let folder = tempfile::tempdir().unwrap();
        let script = |blocks: &[(&str, u64)]| render(BlockFormat::Nftables, &parse_expiries(blocks), 1_000);
        for (name, text) in [
            ("empty", script(&[])),
            ("rules", include_str!("../../../../deploy/blocks/blocks.nft").to_owned()),
            ("old", script(&[("203.0.113.7", 2_592_001_000), ("203.0.113.8", 90_000), ("2001:db8::8", 90_000)])),
            ("new", script(&[("203.0.113.7", 60_500), ("2001:db8::a7", 3_601_000)])),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let steps = "for file in empty rules old new; do nft -f ./$file; done; nft list ruleset";
        let output = Command::new("unshare").args(["-n", "sh", "-ec", steps]).current_dir(folder.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let listed = String::from_utf8(output.stdout).unwrap();
        for expected in ["203.0.113.7 timeout 1m ", "2001:db8::a7 timeout 1h ", "ip saddr @ipv4 drop"] {
            assert!(listed.contains(expected), "{listed}");
        }
        assert_eq!(listed.matches(" expires ").count(), 2, "{listed}");
    }

    /// A host publishes the port 5060 of a container. Nothing listens, so a packet that arrives is refused at once.
    const FORWARDING_SCRIPT: &str = r#"
        mount -t tmpfs none /run
        for side in 1 2; do
          ip netns add n$side
          ip link add v$side up type veth peer name eth netns n$side
          ip address add 10.0.$side.1/24 dev v$side
          ip -n n$side address add 10.0.$side.2/24 dev eth
          ip -n n$side link set eth up
          ip -n n$side route add default via 10.0.$side.1
        done
        echo 1 >/proc/sys/net/ipv4/ip_forward
        nft 'table ip nat { chain published { type nat hook prerouting priority dstnat; tcp dport 5060 dnat to 10.0.2.2; }; }'
        knock() { for port in 22 5060; do ip netns exec n1 timeout $1 bash -c "</dev/tcp/10.0.1.1/$port" || echo $?; done; }
        printf '#!/bin/sh\necho "$LIST"' >/run/holdfast
        chmod +x /run/holdfast
        export PATH=/run:$PATH HOLDFAST_BLOCKS_FOLDER=/run
        ./update nftables || echo unloaded
        knock 30
        nft -f ./blocks.nft
        ./update nftables 2>&1
        knock 1
    "#;

    #[test]
    fn nftables_blocks_traffic_to_host_and_its_containers() {
        let mut command = Command::new("unshare");
        command.args(["-nm", "sh", "-ec", FORWARDING_SCRIPT]).current_dir("../../deploy/blocks");
        let output = command
            .env("LIST", render(BlockFormat::Nftables, &parse_expiries(&[("10.0.1.2", 600_000)]), 0))
            .output()
            .unwrap();
        assert_eq!(output.stdout, b"unloaded\n1\n1\n124\n124\n", "root, nftables and iproute2 are needed: {output:?}");
    }
}

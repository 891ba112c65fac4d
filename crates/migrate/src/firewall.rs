//! Finds the firewall rules with which an operator restricts Docker's containers. They may name Docker's bridges or its
//! containers' addresses, and then stop working after a migration.

use std::collections::BTreeSet;
use std::process::Command;

/// Docker may use either backend. Unlike `iptables -S`, these programs create no table.
const PROGRAMS: [&str; 4] =
    ["iptables-nft-save", "ip6tables-nft-save", "iptables-legacy-save", "ip6tables-legacy-save"];

/// Returns the rules of the `DOCKER-USER` chains.
pub fn docker_user_rules() -> BTreeSet<String> {
    listings().iter().flat_map(|listing| user_rules(listing)).collect()
}

/// Returns the rules that redirect another port to one of `ports`. They rely on Docker's proxy process.
pub fn redirecting_rules(ports: &BTreeSet<u16>) -> BTreeSet<String> {
    listings().iter().flat_map(|listing| redirections(listing, ports)).collect()
}

fn redirections(listing: &str, ports: &BTreeSet<u16>) -> Vec<String> {
    let target = |rule: &str| rule.split_once("-j REDIRECT --to-ports ")?.1.split(' ').next()?.parse().ok();
    listing.lines().filter(|rule| target(rule).is_some_and(|port| ports.contains(&port))).map(str::to_owned).collect()
}

/// Returns the output of iptables-save(8) for each backend and family. A host without iptables has none.
fn listings() -> Vec<String> {
    let path = format!("/usr/sbin:/sbin:{}", std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".into()));
    let listings = PROGRAMS.iter().filter_map(|program| Command::new(program).env("PATH", &path).output().ok());
    listings.map(|listing| String::from_utf8_lossy(&listing.stdout).into_owned()).collect()
}

/// Reads the output of iptables-save(8). Docker itself ends the chain with `RETURN`.
fn user_rules(listing: &str) -> Vec<String> {
    let rules = listing.lines().filter_map(|line| line.strip_prefix("-A DOCKER-USER "));
    rules.filter(|rule| *rule != "-j RETURN").map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_docker_adds_are_ignored() {
        let listing = ":DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A DOCKER-USER -i wan -j DROP\n\
                       -A DOCKER-USER -j RETURN\n";
        assert_eq!(user_rules(listing), ["-i wan -j DROP"]);
    }

    #[test]
    fn only_redirections_to_published_ports_count() {
        let listing =
            "-A PREROUTING -p tcp --dport 80 -j REDIRECT --to-ports 8080\n-A OUTPUT -j REDIRECT --to-ports 53\n";
        assert_eq!(redirections(listing, &[8080].into()), [listing.lines().next().unwrap()]);
    }
}
